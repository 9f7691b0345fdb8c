"""--experimental-raft-trace: etcd-io/raft's TLA+ specification allows what three running members did."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.nightly

VALIDATOR = Path(__file__).resolve().parents[3] / "scripts" / "validate_raft_trace.py"


@pytest.mark.needs("tlc", "go")
def test_a_running_cluster_follows_the_specification(
    start_cluster: Any, ports: Callable[[int], list[int]], tmp_path: Path
) -> None:
    trace = tmp_path / "trace"
    cluster = start_cluster("reference", ports(6), "--pre-vote=false", f"--experimental-raft-trace={trace}")
    cluster.stop()
    done = subprocess.run([sys.executable, VALIDATOR, trace], capture_output=True, text=True, check=False)
    assert done.stdout == f"{trace}: allowed\n", done.stderr
    names = trace.read_text(encoding="utf-8")
    assert all(f'"{name}"' in names for name in ("BecomeLeader", "Replicate", "Commit", "ApplyConfChange"))
