"""examples/go-service: Gauntlet shows its two bugs, and passes the fixed service."""

import json
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import tiers
from support.needs import need

pytestmark = pytest.mark.integration

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "go-service"
# With an empty cache the build takes longer than the runs, so it leaves out what it can.
QUICK_BUILD = ["-tags=grpcnotrace", "-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w"]


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    need("go")
    fetched = subprocess.run(
        ["go", "mod", "download"], cwd=EXAMPLE, capture_output=True, text=True, check=False
    )
    if fetched.returncode and re.search(
        "dial tcp|GOPROXY=off|requires go|invalid go version", fetched.stderr
    ):
        pytest.skip(f"Go cannot get the example's modules or toolchain: {fetched.stderr.strip()}")
    program = tmp_path_factory.mktemp("go-service") / "invoices"
    environment = {**os.environ, "CGO_ENABLED": "0", "GOGC": "400"}
    subprocess.run(["go", "build", *QUICK_BUILD, "-o", program], cwd=EXAMPLE, env=environment, check=True)
    return program


def run(folder, options, *command):
    """The finished process, the check `application`, and whether the service issued a number twice."""
    arguments = f"run --copies 2 --lock /leader=/invoices/ {options}".split()
    done = subprocess.run(
        [Path(sys.executable).with_name("gauntlet"), *arguments, "--out", folder, "--", *command],
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    print(done.stdout, done.stderr)
    (path,) = folder.rglob("results.json")
    checks = {each["name"]: each for each in json.loads(path.read_text())["checks"]}
    application = checks.pop("application")
    assert "invalid" not in {each["verdict"] for each in checks.values()}
    logs = "".join(each.read_text() for each in path.parent.glob("application/*.log"))
    issued = re.findall(r"issued invoice (\d+)", logs)
    return done, application, len(set(issued)) < len(issued)


def test_the_bugs_are_shown_and_the_fix_passes(service, tmp_path):
    options = "--nodes 1 --faults late-write,drop-response --recovery 3 --duration 1 --seed 1"
    with ThreadPoolExecutor() as pool:
        fixed = pool.submit(
            run, tmp_path / "fixed", "--faults traffic --duration 1 --seed 1", service, "-fenced"
        )
        hangs = pool.submit(run, tmp_path / "hangs", options, service, "-fenced", "-hang")
        done, application, _ = run(tmp_path / "buggy", options, service)
    assert (done.returncode, application["explanation"]["code"]) == (1, "write-under-lost-lock")
    assert "Mutex.IsOwner" in done.stdout
    done, application, duplicate = fixed.result()
    assert (done.returncode, application["verdict"], duplicate) == (0, "valid", False)
    faults = [json.loads(line) for line in (tmp_path / "fixed" / "faults.jsonl").read_text().splitlines()]
    felt = {each["name"]: each["id"] for each in faults if each["evidence"]["took_effect"]}
    assert felt.keys() >= {"cut-after-created", "late-write", "pause-holder", "expire-lease", "drop-response"}
    recovered = [
        each["faults"] for each in application["details"]["recovered"] if each["seconds"] is not None
    ]
    assert all([number] in recovered for number in felt.values())
    assert re.search("never arose +cut-in-backlog", done.stdout)
    done, application, _ = hangs.result()
    assert (done.returncode, application["explanation"]["code"]) == (1, "lock-not-used")


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(1, 1 + tiers.count(2, 10)))
def test_the_fix_passes_every_seed(service, seed, tmp_path):
    faults = "traffic,all" if seed % 2 else "app,kill,isolate"
    options = f"--target etcd:3.7.4 --faults {faults} --duration 20 --seed {seed}"
    done, application, duplicate = run(tmp_path / "run", options, service, "-fenced")
    assert (done.returncode, application["verdict"], duplicate) == (0, "valid", False)
