"""The commands in a Python that lacks what macOS lacks."""

import subprocess
import sys

import pytest
import support

pytestmark = pytest.mark.integration

MACOS = """
import fcntl, os, re, resource, select, selectors, signal, socket, sys, sysconfig, time, urllib.request
sysconfig.get_config_vars()  # these two load parts of Python by the platform's name
linux = re.compile(
    "fdatasync|posix_fa|POSIX_FADV|sched_.etaffinity|pidfd|memfd|eventfd|pipe2|splice|copy_file_range|.*xattr|"
    "getrandom|O_(DIRECT$|PATH|TMPFILE|NOATIME)|epoll|EPOLL|POLLRDHUP|F_OFD|F_.ETPIPE|prlimit|SIGRT|SIGPWR|"
    "sigtimedwait|TCP_(KEEPIDLE|USER_TIMEOUT|QUICKACK|CORK|INFO)|SO_PEERCRED|MSG_MORE|AF_NETLINK|"
    "SOCK_(NONBLOCK|CLOEXEC)|CLOCK_BOOTTIME"
)
for module in (fcntl, os, resource, select, signal, socket, time):
    for name in filter(linux.match, dir(module)):
        delattr(module, name)
selectors.DefaultSelector = selectors.PollSelector
sys.platform = "darwin"
"""
NODE, GAUNTLET, CTL = "reference.server.main", "harness.__main__", "ctl.__main__"
IMPORT_ALL = """
import importlib, pkgutil
for name in ("gauntlet.ctl", "gauntlet.reference.utl", "gauntlet.proxy"):
    for module in pkgutil.walk_packages(importlib.import_module(name).__path__, name + "."):
        importlib.import_module(module.name)
"""


def on_macos(folder, module, *arguments, status=0):
    code = f"{MACOS}from gauntlet.{module} import main\nsys.exit(main())"
    done = subprocess.run(
        [sys.executable, "-c", code, *arguments],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=support.DEADLINE,
    )
    assert done.returncode == status, done.stderr
    return done.stdout + done.stderr


def test_a_member_says_that_it_needs_linux(tmp_path):
    _, flags = support.lone_member(tmp_path / "data")
    [line] = on_macos(tmp_path, NODE, *flags, status=2).splitlines()
    assert "needs Linux" in line
    assert not list(tmp_path.iterdir())
    assert "etcd Version" in on_macos(tmp_path, NODE, "--version")


def test_every_module_of_the_tools_imports():
    assert subprocess.run([sys.executable, "-c", MACOS + IMPORT_ALL]).returncode == 0


def test_ctl_and_utl_save_and_restore_a_snapshot(tmp_path):
    endpoint, flags = support.lone_member(tmp_path / "data")
    with subprocess.Popen([*support.REFERENCE, *flags], stderr=subprocess.PIPE, text=True) as member:
        try:
            assert any("ready to serve" in line for line in member.stderr)
            on_macos(tmp_path, CTL, f"--endpoints={endpoint}", "put", "a", "1")
            on_macos(tmp_path, GAUNTLET, "ctl", f"--endpoints={endpoint}", "snapshot", "save", "saved.db")
        finally:
            member.kill()
    on_macos(tmp_path, GAUNTLET, "utl", "snapshot", "restore", "saved.db", "--data-dir=new")
    status = on_macos(tmp_path, GAUNTLET, "utl", "snapshot", "status", "new/member/snap/db", "-w", "json")
    assert '"totalKey":1,' in status
