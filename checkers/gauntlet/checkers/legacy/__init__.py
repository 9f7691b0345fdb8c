"""The names that packages of `gauntlet.checkers` exported in release 00ec67c, loaded on first use.

`store_model` also checks histories of format 1. New programs use `gauntlet.checkers.__all__`.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final

# package -> module that defines them -> names; all relative to gauntlet.checkers
_EXPORTS: Final = {
    "": {".legacy.checks": "by_name judge"},
    ".etcd": {
        ".legacy.checks": "check_etcd",
        ".legacy.store_model.decide": "Judgement decide",
        ".legacy.store_model.model": "Etcd with_expiries",
        ".legacy.store_model.values": "check_values",
    },
    ".watch": {
        ".legacy.checks": "check_watch",
        ".legacy.watches": "read_robustness_watches read_watches shown_value write_watches",
        ".watch.check": "GUARANTEES judge_watchers",
        ".watch.event_log": "Compaction Effect Effects",
        ".watch.records": "Delivery Event KeyValue Request Watcher",
    },
    ".watch.records": {".legacy.watches": "read_watches write_watches"},
    ".lease": {
        ".legacy.checks": "Bounds check_leases",
        ".lease.check": "GUARANTEES Timeline judge_leases timelines",
    },
    ".lock": {".legacy.checks": "World check_locks judge_locks recipes", ".lock.check": "GUARANTEES"},
    ".election": {".legacy.checks": "check_elections judge_elections", ".election.check": "GUARANTEES"},
}
_ROOT: Final = "gauntlet.checkers"


def exports(package: str) -> Callable[[str], Any]:
    """The module-level `__getattr__` of that package."""
    table = _EXPORTS[package.removeprefix(_ROOT)]
    modules = {name: module for module, names in table.items() for name in names.split()}

    def find(name: str) -> Any:
        if name == "__all__" and "__path__" in vars(import_module(package)):  # for `import *` of a package
            return list(modules)
        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(modules[name], _ROOT), name)

    return find
