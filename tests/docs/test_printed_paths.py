"""A page that Gauntlet names, or that a release named, can be found. So can the commands of its figures."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[2]
PRINTED_BY_RELEASES = "ci conformance ctl faults flags guarantees metrics proxies recovery simulation targets"


@pytest.mark.parametrize("name", PRINTED_BY_RELEASES.split())
def test_a_path_that_a_release_printed_leads_to_a_page(name):
    [link] = re.findall(r"\]\((.+?)\)", (TOP / "docs" / f"{name}.md").read_text())
    assert (TOP / "docs" / link).read_text().startswith("# ")


def test_the_source_names_pages_where_they_are():
    named = {
        page
        for path in (*TOP.glob("*/gauntlet/**/*.py"), *TOP.glob("scripts/*.py"))
        for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", path.read_text())
    }
    assert len(named) > 10
    assert [page for page in named if not (TOP / page).read_text().startswith("# ")] == []


@pytest.mark.nightly
def test_the_scripts_of_the_figures_start():
    pages = "".join((TOP / "docs" / "evidence" / name).read_text() for name in ("speed.md", "detection.md"))
    scripts = sorted(set(re.findall(r"`python ((?:scripts|benchmarks)/\w+\.py)", pages)))
    assert len(scripts) > 5
    for script in scripts:
        ended = subprocess.run([sys.executable, TOP / script, "--help"], capture_output=True, text=True)
        assert ended.stdout + ended.stderr
        assert "Traceback" not in ended.stderr


@pytest.mark.nightly
def test_the_manuals_commands_on_our_tests_select_some():
    pages = "".join(path.read_text() for path in (*TOP.glob("*.md"), *TOP.glob("docs/**/*.md")))
    commands = set(re.findall(r"\bpytest ([^`#\n]*\btests/[^`#\n]*)", pages))
    assert len(commands) > 2
    for words in map(str.split, commands):
        command = [sys.executable, "-m", "pytest", "--collect-only", "-q", *words]
        ended = subprocess.run(command, cwd=TOP, capture_output=True, text=True)
        assert ended.returncode == 0, f"{words}: {ended.stdout}{ended.stderr}"
