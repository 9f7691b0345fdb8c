"""All commands. Importing a module adds its commands to ROOT.

Results and error messages are etcdctl's to the byte, because scripts match on them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from importlib import import_module

from gauntlet.ctl.grammar import Command, UsageError
from gauntlet.ctl.root import ROOT

# The modules that need no event loop (see runtime.py), with their commands, and the other modules.
_BLOCKING = {
    "about": ("version",),
    "auth": ("auth", "user", "role"),
    "kv": ("get", "put", "del", "compaction"),
    "lease": ("lease",),
    "member": ("member", "move-leader"),
    "txn": ("txn",),
}
_IN_A_LOOP = ("check", "endpoint", "lock", "maintenance", "migrate", "mirror", "watch")
_MODULE_OF = {name: module for module, names in _BLOCKING.items() for name in names}


def all_commands() -> Command:
    """ROOT with every command loaded."""
    for module in (*_BLOCKING, *_IN_A_LOOP):
        import_module(f"{__name__}.{module}")
    return ROOT


def find(arguments: Sequence[str]) -> tuple[Command, list[str]]:
    """As `Command.find`. A blocking command that is named in full loads only its own module."""
    at = ROOT.name_position(arguments)
    if at is None or arguments[at] not in _MODULE_OF:
        return all_commands().find(arguments)
    import_module(f"{__name__}.{_MODULE_OF[arguments[at]]}")
    return ROOT.find(arguments)


def can_block(arguments: Sequence[str], environment: Mapping[str, str]) -> bool:
    """Whether the arguments name a command that runs without an event loop."""
    if environment.get("ETCDCTL_API") == "2":
        return False
    try:
        path = find(arguments)[0].path
    except UsageError:
        return False
    return bool(path) and path[0] in _MODULE_OF and path != ("lease", "keep-alive")
