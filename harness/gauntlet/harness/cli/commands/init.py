"""The command `gauntlet init`, which writes a first test and a CI job into a repository."""

from __future__ import annotations

from pathlib import Path

import click
from gauntlet.harness.cli.click_classes import OneOf, command, option
from gauntlet.harness.cli.options import plan_options


@command()
@click.argument("top", metavar="[DIR]", type=click.Path(True, file_okay=False, path_type=Path), default=".")
@plan_options("target", group="Options", defaults=None)
@option(
    "--ci",
    type=OneOf("CI", "github", "gitlab"),
    help="Which job to write. When not given: gitlab if there is a .gitlab-ci.yml, else github.",
)
@option(
    "--install-from",
    "source",
    metavar="SOURCE",
    help="Where pip installs Gauntlet from, such as git+URL@TAG. By default a wheel is written.",
)
def init(top: Path, target: str | None, ci: str | None, source: str | None) -> int:
    """Write a first test and a CI job into your repository.

    DIR is the top of the repository, the current folder when it is not given. No file is overwritten;
    pyproject.toml gets the settings that it lacks.
    """
    from gauntlet.harness.cli.init.command import init as write_files

    return write_files(top, target, ci, source)
