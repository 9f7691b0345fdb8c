"""Registers `gauntlet ctl` as a subcommand, for the help and for shell completion."""

from __future__ import annotations

from importlib import import_module
from typing import Any

import click


class _Ctl(click.Command):
    """A command that passes its arguments on unparsed. Its subcommands are loaded only for shell
    completion.
    """

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if extra.get("resilient_parsing"):
            whole: click.Command = import_module("gauntlet.ctl.usage").described(completing=True)
            return whole.make_context(info_name, args, parent, **extra)
        return super().make_context(info_name, ["--", *args], parent, **extra)


@click.command("ctl", cls=_Ctl, short_help="Read, write and administer any etcd: etcdctl without Go.")
@click.argument("arguments", nargs=-1)
def ctl(arguments: tuple[str, ...]) -> int:
    """Read, write and administer any etcd: etcdctl without Go.

    It is also installed as `gauntlet-etcdctl`.
    """
    return int(import_module("gauntlet.ctl.__main__").main(list(arguments), "gauntlet ctl"))
