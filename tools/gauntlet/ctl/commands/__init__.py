"""The commands of `gauntlet ctl`. Importing one of these modules adds its commands to ROOT.

Results and error messages are etcdctl's to the byte, because scripts match on them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import import_module

from gauntlet.ctl.grammar import Command, UsageError
from gauntlet.ctl.root import ROOT

_COMMANDS = {
    "about": ("version",),
    "auth": ("auth", "user", "role"),
    "check": ("check",),
    "endpoint": ("endpoint", "defrag"),
    "kv": ("get", "put", "del", "compaction"),
    "lease": ("lease",),
    "lock": ("lock", "elect"),
    "maintenance": ("alarm", "snapshot", "downgrade"),
    "member": ("member", "move-leader"),
    "migrate": ("migrate",),
    "mirror": ("make-mirror",),
    "txn": ("txn",),
    "watch": ("watch",),
}
_MODULE_OF = {name: module for module, names in _COMMANDS.items() for name in names}
# The commands and groups that need an event loop (see runtime.py).
_IN_A_LOOP = (
    "check",
    "elect",
    "endpoint health",
    "lease keep-alive",
    "lock",
    "make-mirror",
    "migrate",
    "snapshot",
    "watch",
)


def all_commands() -> Command:
    """Imports all command modules, and returns the root of the complete command tree."""
    for module in _COMMANDS:
        import_module(f"{__name__}.{module}")
    return ROOT


def find(arguments: Sequence[str]) -> tuple[Command, list[str]]:
    """Returns the command that `arguments` name, and the remaining arguments, as `Command.find` does.

    If the command's name is not abbreviated, only its own module is imported.
    """
    at = ROOT.name_position(arguments)
    if at is None or arguments[at] not in _MODULE_OF:
        return all_commands().find(arguments)
    import_module(f"{__name__}.{_MODULE_OF[arguments[at]]}")
    return ROOT.find(arguments)


def can_block(arguments: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Whether the command that `arguments` name can run with plain blocking I/O, without an asyncio event
    loop.
    """
    if environment.get("ETCDCTL_API") == "2":
        return False
    try:
        path = find(arguments)[0].path
    except UsageError:
        return True
    return not " ".join(path).startswith(_IN_A_LOOP)
