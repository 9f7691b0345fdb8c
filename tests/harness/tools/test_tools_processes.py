"""Children never outlive the harness; ports stay ours."""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import psutil
import pytest
from gauntlet.harness.tools import die_with_parent
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import spawn, tail
from support import until, wait_until

SLEEPER = [sys.executable, "-c", "import signal; print('up', flush=True); signal.pause()"]

HARNESS = """
import asyncio, sys
from pathlib import Path
from gauntlet.harness.tools.spawn import spawn

async def main():
    child = spawn(%r, Path(sys.argv[1]))
    print(child.pid, flush=True)
    await asyncio.sleep(60)

asyncio.run(main())
"""


async def output(log: Path) -> None:
    await until(lambda: tail(log) != [])


def alive(pid: int) -> bool:
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return False
    return stat.rpartition(")")[2].split()[0] != "Z"


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="PR_SET_PDEATHSIG is Linux's")
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM])
def test_no_orphan_when_the_harness_ends(tmp_path: Path, number: signal.Signals) -> None:
    log = tmp_path / "log"
    with subprocess.Popen(
        [sys.executable, "-c", HARNESS % SLEEPER, str(log)],
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as harness:
        assert harness.stdout is not None
        pid = int(harness.stdout.readline())
        wait_until(lambda: "up" in "".join(tail(log)))
        assert alive(pid)
        harness.send_signal(number)
    wait_until(lambda: not alive(pid))


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows an empty command line during an exec")
def test_a_child_in_the_middle_of_an_exec_has_not_begun(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Launchers that were paused then outlived the harness."""
    read, lines = psutil.Process.cmdline, [[]]
    monkeypatch.setattr(psutil.Process, "cmdline", lambda process: lines.pop() if lines else read(process))

    async def main() -> None:
        child = spawn(SLEEPER, tmp_path / "log")
        await child.begun()
        assert read(psutil.Process(child.pid)) == SLEEPER
        await child.stop(grace=0)

    asyncio.run(main())


@pytest.mark.integration
def test_a_child_lives_and_ends(tmp_path: Path) -> None:
    async def main() -> None:
        log = tmp_path / "deep" / "log"
        child = spawn(SLEEPER, log)
        assert os.getsid(child.pid) == child.pid
        await output(log)
        assert child.returncode is None
        with pytest.raises(TimeoutError):
            await child.wait(0.01)
        await child.stop(grace=5.0)
        assert child.returncode == -signal.SIGTERM
        await child.stop(grace=5.0)  # once more does no harm
        child.signal(signal.SIGKILL)

    asyncio.run(main())


@pytest.mark.integration
def test_a_stopped_child_is_stopped_for_good(tmp_path: Path) -> None:
    async def main() -> None:
        child = spawn(SLEEPER, tmp_path / "log")
        await output(tmp_path / "log")
        child.signal(signal.SIGSTOP)
        await child.stop(grace=5.0)
        assert child.returncode == -signal.SIGTERM

    asyncio.run(main())


@pytest.mark.integration
def test_a_program_that_is_not_there_ends_with_a_line(tmp_path: Path) -> None:
    async def main() -> None:
        child = spawn([str(tmp_path / "none")], tmp_path / "log")
        assert await child.wait(10.0) == 1
        assert tail(tmp_path / "log") == [f"cannot run {tmp_path}/none: No such file or directory"]

    asyncio.run(main())


@pytest.mark.integration
def test_the_environment_and_folder_are_passed(tmp_path: Path) -> None:
    async def main() -> None:
        script = "import os; print(os.environ['WORD'], os.getcwd())"
        child = spawn([sys.executable, "-c", script], tmp_path / "log", env={"WORD": "so"}, cwd=tmp_path)
        assert await child.wait(10.0) == 0
        assert tail(tmp_path / "log") == [f"so {tmp_path}"]

    asyncio.run(main())


def test_tail_of_nothing_and_of_much(tmp_path: Path) -> None:
    assert tail(tmp_path / "none") == []
    log = tmp_path / "log"
    log.write_text("".join(f"line {number}\n" for number in range(100_000)) + "x" * 1000)
    lines = tail(log, 3)
    assert [len(lines[-1]), *lines[:2]] == [400, "line 99998", "line 99999"]


def test_ports_are_held_against_other_runs(tmp_path: Path) -> None:
    first, second = PortPool(folder=tmp_path), PortPool(folder=tmp_path)
    mine = {first.take() for _ in range(200)}
    theirs = {second.take() for _ in range(200)}
    assert len(mine) == len(theirs) == 200
    assert not mine & theirs
    assert not first._lock(next(iter(theirs)))
    second.close()
    assert first._lock(next(iter(theirs)))
    first.close()


def test_a_port_that_is_in_use_is_not_handed_out(tmp_path: Path) -> None:
    pool = PortPool(folder=tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert not pool._lock(taken.getsockname()[1])
    pool.close()


def test_ports_keep_out_of_the_range_for_outgoing_connections(tmp_path: Path) -> None:
    pool = PortPool(folder=tmp_path)
    lowest = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    assert lowest < 14_000 or all(pool.take() < lowest for _ in range(50))
    pool.close()


def wrapped(setup="pass"):
    """A program that prints its pid, behind a script without exec."""
    code = f"import os, signal; {setup}; print(os.getpid(), flush=True); signal.pause()"
    return ["/bin/sh", "-c", f"{shlex.join([sys.executable, '-c', code])}; true"]


@pytest.mark.integration
def test_sigkill_leaves_neither_a_wrapped_program_nor_scratch(tmp_path):
    log = tmp_path / "log"
    program = (HARNESS % wrapped()).replace(
        "asyncio.run", "from gauntlet.harness.tools.watchdog import scratch\nwith scratch(): asyncio.run"
    )
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    with subprocess.Popen([sys.executable, "-c", program, log], env=environment) as harness:
        wait_until(lambda: tail(log))
        (scratch,) = tmp_path.glob("gauntlet-*")
        harness.kill()
    wait_until(lambda: not alive(int(tail(log)[0])) and not scratch.exists())


@pytest.mark.integration
def test_stop_ends_a_wrapped_program_that_ignores_sigterm(tmp_path):
    async def main():
        child = spawn(wrapped("signal.signal(signal.SIGTERM, signal.SIG_IGN)"), tmp_path / "log")
        await output(tmp_path / "log")
        await child.stop(grace=0.2)
        await until(lambda: not alive(int(tail(tmp_path / "log")[0])))

    asyncio.run(main())


@pytest.mark.integration
def test_without_pidfd_an_exit_is_seen_after_all_tasks_were_cancelled(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "pidfd_open", raising=False)

    async def main():
        child = spawn(SLEEPER, tmp_path / "log")
        for task in asyncio.all_tasks() - {asyncio.current_task()}:
            task.cancel()
        await child.stop(grace=0)
        assert child.ended.result() == -signal.SIGKILL

    asyncio.run(main())


@pytest.mark.needs("strace")
def test_a_child_names_the_harness_as_its_tracer():
    launch = f"exec {sys.executable} -I {die_with_parent.__file__} $PPID 0 /bin/true"
    command = [shutil.which("strace"), "-e", "trace=prctl", "sh", "-c", launch]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as parent:
        assert f"PR_SET_PTRACER, {parent.pid}" in parent.stderr.read()
