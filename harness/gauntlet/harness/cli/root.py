"""The command `gauntlet`: its list of commands, and how errors end it.

Exit codes: 0 valid, 1 invalid, 2 unknown, 3 the harness could not do its work (wrong usage, a target that
does not start, an interrupted run). Wrong usage is 3 and not 2, as elsewhere, because 2 is a verdict.
4: the command that a run wraps failed, and no check did. `bisect --checkout` has 128 in place of 3.
"""

from __future__ import annotations

import re
from collections import UserDict
from collections.abc import Sequence
from importlib import import_module

import click
from click.core import ParameterSource
from click.exceptions import NoArgsIsHelpError
from gauntlet.harness.cli.click_classes import COMPLETE, PROGRAM, Group, fail
from gauntlet.harness.cli.short_help import COMMANDS
from gauntlet.harness.cli.suggestions import unknown_option
from gauntlet.harness.engine.exception_summary import in_a_line
from gauntlet.harness.settings.pyproject_table import read_config
from gauntlet.harness.tools.internal_error_exit import failure_code
from gauntlet.harness.tools.interrupt import EXIT_CODE

_NAMES = [name for commands in COMMANDS.values() for name in commands]
_IN_LISTS = ("faults", "workloads", "checks")  # the others have a module each
_NOT_LOADED = click.Command(None)


class _Commands(UserDict[str, click.Command]):
    """The subcommands by name. Each command's module is imported on first access."""

    def __init__(self) -> None:
        self.data = dict.fromkeys(_NAMES, _NOT_LOADED)

    def __getitem__(self, name: str) -> click.Command:
        if self.data[name] is _NOT_LOADED:
            module = import_module(f"gauntlet.harness.cli.commands.{'lists' if name in _IN_LISTS else name}")
            self.data[name] = getattr(module, "complete" if name == "completion" else name)
        return self.data[name]


@click.group(
    PROGRAM,
    cls=Group,
    commands=_Commands(),
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.option("--version", is_flag=True, help="Print the version and exit.")
@click.pass_context
def main(context: click.Context, version: bool) -> None:
    """Tests etcd, compatible stores and the services that use them, under faults. Start with
    `gauntlet run`: it needs nothing else, and ends with a verdict after about a minute.
    """
    if version:
        from gauntlet.harness.records.harness_versions import gauntlet_version

        click.echo(f"{PROGRAM} {gauntlet_version()}")
        context.exit()
    if context.invoked_subcommand is None:
        click.echo(context.get_help())


def call(arguments: Sequence[str]) -> int:
    """Runs `gauntlet ARGUMENTS` in this process, and returns its exit code."""
    code = _exit_code(arguments)
    return failure_code(arguments) if code == EXIT_CODE else code


def _exit_code(arguments: Sequence[str]) -> int:
    try:
        code = main.main(list(arguments), PROGRAM, complete_var=COMPLETE, standalone_mode=False)
    except NoArgsIsHelpError as error:
        click.echo(error.ctx.get_help())
        return EXIT_CODE
    except click.UsageError as error:
        return fail(_wrong_usage(error))
    except SystemExit as end:  # completion is done; or nobody reads what we print, nor knows of a verdict
        return EXIT_CODE if end.code else 0
    except BaseException as error:  # such as a CancelledError, for which Python would exit with 1
        return fail(in_a_line(error))
    return code if isinstance(code, int) else 0


def _wrong_usage(error: click.UsageError) -> str:
    """Returns the message for a usage error, with a pointer to the help or to the project's settings file."""
    context, param = error.ctx, getattr(error, "param", None)
    if context is None:
        return f"{error.format_message()} (see {PROGRAM} --help)"
    where = f"see {context.command_path} --help"
    if param is not None and context.get_parameter_source(param.name) is ParameterSource.DEFAULT_MAP:
        where = f"in {read_config().path}"
    if isinstance(error, click.NoSuchOption):
        commands = {f"{PROGRAM} {name}": main.commands[name] for name in _NAMES if context.parent}
        options = {
            path: [name for each in command.get_params(context) for name in each.opts if name[0] == "-"]
            for path, command in (commands | {context.command_path: context.command}).items()
        }
        return unknown_option(error.option_name, context.command_path, options)
    said = re.sub(r"a valid integer( range)?\.", "a whole number", error.format_message())
    said = re.sub(r"a valid float( range)?\.", "a number", said)
    return f"{said} ({where})"
