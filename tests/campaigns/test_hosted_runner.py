"""The whole GitHub job of `gauntlet init`, as an ordinary user without Go, with etcd from a local mirror."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from gauntlet.harness import cli
from gauntlet.harness.tools.find import etcd_version
from gauntlet.harness.tools.releases import release_of
from gauntlet.harness.tools.watchdog import scratch
from support.needs import need
from support.release_mirror import publish, serving

pytestmark = pytest.mark.nightly

NOBODY = {"user": 65534, "group": 65534, "extra_groups": []}


@pytest.mark.needs("strace")
def test_the_job_injects_power_loss(tmp_path):
    etcd = need("etcd")
    version = etcd_version(etcd)
    release = release_of("etcd", version)
    archive = tmp_path / release.repository / f"releases/download/v{version}" / release.archive
    publish(archive, release.checksums, "release/etcd", etcd)

    with scratch() as home, serving(tmp_path) as mirror:
        assert cli.call(["init", str(home), "--target", f"etcd:{version}"]) == 0
        (home / "bin").mkdir()
        for program in ("bash", "strace", "uname"):
            (home / "bin" / program).symlink_to(shutil.which(program))
        for folder in (home, home / "chaos"):
            folder.chmod(0o777)
        environment = {name: value for name, value in os.environ.items() if name.startswith("PIP_")} | {
            "HOME": str(home),
            "PATH": f"{home}/venv/bin:{home}/bin",
            "GAUNTLET_MIRROR": mirror,
            "GITHUB_STEP_SUMMARY": str(home / "summary"),
        }
        job = yaml.safe_load((home / ".github/workflows/gauntlet.yml").read_text())["jobs"]["gauntlet"]
        setup = f"{Path(sys.executable).resolve()} -m venv venv"  # a link to it may be in root's home
        user = NOBODY if os.geteuid() == 0 else {}
        for step in [setup, *(each["run"] for each in job["steps"] if "run" in each)]:
            subprocess.run(["bash", "-ec", step], cwd=home, env=environment, check=True, timeout=900, **user)

        assert (home / f".cache/gauntlet/etcd/{version}/etcd").stat().st_uid != 0
        recorded = "".join(map(Path.read_text, home.glob("chaos/runs/**/faults.jsonl")))
        faults = map(json.loads, recorded.splitlines())
        assert any(each.get("name") == "power" and each["evidence"]["took_effect"] for each in faults)
        assert "power" in (home / "summary").read_text()
