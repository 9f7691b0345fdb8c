"""scripts/document_reference.py. `tox -e docs` checks that the committed pages are current."""

import runpy
from pathlib import Path

import pytest
from gauntlet.harness.settings.project import KEYS
from gauntlet.harness.settings.pytest_options import PYTEST_OPTIONS, ini_name


@pytest.fixture(scope="module")
def script():
    return runpy.run_path(str(Path(__file__).parents[2] / "scripts" / "document_reference.py"))


def test_a_stale_page_fails_the_check_until_it_is_written(script, tmp_path):
    page = tmp_path / "page.md"
    page.write_text("Mine.\n<!-- Generated: python_names -->\nstale\n<!-- End -->\n::: porcupine.Model\n")
    assert "page.md is not current" in script["main"](["--check"], tmp_path)
    assert "stale" in page.read_text()
    assert script["main"]([], tmp_path) is None
    assert script["main"](["--check"], tmp_path) is None
    assert page.read_text().startswith("Mine.\n")
    assert "[`Model`](../../../checkers/porcupine/model.py)" in page.read_text()


def test_a_page_that_lost_its_section_is_an_error(script):
    with pytest.raises(SystemExit, match="needs a section"):
        script["current"]("reference/cli.md", "# Command line\n")


def test_the_table_has_every_key_and_every_setting_of_pytest(script):
    [table] = script["settings"]()
    assert [name for name in (*KEYS, *map(ini_name, PYTEST_OPTIONS)) if f"`{name}`" not in table] == []
