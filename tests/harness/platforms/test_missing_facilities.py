"""Single facilities that differ between machines: /proc, uvloop, and the call that makes a file durable."""

import asyncio
import errno
import fcntl
import os
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest
from gauntlet.harness.application.process import Copy
from gauntlet.harness.bench import generator_process
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.targets.machine import strace_disk_faults
from gauntlet.harness.targets.network.peer_switchboard_client import SwitchboardClient
from gauntlet.harness.tools import process_info
from gauntlet.reference.server.system import SystemFiles


def test_linux_without_proc_says_so_at_once(tmp_path, monkeypatch):
    monkeypatch.setattr(process_info, "_OWN_STATUS", tmp_path / "missing")
    assert strace_disk_faults.missing_for_tracing() == "a mounted /proc"
    address = ("127.0.0.1", 0)
    with pytest.raises(HarnessError, match="needs a mounted /proc"):
        asyncio.run(SwitchboardClient(tmp_path / "log").start({"m1": address}, {("m2", "m1"): address}))
    with pytest.raises(HarnessError, match="needs a mounted /proc"):
        asyncio.run(Copy("app1", ["true"], {}, Mock(), Mock()).start())


def test_the_load_generator_does_without_uvloop(monkeypatch):
    monkeypatch.setitem(sys.modules, "uvloop", None)
    with closing(generator_process._event_loop(Mock(load="put", rate=0, connections=1))) as loop:
        assert isinstance(loop, asyncio.SelectorEventLoop)


def test_the_node_flushes_the_drives_cache_where_fsync_does_not(monkeypatch):
    control, fsync = Mock(), Mock()
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", 51, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", fsync)
    SystemFiles().fsync(7)
    control.assert_called_once_with(7, fcntl.F_FULLFSYNC)

    control.side_effect = OSError(errno.EIO, "the disk has failed")
    with pytest.raises(OSError, match="the disk has failed"):
        SystemFiles().fsync(7)
    fsync.assert_not_called()

    control.side_effect = OSError(errno.ENOTSUP, "not on this file system")
    SystemFiles().fsync(7)
    fsync.assert_called_once_with(7)
