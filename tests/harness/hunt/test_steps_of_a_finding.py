"""The steps for stock etcd are a whole script, or there are none."""

from __future__ import annotations

import json
import os
import re
import subprocess

import pytest
import support
from gauntlet.harness.hunt.shell_script import MOST_STEPS, stock_script
from gauntlet.harness.records.rundir import RunDirectory
from support.history_lines import answer, call, in_order

LONG = "v" * 3000
TXN = {
    "compare": [{"key": "/a", "target": "MOD", "mod_revision": 2}, {"key": "/b"}],
    "success": [
        {"request_put": {"key": "/b", "value": LONG, "lease": 77}},
        {"request_put": {"key": "/c", "value": "3"}},
        {"request_range": {"key": "/a", "range_end": "/c"}},
    ],
    "failure": [{"request_delete_range": {"key": "/a"}}],
}
HISTORY = [
    call("KV/Put", 1, {"key": "/a", "value": "1"}, answer(2)),
    call("Lease/LeaseGrant", 2, {"TTL": 30}, answer(2, ID=77, TTL=30)),
    call("KV/Txn", 3, TXN, answer(3, succeeded=True)),
    call("KV/DeleteRange", 4, {"key": "/c", "range_end": "\0"}, answer(4, deleted=1)),
    call("KV/Compact", 5, {"revision": 4, "physical": True}, answer(4)),
    call("Maintenance/Defragment", 6, {}, answer(4), took=1.1),  # its response comes after the kill
    call("KV/Range", 9, {"key": "/b"}, answer(4)),
    call("Lease/LeaseRevoke", 10, {"ID": 77}, answer(5)),
    call("KV/Range", 11, {"key": "\0", "range_end": "\0"}, answer(1)),
]
KILL = {"name": "kill", "targets": ["m1"], "start_ns": 7 * 10**9, "end_ns": 8 * 10**9}
FLAGS = ["--name=m1", "--snapshot-count=40", "--experimental-snapshot-catchup-entries=5"]


@pytest.fixture
def steps(write_run):
    """Returns the script for a finding about the reads of the history."""

    def of(history=HISTORY, faults=(KILL,), version="3.5.4", log="", about=None, **plan):
        plan = {
            "target": f"etcd:{version}",
            "etcd_versions": [version],
            "nodes": 1,
            "member_flags": FLAGS,
        } | plan
        lines = [*map(json.loads, in_order(history))]
        run = RunDirectory(write_run(lines, faults=list(faults), **plan))
        (run.members / "m1.log").write_text(log)
        reads = [line["id"] for line in lines if line["rpc"] == "KV/Range"]
        return stock_script(run, about or {"check": "etcd", "operations": reads}, lines, 20 * 10**9)

    return of


@pytest.mark.parametrize(("version", "has_flag"), [("3.5.13", False), ("3.5.14", True)])
def test_a_flag_is_given_only_to_a_release_that_has_it(steps, version, has_flag):
    text = "\n".join(steps(version=version))
    assert "--snapshot-count=40" in text
    assert ("catchup" in text) == has_flag


@pytest.mark.parametrize(
    "change",
    [
        {"faults": [KILL | {"name": "trap"}]},
        {"faults": [KILL | {"name": "power"}]},
        {"delayed_at": ["a.go:1"]},
        {"tls": True},
        {"etcd_versions": []},
        {"log": '{"level":"info","msg":"applied incoming Raft snapshot"}\n'},  # it needs the flag
        {"about": {"check": "hashes"}},
        {"about": {"check": "watch", "operations": [0], "records": [{"watcher": "1.1"}]}},
        {"history": HISTORY[2:]},  # nothing grants its lease
        {"history": HISTORY + HISTORY[:1] * MOST_STEPS},
        *(
            {"history": [*HISTORY, line]}
            for line in (
                call("KV/Put", 6.9, {"key": "/a", "value": "its outcome is unknown"}),
                call("KV/Range", 7.5, {"key": "/a"}, error="its member is down"),
                call("KV/Put", 0, {"key": "/a", "value": "$(id)"}, answer(2)),
                call("KV/Put", 0, {"key": "/a", "ignore_value": True}, answer(2)),
                call("KV/Put", 0, {"key": "/a", "value": "1"}, answer(2)) | {"user": "ann"},
                call("KV/Put", 0, {"key": "/a", "value": "1"}, answer(2)) | {"member": "m4"},
                call("KV/Txn", 0, {"success": [{"request_txn": {}}]}, answer(1)),
                call("Lease/LeaseGrant", 0, {"TTL": 2}, answer(1, ID=5, TTL=2)),  # it expires
                call("Maintenance/Alarm", 0, {"action": "ACTIVATE", "alarm": "NOSPACE"}, answer(1)),
                call("Auth/AuthEnable", 0, {}, answer(1)),
            )
        ),
    ],
)
def test_there_are_no_steps_if_one_would_be_missing(steps, change):
    assert steps(**change) == []


@pytest.mark.integration
@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.nightly)])
def test_stock_etcd_runs_every_step(steps, nodes, tmp_path):
    script = "\n".join(steps(nodes=nodes))
    ports = iter(support.free_ports(2 * nodes))
    script = re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda _: str(next(ports)), script)
    path = f"{support.etcdctl().parent}{os.pathsep}{os.environ['PATH']}"
    done = subprocess.run(
        ["sh", "-euc", script],
        cwd=tmp_path,
        env={"PATH": path},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    *_, leased, everything = (json.loads(line) for line in done.stdout.splitlines() if line.startswith("{"))
    assert (leased["header"]["revision"], len(leased["kvs"][0]["value"])) == (4, len(LONG) * 4 // 3)  # base64
    assert (everything["header"]["revision"], everything["count"]) == (5, 1)
    hashes = [json.loads(line)[0]["HashKV"] for line in done.stdout.splitlines() if line.startswith("[")]
    assert [response["header"]["revision"] for response in hashes] == [5] * nodes
    assert (tmp_path / "m1.log").read_text().count("starting an etcd server") == 2
