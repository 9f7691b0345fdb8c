"""Registers the generated request sequences of the conformance suite. The run's seed determines them."""

from __future__ import annotations

from functools import partial

from gauntlet.harness.conformance.case import sequence
from gauntlet.harness.conformance.sequences import draw

for _name, _recovery in draw.NAMED.items():
    sequence(
        f"all_state_survives_{_name}",
        f"Every kind of change is kept when {_recovery.about}.",
        partial(draw.states, _name),
    )
sequence(
    "options_in_pairs",
    "Any two options of a request work together, in transactions too.",
    draw.pairs_of_options,
)
sequence(
    "a_store_above_the_batch_sizes",
    "Over 10,000 keys survive a defragmentation and crashes, and can be read, watched and compacted.",
    draw.large_store,
)
sequence(
    "a_member_without_a_quorum",
    "A member that is cut off acknowledges no change, and gives no outdated linearizable response.",
    draw.without_a_quorum,
)
sequence(
    "crashes_during_writes",
    "Members that lose their power in a write start again, and keep what they have acknowledged.",
    draw.crashes_during_writes,
)
