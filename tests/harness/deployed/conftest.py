"""What the tests of deployed clusters share."""

import json
from types import SimpleNamespace

import pytest
from support.hosts import Hosts

LIGHT = ("--rate", "100", "--clients", "12", "--seed", "1")


@pytest.fixture
def hosts(tmp_path):
    with Hosts(tmp_path) as hosts:
        yield hosts


@pytest.fixture
def validate():
    """Runs `gauntlet run` beside the hosts, by default on all members, briefly and without faults."""

    def run(hosts, *arguments, target=None, **options):
        out = hosts.folder / f"run-{len(list(hosts.folder.glob('run-*')))}"
        arguments = arguments or ("--duration", "2", "--faults", "none")
        if not any(argument.startswith("--workload") for argument in arguments):
            arguments += ("--workload=register",)  # it needs the least time for its evidence
        done = hosts.gauntlet(
            "run", "--target", target or hosts.target, *LIGHT, "--out", out, *arguments, **options
        )
        faults = (out / "faults.jsonl").read_text().splitlines() if (out / "faults.jsonl").exists() else []
        results = json.loads((out / "results.json").read_text()) if (out / "results.json").exists() else {}
        return SimpleNamespace(
            code=done.returncode,
            output=done.stdout,
            last=done.stdout.splitlines()[-1],
            faults=[json.loads(line) for line in faults],
            checks={check["name"]: check for check in results.get("checks", ())},
        )

    return run
