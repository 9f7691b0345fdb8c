"""Runs conformance cases on one target, or on two targets whose responses it then compares."""

from __future__ import annotations

import asyncio
import secrets
import time
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import partial
from itertools import zip_longest
from pathlib import Path

from gauntlet.api.errors import RpcError
from gauntlet.harness.confinement.request_allow_list import LEAST_LEASES, OverBudget, Refused, lease_ids
from gauntlet.harness.conformance import trait_probes
from gauntlet.harness.conformance.case import Case, Needs
from gauntlet.harness.conformance.case_client import Exchange, Place, Talk
from gauntlet.harness.conformance.clusters import NEEDS_REAL_TIME, Arena
from gauntlet.harness.conformance.detect_other_clients import (
    compacted_since,
    written_since,
    written_while_idle,
)
from gauntlet.harness.conformance.expect import Mismatch, NotPossible, words
from gauntlet.harness.conformance.external_needs import needs_disposable, needs_quiet, obstacle
from gauntlet.harness.conformance.sequences.pairs import Pair
from gauntlet.harness.conformance.sequences.search import Search
from gauntlet.harness.conformance.sequences.single_run import NEEDS_ALL_SERVICES
from gauntlet.harness.errors import is_of_this_machine
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.known_bugs.matching import failing
from gauntlet.harness.settings.external_limits import DISPOSABLE, Terms, new_run_prefix
from gauntlet.harness.settings.store_profile import APIS, Profile
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.base import TargetError, TargetSpecError
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.watchdog import scratch
from gauntlet.workloads.workload import together

JOBS = 4
BY_THE_GATEWAY = ("gateway.", "auth.the_gateway_")  # how the names of cases begin
OVER_HTTP = (*BY_THE_GATEWAY, "http.", "health.")
PIECE = 60  # cases of a piece of work at most
ATTEMPTS = 5  # of a case that other clients disturb
IDLE_SECONDS = 3.0  # in which such clients have to show themselves
NEEDS_DISPOSABLE = f"cannot be confined to a key prefix: needs {DISPOSABLE}"


class Status(Enum):
    PASS = "pass"  # noqa: S105 - the word for success
    FAIL = "fail"
    DIFFERENT = "different"  # only with --against
    NOT_OFFERED = "not offered"
    KNOWN = "known upstream bug"
    NOT_POSSIBLE = "not possible"
    ACCEPTED = "accepted"  # by the store's profile

    @property
    def bad(self) -> bool:
        return self in (Status.FAIL, Status.DIFFERENT)

    @property
    def ran(self) -> bool:
        """Whether a case with this status ran and was judged, as opposed to being skipped."""
        return self not in (Status.NOT_OFFERED, Status.NOT_POSSIBLE)


@dataclass(frozen=True, slots=True)
class Result:
    case: Case
    status: Status
    detail: str = ""
    seconds: float = 0.0
    record: tuple[Exchange, ...] = field(default=(), repr=False)
    disturbed: bool = False  # by other clients, so that its revisions are not those of another target
    bug: str = ""  # the known bug with which `detail` begins, where a comparison adds to it
    difference: str = ""  # what a comparison found, with the two responses below each other
    is_undecided: bool = False  # a sequence was taken, and its checks came to no verdict
    is_unrecovered: bool = False  # it is undecided because a member did not serve again
    pairs: frozenset[Pair] = field(default=frozenset(), repr=False)  # that a sequence has played
    known_bugs: Sequence[str] = ()  # the references of those that it has met
    symptoms: Sequence[Symptom] = ()  # of a sequence
    taken: int = 0  # the number of a sequence's steps up to the one that showed them


@dataclass(slots=True)
class Outcome:
    """The results of one run of the conformance suite."""

    target: str
    version: str
    against: str | None
    against_version: str
    seed: int
    results: list[Result]
    seconds: float

    @property
    def ok(self) -> bool:
        return not any(result.status.bad for result in self.results)

    @property
    def undecided(self) -> int:
        """The number of generated tests (long random sequences of steps) whose checks ended with neither a
        pass nor a failure.
        """
        return sum(result.is_undecided for result in self.results)

    @property
    def is_inconclusive(self) -> bool:
        """Whether nothing failed, but the evidence for a pass is missing.

        That is so if no case ran, if a member did not serve again after a sequence, or if only sequences were
        judged and one of those is undecided. Beside other cases, a sequence that is undecided for another
        reason is only reported, because scripts that were written before there were sequences rely on the
        exit code of those cases.
        """
        if not self.ok:
            return False
        if not self.ran or any(result.is_unrecovered for result in self.results):
            return True
        has_other_cases = any(result.status.ran and not result.case.draw for result in self.results)
        return self.undecided > 0 and not has_other_cases

    @property
    def ran(self) -> int:
        """The number of cases that were judged."""
        return sum(result.status.ran for result in self.results)

    def count(self, status: Status) -> int:
        return sum(result.status is status for result in self.results)


Tell = Callable[[Result], None]


def _quiet(_result: Result) -> None:
    """Ignores a result. This is the default callback."""


def prefix_of(case: Case, nonce: str) -> bytes:
    """Returns the case's key prefix, which ends in a slash.

    It is the same for both targets of a comparison, and different in every run.
    """
    return f"conformance/{nonce}/{case.name}/".encode()


def lease_base_of(case: Case, nonce: str) -> int:
    """Returns the first of a million lease IDs that only this case uses, far below those a server chooses."""
    return (zlib.crc32(f"{nonce}{case.name}".encode()) >> 1) * 1_000_000


async def run_case(case: Case, arena: Arena, nonce: str, compared: bool = False) -> Result:
    """Runs one conformance test on the target of `arena`, and returns its result. The target's misbehaviour
    never raises.

    `nonce` keeps the test's keys apart from those of other runs. `compared` says that the recorded requests
    and responses will be compared with another target's.
    """
    if arena.confined and case.needs.plain and needs_disposable(case):
        return Result(case, Status.NOT_POSSIBLE, NEEDS_DISPOSABLE)
    for attempt in range(1, ATTEMPTS + 1):
        fresh = nonce if attempt == 1 else f"{nonce}-{attempt}"  # a case may read the history of its keys
        result = await _run_once(case, arena, fresh, compared, last=attempt == ATTEMPTS)
        if not (result.disturbed and result.status is Status.FAIL):
            return replace(result, disturbed=result.disturbed or attempt > 1)
    why = f"needs a quiet cluster: other clients wrote or compacted during all {ATTEMPTS} attempts"
    return Result(case, Status.NOT_POSSIBLE, f"{why}; the last: {result.detail}", result.seconds)


async def _disturbed(talk: Talk, by_writes: bool, for_certain: bool) -> bool:
    async with talk.place.client() as client:
        if by_writes and await written_since(client, talk.prefix, talk.base):
            return not for_certain or await written_while_idle(client, talk.prefix, IDLE_SECONDS)
        return (by_writes or talk.met_compaction) and await compacted_since(client, talk.prefix, talk.base)


async def _run_once(case: Case, arena: Arena, nonce: str, compared: bool, last: bool) -> Result:
    started = time.monotonic()
    try:
        if arena.version is None:
            await arena.place(Needs())
        assert arena.version is not None
        if not case.offered_by(arena.version):
            return Result(case, Status.NOT_OFFERED, case.offered_text())
        if case.area == "v2" and not await arena.has_v2(case.needs):
            return Result(case, Status.NOT_OFFERED, "there is no v2 API")
        place = await arena.place(case.needs)
        if case.name.startswith(OVER_HTTP) and not await arena.has_pages():
            return Result(case, Status.NOT_OFFERED, "there is no HTTP/1.1 for clients")
        if case.name.startswith(OVER_HTTP) and arena.settings.values.get("listen-client-http-urls"):
            raise NotPossible("needs HTTP on the clients' port: the command has --listen-client-http-urls")
        if case.name.startswith(BY_THE_GATEWAY) and arena.settings.boolean("enable-grpc-gateway") is False:
            raise NotPossible("needs the JSON gateway: the command has --enable-grpc-gateway=false")
        if case.name.startswith(OVER_HTTP) and (why := await arena.https_obstacle(case, place)):
            raise NotPossible(why)
        if case.title == trait_probes.AUTH_STATUS and (harm := arena.harm_of_auth_status()):
            raise NotPossible(harm)
        if not arena.ours:
            async with place.client() as client:
                if why := await obstacle(case, client, arena.has_auth):
                    raise NotPossible(why)
    except NotPossible as error:
        return Result(case, Status.NOT_POSSIBLE, str(error))
    except TargetError as error:
        return Result(case, Status.FAIL, f"the target does not start: {error}", time.monotonic() - started)
    record: tuple[Exchange, ...] = ()
    lacking, disturbed = "", False
    try:
        talk = await _talk(case, place, nonce, arena.root)
        detail = redact(await _attempt(case, talk))
        record, lacking = tuple(talk.record), talk.lacking
        if not (arena.ours or needs_disposable(case)) and (compared or detail):
            disturbed = await _disturbed(talk, by_writes=needs_quiet(case) or not detail, for_certain=last)
    except OverBudget:
        raise
    except Refused as refusal:
        await arena.after(case.needs, place)
        return Result(case, Status.NOT_POSSIBLE, str(refusal))
    except RpcError as error:
        detail = f"the target does not respond: {error}"
    crash = arena.crash(case.needs)
    later = await arena.after(case.needs, place)
    seconds = time.monotonic() - started
    if later and not (crash or detail):
        return Result(case, Status.FAIL, f"while its keys were deleted, {later}", seconds, record)
    if not arena.whole:
        if crash:
            return Result(case, Status.FAIL, crash, seconds, record)
        if detail and lacking:
            return Result(case, Status.NOT_OFFERED, lacking, seconds, record)
    if not detail:
        return Result(case, Status.PASS, "", seconds, record, disturbed)
    detail = crash or detail
    bug = failing(case.name, arena.etcd_versions)
    if bug is not None:
        return Result(
            case, Status.KNOWN, f"{bug.url}: {bug.title}", seconds, record, known_bugs=[bug.reference]
        )
    return Result(case, Status.FAIL, detail, seconds, record, disturbed)


async def _talk(case: Case, place: Place, nonce: str, root: str) -> Talk:
    prefix, leases = prefix_of(case, nonce), lease_base_of(case, nonce)
    if root:  # each case's leases are revoked before the next begins
        half = LEAST_LEASES // 2
        prefix, leases = f"{root}/".encode() + prefix, lease_ids(root, half)[zlib.crc32(prefix) % half]
    talk = Talk(place, prefix, 0, leases)
    try:
        base = await talk.revision()
    except RpcError:
        await talk.close()
        raise
    talk.base = talk.names.base = base
    return talk


async def _attempt(case: Case, talk: Talk) -> str:
    """Runs the case's body once. Returns why it failed, or an empty string if it passed."""
    assert case.body is not None
    try:
        async with asyncio.timeout(case.timeout):
            await case.body(talk)
    except Mismatch as mismatch:
        return str(mismatch)
    except RpcError as error:
        talk.note_lack(error)  # a stream may have ended before anything was sent on it
        last = f" (to {talk.record[-1].path} {talk.record[-1].request})" if talk.record else ""
        return f"expected a response, got {words(error)}{last}"
    except TimeoutError:
        exchange = talk.record[-1] if talk.record else None
        last = f"; last: {exchange.path} {exchange.request} -> {exchange.answer}" if exchange else ""
        return f"expected an end within {case.timeout:g} s, got none{last}"
    except IndexError:
        last = f": {talk.record[-1].answer} (to {talk.record[-1].request})" if talk.record else ""
        return f"a key, an event or another entry of a list is missing in the last response{last}"
    except (OSError, ValueError, LookupError, AttributeError) as error:
        if is_of_this_machine(error):
            raise
        return f"expected a usable response, got {type(error).__name__}: {error}"
    finally:
        await talk.close()
    return ""


async def run_sequence(
    case: Case,
    arenas: Sequence[Arena],
    search: Search,
    seed: int,
    profile: Profile,
    on_failure: Tell = _quiet,
) -> Result:
    """Runs a conformance test whose steps are generated from `seed`, on clusters of its own, and returns its
    result.

    `search` executes and judges the steps. `arenas` are only used to learn about the targets, such as their
    versions. The test is not possible if `profile` declares differences from etcd.
    """
    assert case.draw is not None
    started = time.monotonic()
    if why := search.obstacle():
        return Result(case, Status.NOT_POSSIBLE, why)
    if profile != Profile():
        return Result(
            case, Status.NOT_POSSIBLE, "sequences need a store that behaves as etcd, without a profile"
        )
    script = search.suited(case.draw(seed, search.abilities()))
    try:
        for arena in arenas:
            if arena.version is None and not TargetSpec.parse(arena.spec).features.virtual_time:
                await arena.place(Needs())
            if arena.version is not None and not case.offered_by(arena.version):
                return Result(case, Status.NOT_OFFERED, case.offered_text())
            if not arena.whole:
                raise NotPossible(NEEDS_ALL_SERVICES)
        judgement = await search.judge(script)
    except NotPossible as error:
        return Result(case, Status.NOT_POSSIBLE, str(error))
    except TargetError as error:
        if not all(search.versions.get(arena.spec) or arena.version for arena in arenas):
            raise  # it has never started
        if any(TargetSpec.parse(arena.spec).features.any_program for arena in arenas):
            return Result(case, Status.NOT_POSSIBLE, f"it does not start with {' '.join(script.flags)}")
        return Result(case, Status.FAIL, f"the target does not start: {error}", time.monotonic() - started)
    status, detail = Status.PASS, "; ".join(judgement.omissions)
    judged = partial(Result, case, symptoms=judgement.symptoms, taken=judgement.trials[-1].taken)
    if judgement.failure:
        status = Status.DIFFERENT if judgement.is_difference else Status.FAIL
        on_failure(Result(case, status, redact(judgement.failure)))
        detail = await search.report(script, judgement, ["--case", case.name, "--seed", str(seed)])
    elif judgement.undecided:
        detail = redact(f"undecided: {judgement.undecided}")
        result = judged(Status.NOT_POSSIBLE, detail, time.monotonic() - started)
        return replace(result, is_undecided=True, is_unrecovered=judgement.is_unrecovered)
    elif judgement.known_bugs:
        status, detail = Status.KNOWN, "; ".join(filter(None, [", ".join(judgement.known_bugs), detail]))
    result = judged(status, redact(detail), time.monotonic() - started)
    return replace(result, pairs=judgement.pairs, known_bugs=judgement.known_bugs)


def as_profiled(result: Result, profile: Profile) -> Result:
    """Returns the result adjusted for the store's profile (its declared differences from etcd).

    A failure that the profile lists becomes ACCEPTED. A listed case that passes becomes FAIL, because its
    entry is stale.
    """
    case = result.case
    if result.status is Status.NOT_OFFERED and case.area == profile.api and result.record:
        call = result.record[-1].path.rpartition(".")[2]
        if call in APIS[profile.api].needs:
            result = replace(
                result, status=Status.FAIL, detail=f"a necessary {call} is refused: {result.detail}"
            )
    listed = case.area == trait_probes.AREA and case.title in (*profile.traits, *profile.lacks)
    if not (reason := case.text if listed else profile.accepted.get(case.name)):
        return result
    may_pass_by_chance = case.title in trait_probes.BY_CHANCE or case.matches("*concurrent*")
    if result.status is Status.PASS and not may_pass_by_chance:
        return replace(result, status=Status.FAIL, detail="it passes: take its entry out of the profile")
    differs = result.status.bad or (listed and result.status is Status.NOT_OFFERED)
    return replace(result, status=Status.ACCEPTED, detail=reason) if differs else result


def compare(case: Case, one: Result, other: Result, names: Sequence[str]) -> Result:
    """Combines a case's results on two targets. Their recorded requests and responses must be equal."""
    seconds = one.seconds + other.seconds
    for result in (one, other):
        if not result.status.ran:
            return Result(case, result.status, result.detail, seconds)
    bug = next((result for result in (one, other) if result.status is Status.KNOWN), None)

    def apart(text: str, shown: str = "") -> Result:
        if bug is None:
            return Result(case, Status.DIFFERENT, text, seconds, difference=shown or text)
        return Result(
            case, Status.KNOWN, f"{bug.detail}; {text}", seconds, bug=bug.detail, difference=shown or text
        )

    if (one.disturbed or other.disturbed) and one.status is other.status is Status.PASS:
        return Result(case, Status.NOT_POSSIBLE, "passes on both; comparing needs a quiet cluster", seconds)
    if case.compared and (one.status is other.status or (one.record and other.record)):
        for number, (left, right) in enumerate(zip_longest(one.record, other.record), 1):
            text = difference(left, right, names)
            if text and left and right and left.request == right.request and left.path == right.path:
                both = f"\n{names[0]}\n    {left.answer}\n{names[1]}\n    {right.answer}"
                return apart(
                    f"exchange {number}: {text}", f"exchange {number}: {left.path} {left.request}{both}"
                )
            if text:
                why = (one if left is None else other).detail if None in (left, right) else ""
                return apart(f"exchange {number}: {text}" + (f"; it ended with: {why}" if why else ""))
    if one.status is not other.status:
        found = zip(names, (one, other), strict=True)
        return apart("; ".join(f"{name}: {result.status.value} {result.detail}" for name, result in found))
    return Result(case, one.status, one.detail, seconds, one.record)


def difference(left: Exchange | None, right: Exchange | None, names: Sequence[str]) -> str:
    """Describes how two recorded request/response pairs differ. Returns an empty string if they are equal."""
    if left is None or right is None:
        there = left or right
        assert there is not None
        missing = names[0] if left is None else names[1]
        return f"{missing} has no exchange where the other has {there.path} {there.request} -> {there.answer}"
    if (left.path, left.request, left.via) != (right.path, right.request, right.via):
        return f"{names[0]} was asked {left.path} {left.request}, {names[1]} {right.path} {right.request}"
    if left.answer != right.answer:
        asked = f"{left.path} {left.request}".strip()
        return f"{asked}: {names[0]} returned {left.answer}; {names[1]} returned {right.answer}"
    return ""


def shares(cases: Sequence[Case]) -> list[list[Case]]:
    """Splits the cases into batches whose cases need the same kind of cluster, with the longest first."""
    by_needs: dict[Needs, list[Case]] = {}
    for case in cases:
        by_needs.setdefault(case.needs, []).append(case)
    pieces = []
    for needs, same in by_needs.items():
        size = 1 if needs.fresh else PIECE
        pieces += [same[at : at + size] for at in range(0, len(same), size)]
    return sorted(pieces, key=len, reverse=True)


async def run_suite(
    target: str,
    cases: Iterable[Case],
    *,
    against: str | None = None,
    seed: int | None = None,
    directory: Path | None = None,
    toxiproxy: str = "auto",
    jobs: int = JOBS,
    tell: Tell = _quiet,
    terms: Terms | None = None,
    profile: Profile | None = None,
    on_failure: Tell = _quiet,
    serve_timeout: float = 0.0,
    coverage: Coverage | None = None,
    repeated_with: Sequence[str] = (),
) -> Outcome:
    """Runs the cases and returns their results in the order of `cases`. `tell` is called after each case.

    `jobs` cases run at once, each on clusters of its own: no two are ever on the same member. On an external
    cluster, and in simulated time, the cases run one after the other. Generated sequences run first, and by
    themselves, because their checks would keep other cases waiting.

    `on_failure` is called as soon as a sequence fails, before it is shrunk. `coverage` collects the
    statements that etcd executes. `repeated_with` holds extra arguments for the command that repeats a
    sequence.
    """
    started = time.monotonic()
    seed = secrets.randbelow(2**31) if seed is None else seed
    nonce = f"{seed:x}"
    chosen = list(cases)
    specs = [target] if against is None else [target, against]
    sequences = deque(case for case in chosen if case.draw)
    work = deque(shares([case for case in chosen if not case.draw]))
    features = [TargetSpec.parse(spec).features for spec in specs]
    is_simulated = any(feature.virtual_time for feature in features)
    if is_simulated or not all(feature.managed for feature in features):
        jobs = 1
    search = Search(specs, toxiproxy, serve_timeout=serve_timeout, coverage=coverage, options=repeated_with)
    terms, profile = terms or Terms(), profile or Profile()
    if is_simulated and (not sequences or profile != Profile()):
        raise TargetSpecError("a simulated target takes only the area sequences, without a profile")
    root = new_run_prefix(terms.prefix) if any(map(terms.confine, specs)) else ""
    if (
        root
        and (plain := [case for case in chosen if case.needs.plain])
        and all(map(needs_disposable, plain))
    ):
        raise TargetError(f"{plain[0].name} {NEEDS_DISPOSABLE}")
    results: dict[str, Result] = {}
    with scratch("gauntlet-conformance-") as temporary:
        folder = directory or temporary
        lanes = [
            [
                Arena(
                    spec,
                    folder / f"{job}-{number}",
                    toxiproxy,
                    terms,
                    root,
                    profile.all_traits,
                    serve_timeout,
                    coverage,
                )
                for number, spec in enumerate(specs)
            ]
            for job in range(min(jobs, max(1, len(work))))
        ]
        arenas = lanes[0]
        try:
            if not is_simulated:
                await together(arena.place(Needs()) for arena in arenas)
            names = [f"{redact(arena.spec)} ({arena.version_text})" for arena in arenas]

            def note(result: Result) -> None:
                result = results[result.case.name] = as_profiled(result, profile)
                tell(result)

            async def run_sequences() -> None:
                while sequences:
                    note(await run_sequence(sequences.popleft(), arenas, search, seed, profile, on_failure))

            async def run(lane: list[Arena]) -> None:
                while work:
                    for case in work.popleft():
                        if is_simulated:
                            note(Result(case, Status.NOT_POSSIBLE, NEEDS_REAL_TIME))
                            continue
                        found = await asyncio.gather(
                            *(run_case(case, arena, nonce, len(lane) > 1) for arena in lane)
                        )
                        note(found[0] if len(found) == 1 else compare(case, found[0], found[1], names))

            async with asyncio.TaskGroup() as running:
                for _ in range(jobs):
                    running.create_task(run_sequences())
            async with asyncio.TaskGroup() as running:
                for lane in lanes:
                    running.create_task(run(lane))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from errors
        finally:
            await shielded(together(arena.close() for lane in lanes for arena in lane))
    versions = [arena.version_text or search.versions.get(arena.spec, "") for arena in arenas]
    return Outcome(
        target=redact(target),
        version=versions[0],
        against=against and redact(against),
        against_version=versions[1] if against else "",
        seed=seed,
        results=[results[case.name] for case in chosen],
        seconds=time.monotonic() - started,
    )
