"""The records of a run directory. The fields are the JSON keys; times are ns since the run began.

A field that earlier releases did not write has a default. Fields of later releases are ignored.
"""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import Any

from gauntlet.checkers.by_property import restricted
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.external_cluster_status import Examination
from gauntlet.harness.records.property_results import PropertyResult, unrequired_violations
from gauntlet.harness.records.rundir import EPOCH_OF, RunDirectory, RunDirectoryError
from msgspec import Struct, ValidationError, convert, field, to_builtins
from porcupine.search import Verdict


class Evidence(Struct):
    took_effect: bool = False
    refused: str | None = None
    error: str = ""
    proof: str = ""
    crashed: list[str] = []  # members whose processes it ended without warning
    cut_short: bool = field(default=False, name="cut short")


class MemberStop(Struct):
    """An interval in which the harness paused a member in order to inject a fault."""

    member: str
    start_ns: int
    end_ns: int


class Stall(Struct):
    """A line of leaders.jsonl: the `stalled` member gave no status, although no fault had stopped it."""

    stalled: str
    since_ns: int
    at_ns: int
    carried: bool = False


class FaultRecord(Struct):
    """A line of faults.jsonl, as far as the harness reads it. Checks get all of it, as `Run.faults`."""

    id: str = ""
    name: str = "fault"
    kind: str = ""
    about: str = ""
    words: str = ""
    start_ns: int = 0
    end_ns: int | None = None
    served_ns: int | None = None
    measured: dict[str, float] = {}
    targets: list[str] = []
    paused: list[str] = []
    files: list[str] = []
    checks: list[str] = []
    effects: list[str] | None = None  # if it declares them
    params: dict[str, Any] = {}
    evidence: Evidence = field(default_factory=Evidence)
    carried: bool = False  # it counts in another epoch
    unplanned: bool = False  # it came from outside, or a hung Toxiproxy was replaced
    spans: dict[str, list[int | None]] = {}  # by member, where it hit that for only a part of its time
    stops: list[MemberStop] = []
    ignored: str = ""  # a clause, if its `causes` declared nothing, or its `members` were not used
    in_force_ns: int | None = None  # when it began to act, if that is known
    graceful: bool = False  # its members were asked to end, so a leader could hand over
    versions: list[str] = []  # that the members ran at its end, if the target has several programs

    def __post_init__(self) -> None:
        self.words = self.words or self.name

    @property
    def since_ns(self) -> int:
        """The earliest time at which the fault may have affected the cluster, in ns.

        Between `start_ns` and this time, the fault only waited for a leader or measured its baseline.
        """
        return self.start_ns if self.in_force_ns is None else self.in_force_ns


class FaultOutcome(StrEnum):
    TOOK_EFFECT = "took effect"
    NO_EFFECT = "no effect"
    REFUSED = "refused"
    NOT_REACHED = "not reached"


class RequestedFault(Struct, omit_defaults=True):
    """A fault that the user asked for. plan.json lists these, and results.json adds the outcome and its
    reason.

    A fault from a schedule file has an `id`. For a fault requested by name, any injection of it counts.
    """

    name: str
    id: str = ""
    outcome: FaultOutcome | None = None
    reason: str = ""


class Incident(Struct):
    error: str
    log: str = ""
    at_ns: int = 0


class Hashes(Struct):
    """The hash of each member's store at one revision. `equal` is None until it is known whether they
    agree.
    """

    revision: int = 0
    members: dict[str, dict[str, Any]] = {}
    equal: bool | None = None
    denied: bool = False  # HashKV, so that they were compared by keys

    @property
    def by_keys(self) -> bool:
        return any("keys" in response for response in self.members.values())

    @property
    def ids(self) -> set[int]:
        """The IDs of the members that have responded, as far as the run has recorded them."""
        return {response.get("member_id", 0) for response in self.members.values()} - {0}


class Examined(Struct):
    """How much of an external cluster was examined: its endpoints lead to `members` out of `of` voters.

    0 means that the number is unknown.
    """

    members: int
    of: int

    @property
    def partly(self) -> bool:
        return not 0 < self.of <= self.members

    def __str__(self) -> str:
        return f"{self.members} of {self.of or 'an unknown number of'} members examined"


class Account(Struct):
    """How much a run that was confined to a key prefix wrote, and which requests its guard refused.

    `written` and `budget` are bytes.
    """

    prefix: str
    written: int
    budget: int
    slowed: bool
    refusals: dict[str, int]
    trouble: str
    warning: str = ""  # of other clients' keys at the prefix


ANY_CALL = "call"  # in place of an RPC, for a workload of which no call at all has succeeded


class Clients(Struct):
    clients: list[int]
    answered: bool
    probes: list[int] = []
    prompt_readers: list[int] = []  # of `clients`, those known to read their streams without delay
    triers: list[int] = []  # of `probes`, those who made the trials, or work for the harness otherwise
    missing: list[tuple[str, str]] = []  # (workload, RPC) that had to succeed in its steps, and did not
    ignored: list[str] = []  # a clause for each workload whose `needs` declared nothing
    end_ns: int | None = None  # when the members had recovered from the load, and the final checks began


# These are services of trials.
LEASE_EXPIRY = "lease expiry"
EARLIER_SPEED = "requests at its earlier speed"


class Trial(Struct):
    """The result of testing, after the faults, whether one member still serves one kind of request
    (`service`).

    `seconds` is the duration of the last request, with its retries.
    """

    service: str
    member: str
    at_ns: int
    requests: int = 0
    served: bool = False
    seconds: float = 0.0
    error: str = ""
    lost: int = 0  # requests that failed, and whose retry was served at once
    helped: bool = False  # it was served only after other writes
    control_seconds: float = 0.0
    control_healthy: bool = False
    not_owed: str = ""  # why it was not tried
    logged_in: bool = False

    @property
    def has_failed(self) -> bool:
        return not (self.served or self.not_owed)


class QuorumTrial(Struct):
    """The result of testing whether the `members` that a fault left up and connected still served requests.

    They were tried for `seconds`, until `at_ns`. `doubt` says why a failure may not be the store's fault.
    `refusal` says why no write was judged: then a read has `served`, or nothing was judged at all.
    """

    fault: str
    words: str
    members: list[str]
    at_ns: int
    seconds: float
    served: bool
    control_seconds: float = 0.0
    doubt: str = ""
    refusal: str = ""
    served_reads: bool = False
    last_error: str = ""

    @property
    def has_failed(self) -> bool:
        return not (self.served or self.refusal)

    @property
    def failure(self) -> str:
        names = " and ".join(filter(None, [", ".join(self.members[:-1]), *self.members[-1:]]))
        failed = "served reads but took no write" if self.served_reads else "did not serve"
        error = f" (last error: {self.last_error})" if self.last_error else ""
        return printable(f"no failover: with {self.words}, {names} {failed} for {self.seconds:.0f} s{error}")


class WentThrough(Struct):
    """Counts of the failovers, crashes and installed snapshots in a run. A count is None if it cannot be
    observed.

    A failover is a change of leader while a fault or a stall affected the old leader, or while it restarted.
    """

    failovers: int = 0
    longest_failover_seconds: float | None = None
    leaders_replaced: int | None = None
    crashes: int | None = 0
    snapshots_installed: int | None = None
    stalled: list[str] = []  # members that were silent for a while without a fault
    longest_absence_seconds: dict[str, float] = {}  # by member, where no fault of the run was the reason
    writes_before_a_crash: int | None = None  # that had been acknowledged by the last crash

    def __str__(self) -> str:
        if self.failovers:
            said = [
                f"{counted(self.failovers, 'failover')} (longest {self.longest_failover_seconds or 0:.1f} s)"
            ]
        elif self.leaders_replaced is None:
            said = ["0 failovers (no leader was seen)"]
        else:
            said = ["0 failovers" if self.leaders_replaced else "0 failovers (no leader was replaced)"]
        if self.crashes is not None:
            said.append("1 crash" if self.crashes == 1 else f"{self.crashes:,} crashes")
        if self.snapshots_installed is not None:
            said.append(f"{counted(self.snapshots_installed, 'snapshot')} installed")
        stalls = f"; stalled without a fault: {', '.join(self.stalled)}" if self.stalled else ""
        absences = ", ".join(
            f"{name} {seconds:.1f} s" for name, seconds in self.longest_absence_seconds.items()
        )
        return printable(", ".join(said) + stalls + (absences and f"; longest absence: {absences}"))


class Resolution(Struct):
    """Timings that show how briefly a member could serve stale reads after a write, and still be caught by
    the run.

    `read_after_ms` is the median time from the response to one of the `writes` until the next linearizable
    read began at another member, and a tenth of these times were at most `soonest_tenth_ms`. `sharp_phases`
    counts the periods in which the workloads paused and one member was slowed, to expose such races. If there
    were any, only the writes in those count.
    """

    sharp_phases: int
    writes: int
    read_after_ms: float | None
    soonest_tenth_ms: float | None
    median_call_ms: float  # of the workload's reads and writes
    own_delay_ms: float | None  # the part of that in which a response waited for Gauntlet; None if simulated

    def __str__(self) -> str:
        said = []
        if self.read_after_ms is not None:
            where = ", no sharp phase"
            if self.sharp_phases:
                where = f" in {counted(self.sharp_phases, 'sharp phase')}"
            said.append(
                f"other members were read {self.read_after_ms:g} ms after a write, a tenth within"
                f" {self.soonest_tenth_ms:g} ms ({counted(self.writes, 'write')}{where})"
            )
        said.append(f"the median call took {self.median_call_ms:g} ms")
        if self.own_delay_ms is not None:
            said[-1] += f", of which about {min(self.own_delay_ms, self.median_call_ms):g} ms in Gauntlet"
        return "; ".join(said)


class Leftover(Struct):
    member: str
    resource: str
    before: int
    after: int


class Machine(Struct):
    cores: int
    load: list[float]
    at: str = ""


class Ending(StrEnum):
    EXITED = "exited"  # by itself
    KILLED = "killed"  # by a fault
    STOPPED = "stopped"  # at the end of the run


class Exit(Struct):
    """How one process of the user's command ended. A negative `code` is a signal."""

    process: str
    at_ns: int
    code: int
    ending: Ending

    @property
    def failed(self) -> bool:
        return self.ending is Ending.EXITED and self.code != 0

    def __str__(self) -> str:
        how = f"signal {-self.code}" if self.code < 0 else f"exit code {self.code}"
        if self.ending is Ending.STOPPED:
            return f"{self.process} was still running at the end, and was stopped ({how})"
        return f"{self.process} {'ended with' if self.ending is Ending.EXITED else 'was killed by'} {how}"


class Lapse(Struct):
    """A regular activity that a process of the user's service stopped doing, with the `code` of the finding.

    `by_choice` means that stopping may be correct behavior.
    """

    code: str
    brief: str
    text: str
    at_ns: int
    by_choice: bool = False


class Recovered(Struct):
    """How the user's service recovered after a phase with these `faults`, which are empty for the end of the
    run.

    `habits` is the number of its regular activities that had to resume. `seconds` is the time from when the
    cluster served again until they had resumed, or None if they did not.
    """

    faults: list[str]
    habits: int
    seconds: float | None
    lapses: list[Lapse]


class Border(Struct):
    """The boundary between two epochs of a long run.

    The next epoch begins with a read of the whole store. The fields are that read's send time and revision.
    """

    at_ns: int
    revision: int


class Played(Struct):
    """The record of one episode, an experiment in which an action such as a kill interrupts a member's work.

    `member` is the member that the actions hit. `visits` counts, by member role, how often each location in
    etcd's code was reached until the first action. `complete` is set if that action came only after the
    workload step or fault that it was to interrupt had ended. `cost` is the episode's CPU time, as the
    seconds in which an idle cluster uses as much.
    """

    episode: str
    start_ns: int
    member: str = ""
    taken: bool = False  # the stimulus had something to do
    sprung: bool = False
    acted: bool = False
    complete: bool = False
    cost: float = 0.0
    visits: dict[str, dict[str, int]] = {}


class ScenarioRecord(Struct):
    """The record of a scenario test: which clients, by number, made its calls, and how it ended."""

    clients: list[int] = []  # those of `client()`
    background: list[int] = []  # that call on the test's behalf, as to renew a lease
    of_faults: dict[str, str] = {}  # with the fault's name
    unnamed: str = ""  # the process that stands for all client libraries in the test's that have no name
    left_down: list[str] = []  # members that the test had stopped when it ended
    follows_a_restore: bool = False
    ends_in_a_restore: bool = False
    raised: str = ""  # the class of the exception that ended the test's block
    raised_ns: int = 0
    raised_under: list[str] = []  # the IDs of the faults in force then


class Members(Struct):
    """The contents of members.json: the members' versions, crashes and final hashes, and the run's other
    observations besides its history.
    """

    versions: dict[str, str] = {}
    machine: dict[str, Machine] = {}  # at the `begin`, which is second 0, and at the `end`
    workload: Clients | None = None
    died: list[Incident] = []
    unhealthy: Incident | None = None
    faults_broke_off: str | None = None
    broke_off_unserved: bool = False  # because of the members, not of the harness
    unserved_member: str = ""
    recovery_seconds: float | None = None
    trials: list[Trial] = []
    leftovers: list[Leftover] = []
    hashes: Hashes | None = None
    examined: Examined | None = None
    guard: Account | None = None
    exits: list[Exit] = []
    ended_before_faults: bool = False  # the application did
    border: Border | None = None  # where an epoch ends, if the run goes on with this cluster
    episodes: list[Played] = []
    recovered: list[Recovered] = []  # the copies of the command
    stopped_after: float = 0.0  # seconds, if it was a default limit that stopped the command
    not_undone: list[str] = []  # for each member that a user's command has left broken, how to repair it
    absent: list[str] = []  # members that a test had taken down before the run
    examination: Examination | None = None  # of an external cluster, before the load
    quorums: list[QuorumTrial] = []
    scenario: ScenarioRecord | None = None
    last_examination: Examination | None = None  # after the load
    own_delay_ms: float | None = None  # for which the load's median response waited for the harness
    error: str = ""  # the first unexpected exception, as of a workload's step, in a line

    @property
    def differed_from_the_start(self) -> bool:
        """Whether the run sent nothing, because the members of its external cluster disagreed."""
        return self.examination is not None and bool(self.examination.differences)

    def to_json(self) -> dict[str, Any]:
        """Returns the record as JSON. Empty optional fields are omitted, since earlier releases expect them
        to be absent rather than null.
        """
        optional: tuple[str, ...] = (
            "workload",
            "own_delay_ms",
            "examined",
            "guard",
            "exits",
            "ended_before_faults",
            "border",
            "episodes",
        )
        optional += ("recovered", "stopped_after", "not_undone", "absent", "examination")
        optional += ("scenario", "last_examination", "error")
        return {name: value for name, value in to_builtins(self).items() if value or name not in optional}


class Undecided(Struct):
    """The reason why a run's verdict is unknown, with advice on what to try, the most promising first.

    `reason` is a sentence without its final period.
    """

    reason: str
    advice: list[str] = []


class WeakenedRule(Struct):
    """A rule of a check that was applied more leniently, because one of the members' settings is unknown."""

    setting: str  # the name of etcd's flag
    guarantee: str  # CHECK.GUARANTEE
    effect: str
    mattered: bool = False  # the run has a response that the rule had to decide on

    def __str__(self) -> str:
        return f"--{self.setting} is unknown: {self.effect} ({self.guarantee})"


class Part(Struct):
    verdict: Verdict
    summary: str


class Parts(Struct):
    """The separate verdicts on the store, the user's application and its command, in a run with an
    application.

    A standing cluster has no `command`.
    """

    store: Part
    application: Part
    command: Part | None = None

    @property
    def blamed(self) -> str:
        """The name of the first invalid part (store, application or command), which may have made the others
        invalid too. It is "" if none is invalid.
        """
        return next((name for name, _, part in self.listed() if part.verdict is Verdict.INVALID), "")

    def listed(self) -> list[tuple[str, str, Part]]:
        """Returns (name, verdict as a word, part) for the store, the application and any command."""
        checked = {"store": self.store, "application": self.application}
        found = [(name, str(part.verdict), part) for name, part in checked.items()]
        if self.command:
            found.append(
                ("command", "ok" if self.command.verdict is Verdict.VALID else "failed", self.command)
            )
        return found


class EpochSummary(Struct):
    """The summary of one epoch of a long run.

    `about` says why the epoch is not valid. `service` has the performance figures of the check `stats`.
    """

    number: int
    verdict: Verdict
    about: str
    started: str
    seconds: float
    operations: int
    faults: int
    service: dict[str, float] = {}
    new_cluster: bool = False
    counts: bool = True  # not if it gave a check nothing to look at, or ran on a spoiled cluster


class Results(Struct):
    """The contents of results.json: a run's verdict and the results of its checks.

    `stats` and `faults` repeat the details of the checks with those names.
    """

    verdict: Verdict = Verdict.UNKNOWN
    exit_code: int = 2
    undecided: Undecided | None = None
    explanation: Explanation | None = None
    checks: list[CheckResult] = []
    stats: dict[str, Any] = {}
    faults: dict[str, Any] = {}
    state: str | None = None
    command: str = ""
    run_dir: str = ""
    certificate: str = ""
    versions: dict[str, Any] = {}
    judged_in_seconds: float = 0.0
    parts: Parts | None = None
    epochs: list[EpochSummary] = []
    deciding: int = 0  # the number of the epoch that makes a long run invalid or unknown
    saw_epochs: list[str] = []  # the user's workloads and checks that got epochs unasked
    stopped_after: float = 0.0  # as in `Members`
    not_undone: list[str] = []  # as in `Members`
    weakened: list[WeakenedRule] = []
    hints: list[str] = []  # what to declare, if a finding comes from something that Gauntlet cannot see
    absent: list[str] = []  # as in `Members`
    reservations: list[str] = []  # what was ignored or not examined, or was wrong besides
    diagnosis: dict[str, Any] | None = None  # the fields of `checkers.explain.diagnosis.Diagnosis`
    grave_bugs: dict[str, str] = {}  # by a finding's code or a crash's message: the listed bug that it fits
    requested_faults: list[RequestedFault] = []
    went_through: WentThrough | None = None
    resolution: Resolution | None = None
    error: str = ""  # as in `Members`
    properties: dict[str, PropertyResult] = {}  # by name; earlier releases saved none

    @property
    def deciding_epoch(self) -> EpochSummary | None:
        return next((each for each in self.epochs if each.number == self.deciding), None)

    @property
    def failed_command(self) -> str:
        """How the user's command ended, if only its failure makes the run invalid; otherwise ""."""
        parts = self.parts
        return parts.command.summary if parts and parts.command and parts.blamed == "command" else ""

    @property
    def notes(self) -> list[str]:
        """The first few notes about questionable things that the user's application did, which may or may not
        be mistakes.
        """
        details = next((each.details for each in self.checks if each.name == "application"), {})
        of_each_code = list(self.notes_by_code.values())
        others = [note["text"] for note in details.get("remarks", ()) if note["text"] not in of_each_code]
        texts = [*of_each_code, *others][: max(3, len(of_each_code))]
        more = details.get("remarks_in_all", 0) - len(texts)
        if more > 0:
            texts.append(f"And {more:,} more.")
        return texts

    @property
    def notes_by_code(self) -> dict[str, str]:
        """The checks' remarks on questionable things that the user's application did: the text of the first
        remark of each kind, by the code of that kind.
        """
        first: dict[str, str] = {}
        for check in self.checks:
            for note in check.details.get("remarks", ()) if check.name == "application" else ():
                first.setdefault(note.get("code", ""), note["text"])
        return first

    @property
    def suppressed(self) -> str:
        """A phrase for the verdict line that says how many violations known bugs suppressed, or "" if
        none.
        """
        met = [each for check in self.checks for each in check.details.get("known_bugs", {}).items()]
        times, bugs = sum(found["times"] for _, found in met), len(dict(met))
        return f"{counted(times, 'violation')} suppressed as {counted(bugs, 'known bug')}" if met else ""

    @property
    def caveats(self) -> list[str]:
        """The warnings that the verdict line must include, whatever the verdict is."""
        caveats = []
        if unrequired := unrequired_violations(self.properties):
            caveats.append(unrequired)
        if self.stopped_after:
            caveats.append(
                f"the command was stopped at the default limit of {self.stopped_after:g} s, and a longer"
                " --duration waits for it"
            )
        if self.absent:
            caveats.append(f"down from the start, and so not examined: {', '.join(self.absent)}")
        if self.error and self.verdict is Verdict.INVALID:  # else it is the reason for the verdict
            caveats.append(f"the run also had an exception: {printable(self.error)}")
        if self.unjudged_gap:
            caveats.append(self.unjudged_gap)
        return caveats + self.never_injected + self.reservations + self.not_undone

    @property
    def deciding_checks(self) -> list[CheckResult]:
        """The results of the checks, reduced to the violations of those properties that decide the
        verdict.
        """
        if not unrequired_violations(self.properties):
            return self.checks
        deciding = [name for name, result in self.properties.items() if result.decides]
        return [restricted(check, deciding) for check in self.checks]

    @property
    def unjudged_gap(self) -> str:
        """A warning that a test's own clients missed a change between the end of one watch and the start of
        the next; otherwise "".

        That is a bug only if both watches were the same client's, which is unknown if the test has not named
        its clients.
        """
        details = next((check.details for check in self.checks if check.name == "application"), {})
        return printable(details.get("unjudged_gap", ""))

    @property
    def never_injected(self) -> list[str]:
        """A warning for each requested fault that was never injected.

        The list is empty unless the run is valid, since other verdicts make no claim that the store withstood
        the faults.
        """
        if self.verdict is not Verdict.VALID:
            return []
        clauses = []
        for request in self.requested_faults:
            if request.outcome in (FaultOutcome.REFUSED, FaultOutcome.NOT_REACHED):
                label = f"{request.name} ({request.id})" if request.id else request.name
                clauses.append(printable(f"{label} was never injected: {request.reason}"))
        return clauses

    @property
    def left_out(self) -> list[str]:
        """The faults that were asked for, and that the target or the machine could not do."""
        return list(self.faults.get("left_out", ()))


def facts_of(run: RunDirectory) -> Facts:
    stored = run.read_plan()
    return (
        _typed(stored["facts"], Facts, run.plan_file) if "facts" in stored else earlier_releases.facts(stored)
    )


def members_of(run: RunDirectory) -> Members:
    return _typed(earlier_releases.members(run.read_members()), Members, run.members_file)


def faults_of(run: RunDirectory) -> list[FaultRecord]:
    return _typed(run.faults(), list[FaultRecord], run.faults_file)


def sharp_phases_of(run: RunDirectory) -> list[FaultRecord]:
    return _typed(run.sharp_phases(), list[FaultRecord], run.sharp_phases_file)


def stalls_of(run: RunDirectory) -> list[Stall]:
    return _typed(run.leaders("stall"), list[Stall], run.leaders_file)


def requested_faults_of(run: RunDirectory) -> list[RequestedFault]:
    """Returns the faults that the user requested for the run.

    Returns [] for an epoch of a long run, because they were requested for the run as a whole.
    """
    stored = run.read_plan()
    if EPOCH_OF in stored:
        return []
    return _typed(stored.get("requested_faults", []), list[RequestedFault], run.plan_file)


def results_of(run: RunDirectory) -> Results | None:
    """Returns the run's parsed results.json, or None if the run has not been checked."""
    return _typed(run.read_results(), Results, run.results_file) if run.results_file.exists() else None


def _typed[T](value: object, kind: type[T], path: Path) -> T:
    try:
        return convert(value, kind, str_keys=True)
    except ValidationError as error:
        raise RunDirectoryError(f"{path} is damaged: {error}") from error
