"""The command `gauntlet completion`, which prints a shell completion script."""

from __future__ import annotations

import click
from click.shell_completion import get_completion_class
from gauntlet.harness.cli.click_classes import COMPLETE, PROGRAM, OneOf, command


@command("completion")
@click.argument("shell", type=OneOf("shell", "bash", "zsh", "fish"))
def complete(shell: str) -> int:
    """Print a shell completion script.

    For bash, put this into ~/.bashrc: source <(gauntlet completion bash)
    """
    kind = get_completion_class(shell)
    assert kind is not None
    click.echo(kind(click.get_current_context().find_root().command, {}, PROGRAM, COMPLETE).source())
    return 0
