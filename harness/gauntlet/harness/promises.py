"""What was promised, for each promise that a check knows by name: in a few words of etcd's documentation
where it has some, and else in those of docs/guarantees.md, which comes with the package."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple


class Promise(NamedTuple):
    words: str
    source: str


OURS: Final = "docs/guarantees.md"
_TEXT: Final = Path(__file__).with_name("guarantees.md")  # a link to it; a copy where it was installed
_PAGE: Final = "https://etcd.io/docs/v3.6/learning/api_guarantees/"
_STRICT: Final = "etcd ensures durability and strict serializability for all KV api calls"
_WHOLE: Final = "an operation either completes entirely or not at all"
_QUOTED: Final = {
    ("etcd", "reads"): "KV Service operations are atomic and occur in a total order",
    ("etcd", "writes"): _WHOLE,
    ("etcd", "once"): _WHOLE,
    ("etcd", "real_time"): "a total order, consistent with real-time order of those operations",
    ("watch", "ordered"): "events are ordered by revision",
    ("watch", "unique"): "an event will never appear on a watch twice",
    ("watch", "reliable"): "a sequence of events will never drop any subsequence of events",
    ("watch", "atomic"): "a list of events is guaranteed to encompass complete revisions",
    ("watch", "resumable"): "A broken watch can be resumed by establishing a new watch",
    ("watch", "bookmarkable"): "all events up to a revision have been already delivered",
    ("lease", "ends"): "will be expired by the wall clock time to live (TTL)",
    **{(name, ""): _STRICT for name in ("txn", "set", "counter", "queue", "hashes")},
}
_OF_LOGS: Final = {"logs": "no member panics, whatever it is asked", "one_leader": "a term has one leader"}


def promised(check: str, promise: str) -> Promise:
    """promise: empty for a check that knows only one."""
    quoted = _QUOTED.get((check, promise))
    ours = _OF_LOGS.get(promise) or meaning(check, promise) or meaning("", check)
    if quoted is not None:
        return Promise(f'{ours}; in etcd\'s words, "{quoted}"' if ours else f'"{quoted}"', _PAGE)
    return Promise(ours or "the cluster serves", OURS)


def meaning(check: str, promise: str) -> str:
    """In our own words; empty for a check that is none of ours."""
    return _ours().get((check, promise), "")


@cache
def _ours() -> dict[tuple[str, str], str]:
    """(check, promise) -> what it says; checks of every run stand under the empty name."""
    found: dict[tuple[str, str], str] = {}
    checks: list[str] = []
    for line in _TEXT.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            checks = [""] if line == "## Of every run" else line[3:].split(", ")
        elif (row := re.match(r"\| (`.+?`) \| (.+?) \|$", line)) is not None:
            for promise in re.findall(r"`(\w+)`", row[1]):
                found |= {(check, promise): row[2] for check in checks}
    return found
