"""The commands of `gauntlet ctl` about the program itself: version, help, options and completion."""

from __future__ import annotations

from gauntlet.api.go_text import quoted
from gauntlet.ctl import RELEASE
from gauntlet.ctl.grammar import UsageError
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

_SHELLS = ("bash", "zsh", "fish", "powershell")


@ROOT.command("version")
async def version(ctl: Invocation) -> None:
    """Print the release of etcdctl that this client follows."""
    ctl.console.print(f"etcdctl version: {RELEASE}", f"API version: {RELEASE.rpartition('.')[0]}")


@ROOT.command("help [COMMAND]")
async def show_help(ctl: Invocation) -> None:
    """Describe a command."""
    from gauntlet.ctl.usage import help_text

    ctl.console.print(help_text(ROOT.find(ctl.line.words)[0], ctl.program))


@ROOT.command("options")
async def options(ctl: Invocation) -> None:
    """List the options that every command takes."""
    from gauntlet.ctl.usage import options_text

    ctl.console.print(options_text())


@ROOT.command(f"completion {'|'.join(_SHELLS)}")
async def completion(ctl: Invocation) -> None:
    """Print a shell's completion script for gauntlet-etcdctl.

    For bash, put this into ~/.bashrc: source <(gauntlet-etcdctl completion bash)
    """
    from gauntlet.ctl.usage import completion_script

    shell = " ".join(ctl.line.words)
    if shell not in _SHELLS:
        raise UsageError(f'invalid argument {quoted(shell)} for "etcdctl completion"')
    ctl.console.print(completion_script(shell))
