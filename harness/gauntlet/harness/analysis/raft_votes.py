"""Checks from the members' logs that they vote as Raft requires.

The Raft paper (figure 2) requires the term and the vote to be on stable storage before a member sends
anything that depends on them, and forbids a vote for a candidate whose log is behind the voter's. A client
sees a violation only in the rare run where it leads to two leaders or a lost write. The logs show it every
time:

1. A member logs its vote, for another member or as a candidate for itself, before it persists the vote. So a
   logged vote may be lost.
2. A vote counts as sent once another member has logged that it got the vote, or the candidate's request.
3. After sending a vote, a member must restart in that term or a later one, and show no other vote in that
   term.
4. If a member has logged the same vote twice, only the second counts: that may be the one that was sent.
5. A member with damaged files may forget its vote, and a restored cluster begins anew.
6. A logged vote names the last entries of both logs. The candidate's entry must have a later term, or the
   same term and at least the same index. A pre-vote elects nobody, and is not judged.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally
from gauntlet.harness.text.member_log_parser import DAMAGED, RESTORED, LogLine

_STARTS: Final = re.compile(r"newRaft (?P<own>\w+) \[peers: \[[\w,]*\], term: (?P<term>\d+)")
_CAMPAIGNS: Final = re.compile(r"\b(?P<own>\w+) became candidate at term (?P<term>\d+)")
_RESPONDS: Final = re.compile(
    r"\b(?P<own>\w+) \[logterm: (?P<own_term>\d+), index: (?P<own_index>\d+), vote: (?P<vote>\w+)\]"
    r" (?P<how>cast|rejected) (?P<kind>MsgVote|MsgPreVote) (?:for|from) (?P<other>\w+)"
    r" \[logterm: (?P<other_term>\d+), index: (?P<other_index>\d+)\] at term (?P<term>\d+)"
)
_RECEIVES: Final = re.compile(
    r"\b(?P<own>\w+) received MsgVoteResp from (?P<other>\w+) at term (?P<term>\d+)"
)


class _Vote(NamedTuple):
    """A Raft vote. `voter` and `candidate` are member IDs, and `restores` counts how often the cluster had
    been restored before the vote.
    """

    restores: int
    term: int
    voter: str
    candidate: str


class Votes:
    """Checks Raft votes. Reads the logs of all members of a run, one after the other, and then reports
    forgotten votes and votes for outdated candidates.
    """

    def __init__(self) -> None:
        self._sent: set[_Vote] = set()
        self._before_a_start: set[_Vote] = set()
        self._forgotten: dict[_Vote, tuple[str, str]] = {}  # the member's name, and how it showed
        self._cast = 0  # votes for other members
        self._for_stale_logs: list[tuple[str, str]] = []  # the member's name, and the vote in words
        self._member, self._restores = "", 0
        self._latest: _Vote | None = None  # of that member; it has no use for those of earlier terms

    def read(self, member: str, lines: Iterable[LogLine]) -> Iterator[LogLine]:
        """Records the votes and restarts in one member's log, and yields its lines unchanged."""
        self._member, self._latest = member, None
        for line in lines:
            self._restores = line.restores
            if _excuse(line.text):
                self._latest = None
            elif " at term " in line.text:
                self._read_election(line.text)
            elif "newRaft " in line.text and (found := _STARTS.search(line.text)):
                self._started(found["own"], int(found["term"]))
            yield line

    def judge_candidates(self, tally: Tally, guarantee: str) -> None:
        """Reports the votes for a candidate whose log was behind the voter's."""
        tally.saw(guarantee, self._cast)
        for member, text in self._for_stale_logs:
            tally.fail(Finding(guarantee, Code.VOTE_FOR_STALE_LOG, text, part=member))

    def judge(self, tally: Tally, guarantee: str) -> None:
        tally.saw(guarantee, len(self._sent & self._before_a_start))
        for vote, (member, how) in self._forgotten.items():
            if vote in self._sent:
                whom = "itself" if vote.candidate == vote.voter else vote.candidate
                text = f"{member} voted for {whom} in term {vote.term} and told another member, but {how}."
                tally.fail(Finding(guarantee, Code.VOTE_FORGOTTEN, text, part=member))

    def _read_election(self, line: str) -> None:
        if found := _CAMPAIGNS.search(line):
            self._voted(self._vote(found, "own", "own"))
        elif (found := _RECEIVES.search(line)) and found["own"] != found["other"]:
            self._sent.add(self._vote(found, "other", "own"))
        elif found := _RESPONDS.search(line):
            shown, latest = self._vote(found, "own", "vote"), self._latest
            if latest and (latest.voter, latest.term) == (shown.voter, shown.term) and latest != shown:
                self._forgot(latest, "later had another vote, or none, in that term")
            if found["kind"] == "MsgVote":
                self._sent.add(self._vote(found, "other", "other"))
                if found["how"] == "cast":
                    self._voted(self._vote(found, "own", "other"))
                    self._compare_logs(found)

    def _compare_logs(self, vote: re.Match[str]) -> None:
        self._cast += 1
        own_term, own_index = int(vote["own_term"]), int(vote["own_index"])
        other_term, other_index = int(vote["other_term"]), int(vote["other_index"])
        if (other_term, other_index) < (own_term, own_index):
            text = (
                f"{self._member} voted in term {vote['term']} for {vote['other']}, whose log ended with entry"
                f" {other_index} of term {other_term}. Its own had entry {own_index} of term {own_term}."
            )
            self._for_stale_logs.append((self._member, text))

    def _vote(self, found: re.Match[str], voter: str, candidate: str) -> _Vote:
        """Builds a vote from a matched log line. `voter` and `candidate` name the regex groups that hold the
        two member IDs.
        """
        return _Vote(self._restores, int(found["term"]), found[voter], found[candidate])

    def _voted(self, vote: _Vote) -> None:
        self._latest = vote
        self._forgotten.pop(vote, None)

    def _started(self, own: str, term: int) -> None:
        if (latest := self._latest) and latest.voter == own:
            self._before_a_start.add(latest)
            if term < latest.term:
                self._forgot(latest, f"later started in term {term}")

    def _forgot(self, vote: _Vote, how: str) -> None:
        self._forgotten.setdefault(vote, (self._member, how))


def _excuse(line: str) -> bool:
    """Returns whether the log line reports damaged files or a restore, after which a member may forget its
    earlier vote.
    """
    return DAMAGED in line or RESTORED in line
