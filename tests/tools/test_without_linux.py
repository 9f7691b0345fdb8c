"""The commands in a Python that lacks what macOS lacks."""

import subprocess

import pytest
import support
from support.platforms import MACOS, environment_of, python_on

pytestmark = pytest.mark.integration

GAUNTLET, CTL = "harness.__main__", "ctl.__main__"
IMPORT_ALL = """
import importlib, pkgutil
for name in ("gauntlet.ctl", "gauntlet.reference.utl", "gauntlet.proxy"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, name + "."):
        importlib.import_module(module.name)
"""


def on_macos(folder, module, *arguments):
    return python_on(MACOS, folder, "-m", f"gauntlet.{module}", *arguments)


def test_every_module_of_the_tools_imports(tmp_path):
    python_on(MACOS, tmp_path, "-c", IMPORT_ALL)


def test_ctl_and_utl_save_and_restore_a_snapshot(tmp_path):
    endpoint, flags = support.lone_member(tmp_path / "data")
    with subprocess.Popen(
        [*support.REFERENCE, *flags], env=environment_of(MACOS), stderr=subprocess.PIPE, text=True
    ) as member:
        try:
            assert any("ready to serve" in line for line in member.stderr)
            on_macos(tmp_path, CTL, f"--endpoints={endpoint}", "put", "a", "1")
            on_macos(tmp_path, GAUNTLET, "ctl", f"--endpoints={endpoint}", "snapshot", "save", "saved.db")
        finally:
            member.kill()
    on_macos(tmp_path, GAUNTLET, "utl", "snapshot", "restore", "saved.db", "--data-dir=new")
    status = on_macos(tmp_path, GAUNTLET, "utl", "snapshot", "status", "new/member/snap/db", "-w", "json")
    assert '"totalKey":1,' in status
