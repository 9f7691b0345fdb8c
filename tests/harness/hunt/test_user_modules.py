"""Which of the user's files travel to a dask worker, and which copy the worker imports."""

from __future__ import annotations

import io
import sys
from importlib.util import find_spec
from pathlib import Path
from zipfile import ZipFile

import pytest
from gauntlet.harness.hunt.send_user_modules import named_modules, pack, use
from gauntlet.harness.plan import Plan


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    return tmp_path


def write(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def packed(*modules: str) -> set[str]:
    return set(ZipFile(io.BytesIO(pack(modules))).namelist())


def test_every_option_that_takes_a_class_names_its_module():
    plan = Plan(
        "store:Store:a,b:c", workload="kv, bank:Bank", faults="kill,my.faults:F", checks=("sums:Sum",)
    )
    assert named_modules(plan) == {"store", "bank", "my.faults", "sums"}
    assert named_modules(Plan("endpoints:localhost:2379")) == set()


def test_local_imports_are_followed_and_nothing_else_is_sent(folder):
    sent = {
        "own_fault.py": "import logging, pytest, gauntlet.harness\ndef late():\n    from own_lib import N",
        "own_lib/__init__.py": "from own_space import used",
        "own_lib/deep/plugin.py": "import own_fault",
        "own_lib/template.py": "{{ not python",
        "own_space/used.py": "from .sibling import X",
        "own_space/sibling.py": "",
    }
    kept = ("logging.py", "pytest.py", "own_other.py", "own_space/unused.py", "own_lib/login.toml")
    write(folder, sent | dict.fromkeys(kept, ""))
    assert packed("own_fault") == set(sent)


def test_what_is_installed_or_cannot_be_found_is_not_sent(folder):
    write(folder, {"venv/site-packages/own_installed.py": ""})
    sys.path.append(str(folder / "venv/site-packages"))
    assert packed("own_installed", "pytest", "gauntlet.harness.faults", "own_absent") == set()


@pytest.mark.parametrize(("there", "imported"), [(None, "sent"), ("N = 1", "sent"), ("N = 2", ".")])
def test_a_worker_keeps_to_its_own_copy_only_if_that_is_the_same(folder, there, imported):
    write(folder, {"sent/own_copy.py": "N = 2"} | ({"own_copy.py": there} if there else {}))
    use(folder / "sent")
    assert Path(find_spec("own_copy").origin) == folder / imported / "own_copy.py"
