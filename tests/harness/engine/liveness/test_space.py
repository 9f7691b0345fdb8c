"""How much the trial of space has to write. tests/mutants/test_audit.py shows what it finds."""

import pytest
from gauntlet.harness.engine.liveness.reclaimed_space import DEFAULT_BATCH, batch_limit

LIMIT = "--compaction-batch-limit"


@pytest.mark.parametrize(
    ("flags_of_members", "batch"),
    [
        ([[f"{LIMIT}=1"], ["--experimental-compaction-batch-limit", "10"]], 10),
        ([[f"{LIMIT}=1"], []], DEFAULT_BATCH),
        ([[f"{LIMIT}=0"]], DEFAULT_BATCH),
        ([[f"{LIMIT}=-1"]], DEFAULT_BATCH),
        ([[f"{LIMIT}=50000"]], DEFAULT_BATCH),
        ([[f"{LIMIT}=1", "--config-file=unknown.yml"]], DEFAULT_BATCH),
    ],
)
def test_the_largest_batch_of_any_member_counts(flags_of_members, batch):
    assert batch_limit(flags_of_members) == batch
