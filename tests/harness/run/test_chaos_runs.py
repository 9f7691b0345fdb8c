"""Short runs of whole clusters under faults."""

from __future__ import annotations

import dataclasses
import sys
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.plan import NotPossible, Plan
from gauntlet.harness.run import RunResult
from support import conclusive_run
from support.needs import need

pytestmark = pytest.mark.integration

SHORT = Plan(duration=8.0, seed=16, rate=400.0)  # at the default rate, one run takes all of a small machine


def two_faults_were_felt(result: RunResult) -> bool:
    """On a busy machine a slow link may be no slower than it was before."""
    return bool(result.results["faults"]["took_effect"] >= 2)


def check_whole(plan: Plan, folder: Path) -> None:
    longer = dataclasses.replace(plan, duration=16.0)  # the first fault alone can take eight seconds
    result = conclusive_run(longer, folder, enough=two_faults_were_felt)
    result.check()
    assert two_faults_were_felt(result)
    assert (result.directory.path / "leaders.jsonl").stat().st_size > 0
    assert result.directory.report_file.stat().st_size > 1000


def test_the_reference_under_all_faults(tmp_path: Path) -> None:
    check_whole(dataclasses.replace(SHORT, toxiproxy="embedded"), tmp_path)


def test_a_run_with_tls(tmp_path: Path) -> None:
    plan = Plan(tls=True, nodes=1, workload="kv", faults="none", clients=3, duration=2.0, rate=100.0, seed=1)
    conclusive_run(plan, tmp_path).check()


READS_ALTHOUGH_PAUSED = """
from asyncio.selector_events import _SelectorTransport
def add_reader(self, *arguments):
    if not self._closing:
        self._loop._add_reader(*arguments)
_SelectorTransport._add_reader = add_reader
"""


def test_links_work_on_a_loop_that_undoes_a_pause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """uvloop begins to read a new connection although that was paused."""
    (tmp_path / "sitecustomize.py").write_text(READS_ALTHOUGH_PAUSED)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")
    quiet = {"workload": "register", "faults": "none", "duration": 1, "rate": 100, "toxiproxy": "embedded"}
    conclusive_run(SHORT.changed(quiet), tmp_path).check()


@pytest.mark.nightly
def test_real_etcd_under_all_faults(tmp_path: Path, etcd_target: str) -> None:
    check_whole(dataclasses.replace(SHORT, target=etcd_target), tmp_path)


STALLED_LOG = """
[[phase]]
[[phase.fault]]
name = "stalled-disk"
members = ["leader"]
holds = "log"
seconds = 10
"""


def with_the_leader_s_log_stalled(target: str, folder: Path) -> dict[str, Any]:
    """What the check `cluster` says of such a run."""
    need("strace")
    (phases := folder / "stall.toml").write_text(STALLED_LOG)
    light = {"workload": "register", "clients": 3, "rate": 50, "duration": 3}
    quick = {"flags": ["--election-timeout=500"], "phases": str(phases), "target": target}
    result = conclusive_run(SHORT.changed(light | quick), folder)
    assert result.results["stats"]["elections"], "nobody replaced it"
    (details,) = (check["details"] for check in result.results["checks"] if check["name"] == "cluster")
    return dict(details)


def test_our_leader_steps_down_while_it_waits_for_its_disk(tmp_path: Path) -> None:
    assert with_the_leader_s_log_stalled("reference", tmp_path)["findings"] == []


@pytest.mark.nightly
def test_etcd_s_leader_does_not(tmp_path: Path, etcd_target: str) -> None:
    assert [*with_the_leader_s_log_stalled(etcd_target, tmp_path)["known_bugs"]] == ["etcd#13527"]


@pytest.mark.parametrize("nodes", [1, pytest.param(5, marks=pytest.mark.nightly)])
def test_other_sizes(tmp_path: Path, nodes: int) -> None:
    plan = dataclasses.replace(SHORT, nodes=nodes, faults="client,kill", duration=10.0)
    conclusive_run(plan, tmp_path).check()


@pytest.mark.parametrize(
    ("workload", "times", "places"), [("lock", "acquired", "names"), ("election", "elected", "elections")]
)
def test_locks_and_leadership_change_hands(tmp_path: Path, workload: str, times: str, places: str) -> None:
    def found(result: RunResult) -> Any:
        (details,) = (check["details"] for check in result.results["checks"] if check["name"] == workload)
        return details

    def they_did(result: RunResult) -> bool:
        details = found(result)
        checked = {name for name, each in details["guarantees"].items() if each["checked"]}
        return bool(details[times] > 2 * details[places]) and {"kept", "fencing"} <= checked

    plan = dataclasses.replace(SHORT, workload=workload, faults="none")
    result = conclusive_run(plan, tmp_path, enough=they_did)
    result.check()
    assert they_did(result)


ONLY_READS = """
import sys, concurrent.futures, grpc

class Reads(grpc.GenericRpcHandler):
    def service(self, details):
        def answer(_request, context):
            if not details.method.endswith("/Range"):
                context.abort(grpc.StatusCode.UNKNOWN, "Unsupported API")
            return b""
        return grpc.unary_unary_rpc_method_handler(answer)

server = grpc.server(concurrent.futures.ThreadPoolExecutor(4), handlers=[Reads()])
server.add_insecure_port(f"127.0.0.1:{sys.argv[1]}")
server.start()
server.wait_for_termination()
"""


def test_a_store_without_users_does_not_offer_them_whatever_code_it_gives(tmp_path: Path) -> None:
    (store := tmp_path / "store.py").write_text(ONLY_READS)
    asked = {"target": f"command:{sys.executable} {store} {{port}}", "workload": "auth", "faults": "none"}
    with pytest.raises(NotPossible, match="does not offer authentication: Unsupported API"):
        conclusive_run(SHORT.changed(asked | {"toxiproxy": "embedded", "nodes": 1}), tmp_path)
