"""Real applications as the only load, each from one command line."""

import json
import os
import shutil
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from gauntlet.harness.records.rundir import read_lines
from support.tiers import tries

pytestmark = pytest.mark.nightly
STORES = pytest.mark.parametrize(
    ("store", "verdict"),
    [
        pytest.param("--target=etcd:3.7.4 --faults=kill,isolate,pause", "valid", id="etcd"),
        pytest.param("--target=reference --faults=kill,isolate,pause", "valid", id="node"),
        pytest.param("--target=reference --faults=isolate --mutant=stale-reads", "invalid", id="stale"),
    ],
)


def wrapped(script, store, verdict, out, *options):
    """The application's lines. A mutant has three runs in which to show itself."""
    run = [sys.executable, "-m", "gauntlet.harness", "run", *store.split(), *options, "--out", out]
    for number in tries(3 if verdict == "invalid" else 1):
        shutil.rmtree(out, ignore_errors=True)
        limits = ["--duration=20", "--ready-timeout=180", f"--seed={1 + number}"]
        done = subprocess.run(
            [*run, *limits, "--", sys.executable, Path(__file__).with_name(script)], check=False
        )
        if done.returncode != 0:
            break
    assert done.returncode == (verdict == "invalid")
    results = json.loads((out / "results.json").read_text())
    assert results["parts"]["store"]["verdict"] == verdict
    lines = [line for line in read_lines(out / "history.jsonl") if "process" in line]
    findings = next(each for each in results["checks"] if each["name"] == "etcd")["details"]["findings"]
    blamed = {number for each in findings for number in each["operations"]}
    assert any(line["id"] in blamed for line in lines) == (verdict == "invalid")
    return lines


@STORES
@pytest.mark.needs("kube-apiserver")
def test_kube_apiserver(store, verdict, tmp_path):
    lines = wrapped(
        "kubernetes_load.py", store, verdict, tmp_path / "run", "--tls", "--ready=output:^serving"
    )
    assert {"KV/Txn", "KV/Range", "KV/Compact", "Watch/Watch"} <= {line["rpc"] for line in lines}
    assert sum(line["rpc"] == "KV/Txn" and "/configmaps/default/" in str(line) for line in lines) > 20


@STORES
@pytest.mark.needs("postgresql")
@pytest.mark.skipif(not find_spec("patroni"), reason="needs Patroni: tox -e nightly installs it")
def test_patroni(store, verdict, tmp_path):
    try:
        subprocess.run(["patroni", "--version"], user="nobody" if os.getuid() == 0 else None, check=True)
    except OSError:
        pytest.skip("no patroni on PATH that a user other than root can execute")
    lines = wrapped(
        "patroni_load.py", store, verdict, tmp_path / "run", "--auth", "--ready=output:with the lock"
    )
    logged_in = {line["rpc"] for line in lines if line["gateway"] and line.get("user") == "root"}
    assert {"KV/Txn", "Lease/LeaseKeepAlive", "Watch/Watch"} <= logged_in
    assert not any(line.get("request", {}).get("password") == "root" for line in lines)
