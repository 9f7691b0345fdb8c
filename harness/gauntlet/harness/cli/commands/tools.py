"""The command `gauntlet tools`, which installs and lists the external programs that runs need."""

from __future__ import annotations

import json
from dataclasses import asdict

import click
from gauntlet.harness.cli import completion
from gauntlet.harness.cli.click_classes import Group
from gauntlet.harness.cli.completion import offer
from gauntlet.harness.cli.options import as_json


@click.group(cls=Group)
def tools() -> None:
    """Find, download or build the programs that runs need."""


@tools.command("install")
@click.argument("program", metavar="PROGRAM", shell_complete=offer(completion.tools))
def install_tool(program: str) -> int:
    """Download or build a program into the cache, once.

    PROGRAM is etcd@VERSION, etcd-failpoints@VERSION (for --failpoints), toxiproxy, h2spec, benchmark, bbolt
    (which checks a database) or dumps (etcd's
    own programs that print a log and a database); all take @VERSION.

    Without a Go that can build them, or if GAUNTLET_MIRROR is set, etcd and toxiproxy come from their
    official release archives. The others need Go.
    """
    from gauntlet.harness.tools.build_upstream_programs import install
    from gauntlet.harness.tools.interrupt import answered_by, interrupted

    with answered_by(interrupted):
        click.echo(install(program, click.echo))
    return 0


@tools.command("list")
@as_json
def list_tools(as_json: bool) -> int:
    """List the installed programs with their versions and origins."""
    from gauntlet.harness.tools.cache import cache_folder
    from gauntlet.harness.tools.find import known_programs

    programs = known_programs()
    if as_json:
        click.echo(json.dumps([asdict(program) for program in programs], indent=2, default=str))
        return 0
    for program in programs:
        click.echo(f"{program.path.name:<18} {program.version:<14} {program.origin:<15} {program.path}")
    if not programs:
        click.echo(f"nothing yet; programs are looked for on PATH and in {cache_folder()}")
    return 0
