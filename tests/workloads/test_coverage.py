""" "API coverage" in CONTRIBUTING.md says what is true, and a field that nobody sets is a gap."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from typing import Any

import pytest
from gauntlet.workloads.register import Register

SCRIPT = Path(__file__).resolve().parents[2] / "scripts" / "document_coverage.py"


@pytest.mark.integration
def test_every_field_is_asked_for_and_the_page_is_current() -> None:
    """If not: a step for the field, or a reason in the script; then python scripts/document_coverage.py"""
    subprocess.run([sys.executable, SCRIPT, "--check"], timeout=300, check=True)


def test_what_no_workload_sets_is_a_gap(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = spec_from_file_location("document_coverage", SCRIPT)
    assert spec is not None
    assert spec.loader is not None
    script: Any = module_from_spec(spec)
    spec.loader.exec_module(script)
    monkeypatch.setattr(script, "BUILT_IN", (Register,))
    monkeypatch.setattr(script, "SEEDS", 1)
    text, gaps = script.tables()
    assert "| Health/Check | covered by" in text
    assert "KV/Txn" not in gaps
    assert {"Lease/LeaseGrant", "KV/Range: RangeRequest.sort_order"} <= set(gaps)
    assert "KV/Range: RangeRequest.key" not in gaps
