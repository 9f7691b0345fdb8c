"""From when the time of a request counts, on a clock that the test moves."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.bench.request_loops import MOST, NEVER, NOT_SENT, Answer, Loop, Operation, Tally, Window
from support.moved_time import Time

WINDOW = Window(start=0.0, begin=1.0, end=5.0)
QUICK = 0.001  # seconds of an answer


class Server:
    """Answers after QUICK, but for the time in which it stands still."""

    def __init__(self, time: Time, still: tuple[float, float] = (0.0, 0.0), refuses: bool = False) -> None:
        self.time = time
        self.still = still
        self.refuses = refuses
        self.asked: list[float] = []

    def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
        now = self.time.now
        self.asked.append(now)
        begin, end = self.still
        answer = RpcError(Code.UNAVAILABLE, "no leader") if self.refuses else b"fine"
        self.time.call_at((end if begin <= now < end else now) + QUICK, lambda: done(answer))


def one_request() -> Operation:
    yield "/KV/Put", b""


def played(server: Server, *, callers: int = 0, rate: float = 0.0) -> Tally:
    over: list[bool] = []
    loop = Loop(
        one_request, [server], server.time, WINDOW, lambda: over.append(True), callers=callers, rate=rate
    )
    server.time.pass_until(10.0)
    if not over:
        loop.give_up()
    return loop.tally


def test_an_open_loop_charges_a_server_for_all_who_waited() -> None:
    """It stands still from second 2 to second 3: whoever was to be served then has waited."""
    tally = played(Server(Time(), still=(2.0, 3.0)), rate=100.0)
    assert len(tally.latencies) == 400  # what was planned for the four seconds that count
    waited = [latency for latency in tally.latencies if latency > 2 * QUICK]
    assert len(waited) == 100
    assert max(waited) == pytest.approx(1.0 + QUICK)
    assert sum(waited) / len(waited) == pytest.approx(0.505 + QUICK)


def test_a_closed_loop_sees_one_long_answer_for_each_caller() -> None:
    tally = played(Server(Time(), still=(2.0, 3.0)), callers=3)
    assert sum(latency > 2 * QUICK for latency in tally.latencies) == 3


def test_requests_leave_when_planned_though_none_is_answered() -> None:
    server = Server(Time(), still=(0.0, 100.0))
    tally = played(server, rate=100.0)
    assert server.asked == pytest.approx([number / 100 for number in range(500)])
    assert tally.errors == {"no answer": 500}
    assert tally.latencies == [NEVER] * 400
    assert tally.within == 0


def test_a_server_that_does_not_keep_up_is_not_buried() -> None:
    server = Server(Time(), still=(0.0, 100.0))
    tally = played(server, rate=MOST)
    assert len(server.asked) == MOST
    assert tally.errors == {"no answer": MOST, NOT_SENT: 4 * MOST}


def test_the_rate_is_what_ended_in_the_window() -> None:
    tally = played(Server(Time()), callers=2)
    assert tally.within == pytest.approx(4.0 / QUICK * 2, rel=0.001)
    assert tally.operations == pytest.approx(5.0 / QUICK * 2, rel=0.001)


def test_who_is_refused_rests() -> None:
    tally = played(Server(Time(), refuses=True), callers=1)
    assert tally.errors == {"UNAVAILABLE: no leader": pytest.approx(50, abs=1)}
    assert set(tally.latencies) == {NEVER}
    assert tally.within == 0


def test_the_next_request_of_an_operation_follows_from_the_answer() -> None:
    time, seen = Time(), list[tuple[str, bytes]]()

    class Counting:
        def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
            seen.append((path, request))
            time.call_at(time.now + 1.0, lambda: done(request + b"+"))

    def two_requests() -> Operation:
        first = yield "/Lock", b"a"
        yield "/Unlock", first

    loop = Loop(two_requests, [Counting()], time, Window(0.0, 0.0, 2.5), lambda: None, callers=1)
    time.pass_until(10.0)
    assert seen == [("/Lock", b"a"), ("/Unlock", b"a+")] * 2
    assert loop.tally.latencies == [2.0, 2.0]
    assert loop.tally.within == 1


def test_a_late_client_is_not_done_before_it_has_sent_all() -> None:
    time, sent = Time(), []
    server = Server(time)
    Loop(one_request, [server], time, WINDOW, lambda: sent.append(len(server.asked)), rate=10)
    time.pass_until(4.5)
    time.now = 5.1  # with an answer and the next requests both overdue
    time.pass_until(10.0)
    assert sent == [50]


def test_a_refusal_is_no_shorter_wait_than_a_late_response():
    late, refused = (played(Server(Time(), (2.0, 3.0), refuses), rate=100.0) for refuses in (False, True))
    assert len(refused.latencies) == len(late.latencies)
    assert min(refused.latencies) > max(late.latencies)


def test_a_stall_that_outlasts_the_window_shows_in_a_closed_loop():
    assert max(played(Server(Time(), still=(4.0, 7.0)), callers=1).latencies) == pytest.approx(3, abs=0.01)
