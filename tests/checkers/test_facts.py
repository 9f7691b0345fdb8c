"""The model of the state beside the keys: one fact against all orders, then tokens, members and recipes."""

from itertools import permutations, product
from random import Random

import pytest
from gauntlet.api import errors
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.checkers.registry import FAILED, judge_one
from gauntlet.checkers.timeline.presence import NEVER, UNKNOWN, Fact, Moment, Truth, Window
from gauntlet.harness.known_bugs.matching import affecting, recognise
from support.history_lines import answer, call, fault, kv, run_of, watcher


def values_by_all_orders(changes, window):
    """Tries every order of the changes and the read that fits their times, with and without each change that
    has no response."""
    read, values = (Moment(window.start, window.end), None), set()
    optional = [[[change]] if change[0].sure else [[change], []] for change in changes]
    for chosen in product(*optional):
        for order in permutations([read, *(change for some in chosen for change in some)]):
            if all(
                later.back > at.call for place, (at, _) in enumerate(order) for later, _ in order[place + 1 :]
            ):
                place = order.index(read)
                values.add(order[place - 1][1] if place else "initial")
    return values


def test_a_fact_has_the_values_that_some_order_gives_it():
    random = Random(1)
    for _ in range(300):
        times = iter(random.sample(range(100), 10))
        spans = [sorted((next(times), next(times))) for _ in range(5)]
        window = Window(*spans.pop())
        changes = [
            (
                Moment(start, end, number) if random.random() < 0.7 else Moment(start, NEVER),
                random.choice("abc"),
            )
            for number, (start, end) in enumerate(spans)
        ]
        fact = Fact("initial", changes)
        possible = {value for value in ("initial", *"abc") if fact.can_be(value, window)}
        assert possible == values_by_all_orders(changes, window), (changes, window)


def test_a_value_that_was_shown_stays_and_a_wrong_one_changes_nothing():
    shown = [(Moment(10, 11, 1), "a"), (Moment(20, 21, 2), "b")]
    fact = Fact(UNKNOWN, shown=shown)
    assert fact.holds(Window(0, 5), "a".__eq__) is Truth.MAYBE
    assert fact.holds(Window(30, 31), "a".__eq__) is Truth.YES


def test_a_request_does_not_see_its_own_change_but_one_of_the_same_times():
    own, other = Moment(1, 2, 1), Moment(1, 2, 2)
    assert Fact(False, [(own, True)]).holds(Window(1, 2, own)) is Truth.NO
    assert Fact(False, [(own, True), (other, True)]).holds(Window(1, 2, own)) is Truth.MAYBE


def findings(*lines, faults=(), flags=(), checks=("auth", "cluster", "responses"), continued=False):
    run = run_of(*lines)
    run.direct, run.faults, run.flags, run.continued = True, faults, flags, continued
    if not flags:  # otherwise they decide
        run.facts = Facts(
            dict.fromkeys(("m1", "m2"), MemberFacts(token_seconds=300, max_learners=1)), flags=()
        )
    results = [judge_one(name, run) for name in checks]
    assert not [result.summary for result in results if FAILED in result.details]
    return [finding for result in results for finding in result.findings]


def codes(*lines, **options):
    return {finding["code"] for finding in findings(*lines, **options)}


def done(rpc, time, member="m1", response=None, **request):
    return call(rpc, time, request, answer(1, **response or {}), took=0.001) | {"member": member}


def refused(rpc, time, error, member="m1", **request):
    status = {"code": error.code.name, "message": error.message}
    return call(rpc, time, request, error="x", took=0.001) | {"member": member, "error": status}


# Lines are numbered in their order, and a token has the number after its login's.
AS_ROOT = {"user": "root", "token": 4}
LOGGED_IN = [
    done("Auth/UserAdd", 0.1, name="root", password="p"),
    done("Auth/UserGrantRole", 0.2, user="root", role="root"),
    done("Auth/AuthEnable", 0.3),
    done("Auth/Authenticate", 0.4, name="root", password="p"),
]
NEW_PASSWORD = done("Auth/UserChangePassword", 1, name="root", password="q") | AS_ROOT
OFF_AND_ON = [done("Auth/AuthDisable", 1) | AS_ROOT, done("Auth/AuthEnable", 2)]
INVALID, OLD = (
    refused("KV/Put", 5, error, key="a") | AS_ROOT
    for error in (errors.INVALID_AUTH_TOKEN, errors.AUTH_OLD_REVISION)
)


@pytest.mark.parametrize(
    ("lines", "options", "is_wrong"),
    [
        ([INVALID], {}, True),
        ([INVALID], {"faults": [fault("restart", "m2", 2, 3)]}, True),
        ([INVALID], {"faults": [fault("restart", "m1", 2, 3)]}, False),
        ([INVALID], {"faults": [fault("clock", "m1", 2, 3)]}, False),
        ([INVALID], {"flags": ("--auth-token-ttl=3",)}, False),
        ([INVALID], {"flags": ("--auth-token=jwt,ttl=2s",)}, False),
        ([INVALID | {"member": "m2"}], {}, False),
        ([INVALID | {"hurried": True}], {}, False),
        ([NEW_PASSWORD, INVALID], {}, False),
        ([*OFF_AND_ON, INVALID], {}, False),
        ([OLD], {}, True),
        ([done("Auth/RoleAdd", 1, name="r") | AS_ROOT, OLD], {}, False),
    ],
)
def test_a_token_is_rejected_only_if_something_can_have_ended_it(lines, options, is_wrong):
    assert codes(LOGGED_IN, lines, **options) == ({"error-without-cause"} if is_wrong else set())


CAUGHT_UP = done("Auth/AuthStatus", 3, "m2", {"enabled": True})


@pytest.mark.parametrize(
    ("between", "member", "faults", "is_wrong"),
    [
        ([], "m1", [], False),
        ([NEW_PASSWORD], "m1", [], True),
        (OFF_AND_ON, "m1", [], True),
        ([NEW_PASSWORD], "m2", [], False),
        ([NEW_PASSWORD, CAUGHT_UP], "m2", [], True),
        ([NEW_PASSWORD, CAUGHT_UP], "m2", [fault("partition", "m2", 0.5, 2)], True),
        ([*OFF_AND_ON, CAUGHT_UP], "m2", [fault("partition", "m2", 0.5, 2)], False),
    ],
)
def test_a_token_that_has_ended_serves_no_keys(between, member, faults, is_wrong):
    found = findings(LOGGED_IN, between, done("KV/Put", 5, member, key="a") | AS_ROOT, faults=faults)
    assert [finding["code"] for finding in found] == (["served-without-login"] if is_wrong else [])
    assert all(member in finding["text"] for finding in found)


@pytest.mark.parametrize(
    ("faults", "verdict"), [([fault("partition", "m2", 0.5, 2)], "valid"), ([], "invalid")]
)
def test_etcd_keeps_an_ended_token_only_after_a_snapshot(faults, verdict):
    run = run_of(LOGGED_IN, NEW_PASSWORD, CAUGHT_UP, done("KV/Put", 5, "m2", key="a") | AS_ROOT)
    run.direct, run.faults, run.flags = True, faults, ()
    run.known = recognise(affecting(["3.7.4"]), run)
    result = judge_one("auth", run)
    assert result.verdict == verdict
    assert list(result.known_bugs) == (["token outlives a snapshot"] if faults else [])


@pytest.mark.parametrize(
    ("version", "restarts", "verdict"),
    [("3.7.4", True, "valid"), ("3.7.4", False, "invalid"), ("3.6.17", True, "invalid")],
)
def test_only_etcds_replay_of_a_refused_update_explains_a_wrong_error_about_members(
    version, restarts, verdict
):
    members = [{"ID": number, "peerURLs": [f"http://m:{number}"]} for number in (1, 2)]
    run = run_of(
        done("Cluster/MemberList", 0.5, response={"members": members}, linearizable=True),
        refused("Cluster/MemberUpdate", 1, errors.PEER_URL_EXIST, ID=1, peerURLs=["http://m:2"]),
        refused("Cluster/MemberUpdate", 9, errors.MEMBER_NOT_FOUND, ID=1, peerURLs=["http://m:3"]),
    )
    run.direct, run.flags, run.faults = True, (), [fault("restart", "m1", 2, 3)] if restarts else []
    run.known = recognise(affecting([version]), run)
    assert judge_one("responses", run).verdict == verdict


@pytest.mark.parametrize("continued", [False, True])
def test_a_later_epoch_knows_users_from_its_own_lists(continued):
    missing = refused("Auth/UserGet", 2, errors.USER_NOT_FOUND, name="ann")
    listed, status = done("Auth/UserList", 1, response={"users": ["ann"]}), done("Auth/AuthStatus", 0.5)
    added = [] if continued else [done("Auth/UserAdd", 0, name="ann")]
    assert codes(added, status, listed, missing, continued=continued) == {"error-without-cause"}
    assert not codes(status, missing, continued=continued)


ONE = {"ID": 1, "name": "m1", "peerURLs": ["http://m1:1"], "clientURLs": ["http://m1:2"]}
VOTER = {"ID": 2, "name": "m2", "peerURLs": ["http://m2:1"], "clientURLs": ["http://m2:2"]}
LEARNER = VOTER | {"isLearner": True}
ADDED = done(
    "Cluster/MemberAdd",
    1,
    "m1",
    {"member": LEARNER, "members": [ONE, LEARNER]},
    isLearner=True,
    peerURLs=["http://m2:1"],
)
PROMOTED = done("Cluster/MemberPromote", 2, "m1", {"members": [ONE, VOTER]}, ID=2)
SERVED = done("KV/Range", 3, "m2", key="a")


@pytest.mark.parametrize(
    ("wrong", "code"),
    [
        (refused("KV/Put", 5, errors.NOT_SUPPORTED_FOR_LEARNER, "m2", key="a"), "error-without-cause"),
        (done("Maintenance/Status", 5, "m2", {"isLearner": True}), "wrong-status"),
        (done("Cluster/MemberList", 5, "m2", {"members": [ONE, LEARNER]}), "wrong-status"),
    ],
)
def test_a_member_is_a_learner_only_until_it_has_shown_its_promotion(wrong, code):
    assert not codes(ADDED, PROMOTED, wrong)
    assert codes(ADDED, PROMOTED, SERVED, wrong) == {code}


def test_too_few_members_have_started_only_while_a_voter_has_no_name():
    refusal = refused("Cluster/MemberAdd", 5, errors.MEMBER_NOT_ENOUGH_STARTED, peerURLs=["http://m3:1"])
    for other, found in ((VOTER, {"error-without-cause"}), ({"ID": 2}, set())):
        listed = done("Cluster/MemberList", 1, response={"members": [ONE, other]}, linearizable=True)
        assert codes(listed, refusal) == found


@pytest.mark.parametrize(
    ("value", "lease", "is_wrong"),
    [("new", 7, False), ("new", 0, True), ("new", 8, True), ("other", 7, True)],
)
def test_a_proclamation_writes_its_value_and_keeps_the_lease(value, lease, is_wrong):
    leader = {"name": "e", "key": "e/7", "lease": 7, "rev": 2}
    events = [{"kv": kv("e/7", "old", 2, 2, 1, 7)}], [{"kv": kv("e/7", value, 3, 2, 2, lease)}]
    lines = [
        watcher(
            {"key": "\0", "range_end": "\0", "start_revision": 1},
            (0.1, answer(1, created=True)),
            *((revision + 0.5, answer(revision, events=sent)) for revision, sent in enumerate(events, 2)),
        ),
        call("Lease/LeaseGrant", 1, {"ID": 7, "TTL": 60}, answer(1, ID=7, TTL=60)),
        call("Election/Campaign", 2, {"name": "e", "lease": 7, "value": "old"}, answer(2, leader=leader)),
        call("Election/Proclaim", 3, {"leader": leader, "value": "new"}, answer(3)),
        call("KV/Range", 4, {"key": "b"}, answer(3)),
    ]
    assert codes(*lines, checks=["etcd"]) == ({"unrequested-write"} if is_wrong else set())


@pytest.mark.parametrize(
    ("rpc", "error", "wrong", "right"),
    [
        ("Lock/Unlock", errors.EMPTY_KEY, {"key": "a"}, {}),
        ("Lock/Lock", errors.REQUEST_TOO_LARGE, {"name": "a"}, {"name": "a" * 300_000}),
    ],
)
def test_a_recipe_passes_on_only_the_errors_of_its_own_requests(rpc, error, wrong, right):
    assert codes(refused(rpc, 1, error, **wrong)) == {"error-without-cause"}
    assert not codes(refused(rpc, 1, error, **right))
    assert codes(refused(rpc, 1, errors.DUPLICATE_KEY, **right)) == {"error-without-cause"}
