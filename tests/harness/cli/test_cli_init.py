"""What `gauntlet init` writes and leaves alone. tests/docs/test_ci.py runs what it wrote."""

from __future__ import annotations

import zipfile
from pathlib import Path

import pytest
import yaml
from gauntlet.harness import cli

Capture = pytest.CaptureFixture[str]
EXAMPLES = Path(__file__).resolve().parents[3] / "examples" / "ci"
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
        path.write_text("mine")
    project.write_text(settings := "[tool.gauntlet]\nstore = 'simulated'\nfail-unseen = false")
    capsys.readouterr()

    assert cli.call(["init", str(tmp_path)]) == 0
    assert project.read_text() == settings
    assert {path.read_text() for path in changed} == {"mine"}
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
