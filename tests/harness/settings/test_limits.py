"""A project's limits follow its store, and no further."""

import pytest
from gauntlet.harness.settings.project import project_layers
from gauntlet.harness.settings.pyproject_table import read_config
from gauntlet.harness.settings.resolve import from_code, resolve

STORE = 'store = "endpoints:a:1,a:2"'


def resolved_in(folder, table, target=None, others=(), reads_all=False):
    folder.mkdir(exist_ok=True)
    (folder / "pyproject.toml").write_text(f"[tool.gauntlet]\n{table}")
    chosen = from_code({"target": target} if target else {})
    return resolve([*project_layers(read_config(folder), reads_all), chosen], others)


@pytest.mark.parametrize(
    ("named", "target", "others", "holds"),
    [
        (STORE, None, (), True),
        (STORE, "endpoints:http://a:2,a:3", (), True),
        (STORE, "proxy:endpoints:a:1", (), True),
        (STORE, "reference", ["endpoints:a:1"], True),
        (STORE, "endpoints:b:1", (), False),
        (STORE, "reference", (), False),
        ('target = "endpoints:a:1"', "endpoints:a:1", (), True),
        ("", "endpoints:b:1", (), True),
        ("", None, (), False),
    ],
)
def test_a_limit_holds_for_the_cluster_that_the_table_names(tmp_path, named, target, others, holds):
    resolved = resolved_in(tmp_path, f'{named}\nprefix = "/team/"', target, others)
    assert resolved.values.get("prefix") == ("/team" if holds else None)
    assert any(note.startswith("ignored prefix") for note in resolved.notes()) is not holds


@pytest.mark.parametrize("reads_all", [False, True])
def test_a_folder_inherits_the_limits_with_the_store_but_no_permission(tmp_path, reads_all):
    resolved_in(tmp_path, f'{STORE}\nprefix = "/team"\nwrite-budget = 2\ndisposable = true')
    resolved = resolved_in(tmp_path / "sub", "write-budget = 1", reads_all=reads_all)
    assert resolved.values == {"target": "endpoints:a:1,a:2", "prefix": "/team", "write_budget": 1}


def test_credentials_for_https_do_not_reach_http(tmp_path):
    table = 'store = "endpoints:https://a:1"\ncredentials = "login.toml"'
    assert "credentials" in resolved_in(tmp_path, table, reads_all=True).values
    assert "credentials" not in resolved_in(tmp_path, table, "endpoints:http://a:1", reads_all=True).values


def test_limits_further_up_without_a_store_are_named(tmp_path):
    resolved_in(tmp_path, 'prefix = "/team"')
    resolved = resolved_in(tmp_path / "sub", "", "endpoints:a:1")
    assert "prefix" not in resolved.values
    assert resolved.notes()[0].startswith("ignored prefix")
