"""The probes of stores other than etcd: which runs have them, what they send, and what they show."""

import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.planning.probe_choice import probe_kind
from gauntlet.harness.faults.injection import execute_schedule
from gauntlet.harness.records.schema import members_of, sharp_phases_of
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.services.kv import KvService
from gauntlet.simulation.target import SimulatedTarget
from gauntlet.workloads import Workload, step
from gauntlet.workloads.chase import Chaser
from gauntlet.workloads.plain_chase import PlainChaser

LIGHT = {"target": "simulated", "workload": "register", "faults": "none", "seed": 1}
LIGHT |= {"clients": 1, "rate": 40, "duration": 3}
SINGLE, REPLICATED = "command:true {port}", "command:true {port} {cluster}"


class Own(Workload):
    """A user's workload."""

    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())


@pytest.fixture
def run_partial_store(tmp_path, monkeypatch):
    """Runs the simulated node as if it had no HashKV."""
    start = SimulatedTarget.start

    async def start_as_partial(target):
        await start(target)
        target.whole = False

    monkeypatch.setattr(SimulatedTarget, "start", start_as_partial)
    return lambda **options: run_once(Settings.of(LIGHT | options), tmp_path / "runs")


def probe_calls(result):
    """Returns the calls of the load that are about the probes' keys, in the order in which they began."""
    end_ns = members_of(result.directory).workload.end_ns
    lines = map(json.loads, result.directory.history_file.read_text().splitlines())
    calls = [line for line in lines if line.get("call_ns", end_ns) < end_ns]
    of_probes = [call for call in calls if "/probe/m" in json.dumps(call.get("request"))]
    return sorted(of_probes, key=lambda call: call["id"])


def write_of(call):
    """Returns the put that a call has carried out, or None."""
    if call["rpc"] == "KV/Txn" and call.get("response", {}).get("succeeded"):
        return call["request"]["success"][0]["request_put"]
    return call["request"] if call["rpc"] == "KV/Put" and call["outcome"] == "ok" else None


def stale_reads(calls):
    """Returns the reads without the value that another member had acknowledged last."""
    latest, stale = {}, []
    for call in calls:
        if write := write_of(call):
            latest[write["key"]] = write["value"]
        elif call["rpc"] == "KV/Range" and call["outcome"] == "ok":
            observed = [kv["value"] for kv in call["response"].get("kvs", ())]
            if observed != [latest[call["request"]["key"]]]:
                stale.append(call)
    return stale


@pytest.mark.parametrize(
    ("options", "is_whole", "expected"),
    [
        ({"target": REPLICATED}, False, PlainChaser),
        ({"target": REPLICATED, "faults": "kill"}, False, PlainChaser),
        ({"target": SINGLE}, False, None),
        ({"target": SINGLE, "faults": "kill"}, False, PlainChaser),
        ({"target": "endpoints:127.0.0.1:1"}, False, PlainChaser),
        ({"target": REPLICATED, "faults": "kill", "workload": f"{__name__}:Own"}, False, None),
        ({"target": REPLICATED}, True, PlainChaser),
        ({"target": REPLICATED, "faults": "kill"}, True, Chaser),
        ({"target": REPLICATED, "faults": "kill", "profile": "kubernetes"}, True, PlainChaser),
        ({"target": REPLICATED, "faults": "kill", "workload": f"{__name__}:Own"}, True, Chaser),
        ({"target": "command:true {flags}"}, True, None),
        ({"target": "reference"}, True, None),
        ({"target": "reference", "faults": "kill", "profile": "kubernetes"}, True, Chaser),
    ],
)
def test_which_probes_a_store_gets(options, is_whole, expected):
    run = prepare(Plan(**LIGHT | options), Path())
    run.target.whole, run.target.members = is_whole, dict.fromkeys(run.target.member_names)
    assert probe_kind(run.plan, run.target, run.profile, run.has_faults) is expected


@pytest.mark.parametrize(
    ("options", "write"),
    [
        ({}, "KV/Put"),
        ({"workload": "mixed", "profile": "kubernetes"}, "KV/Txn"),
        ({"workload": "kubernetes"}, "KV/Txn"),
        ({"calls": "KV/Txn,KV/Range"}, "KV/Txn"),
    ],
)
def test_each_write_is_read_at_the_other_members(options, write, run_partial_store):
    result = run_partial_store(**options)
    calls = probe_calls(result)
    reads = [call for call in calls if call["rpc"] == "KV/Range"]
    assert result.verdict != "invalid"
    assert {call["rpc"] for call in calls} == {write, "KV/Range"}
    assert len(reads) == 2 * len([call for call in calls if write_of(call)]) > 20
    assert all(read["request"].keys() == {"key"} for read in reads)
    assert not [read for read in reads if f"/{read['member']}/" in read["request"]["key"]]
    assert not stale_reads(calls)


@pytest.mark.parametrize("options", [{}, {"workload": "mixed", "profile": "kubernetes"}])
def test_a_stale_read_shows_in_its_value_without_faults(options, run_partial_store, monkeypatch):
    serve = KvService.range

    def lag_by_one_revision(service, context, request, reply):
        if not (request.revision or request.range_end):
            request.revision = service.header().revision - 1
        serve(service, context, request, reply)

    monkeypatch.setattr(KvService, "range", lag_by_one_revision)
    result = run_partial_store(**options)
    assert stale_reads(probe_calls(result))
    assert result.verdict == "invalid"


def test_an_unimplemented_put_is_given_up_and_is_no_violation(run_partial_store, monkeypatch):
    def refuse(_service, _context, _request, reply):
        reply(RpcError(Code.UNIMPLEMENTED, "no put"))

    monkeypatch.setattr(KvService, "put", refuse)
    result = run_partial_store(workload="append", clients=3)
    result.check()
    sent = [call["rpc"] for call in probe_calls(result)]
    assert sent.count("KV/Put") == 1
    assert sent.count("KV/Txn") > 10


def test_writes_go_on_after_one_whose_response_was_lost(run_partial_store, monkeypatch):
    serve = KvService.txn

    def lose_the_responses_to_creates(service, context, request, reply):
        def respond(response):
            is_create = request.compare[0].mod_revision == 0 and b"/probe/" in request.compare[0].key
            if is_create and request.compare[0].key not in created:
                created.add(request.compare[0].key)
            else:
                reply(response)

        serve(service, context, request, respond)

    created = set()
    monkeypatch.setattr(KvService, "txn", lose_the_responses_to_creates)
    calls = probe_calls(run_partial_store(workload="kubernetes", timeout=0.2))
    assert "unknown" in {call["outcome"] for call in calls}
    assert any(map(write_of, calls))


@pytest.mark.parametrize(("missing", "phases"), [(None, ["s1"]), ("leader", []), ("traffic", [])])
def test_sharp_phases_need_a_leader_and_links_in_use(missing, phases, run_partial_store, monkeypatch):
    if missing == "leader":
        monkeypatch.setattr(execute_schedule, "observed_leader", AsyncMock(return_value=None))
    if missing == "traffic":
        unused = Mock(is_counted=True, is_shown=AsyncMock(return_value=False))
        monkeypatch.setattr(execute_schedule, "LinkUse", Mock(before_a_fault=AsyncMock(return_value=unused)))
    result = run_partial_store(faults="all", duration=9, only="s1", until=1)
    assert [phase.id for phase in sharp_phases_of(result.directory)] == phases
    assert {call["rpc"] for call in probe_calls(result)} == {"KV/Put", "KV/Range"}
