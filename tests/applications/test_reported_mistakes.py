"""Each mistake of services/main.go is reported under the fault that is meant for it, and nothing else is."""

import json
import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.nightly, pytest.mark.needs("go"), pytest.mark.needs("etcd")]

HERE = Path(__file__).resolve().parent


@pytest.fixture(scope="module")
def services(tmp_path_factory):
    program = tmp_path_factory.mktemp("services") / "services"
    build = ["go", "build", "-o", program, HERE / "services" / "main.go"]
    module = HERE.parents[1] / "examples" / "go-service"
    subprocess.run(build, cwd=module, env={**os.environ, "GOGC": "400"}, check=True)
    return str(program)


def run(folder, services, faults, *command):
    """Returns the results, the codes of the application's violations, and those of its notes."""
    options = f"run --target etcd:3.7.4 --faults {faults} --duration 5 --seed 1 --json".split()
    options += ["--out", folder, "--writer", shlex.join([services, "publish"])]
    gauntlet = [sys.executable, "-m", "gauntlet.harness", *options, "--", *command]
    results = json.loads(subprocess.run(gauntlet, stdout=subprocess.PIPE, timeout=600, check=False).stdout)
    assert results["parts"]["store"]["verdict"] == "valid"
    [details] = (check["details"] for check in results["checks"] if check["name"] == "application")
    return results, *({found["code"] for found in details[kind]} for kind in ("findings", "remarks"))


@pytest.mark.parametrize(
    ("service", "faults", "code"),
    [
        ("mirror no-revision", "hold-watch", "watch-resumed-with-gap"),
        ("mirror no-first-revision", "app-kill,hold-watch", "watch-resumed-with-gap"),
        ("announce few-retries", "long-outage", "leased-key-not-restored"),
    ],
)
def test_a_violation(services, tmp_path, service, faults, code):
    results, violations, _ = run(tmp_path / "run", services, faults, services, *service.split())
    assert (results["exit_code"], violations) == (1, {code})


@pytest.mark.parametrize(
    ("mistake", "faults", "code"),
    [
        ("any-member", "isolate-watched", "cut-off-member-watched"),
        ("no-pings", "silent-connection", "silent-connection-kept"),
    ],
)
def test_a_note(services, tmp_path, mistake, faults, code):
    results, _, notes = run(tmp_path / "run", services, faults, services, "mirror", mistake)
    assert (results["exit_code"], notes) == (0, {code})


@pytest.mark.parametrize(("service", "felt"), [("mirror", 4), ("announce", 2)])
def test_a_correct_service_gets_no_note(services, tmp_path, service, felt):
    faults = "hold-watch,isolate-watched,silent-connection,long-outage"
    results, _, notes = run(tmp_path / "run", services, faults, services, service)
    assert (results["exit_code"], notes, results["faults"]["took_effect"]) == (0, set(), felt)


def test_a_service_that_exits_passes_with_the_command_in_the_hint(services, tmp_path):
    results, _, _ = run(tmp_path / "alone", services, "expire-lease", services, "announce", "exits")
    assert results["exit_code"] == 4
    supervised = shlex.split(results["hints"][0].partition(" -- ")[2])
    results, _, _ = run(tmp_path / "supervised", services, "expire-lease", *supervised)
    assert results["exit_code"] == 0
