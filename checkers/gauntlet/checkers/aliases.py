"""The names that packages of `gauntlet.checkers` export, loaded on first use.

New programs use `gauntlet.checkers.__all__`. The other names are kept for compatibility with release 00ec67c.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final

# package -> module that defines them -> names; all relative to gauntlet.checkers
_EXPORTS: Final = {
    "": {
        ".check": "Check",
        ".guarantees": "Finding Tally",
        ".run": "Run",
        ".verdict": "CheckResult",
        ".compat.checks": "by_name judge",
    },
    ".etcd": {
        ".compat.checks": "check_etcd",
        ".compat.decide": "Judgement decide",
        ".compat.model": "Etcd with_expiries",
        ".compat.values": "check_values",
    },
    ".watch": {
        ".compat.checks": "check_watch judge_watchers",
        ".compat.watches": "read_robustness_watches read_watches shown_value write_watches",
        ".watch.check": "GUARANTEES",
        ".watch.event_log": "Compaction Effect Effects",
        ".etcd.watches": "Delivery Event KeyValue Request Watcher",
    },
    ".watch.records": {
        ".compat.watches": "read_watches write_watches",
        ".etcd.watches": "ALL_FROM Delivery Event KeyValue Request Watcher event_json order text_of",
    },
    ".records": {".compat.run": "Answer Call Run answer_of decode is_serializable load"},
    ".etcd.records": {
        ".compat.lines": "OPS decode decode_answer decode_call encode_answer encode_bytes encode_call read "
        "refused thaw"
    },
    ".lease": {
        ".compat.checks": "Bounds check_leases judge_leases",
        ".lease.check": "GUARANTEES Timeline timelines",
    },
    ".lock": {".compat.checks": "World check_locks judge_locks recipes", ".lock.check": "GUARANTEES"},
    ".election": {".compat.checks": "check_elections judge_elections", ".election.check": "GUARANTEES"},
}
_ROOT: Final = "gauntlet.checkers"


def exports(package: str) -> Callable[[str], Any]:
    """Returns the module-level `__getattr__` for `package`, which imports each exported name on first use."""
    table = _EXPORTS[package.removeprefix(_ROOT)]
    modules = {name: module for module, names in table.items() for name in names.split()}

    def find(name: str) -> Any:
        if name == "__all__":
            return list(modules)
        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(modules[name], _ROOT), name)

    return find
