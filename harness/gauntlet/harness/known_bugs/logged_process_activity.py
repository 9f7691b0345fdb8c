"""Reads from etcd's log what each process of a member did between its start and its end."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gauntlet.harness.text.member_log_parser import GO_CRASHES, LOGGED_CRASHES, read_log

_VERSION: Final = re.compile(r'"etcd-version":"([^"]+)"')
_CRASHED: Final = (*LOGGED_CRASHES, *GO_CRASHES)


@dataclass(slots=True)
class Life:
    """What one process of a member did, according to its log. Lines after a crash are ignored."""

    version: str = ""
    has_served: bool = False
    has_crashed: bool = False
    resumed_a_compaction: bool = False
    started_below_its_compaction: bool = False  # at a lower revision than the one that it was compacting at
    unfinished_defragmentations: int = 0
    snapshots_received: int = 0
    snapshots_installed: int = 0
    had_a_peer_request_fail: bool = False  # beside the streams, and took the peer for inactive
    dropped_messages_without_a_stream: bool = False  # so many waited to be sent as single requests

    def read(self, line: str) -> None:
        if self.has_crashed:
            return
        if any(sign in line for sign in _CRASHED):
            self.has_crashed = True
        elif '"applied incoming Raft snapshot"' in line:
            self.snapshots_received += 1
        elif '"applied snapshot"' in line:
            self.snapshots_installed += 1
        elif '"starting defragment"' in line:
            self.unfinished_defragmentations += 1
        elif '"finished defragment"' in line:
            self.unfinished_defragmentations -= 1
        elif '"resume scheduled compaction"' in line:
            self.resumed_a_compaction = True
        elif '"compaction encountered error"' in line and "future revision" in line:
            self.started_below_its_compaction = True
        elif '"peer became inactive' in line and " on stream " not in line:
            self.had_a_peer_request_fail = True
        elif '"dropped internal Raft message' in line and '"remote-peer-name":"pipeline"' in line:
            self.dropped_messages_without_a_stream = True
        elif '"ready to serve client requests"' in line:
            self.has_served = True


class Lives:
    """The members' logs, summarized as one `Life` per process.

    Each log is read once, from `MEMBER.log` in `folder`, when it is first needed.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self._folder = folder
        self._by_member: dict[str, list[Life]] = {}

    def of(self, member: str) -> list[Life]:
        """Returns a summary of each process of the member, oldest first.

        The list is empty if there is no log, or if the log's level or format hides the relevant lines.
        """
        if member not in self._by_member:
            self._by_member[member] = self._read(member)
        return self._by_member[member]

    def _read(self, member: str) -> list[Life]:
        if self._folder is None:
            return []
        lives = [Life(has_served=True)]  # the log of a long run's epoch begins while its member runs
        is_verbose = False
        for line in read_log(self._folder / f"{member}.log"):
            is_verbose = is_verbose or line.level == "info"
            if line.is_start:
                version = _VERSION.search(line.text)
                lives.append(Life(version=version[1] if version else ""))
            lives[-1].read(line.text)
        return lives if is_verbose else []
