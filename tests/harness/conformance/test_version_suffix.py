"""Conformance of a store whose version has a suffix, as every branch off etcd's `main` has."""

import json
import re
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
from gauntlet.harness import cli
from gauntlet.harness.conformance.stages.runner import Stages
from gauntlet.harness.targets.instrumented_etcd.build import SERVER, Build

pytestmark = pytest.mark.integration

NODE = """#!{python}
import runpy

from gauntlet.reference.server import release

release.VERSION = "3.7.0-rc.1+build.5"
from gauntlet.reference.server import health

health.VERSION = {on_the_page!r}
runpy.run_module("gauntlet.reference.server.main", run_name="__main__")
"""
CASES = [
    "maintenance.status_of_a_single_member",
    "http.version_names_server_and_cluster",
    "http.metrics_name_the_version",
]


@pytest.mark.parametrize(("on_the_page", "failed"), [("3.7.0-rc.1+build.5", []), ("3.7.0", [CASES[1]])])
def test_the_cases_expect_the_suffix(on_the_page, failed, tmp_path, capsys):
    node = tmp_path / "etcd"
    node.write_text(NODE.format(python=sys.executable, on_the_page=on_the_page))
    node.chmod(0o755)
    cli.call(["conformance", f"--target=etcd:{node}", "--json=-", *(f"--case={case}" for case in CASES)])
    statuses = {case["name"]: case["status"] for case in json.loads(capsys.readouterr().out)["cases"]}
    assert statuses == dict.fromkeys(CASES, "pass") | dict.fromkeys(failed, "fail")


@pytest.mark.nightly
@pytest.mark.needs("go")
@pytest.mark.needs("git")
@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")
def test_the_patch_guides_command_passes_its_first_three_stages(tmp_path, monkeypatch, capsys):
    with Build("3.8.0-alpha.0").module() as (go, _):
        source = Path(go("list", "-m", "-f", "{{.Dir}}", SERVER).strip())
    (root := tmp_path / "etcd").mkdir()
    subprocess.run(["cp", "-r", "--no-preserve=mode", source, root / "server"], check=True)
    module, server = root / "server/go.mod", root / "server/etcdserver/v3_server.go"
    module.write_text(re.sub(r".*=> \..*\n", "", module.read_text()))  # the other modules are not copied
    for command in ("init -b main", "add .", "-c user.name=t -c user.email=t@example.com commit -m alpha"):
        subprocess.run(["git", *command.split()], cwd=root, check=True, capture_output=True)
    server.write_text(f"{server.read_text()}\n// This is the patch.\n")
    monkeypatch.chdir(tmp_path)
    # The other two stages would only use up the time, so the test ends them as Ctrl-C does.
    monkeypatch.setattr(Stages, "_drawn_sequences", Mock(side_effect=KeyboardInterrupt))
    command = "conformance --target etcd:./etcd --since main --for 10m"
    cli.call([*command.split(), "--seed=1", "--json=stages.json"])
    stages = json.loads((tmp_path / "stages.json").read_text())["stages"]
    assert [stage["verdict"] for stage in stages[:3]] == ["valid"] * 3, capsys.readouterr().out
