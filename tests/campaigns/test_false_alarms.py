"""scripts/false_alarms.py: what it draws, how it stalls and counts, and a short portion of its campaign."""

import json
import os
import runpy
import subprocess
import sys
from dataclasses import replace
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest

PATH = Path(__file__).resolve().parents[2] / "scripts" / "false_alarms.py"
SCRIPT = runpy.run_path(str(PATH))


def count(out, *options):
    return subprocess.run([sys.executable, PATH, "--out", out, *options], capture_output=True, text=True)


@pytest.mark.parametrize(("kind", "stalled"), [("real", SCRIPT["STALLED"]), ("simulated", ["nothing"])])
def test_every_combination_is_drawn(kind, stalled):
    samples = [SCRIPT["draw"](1, kind, number) for number in range(1000)]
    drawn = {(sample.target, sample.source, sample.stalled) for sample in samples}
    assert drawn == set(product(SCRIPT["TARGETS"][kind], SCRIPT["SOURCES"], stalled))


def test_default_runs_have_every_size_with_and_without_authentication(tmp_path):
    samples = [SCRIPT["draw"](1, "real", number) for number in range(200)]
    commands = [SCRIPT["prepare"](sample, tmp_path, {}) for sample in samples if sample.source == "run"]
    drawn = {(word, "--auth" in command) for command in commands for word in command if "--nodes" in word}
    assert drawn == set(product(["--nodes=1", "--nodes=3", "--nodes=5"], [False, True]))


@pytest.mark.parametrize("source", ["run", "smoke"])
def test_most_simulated_samples_have_a_light_rate(source, tmp_path):
    def is_light(kind, number):
        sample = replace(SCRIPT["draw"](1, kind, number), source=source)
        return "rate=100" in " ".join(SCRIPT["prepare"](sample, tmp_path, {}))

    assert 70 < sum(is_light("simulated", number) for number in range(100)) < 90
    assert not any(is_light("real", number) for number in range(100))


@pytest.mark.parametrize(
    ("failures", "samples", "bound"), [(0, 3000, 1 - 0.05 ** (1 / 3000)), (1, 10, 0.3942), (5, 5, 1.0)]
)
def test_the_bound_is_that_of_clopper_and_pearson(failures, samples, bound):
    assert SCRIPT["upper_bound"](failures, samples) == pytest.approx(bound, rel=0.001)


@pytest.mark.integration
@pytest.mark.parametrize("is_paused_meanwhile", [False, True])
def test_a_stall_does_not_end_the_pause_of_a_fault(is_paused_meanwhile, monkeypatch):
    with SCRIPT["running"](["sleep", "60"]) as child:
        process = psutil.Process(child.pid)

        def during_the_stall(_seconds):
            os.waitpid(child.pid, os.WUNTRACED)
            if is_paused_meanwhile:
                process.suspend()

        monkeypatch.setitem(SCRIPT["stall"].__globals__, "time", SimpleNamespace(sleep=during_the_stall))
        assert SCRIPT["stall"]([process], 1.0)
        assert (process.status() == psutil.STATUS_STOPPED) is is_paused_meanwhile


@pytest.mark.integration
def test_a_continued_count_keeps_its_failures(tmp_path):
    failure = {"name": "real-1-0", "kind": "real", "passed": False, "stalls": 2, "command": "pytest"}
    (tmp_path / "results.jsonl").write_text(json.dumps(failure) + "\n")
    ended = count(tmp_path, "--real", "1")
    assert ended.returncode == 1
    assert "real: 1 of 1 did not pass" in ended.stdout
    with (tmp_path / "results.jsonl").open("a") as file:
        file.write('{"name": "real-1-1"}')
    ended = count(tmp_path, "--real", "1")
    assert ended.returncode == 2
    assert "results.jsonl:2 is damaged" in ended.stderr


@pytest.mark.nightly
@pytest.mark.alone
@pytest.mark.needs("go")
@pytest.mark.timeout(3600)
def test_healthy_stores_pass(tmp_path):
    ended = count(tmp_path, "--real", "4", "--simulated", "12")
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "real: 0 of 4 " in ended.stdout
    assert "simulated: 0 of 12 " in ended.stdout
