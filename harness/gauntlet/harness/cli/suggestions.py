"""Suggestions for unknown options and commands, such as those of Jepsen, etcd's tools or another
subcommand.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from gauntlet.harness.errors import unknown

# Options that mean the same. A command that lacks one is offered the first that it has.
_SYNONYMS: Final = (
    "duration for seconds budget time-limit time",
    "faults nemesis nemeses",
    "clients in-flight concurrency threads workers",
    "connections conns",
    "nodes members cluster-size",
    "seed first",
    "seeds for test-count",
    "timeout command-timeout dial-timeout",
    "json write-out format output",
    "out html dir store-dir",
    "value-size val-size",
    "keys key-space-size key-count",
    "rate rates qps",
    "fault-scale nemesis-interval",
    "workload load",
    "isolation consistency-models consistency-model",
    "credentials cacert cert key user password username",
    "endpoints target",
    "verbose debug",
)
# Options for which a value has to be said too.
_PHRASES: Final = {
    **dict.fromkeys(("endpoints", "endpoint", "node", "nodes-file"), "--target endpoints:HOST:PORT,..."),
    "version": "--target etcd:VERSION",
    "lazyfs": "--faults power",
}
_OF_ETCDCTL: Final = (
    "get put del txn watch lease member endpoint snapshot alarm compaction defrag auth user role"
)
_COMMANDS: Final = {
    **{name: f"ctl {name}" for name in _OF_ETCDCTL.split()},
    "test": "run",
    "test-all": "hunt",
    "analyze": "recheck",
    "serve": "runs",
    "benchmark": "bench",
    "etcdctl": "ctl",
    "etcdutl": "utl",
    "help": "--help",
    "version": "--version",
}


def unknown_option(typed: str, command: str, options: Mapping[str, Collection[str]]) -> str:
    """Returns the error message for an unknown option, with a suggestion if there is one.

    `options` maps each command's full name to its options.
    """
    own, word = options[command], typed.lstrip("-")
    meant = [_PHRASES[word]] if word in _PHRASES and _PHRASES[word].split()[0] in own else []
    synonyms = (name for names in _SYNONYMS if word in names.split() for name in names.split())
    meant += (f"--{name}" for name in synonyms if f"--{name}" in own)
    others = [f"`{name}`" for name, its in options.items() if typed in its]
    if others and not meant:
        return f"unknown option {typed!r}; only {', '.join(others)} {'have' if others[1:] else 'has'} it"
    return unknown(
        "option",
        typed,
        own,
        f"{command} --help-all" if "--help-all" in own else f"{command} --help",
        {typed: meant[0]} if meant else None,
    )


def unknown_command(typed: str, commands: Collection[str]) -> str:
    """Returns the error message for an unknown command, with a suggestion if there is one.

    `commands` are those of `gauntlet`, or of a group within it.
    """
    return unknown("command", typed, commands, meant=_COMMANDS if "run" in commands else None)
