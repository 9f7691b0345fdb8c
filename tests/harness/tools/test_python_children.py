"""Gauntlet's Python processes import nothing from the user's folder but the classes that it names."""

import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from user_shell import shell

TOP = Path(__file__).resolve().parents[3]
WORKLOAD = """
from gauntlet.workloads.workload import Workload, step

class Mine(Workload):
    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh())
"""
# With a thread, as in a test session, the processes of seeds come from multiprocessing's fork server.
CAMPAIGN = """
import os, threading
from gauntlet.harness.hunt.simulate import campaign
from gauntlet.harness.plan import SIMULATED

if __name__ == "__main__":
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    campaign(SIMULATED.changed({"workload": "mine:Mine", "faults": "none", "duration": 2}), [1]).check()
    assert "PYTHONSAFEPATH" not in os.environ
"""


def test_one_module_starts_python():
    sources = [path for root in ("harness", "simulation", "workloads") for path in (TOP / root).rglob("*.py")]
    assert [path.name for path in sources if "sys.executable" in path.read_text()] == [
        "safe_python_launch.py"
    ]


@pytest.mark.integration
@pytest.mark.parametrize(
    "command",
    [
        "gauntlet run -w mine:Mine --faults cut --toxiproxy embedded --duration 1 --rate 50 || test $? = 2",
        "gauntlet bench --load mine:Mine --in-flight 1 --rates none --rounds 1 --seconds 0.2",
        "python ../campaign.py",
    ],
    ids=["run", "bench", "campaign"],
)
def test_modules_in_the_working_directory_are_not_executed(command, tmp_path):
    (folder := tmp_path / "project").mkdir()
    for name in filter(find_spec, sys.stdlib_module_names):
        (folder / f"{name}.py").write_text(f"open({str(tmp_path / 'executed')!r}, 'a').write(__name__)")
    (folder / "mine.py").write_text(WORKLOAD)
    (tmp_path / "campaign.py").write_text(CAMPAIGN)
    shell(command, folder)
    assert not (tmp_path / "executed").exists(), (tmp_path / "executed").read_text()
