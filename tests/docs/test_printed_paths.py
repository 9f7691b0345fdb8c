"""A page that Gauntlet names, or that a release named, can be found."""

import re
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
