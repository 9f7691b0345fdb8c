"""Runs every conformance case as a pytest test. A case that the target's version lacks is skipped.

The reason for the skip names the version that the case needs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from gauntlet.harness.conformance import cases
from gauntlet.harness.conformance.case import PROFILES, REGISTRY, Case
from gauntlet.harness.conformance.runner import Status

if TYPE_CHECKING:
    from gauntlet.harness.conformance.conftest import Bench

assert cases.__name__  # imported for what importing it does


@pytest.mark.parametrize("case", REGISTRY.all(), ids=lambda case: case.name)
def test_case(case: Case, conformance_bench: Bench) -> None:
    if case.area not in PROFILES[api := conformance_bench.profile.api]:
        pytest.skip(f"not a part of the API {api}")
    result = conformance_bench.run(case)
    assert not result.is_unrecovered, result.detail
    if result.status in (Status.NOT_OFFERED, Status.NOT_POSSIBLE):
        pytest.skip(f"{result.status.value}: {result.detail}")
    if result.status in (Status.KNOWN, Status.ACCEPTED):
        pytest.xfail(result.detail)
    assert not result.status.bad, result.detail
