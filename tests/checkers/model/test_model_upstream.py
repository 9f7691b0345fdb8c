"""The model and real etcd get the same arbitrary requests. Responses, errors and events are equal."""

import queue
import subprocess
from collections import Counter
from contextlib import contextmanager
from random import Random

import grpc
import pytest
import support
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.known_bugs import refine
from gauntlet.checkers.known_bugs.txns import overlooked
from gauntlet.checkers.model.compare import differences
from gauntlet.checkers.model.requests import collisions
from gauntlet.checkers.model.specification import TOO_LARGE, Model
from gauntlet.checkers.model.state import Change, State
from gauntlet.harness.known_bugs.matching import affecting, recognise
from porcupine.history import Operation
from support.random_calls import PATHS, ArbitraryCalls, Wire
from support.tiers import count

pytestmark = pytest.mark.integration

MODEL = Model(max_txn_ops=6, max_request_bytes=2000)
NEVER = c.Compare(b"a", "version", "<", 0)
known_bug = recognise(affecting(["3.7.4"]))


class Etcd:
    def __init__(self, channel):
        self.channel, self.requests = channel, queue.SimpleQueue()
        self.requests.put(pb.WatchRequest(create_request={"key": b"\0", "range_end": b"\0"}))
        watch = channel.stream_stream(
            "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        self.events = watch(iter(self.requests.get, None), wait_for_ready=True, timeout=900)
        assert next(self.events).created

    def send(self, call):
        request = Wire().request(call)
        kind = getattr(pb, type(request).__name__.replace("Request", "Response"))
        method = self.channel.unary_unary(PATHS[type(call)], type(request).SerializeToString, kind.FromString)
        try:
            return Wire().answer(call, method(request, timeout=30))
        except grpc.RpcError as error:
            return c.Refused(error.details())

    def changes(self):
        events = next(self.events).events
        return [Change(event.kv.key, None if event.type else Wire().kv(event.kv)) for event in events]


@contextmanager
def new_etcd(folder):
    endpoint, flags = support.lone_member(folder)
    limits = [f"--max-txn-ops={MODEL.max_txn_ops}", f"--max-request-bytes={MODEL.max_request_bytes}"]
    command = [support.etcd(), *flags, *limits, "--unsafe-no-fsync", "--log-level=fatal"]
    options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100)]
    with subprocess.Popen(command) as process, grpc.insecure_channel(endpoint, options) as channel:
        try:
            etcd = Etcd(channel)
            yield etcd
            etcd.requests.put(None)
        finally:
            process.kill()


def harmless(call):
    """A txn that etcd accepts by a known bug can crash it. So its branch is sent, and not taken."""
    if isinstance(call, c.Txn) and any(map(overlooked, collisions(call))):
        return c.Txn((NEVER,), call.success + call.failure)
    return call


def bugs_that_explain(call, expected, got):
    """Fails for any other difference, apart from what the model leaves open."""
    if expected == c.DUPLICATE_KEY and isinstance(got, c.TxnAnswer):
        findings = [Finding("", "", "", code="txn-changed-key-twice")]
    elif isinstance(got, c.Refused) or isinstance(expected, c.Refused):
        assert got == expected
        return []
    elif isinstance(call, c.Txn):
        assert got[:2] == expected[:2]
        inner = zip(
            call.success if got.succeeded else call.failure, expected.answers, got.answers, strict=True
        )
        return [bug for triple in inner for bug in bugs_that_explain(*triple)]
    elif isinstance(call, c.Range) and (call.keys_only or call.sort_target != "key"):
        assert got._replace(kvs=()) == expected._replace(kvs=())
        wrong = differences(call, expected, got)
        findings = [Finding("", "", "", code=found.code.id, evidence=found.evidence) for found in wrong]
    else:
        if isinstance(call, c.TimeToLive) and expected.ttl - 600 < got.ttl < expected.ttl:
            got = got._replace(ttl=expected.ttl)
        assert got == expected
        return []
    for finding in findings:
        refine(finding)
    bugs = [known_bug(finding, [Operation(0, call, 0)]) for finding in findings]
    assert all(bugs), findings
    return bugs


def compare(etcd, seed, requests):
    """Counts the kinds of response, and the known bugs."""
    calls, state, seen, pending = ArbitraryCalls(Random(seed)), State(), Counter(), []
    for number in range(requests):
        calls.revision = state.revision
        call = pending.pop() if pending else harmless(calls.next())
        got = etcd.send(call)
        if isinstance(got, c.GrantAnswer):
            call = call._replace(id=call.id or got.id)
            pending += [c.Revoke(got.id)] * (got.ttl < 600 or call.id > 99)  # before it can expire
        after, expected = MODEL.step(state, call)
        if expected == c.DUPLICATE_KEY != got and TOO_LARGE in MODEL.errors(state, call):
            expected = TOO_LARGE  # the next error, if etcd overlooks the first
        try:
            seen.update(bugs_that_explain(call, expected, got))
            if after.revision > state.revision:
                assert etcd.changes() == MODEL.apply(state, call).changes
        except AssertionError as error:
            error.add_note(f"seed {seed}, request {number}: {call}\nmodel: {expected}\netcd:  {got}")
            raise
        seen[got.message if isinstance(got, c.Refused) else type(call).__name__] += 1
        state = after
    return seen


def test_a_few_hundred_requests(tmp_path):
    with new_etcd(tmp_path) as etcd:
        seen = compare(etcd, 0, 900)
    assert seen.keys() >= {kind.__name__ for kind in PATHS}
    assert len(seen.keys() & {error.message for error in c.REFUSALS}) >= 10


@pytest.mark.nightly
def test_many_requests(tmp_path):
    seen = Counter()
    for seed in range(1, 1 + count(nightly=5, campaign=50)):
        with new_etcd(tmp_path / str(seed)) as etcd:
            seen += compare(etcd, seed, 2000)
    print(*(f"{times:6} {what}" for what, times in seen.most_common()), sep="\n")
    assert seen.keys() >= {error.message for error in (*c.REFUSALS, TOO_LARGE)}
