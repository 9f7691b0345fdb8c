"""What `gauntlet init` writes and leaves alone. tests/docs/test_ci.py runs what it wrote."""

from __future__ import annotations

import subprocess
import zipfile
from pathlib import Path

import pytest
import yaml
from gauntlet.harness import cli
from gauntlet.harness.cli.init.command import JOBS

Capture = pytest.CaptureFixture[str]
EXAMPLES = Path(__file__).resolve().parents[4] / "examples" / "ci"
SOURCE = "git+https://example.org/gauntlet@v1"


def init(folder: Path, *options: str) -> int:
    return cli.call(["init", str(folder), "--install-from", SOURCE, *options])


def test_nothing_is_overwritten(tmp_path: Path, capsys: Capture) -> None:
    assert cli.call(["init", str(tmp_path)]) == 0
    with zipfile.ZipFile(next(tmp_path.glob("chaos/*.whl"))) as wheel:
        assert not [name for name in wheel.namelist() if name.endswith((".pyc", ".pth", "direct_url.json"))]
    missing, link, *changed, project = sorted(path for path in tmp_path.rglob("*") if path.is_file())
    missing.unlink()
    link.unlink()
    link.symlink_to(tmp_path / "elsewhere")
    for path in changed:
        path.write_text("mine, with pytest-xdist")
    project.write_text(settings := "[tool.gauntlet]\nstore = 'simulated'\nfail-unseen = false")
    capsys.readouterr()

    assert cli.call(["init", str(tmp_path)]) == 0
    assert project.read_text() == settings
    assert {path.read_text() for path in changed} == {"mine, with pytest-xdist"}
    assert not (tmp_path / "elsewhere").exists()
    assert missing.read_bytes() == (EXAMPLES / "github.yml").read_bytes()
    assert capsys.readouterr().out.count("(it exists)") == len(changed) + 1


def test_a_pipeline_means_gitlab(tmp_path: Path, capsys: Capture) -> None:
    (tmp_path / ".gitlab-ci.yml").write_text("mine")
    assert init(tmp_path) == 0
    assert (tmp_path / ".gitlab-ci.yml").read_text() == "mine"
    assert (tmp_path / ".gitlab/gauntlet.yml").read_bytes() == (EXAMPLES / "gitlab.yml").read_bytes()
    assert "Add `- local: .gitlab/gauntlet.yml`" in capsys.readouterr().out


def test_the_gitlab_job_replaces_the_defaults_that_could_break_it(tmp_path: Path) -> None:
    assert init(tmp_path, "--ci", "gitlab") == 0
    job = yaml.safe_load((tmp_path / ".gitlab/gauntlet.yml").read_text())["gauntlet"]
    assert (job["before_script"], job["services"], job["retry"]) == ([], [], 0)
    assert {"image", "after_script", "cache", "artifacts", "timeout"} <= job.keys()
    assert not {"tags", "inherit"} & job.keys(), "without the project's tags, no runner may take the job"


def test_target_and_source(tmp_path: Path) -> None:
    assert init(tmp_path, "--target", "docker:mine") == 0
    assert 'store = "docker:mine"\n' in (tmp_path / "pyproject.toml").read_text()
    assert {SOURCE, "testcontainers"} < set((tmp_path / "chaos/requirements.txt").read_text().split())
    assert not list(tmp_path.rglob("*.whl"))
    assert "tools install toxiproxy" in (tmp_path / ".github/workflows/gauntlet.yml").read_text()


def test_the_program_may_be_built_later(tmp_path: Path) -> None:
    assert init(tmp_path, "--target", "etcd:build/etcd") == 0


def test_a_wrong_target_writes_nothing(tmp_path: Path, capsys: Capture) -> None:
    assert init(tmp_path, "--target", "referense") == 3
    assert "referense" in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_a_file_in_the_way(tmp_path: Path, capsys: Capture) -> None:
    (tmp_path / "chaos").touch()
    assert init(tmp_path) == 3
    assert f"cannot write {tmp_path / 'chaos'}" in capsys.readouterr().err


def job_of(folder: Path, ci: str) -> str:
    """Returns the job's settings, without its comments."""
    return str(yaml.safe_load((folder / JOBS[ci]).read_text()))


@pytest.mark.parametrize("ci", JOBS)
@pytest.mark.parametrize(
    ("target", "is_side_by_side"),
    [("etcd:3.7.4", True), ("endpoints:127.0.0.1:1", False), ("command:./store {port}", False)],
)
def test_only_tests_with_separate_clusters_run_side_by_side(
    tmp_path: Path, capsys: Capture, ci: str, target: str, is_side_by_side: bool
) -> None:
    assert init(tmp_path, "--ci", ci, "--target", target) == 0
    assert job_of(tmp_path, ci).count(" -n 3") == is_side_by_side, "the suite always runs alone"
    assert ("pytest-xdist" in (tmp_path / "chaos/requirements.txt").read_text()) is is_side_by_side
    assert ("pytest chaos -n 3" in capsys.readouterr().out) is is_side_by_side
    assert ("at a time" in (tmp_path / JOBS[ci]).read_text()) is is_side_by_side


def test_a_new_job_asks_for_no_plugin_that_old_requirements_lack(tmp_path: Path) -> None:
    (tmp_path / "chaos").mkdir()
    (tmp_path / "chaos/requirements.txt").write_text(f"{SOURCE}\npytest>=8\n")
    assert init(tmp_path) == 0
    assert " -n " not in job_of(tmp_path, "github")


@pytest.mark.parametrize("target", ["simulated", "simulated:etcd:3.7.4", "etcd:3.7.4"])
def test_only_a_simulated_store_gets_a_light_rate(tmp_path: Path, target: str) -> None:
    assert init(tmp_path, "--target", target) == 0
    is_light = "\ngauntlet_rate = 100\n" in (tmp_path / "chaos/pytest.ini").read_text()
    assert is_light is target.startswith("simulated")


@pytest.mark.integration
@pytest.mark.parametrize("ci", JOBS)
@pytest.mark.parametrize("failing", ["./chaos", "--pyargs", "nothing"])
def test_the_job_fails_with_its_tests_or_its_suite(tmp_path: Path, ci: str, failing: str) -> None:
    assert init(tmp_path, "--ci", ci) == 0
    job = yaml.safe_load((tmp_path / JOBS[ci]).read_text())
    if ci == "github":
        lines = [step["run"] for step in job["jobs"]["gauntlet"]["steps"] if "pytest" in step.get("run", "")]
    else:
        lines = [line for line in job["gauntlet"]["script"] if "install" not in line]
    fake = f'pytest() {{ echo "$@"; [[ "$*" != *" {failing} "* ]]; }}'
    ended = subprocess.run(["bash", "-ec", "\n".join([fake, *lines])], capture_output=True, text=True)
    assert ended.returncode == (failing != "nothing")
    assert "--gauntlet-suite smoke" in ended.stdout
