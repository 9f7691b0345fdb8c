"""examples/lost-events: Gauntlet reports the gap, and the program's own log confirms it."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.nightly, pytest.mark.needs("etcd")]

EXAMPLE = Path(__file__).resolve().parents[2] / "examples" / "lost-events"
NPM = "npm install --no-audit --no-fund --ignore-scripts"
MAVEN = "mvn -q dependency:copy-dependencies -DoutputDirectory=lib"


@pytest.mark.parametrize(
    ("install", "fault", "command"),
    [
        (NPM, "cut-after-created", "node watch.js 50"),
        (NPM, "cut-in-backlog", "node watch.js 4"),
        (MAVEN, "cut-after-created", "java -cp lib/* Watch.java"),
    ],
)
def test_the_events_are_lost(prepare, install, fault, command):
    folder, installed = prepare(EXAMPLE, install.split(), 300)
    if installed.returncode:
        pytest.skip(f"{install} failed: {installed.stderr[-300:]}")
    options = f"run --target etcd:3.7.4 --copies 2 --faults {fault} --duration 10 --seed 1 --out run --json"
    gauntlet = [sys.executable, "-m", "gauntlet.harness", *options.split(), "--", *command.split()]
    done = subprocess.run(gauntlet, cwd=folder, stdout=subprocess.PIPE, timeout=600, check=False)
    assert json.loads(done.stdout)["explanation"]["code"] == "watch-resumed-with-gap"
    assert any("LOST" in log.read_text() for log in folder.glob("run/application/app*.log"))


def test_the_watch_of_etcd3gw_hangs(tmp_path):
    pytest.importorskip("etcd3gw", reason="etcd3gw is not installed")
    options = "run --target etcd:3.7.4 --faults cut-after-created --duration 5 --seed 1 --out run --json"
    command = [sys.executable, EXAMPLE / "watch.py"]
    gauntlet = [sys.executable, "-m", "gauntlet.harness", *options.split(), "--", *command]
    done = subprocess.run(gauntlet, cwd=tmp_path, stdout=subprocess.PIPE, timeout=600, check=False)
    assert json.loads(done.stdout)["explanation"]["code"] == "watch-not-resumed"
    assert (tmp_path / "run/application/app1.log").read_text().split()[-1] == "watching"
