"""The cluster check: what members say of themselves must agree.

1. hashes: members that are asked for the hash of their store at one revision, and compacted at the same one,
   answer the same. None calls the store corrupt, unless somebody told it to or its disk was broken.
2. terms, revisions: the term of a member never goes back, nor does the revision that it has reached; in the
   header of no answer. But etcd hands the events of a revision to its watchers a moment before the store
   counts it: they prove only that the member has reached the one before.
3. identity: all responses come from one cluster, and each member keeps its own ID. A restore from a
   snapshot begins another cluster.
4. learners: a learner becomes a voter by MemberPromote alone, and only one that serves: it can vote for
   nothing before it has started. A member that starts tells its addresses a moment after it can be promoted.
5. compaction: a hash tells up to where its member had compacted, and that is not less than what the member
   had acknowledged before it was asked. But at the revision of a compaction etcd tells the hash that this
   compaction found, with the compaction before it: upstream's own tests demand that.
6. members: a list of members, linearizable or in the answer to a change, has all that had been added and none
   that had been removed, and the change itself. An id is never used again. An update that was refused
   changes nothing. A disaster recovery removes all members but the one that it keeps.
7. alarms: one that was raised is told until it is lowered. While a member has NOSPACE, no key is put and no
   lease granted ("only accepts key reads and deletes", etcd's guide to maintenance).
8. snapshots: a copy of the store is as long as it was said to be, and its digest is that of its content.
9. service: a member that serves others leaves no kind of request without an answer, and its JSON gateway
   offers what it offers by gRPC.
10. leaders: a leader that was replaced stops saying that it leads. It has to notice within two election
    time-outs that no majority answers it (Ongaro's thesis, 6.2); here it gets five, of time in which it runs.

That a term has one leader cannot be seen here: etcd tells the leader of now, and the term of the last entry
that it applied. Members' logs tell who became leader (`gauntlet.harness.analysis.member_logs`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from itertools import accumulate, chain, pairwise
from operator import itemgetter
from typing import Any, Final

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.calls import (
    Compact,
    Grant,
    GrantAnswer,
    Other,
    Put,
    PutAnswer,
    Range,
    Refused,
    Txn,
    TxnAnswer,
    data,
)
from gauntlet.checkers.etcd.check import known_store
from gauntlet.checkers.etcd.known import EVERYTHING
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.history import Fields, Header, Run, error_of
from gauntlet.checkers.presence import BEGINNING, NEVER, Moment, Presence, moment
from gauntlet.checkers.stats import Windows
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME: Final = "cluster"
PROCESS: Final = "process"  # the object of an operation that starts a member; its key is the peer URL
REBUILD: Final = "rebuild"  # its key for a disaster recovery; the response is the ID of the member kept, or 0
NOT_READY: Final = "can only promote a learner member which is in sync"
UPDATE: Final = "Cluster/MemberUpdate"
URLS_TAKEN: Final = "Peer URLs already exists"  # a refusal that comes after the change was written to the log
OF_LINKS: Final = ("network", "client")  # faults that leave the members running
WAITING: Final = frozenset({"Lock/Lock", "Election/Campaign"})  # for others, as long as it takes
GIVEN_UP: Final = frozenset({"DEADLINE_EXCEEDED", "UNAVAILABLE", "CANCELLED"})
PATIENCE: Final = 1_000_000_000  # ns that a call must have had
SETTLED: Final = 3_000_000_000  # ns after a fault or an election
MEANWHILE: Final = 10  # writes that the member carried out while such calls waited
TIMES: Final = 3  # that it happened, and never otherwise
STEP_DOWN: Final = 5  # election time-outs
AWAKE: Final = 500_000_000  # ns for which an answer shows that its member ran


@checker(
    NAME,
    "What members say of themselves agrees: terms, hashes, members and alarms.",
    hashes="members compacted alike have the same hash at the same revision, and none calls its store "
    "corrupt",
    terms="the term of a member never goes back",
    revisions="the revision in a member's headers never goes back; events may be one ahead, as in etcd",
    identity="all responses come from one cluster, and each member keeps its own ID",
    learners="a learner becomes a voter only by MemberPromote, and only if it has started",
    compaction="a hash names a compaction no older than the last that its member acknowledged",
    members="a linearizable list of members has all that were added, and none that was removed; the response "
    "to a change has the change, and an update that was refused changes nothing",
    alarms="an alarm is reported until it is disarmed; under NOSPACE no key is put and no lease granted",
    snapshots="a snapshot has the length and the digest that it states",
    service="a member that serves other requests responds to every kind of request, and "
    "offers by JSON what it offers by gRPC",
    leaders="a replaced leader stops claiming to lead within five election timeouts of running",
)
def check_cluster(run: Run, tally: Tally) -> CheckResult:
    """By the headers of all answers, and what members told of themselves."""
    _hashes(run, tally)
    _never_back(run, tally)
    for headers in _by_cluster(run):
        _identity(headers, run.direct, tally)
    _learners(run, tally)
    _compaction(run.history, range(1, NEVER) if run.others_compact else _inherited(run), tally)
    _members(run, tally)
    _alarms(run, tally)
    _snapshots(run, tally)
    if run.direct:
        _service(run, tally)
    if run.election_ms is not None:
        _leaders(run, run.election_ms, tally)
    asked = sum(tally.checked.values())
    nothing = None if asked else "no client requested cluster information"
    return tally.result(NAME, f"{asked} responses of members", {}, run.faults, nothing)


def _hashes(run: Run, tally: Tally) -> None:
    found: dict[tuple[int, int], tuple[int, Operation]] = {}
    for operation, request, response in run.answered("Maintenance/HashKV"):
        revision = (
            response.get("hash_revision")
            or request.get("revision")
            or response.get("header", {}).get("revision", 0)
        )
        place = revision, response.get("compact_revision", 0)
        tally.saw("hashes")
        hashed, by = found.setdefault(place, (response.get("hash", 0), operation))
        if hashed != response.get("hash", 0):
            text = (
                f"at revision {revision}, compacted at {place[1]}, {_who(by)} has the hash {hashed} and "
                f"{_who(operation)} the hash {response.get('hash', 0)}"
            )
            empty = _without_keys(run, revision)
            label = Code.EMPTY_STORE_HASH_CHANGED if empty else Code.HASH_MISMATCH
            _fail(tally, "hashes", label, text, by, operation)


def _without_keys(run: Run, revision: int) -> bool:
    known = known_store(run)
    return known.tells(revision) and not known.store.range(*EVERYTHING, revision)


def _called_corrupt(run: Run, told: Operation) -> Code:
    """What kind of store, by the compactions that it has had. It may have been emptied during the last."""
    compacted = [
        each.call.revision
        for each in run.history
        if isinstance(each.call, Compact)
        and each.call_time_ns < _returned(told)
        and not isinstance(each.response, Refused)
    ]
    if 0 in compacted:
        return Code.CORRUPT_ALARM_AFTER_COMPACTION_AT_0
    response: Any = told.response
    meanwhile = range(max(compacted), response.get("header", {}).get("revision", 0) + 1) if compacted else ()
    deleted = (
        revision
        for revision, changes in known_store(run).store.changes.items()
        if revision in meanwhile and changes and changes[-1].kv is None
    )
    empty = any(_without_keys(run, each) for each in chain(compacted, deleted))
    return Code.CORRUPT_ALARM_WITHOUT_KEYS if empty else Code.CORRUPT_ALARM


# ---- headers ----


class _Highest:
    """The most that each member has told of something that never goes back.

    A member that starts anew while the others are away may not know any more how far the log was committed:
    what it told before is then forgotten here too.
    """

    def __init__(self, restarts: Windows) -> None:
        self._restarts = restarts
        self._told: dict[object, tuple[list[int], list[tuple[int, Header]]]] = defaultdict(lambda: ([], []))

    def more_before(self, value: int, reached: int, header: Header) -> tuple[int, Header] | None:
        """An answer that had come when this one was asked for, and proved more than its `value`. `reached` is
        what this one proves."""
        times, told = self._told[header.member_id or header.member]
        if not told or reached > told[-1][0]:
            times.append(header.back)
            told.append((reached, header))
            return None
        if value >= told[-1][0]:
            return None
        place = bisect_left(times, header.call)
        if not place or told[place - 1][0] <= value:
            return None
        if self._restarts.touches(times[place - 1], header.call):
            times[:], told[:] = [header.back], [(reached, header)]
            return None
        return told[place - 1]


def may_restart(fault: Fields) -> bool:
    return bool(fault.get("restarts")) or (fault.get("kind") not in OF_LINKS and not fault.get("only_holds"))


def _never_back(run: Run, tally: Tally) -> None:
    restarts = Windows([each for each in run.faults if may_restart(each)])
    terms, revisions = _Highest(restarts), _Highest(restarts)
    statuses = {operation.id: status for operation, _, status in run.answered("Maintenance/Status")}
    for header in run.headers:
        status = statuses.get(header.id)
        term = header.raft_term if status is None else status.get("raftTerm", 0)
        for what, code, highest, value, reached in (
            ("term", Code.TERM_WENT_BACK, terms, term, term),
            (
                "revision",
                Code.REVISION_WENT_BACK,
                revisions,
                header.revision,
                header.revision - header.of_events,
            ),
        ):
            before = highest.more_before(value, reached, header) if value else None
            if before is not None:
                more, by = before
                text = f"{_of(header)} was at {what} {value}, after {_of(by)} had been at {more}"
                _accuse(tally, f"{what}s", code, text, by, header)
    tally.saw("terms", sum(1 for each in run.headers if each.raft_term) + len(statuses))
    tally.saw("revisions", sum(1 for each in run.headers if each.revision))


def _rebuilds(run: Run) -> list[Operation]:
    return [
        each for each in run.objects if (each.tags.get("object"), each.tags.get("key")) == (PROCESS, REBUILD)
    ]


def _by_cluster(run: Run) -> list[list[Header]]:
    """The headers between restores. A stream stays with the cluster that first responded to it."""
    restores = [each.call_time_ns for each in _rebuilds(run) if not each.response]
    parts: list[list[Header]] = [[] for _ in range(len(restores) + 1)]
    part_of: dict[tuple[str, int], int] = {}
    for header in run.headers:
        part = part_of.setdefault((header.member, header.call), bisect_left(restores, header.back))
        parts[part].append(header)
    return parts


def _identity(headers: Iterable[Header], direct: bool, tally: Tally) -> None:
    """A machine that left the cluster joins it with another id, and never has the old one again."""
    cluster: Header | None = None
    told = 0
    first: dict[int, Header] = {}  # by the id of a member
    current: dict[str, Header] = {}  # the first answer with the id that a member has now
    for header in headers:
        if header.cluster_id:
            cluster = cluster or header
            told += 1
            if cluster.cluster_id != header.cluster_id:
                text = (
                    f"{_of(cluster)} is of the cluster {cluster.cluster_id:x}, {_of(header)} of the cluster "
                    f"{header.cluster_id:x}"
                )
                _accuse(tally, "identity", Code.TWO_CLUSTER_IDS, text, cluster, header)
        if not (direct and header.member_id):
            continue
        told += 1
        owner = first.setdefault(header.member_id, header)
        if owner.member != header.member:
            text = f"{_of(owner)} and {_of(header)} both had the id {header.member_id:x}"
            _accuse(tally, "identity", Code.TWO_MEMBERS_WITH_ONE_ID, text, owner, header)
            continue
        now = current.setdefault(header.member, header)
        if now.member_id == header.member_id:
            continue
        if owner is not header:
            if now.back >= header.call:
                continue
            text = (
                f"{_of(header)} had the id {header.member_id:x}, which it had given up: {_of(now)} had "
                f"{now.member_id:x}"
            )
            _accuse(tally, "identity", Code.MEMBER_ID_CHANGED, text, owner, now, header)
        current[header.member] = header
    tally.saw("identity", told)


# ---- members ----


def _learners(run: Run, tally: Tally) -> None:
    shown: dict[int, Operation] = {}  # learner -> who was told of it first
    promoted: dict[int, int] = {}  # member -> when its promotion was first asked for
    asked = _of_cluster(run.history)
    answered = [(operation, call) for operation, call in asked if operation.is_ok]
    started: set[int] = set()
    listed: dict[int, int] = {}  # member -> when somebody last asked who was then told of it
    for operation, _ in answered:
        response: Any = operation.response
        for member in response.get("members", ()):
            listed[member.get("ID", 0)] = max(listed.get(member.get("ID", 0), 0), operation.call_time_ns)
            if member.get("clientURLs"):
                started.add(member.get("ID", 0))
    for operation, call in asked:
        number = call.request.get("ID", 0)
        # A follower asks the leader again and again, so of one that serves an earlier try may yet succeed.
        refused = number not in started and NOT_READY in _error(operation)
        if call.rpc == "Cluster/MemberPromote" and (operation.is_ok or operation.is_unknown) and not refused:
            promoted.setdefault(number, operation.call_time_ns)
    for operation, call in sorted(answered, key=lambda pair: _returned(pair[0])):
        response = operation.response
        for member in response.get("members", ()):
            number = member.get("ID", 0)
            if member.get("isLearner"):
                shown.setdefault(number, operation)
                continue
            before = shown.get(number)
            if before is None:
                continue
            tally.saw("learners")
            if promoted.get(number, _returned(operation) + 1) > _returned(operation):
                text = (
                    f"{_who(before)} saw {number:x} as a learner, and {_who(operation)} as a "
                    "voter; it was never promoted"
                )
                updates = [
                    each
                    for each, sent in asked
                    if (sent.rpc, sent.request.get("ID")) == (UPDATE, number)
                    and each.call_time_ns <= _returned(operation)
                ]
                named = {each.id: each for each in (before, *updates[-1:], operation)}
                _fail(tally, "learners", Code.LEARNER_BECAME_VOTER_BY_ITSELF, text, *named.values())
            elif call.rpc == "Cluster/MemberPromote" and number == call.request.get("ID", 0):
                start = _first_start(run, member, before)
                silent = number not in started and listed[number] > _returned(operation)
                if silent if start is None else start > _returned(operation):
                    text = f"{_who(operation)} promoted {number:x}, which had never started"
                    _fail(tally, "learners", Code.PROMOTED_LEARNER_THAT_NEVER_STARTED, text, operation)
            del shown[number]


def _first_start(run: Run, member: Fields, known: Operation) -> int | None:
    """When it was started, if somebody wrote that down. known: who was first told of the member."""
    starts = (
        each.call_time_ns
        for each in run.objects
        if each.tags.get("object") == PROCESS and each.tags.get("key") in member.get("peerURLs", ())
    )
    return next((at for at in starts if at > known.call_time_ns), None)


def _of_cluster(history: Iterable[Operation]) -> list[tuple[Operation, Other]]:
    return [
        (each, each.call)
        for each in history
        if isinstance(each.call, Other) and each.call.rpc.startswith("Cluster/")
    ]


def _members(run: Run, tally: Tally) -> None:
    asked = _of_cluster(run.history)
    there: dict[int, Presence] = defaultdict(Presence)
    lists: list[tuple[Operation, set[int]]] = []
    lost = NEVER if run.direct else BEGINNING.call  # since when there may be members whom others added
    for operation, call in asked:
        response: Any = operation.response
        if call.rpc == "Cluster/MemberAdd" and operation.is_ok:
            there[response.get("member", {}).get("ID", 0)].given.append(moment(operation))
        elif call.rpc == "Cluster/MemberRemove" and (operation.is_ok or operation.is_unknown):
            there[call.request.get("ID", 0)].taken.append(moment(operation))
        elif call.rpc == "Cluster/MemberAdd" and operation.is_unknown:
            lost = min(lost, operation.call_time_ns)
        if operation.is_ok and (call.rpc != "Cluster/MemberList" or call.request.get("linearizable")):
            lists.append((operation, {member.get("ID", 0) for member in response.get("members", ())}))
            _has_its_change(operation, call, response, tally)
    first = set().union(*(listed for operation, listed in lists if _returned(operation) < lost))
    if run.alone:
        first |= set().union(*(listed for _, listed in lists)) - _added_unseen(run, asked, lost)
    for number in [each for each in there.keys() | first if not there[each].given]:
        if number in first:
            there[number].given.append(BEGINNING)
        else:
            del there[number]
    for rebuild in _rebuilds(run):
        old = set().union(*(listed for each, listed in lists if _returned(each) < rebuild.call_time_ns))
        for number, presence in there.items():
            if number in old and number != rebuild.response:
                presence.taken.append(moment(rebuild))
            elif not rebuild.response and presence.given[0].call < rebuild.call_time_ns:
                presence.given[:] = [moment(rebuild)]  # a restored member, who was not there before
    restarts = Windows([each for each in run.faults if each.get("restarts")])
    if run.direct:  # else others may update them too
        _refused_updates(asked, [operation for operation, _ in lists], restarts, tally)
    refused = [operation for operation, call in asked if call.rpc == UPDATE and not operation.is_ok]
    for operation, listed in lists:
        begun, back = operation.call_time_ns, _returned(operation)
        for number, presence in there.items():
            tally.saw("members")
            if number in listed and not presence.possible(begun, back):
                text = f"{_who(operation)} listed {number:x}, which had been removed"
                label = _read_again(Code.REMOVED_MEMBER_LISTED, refused, operation, restarts)
                _fail(tally, "members", label, text, operation)
            elif number not in listed and presence.certain(begun, back):
                text = f"{_who(operation)} did not list {number:x}, which was a member"
                label = _read_again(Code.MEMBER_NOT_LISTED, refused, operation, restarts)
                _fail(tally, "members", label, text, operation)


def _added_unseen(run: Run, asked: Sequence[tuple[Operation, Other]], since: int) -> set[int]:
    """The members that may come from a MemberAdd without a response, the first of which was sent at `since`.
    Such a member has a peer URL of that request until it is updated."""
    urls = {
        url.strip().lower()
        for operation, call in asked
        if call.rpc == "Cluster/MemberAdd" and operation.is_unknown
        for url in call.request.get("peerURLs", ())
    }
    found = {call.request.get("ID", 0) for _, call in asked if call.rpc == UPDATE}
    for operation, _ in asked:
        response: Any = operation.response if operation.is_ok else {}
        for number, has in map(_with_urls, response.get("members", ())):
            if urls.intersection(map(str.lower, has)):
                found.add(number)
    return found - {each.member_id for each in run.headers if each.back < since}


def _refused_updates(
    asked: Sequence[tuple[Operation, Other]], lists: Sequence[Operation], restarts: Windows, tally: Tally
) -> None:
    """A member has the peer URLs with which it was first listed, or those of an update that may have been
    carried out."""
    refused: dict[tuple[int, frozenset[str]], list[Operation]] = defaultdict(list)
    given: set[tuple[int, frozenset[str]]] = set()
    for operation, call in asked:
        if call.rpc == UPDATE and (operation.is_ok or operation.is_unknown):
            given.add(_with_urls(call.request))
        elif call.rpc == UPDATE:
            refused[_with_urls(call.request)].append(operation)
    first: dict[int, int] = {}  # member -> when somebody was first told of it
    for operation in sorted(lists, key=_returned):
        response: Any = operation.response
        for told in map(_with_urls, response.get("members", ())):
            number, urls = told
            if operation.call_time_ns <= first.setdefault(number, _returned(operation)):
                given.add(told)
            elif told in refused and told not in given:
                by = next((each for each in refused[told] if URLS_TAKEN in _error(each)), refused[told][0])
                text = (
                    f"{_who(by)} refused to give {number:x} the peer URLs {', '.join(sorted(urls))}; "
                    f"{_who(operation)} reported that it has them"
                )
                # A member that has read one refused update again finds URLs taken that others do not.
                causes = chain(*refused.values()) if URLS_TAKEN in _error(by) else ()
                label = _read_again(Code.REFUSED_UPDATE_APPLIED, causes, operation, restarts)
                _fail(tally, "members", label, text, by, operation)


def _read_again(code: Code, refused: Iterable[Operation], told: Operation, restarts: Windows) -> Code:
    """May a member have read one of these updates from its log again before it told this?"""
    logged = min((each.call_time_ns for each in refused if URLS_TAKEN in _error(each)), default=NEVER)
    again = logged < _returned(told) and restarts.touches(logged, _returned(told))
    return code.variant("AFTER_RESTART") if again else code


def _with_urls(member: Fields) -> tuple[int, frozenset[str]]:
    return member.get("ID", 0), frozenset(member.get("peerURLs", ()))


def _has_its_change(operation: Operation, call: Other, response: Any, tally: Tally) -> None:
    """Members are listed as they were right after the change that the answer is for."""
    change = call.rpc.removeprefix("Cluster/Member")
    number = response.get("member", call.request).get("ID", 0)
    member = next((each for each in response.get("members", ()) if each.get("ID", 0) == number), None)
    if change == "Remove":
        done = member is None
    elif change == "Update":
        done = member is not None and set(member.get("peerURLs", ())) == set(call.request.get("peerURLs", ()))
    elif change == "Promote":
        done = member is not None and not member.get("isLearner")
    else:
        done = change == "List" or member is not None
    tally.saw("members")
    if not done:
        text = f"{_who(operation)} returned a list that lacks its own {change.lower()} of {number:x}"
        _fail(tally, "members", Code.MEMBER_CHANGE_NOT_IN_RESPONSE, text, operation)


def _leaders(run: Run, election_ms: int, tally: Tally) -> None:
    """Only a leader that answers beside its successor can be seen to step down, or not to."""
    replaced: dict[tuple[str, int], list[Fields]] = defaultdict(list)
    for each in run.rivals:
        replaced[min(each["terms"].items(), key=itemgetter(1))].append(each)
    for (member, term), seen in replaced.items():
        tally.saw("leaders")
        times = [each["at_ns"] for each in seen]
        awake = sum(min(later - earlier, AWAKE) for earlier, later in pairwise(times))
        if awake > STEP_DOWN * election_ms * 1_000_000:
            successor, its_term = max(reversed(seen[-1]["terms"].items()), key=itemgetter(1))
            text = (
                f"From {seconds(times[0])} to {seconds(times[-1])} {member} said {len(times)} times that it "
                f"leads, in term {term}, and each time another member did too: in the end {successor}, in "
                f"term {its_term}. An election timeout is at most {election_ms} ms."
            )
            suffered = (
                {"fault": each.get("name"), "member": member}
                for each in run.faults
                if member in each.get("targets", ()) and Windows([each]).touches(times[0], times[-1])
            )
            label, records = Code.REPLACED_LEADER_DID_NOT_STEP_DOWN, (seen[0], seen[-1], *suffered)
            tally.fail(Finding("leaders", label, text, records, at_ns=times[-1]))


# ---- what single members have ----


def _inherited(run: Run) -> range:
    """The revisions that were written before the run, by the read with which it begins."""
    first = next((each for each in run.history if each.is_ok and not isinstance(each.call, Other)), None)
    if first is None or not isinstance(first.call, Range):
        return range(0)
    return range(2, next((each.revision for each in run.headers if each.id == first.id), 0) + 1)


def _compaction(history: Iterable[Operation], inherited: range, tally: Tally) -> None:
    """Of each member by itself: another one may be behind. Anybody may have compacted what is inherited."""
    compacted: dict[Any, tuple[int, Operation]] = {}  # member -> the furthest it had acknowledged
    remembered = {
        each.call.revision
        for each in history
        if isinstance(each.call, Compact)
        and (each.is_ok or each.is_unknown)
        and not isinstance(each.response, Refused)
    }
    for operation in sorted((each for each in history if each.is_ok), key=_returned):
        member, call = operation.tags.get("member"), operation.call
        if isinstance(call, Compact) and not isinstance(operation.response, Refused):
            if call.revision > compacted.get(member, (0, operation))[0]:
                compacted[member] = call.revision, operation
        elif isinstance(call, Other) and call.rpc == "Maintenance/HashKV" and member in compacted:
            revision, by = compacted[member]
            response: Any = operation.response
            asked = call.request.get("revision", 0)
            if (
                _returned(by) >= operation.call_time_ns
                or (asked and asked in remembered)
                or asked in inherited
            ):
                continue
            tally.saw("compaction")
            told = response.get("compact_revision", 0)
            if told < revision:
                text = (
                    f"{_who(by)} compacted up to revision {revision}; {_who(operation)} had a hash that was "
                    f"compacted up to {told}"
                )
                label = (
                    Code.HASH_OF_COMPACTION_AT_0
                    if not asked and 0 in remembered
                    else Code.HASH_OF_OLDER_COMPACTION
                )
                _fail(tally, "compaction", label, text, by, operation)


def _alarms(run: Run, tally: Tally) -> None:
    """Members raise alarms themselves, so that of most nobody knows that they must not be there."""
    raised: dict[tuple[int, str], Presence] = defaultdict(Presence)
    told: list[tuple[Operation, Mapping[str, Any], set[tuple[int, str]]]] = []
    for operation in run.history:
        call: Any = operation.call
        if not isinstance(call, Other) or call.rpc != "Maintenance/Alarm":
            continue
        if not (operation.is_ok or operation.is_unknown):
            continue
        action, alarm = call.request.get("action", "GET"), _alarm(call.request)
        if alarm[1] != ALL_ALARMS and action in ("ACTIVATE", "DEACTIVATE"):
            presence = raised[alarm]
            (presence.given if action == "ACTIVATE" else presence.taken).append(moment(operation))
        if operation.is_ok:
            response: Any = operation.response
            told.append((operation, call.request, set(map(_alarm, response.get("alarms", ())))))
    asked_for = {alarm for alarm, presence in raised.items() if presence.given}
    broken = any(map(_may_corrupt, run.faults))
    for operation, request, alarms in told:
        for member, kind in sorted(alarms - asked_for):
            if kind == "CORRUPT" and not broken:
                text = f"{_who(operation)} saw that {member:x} reports its store as corrupt"
                _fail(tally, "hashes", _called_corrupt(run, operation), text, operation)
        begun, back = operation.call_time_ns, _returned(operation)
        wanted = _alarm(request)
        for alarm, presence in raised.items():
            asked = request.get("action", "GET") == "GET" and wanted[1] in (ALL_ALARMS, alarm[1])
            due = (asked and presence.certain(begun, back)) or (
                request.get("action") == "ACTIVATE" and wanted == alarm
            )
            tally.saw("alarms", due)
            if due and alarm not in alarms:
                text = f"{_who(operation)} did not list the alarm {alarm[1]} of {alarm[0]:x}"
                _fail(tally, "alarms", Code.ALARM_NOT_LISTED, text, operation)
    if run.direct:  # else somebody else may lower them
        for operation, request, alarms in told:
            for alarm in alarms if request.get("action", "GET") == "GET" else ():
                raised[alarm].given.append(moment(operation))
        full = [span for (_, kind), each in raised.items() if kind == "NOSPACE" for span in each.spans()]
        others = [at for (_, kind), each in raised.items() if kind != "NOSPACE" for at in each.taken]
        _without_space(run.history, sorted(full), others, tally)


def _may_corrupt(fault: Fields) -> bool:
    """Damage that a member can notice has to be repaired or refused."""
    harmless = fault.get("only_holds") or fault.get("noticeable") or "refused" in fault.get("evidence", ())
    return fault.get("kind") == "machine" and not harmless


def _without_space(
    history: Iterable[Operation], full: Sequence[tuple[int, int]], others: Sequence[Moment], tally: Tally
) -> None:
    """full: from when to when an alarm was on for certain, in order. others: when others were lowered."""
    ends = list(accumulate((end for _, end in full), max))
    for operation in history:
        place = bisect_left(full, (operation.call_time_ns, 0))
        if not place or ends[place - 1] <= _returned(operation):
            continue
        tally.saw("alarms", isinstance(operation.call, (Put, Txn, Grant)))
        depth = _takes_space(operation.response) if operation.is_ok else None
        if depth is not None:
            text = (
                f"{operation_words(operation)} was applied by {_who(operation)}, although the alarm "
                f"NOSPACE was on since {seconds(full[place - 1][0])} at the latest"
            )
            label = Code.INNER_TXN_PUT_KEY_WITHOUT_SPACE if depth > 1 else Code.WRITE_WITHOUT_SPACE
            if depth <= 1 and any(at.call < _returned(operation) for at in others):
                label = Code.WRITE_WITHOUT_SPACE_AFTER_LOWERED_ALARM
            _fail(tally, "alarms", label, text, operation)


def _takes_space(answer: object) -> int | None:
    """Within how many txns, at the least, it tells of a put or a grant; None if it tells of none."""
    if isinstance(answer, TxnAnswer):
        inner = (depth for each in answer.answers or () if (depth := _takes_space(each)) is not None)
        return min((depth + 1 for depth in inner), default=None)
    return 0 if isinstance(answer, (PutAnswer, GrantAnswer)) else None


ALL_ALARMS: Final = "NONE"


def _alarm(message: Mapping[str, Any]) -> tuple[int, str]:
    return message.get("memberID", 0), message.get("alarm", ALL_ALARMS)


def _snapshots(run: Run, tally: Tally) -> None:
    for operation, _, answer in run.answered("Maintenance/Snapshot"):
        messages = answer["messages"]
        pieces = [data(each.get("blob", "")) for each in messages]
        sizes = [each.get("blob_bytes", len(piece)) for each, piece in zip(messages, pieces, strict=True)]
        tally.saw("snapshots")
        left = sum(sizes[:-1])
        for size, message in zip(sizes, messages, strict=True):
            left = max(0, left - size)  # the digest does not count
            said = message.get("remaining_bytes", 0)
            if said != left:
                text = f"{_who(operation)} received {left} bytes where {said} were announced"
                _fail(tally, "snapshots", Code.SNAPSHOT_WRONG_LENGTH, text, operation)
                break
        recorded = messages[-1].get("sha256_before") if messages else None
        if not pieces or pieces[-1].hex() != (recorded or sha256(b"".join(pieces[:-1])).hexdigest()):
            text = f"{_who(operation)} was sent a copy of the store whose digest is another one"
            _fail(tally, "snapshots", Code.SNAPSHOT_WRONG_DIGEST, text, operation)


def _service(run: Run, tally: Tally) -> None:
    """One lost answer is nothing; all of a kind are, while everything else is answered."""
    changes = [{"start_ns": at, "end_ns": at} for at in run.leader_changes or ()]
    disturbed = Windows([*run.faults, *changes[1:]])  # the first leader was there before the run
    writes: dict[Any, list[Operation]] = {}
    kinds: dict[tuple[Any, str], list[Operation]] = {}
    for operation in run.history:
        member, call = operation.tags.get("member"), operation.call
        if isinstance(call, Put) and operation.is_ok:
            writes.setdefault(member, []).append(operation)
        else:
            kind = call.rpc if isinstance(call, Other) else type(call).__name__
            kinds.setdefault((member, kind), []).append(operation)

    _gateway(kinds, tally)

    def meanwhile(operation: Operation) -> int:
        """How many writes the member carried out while it left this call without an answer; 0 where that says
        nothing against it."""
        begun, back = operation.call_time_ns, _returned(operation)
        if back - begun < PATIENCE or disturbed.touches(begun - SETTLED, back):
            return 0
        others = writes.get(operation.tags.get("member"), ())
        return sum(begun < each.call_time_ns and _returned(each) < back for each in others)

    for (_, kind), operations in kinds.items():
        if kind in WAITING or len(operations) < TIMES:
            continue
        tally.saw("service")
        if not all(map(_given_up, operations)):
            continue
        carried_out = [number for each in operations if (number := meanwhile(each))]
        if len(carried_out) >= TIMES and sum(carried_out) >= MEANWHILE:
            text = (
                f"{_who(operations[0])} did not respond to {kind}, nor the {len(operations) - 1} times after "
                "that, while it served other requests"
            )
            finding = Finding.of("service", Code.NEVER_ANSWERED, f"{text}.", *operations[:TIMES])
            finding.brief = f"{_who(operations[0])} responded to none of {len(operations)} {kind} requests"
            tally.fail(finding, *operations[:TIMES])


def _given_up(operation: Operation) -> bool:
    return error_of(operation).get("code") in GIVEN_UP


def _gateway(kinds: Mapping[tuple[Any, str], Sequence[Operation]], tally: Tally) -> None:
    for (_, kind), operations in kinds.items():
        by_json = [each for each in operations if each.tags.get("gateway")]
        unknown = [each for each in by_json if error_of(each).get("code") == "UNIMPLEMENTED"]
        tally.saw("service", len(by_json))
        if unknown and any(each.is_ok and not each.tags.get("gateway") for each in operations):
            text = f"{_who(unknown[0])} knew no {kind}, which the same member serves over gRPC"
            _fail(tally, "service", Code.NOT_OFFERED_BY_GATEWAY, text, unknown[0])


def _error(operation: Operation) -> str:
    return str(error_of(operation).get("message"))


def _returned(operation: Operation) -> int:
    return operation.return_time_ns or operation.call_time_ns


def _who(operation: Operation) -> str:
    door = " through its JSON gateway" if operation.tags.get("gateway") else ""
    return f"{operation.tags.get('member', 'a member')}{door} at {seconds(operation.call_time_ns)}"


def _of(header: Header) -> str:
    return f"{header.member or 'a member'} at {seconds(header.back)}"


def _fail(tally: Tally, guarantee: str, label: str, text: str, *operations: Operation) -> None:
    tally.accuse(guarantee, label, f"{text}.", *operations)


def _accuse(tally: Tally, guarantee: str, label: str, text: str, *headers: Header) -> None:
    """Of single answers, also messages of a stream."""
    at_ns = max(header.back for header in headers)
    tally.fail(Finding(guarantee, label, f"{text}.", (), [header.id for header in headers], at_ns))
