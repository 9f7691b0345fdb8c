"""What a copy owes after a fault, on scripted traffic in virtual time."""

import pytest
from gauntlet.api import errors
from gauntlet.harness.application.learned_activities import family
from support.scripted_service import LOST, A, B, Service


@pytest.fixture
def s():
    return Service()


@pytest.fixture
def cut(s):
    """Both watched /cfg/, and app1 has lost its connection."""
    add = s.watch(A)
    s.watch(B)
    add(response={"events": [{}]})
    add(response={"events": [{}]})
    with s:
        add(ended=LOST)
    return s


def test_a_watch_that_stays_dead(cut):
    cut.change("/cfg/a")
    cut.change("/other")
    cut.call(A, "/cfg/", rpc="KV/Range", range_end="/cfg0")
    cut.call(A, "/cfg/health", 5, "KV/Range")
    assert cut.owed() == ["watch-not-resumed"]
    assert "missed 1 change." in cut.texts


@pytest.mark.parametrize(("key", "owed"), [("/cfg/", []), ("/", []), ("/other/", ["watch-not-resumed"])])
def test_another_watch(cut, key, owed):
    cut.watch(A, key)
    assert cut.owed() == owed


def test_a_watch_counts_once_it_can_no_longer_be_cancelled_as_compacted(cut):
    for _ in range(5):
        cut.compacted(A)
    assert cut.owed() == ["watch-not-resumed"]
    assert "app1 has asked for revision 7 5 times" in cut.texts
    cut.watch(A)
    assert (cut.owed(0.1), cut.owed(1)) == (["watch-not-resumed"], [])


def test_polling_is_a_choice(cut):
    cut.call(A, "/cfg/", 5, "KV/Range", range_end="/cfg0")
    assert cut.owed(0) == ["note"]


def test_a_copy_that_ended_by_itself_owes_nothing(cut):
    del cut.lives[A]
    assert cut.owed() == []


@pytest.mark.parametrize(("life", "owed"), [(0, ["note"]), (1, ["watch-not-resumed"])])
def test_a_watch_that_was_closed_by_the_copy_or_by_its_death(life, owed):
    s = Service([A])
    add = s.watch(A)
    with s:
        add(closed=True)
        s.lives[A] = life
    assert s.owed() == owed


def test_one_of_two_watches_in_a_directory_does_not_stand_for_the_other():
    s = Service([A])
    watches = [s.watch(A, key) for key in ("/cfg/a", "/cfg/b")]
    with s:
        for add in watches:
            add(ended=LOST)
    s.watch(A, "/cfg/a")
    assert s.owed() == ["watch-not-resumed"]


def test_the_watch_of_a_leader_may_move(s):
    add = s.watch(A, "/work/")
    with s:
        add(ended=LOST)
    assert s.owed() == ["watch-not-resumed"]
    s.watch(B, "/work/")
    assert s.owed() == []


def test_shards_may_move(s):
    add = s.watch(A, "/shards/1/")
    s.watch(B, "/shards/2/")
    with s:
        add(ended=LOST)
    assert s.owed() == ["watch-not-resumed"]
    s.watch(B, "/shards/1/")
    assert s.owed() == []


@pytest.fixture
def expired(s):
    s.lease = s.register(A, "/services/a1")
    s.register(B, "/services/b1")
    with s:
        s.expire("/services/a1")
    return s


@pytest.mark.parametrize(
    ("copy", "key", "owed"),
    [(A, "/services/a1", 0), (A, "/services/xyz", 0), (B, "/services/b2", 1), (A, "/other/a1", 1)],
)
def test_a_leased_key_needs_a_successor(expired, copy, key, owed):
    expired.register(copy, key)
    assert expired.owed() == ["leased-key-not-restored"] * owed


def test_a_loop_on_a_dead_lease_is_explained(expired):
    for _ in range(3):
        expired.fail(A, errors.LEASE_NOT_FOUND.message, lease=expired.lease)
    assert expired.owed() == ["leased-key-not-restored"]
    assert f"app1 has used the lease {expired.lease:x} 3 times" in expired.texts


@pytest.mark.parametrize("by", ["watch", "call"])
def test_a_contender_that_waits_for_its_turn_need_not_notice(expired, by):
    if by == "watch":
        expired.watch(A, "/services/b1")
    else:
        expired.pending[1] = {"process": A, "rpc": "Lock/Lock", "request": {"lease": expired.lease}}
    assert expired.owed() == ["note"]


def test_a_key_that_was_never_renewed_may_expire(s):
    s.register(A, "/cache/a", renewed=False)
    with s:
        s.expire("/cache/a")
    assert s.owed() == []


def test_a_key_that_outlives_the_fault_stays_owed_until_it_is_renewed():
    s = Service([A])
    s.register(A, "/services/a")
    with s:
        pass
    assert (s.owed(0), s.debts.unrenewed()) == ([], 2)
    s.expire("/services/a")
    with s:
        pass
    assert s.owed() == ["leased-key-not-restored"]


def test_the_keys_of_tasks_come_and_go():
    s = Service([A])
    s.register(A, "/tasks/1")
    s.change("/tasks/1", deleted=True)
    s.register(A, "/tasks/2")
    with s:
        s.expire("/tasks/2")
    assert s.owed() == ["note"]


@pytest.mark.parametrize(
    ("writes", "every", "fails", "owed"),
    [
        (5, 0.2, True, ["lock-not-used"]),
        (3, 5.0, True, ["lock-not-used"]),
        (5, 0.2, False, ["note"]),
        (1, 0.2, True, []),
        (10, 0.001, True, []),
    ],
)
def test_a_holder_that_stops_writing(s, writes, every, fails, owed):
    s.register(A, "/leader/1")
    s.call(A, "/jobs/last", writes, every=every)
    with s:
        if fails:
            s.fail(A)
    assert s.owed() == owed
    assert "app1 holds /leader now" in s.texts or not owed
    s.call(B, "/jobs/last")
    assert s.owed() == []


@pytest.mark.parametrize("sign", ["reads", "takes over"])
def test_a_holder_may_run_out_of_work(s, sign):
    s.register(A, "/leader/1")
    s.call(A, "/jobs/last", 5)
    with s:
        s.fail(A)
    if sign == "reads":
        s.call(A, "/jobs/", rpc="KV/Range")
    else:
        s.change("/leader/1", deleted=True)
        s.register(A, "/leader/2")
    assert s.owed() == ["note"]


@pytest.mark.parametrize(("then", "owed"), [("1", ["lock-not-used"]), ("2", []), ("3", [])])
def test_each_object_has_a_lock_of_its_own(s, then, owed):
    for shard in "121212":
        s.call(A, f"/shards/{shard}/x")
    with s:
        s.fail(A)
    for shard in {"1", then}:
        s.call(A, f"/shards/{shard}/x")
    assert s.owed() == owed


def test_a_worker_may_go_on_to_another_job():
    s = Service([A])
    s.register(A, "/claims/resize/owner")
    with s:
        s.expire("/claims/resize/owner")
    s.register(A, "/claims/encode/owner")
    assert s.owed() == ["note"]


def test_a_leader_that_writes_once_for_each_term_has_no_rhythm(s):
    for term in range(5):
        s.register(A, f"/leader/{term}")
        s.call(A, "/jobs/address")
        with s:
            s.expire(f"/leader/{term}")
    s.register(A, "/leader/5")
    assert s.owed() == []


@pytest.mark.parametrize("fails", [False, True])
def test_other_requests_that_stop_at_an_error_are_noted(s, fails):
    s.call(A, "/heartbeat", 5)
    with s:
        if fails:
            s.fail(A)
    assert s.owed() == ["note"] * fails


def test_the_oldest_claim_holds(s):
    s.register(B, "/leader/9")
    s.register(A, "/leader/1")
    assert s.habits.holders()[b"/leader"].habit.copy == B
    s.expire("/leader/9")
    assert s.habits.holders()[b"/leader"].habit.copy == A


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        (b"/jobs/17/lock/694d7", b"/jobs/a2/lock/x", True),
        (b"/n/0b1c2d3e-aaaa-bbbb-cccc-0123456789ab/up", b"/n/ffffffff-1111-2222-3333-ffffffffffff/up", True),
        (b"/leader", b"/config", False),
        (b"/a/x", b"/b/x", False),
    ],
)
def test_families(one, other, same):
    assert (family(one) == family(other)) == same


def test_a_watch_marks_a_service_until_it_ends(s):
    s.call(A, "/data/a", times=10)
    assert not s.habits.acts_as_service()
    watch = s.watch(A)
    assert s.habits.acts_as_service()
    watch(request={"cancel_request": {}})
    assert not s.habits.acts_as_service()


@pytest.mark.parametrize("end", ["revoked", "expired", "its copy has exited"])
def test_a_lease_marks_a_service_until_it_ends(s, end):
    lease = s.register(A, "/services/a", renewed=False)
    assert s.habits.acts_as_service()
    if end == "revoked":
        s.line(A, "Lease/LeaseRevoke", outcome="ok", request={"ID": lease})
    elif end == "expired":
        s.expire("/services/a")
    else:
        del s.lives[A]
    assert not s.habits.acts_as_service()


def test_regular_writes_under_a_lock_mark_a_service(s):
    s.call(A, "/jobs/1", times=10)
    assert s.habits.acts_as_service()
    s.seconds += 10
    assert not s.habits.acts_as_service()
