"""The display names of a benchmark's targets. Saved results and `--json` keep the names as typed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gauntlet.harness.bench.results import Results
from gauntlet.harness.text.target_names import OWN_NODE, for_people

LONGEST_LABEL: Final = 14  # Two of them fit into 80 columns, with a figure's title and a ratio.


def short_name(target: str) -> str:
    """Returns the name under which a target is shown in a table."""
    return for_people(target).replace(OWN_NODE, "Python node")


def labels(targets: Sequence[str]) -> dict[str, str]:
    """Returns a short label for each target. One whose name is too long gets its number, such as `[2]`."""
    found = {}
    for number, target in enumerate(targets, 1):
        label = short_name(target)
        found[target] = label if len(label) <= LONGEST_LABEL else f"[{number}]"
    return found


def reported_version(results: Results, target: str) -> str:
    """Returns the version that the target reported, or an empty text if that adds nothing to its name.

    The version of Gauntlet's node is only that of the etcd which it imitates.
    """
    version: str = results.about["versions"]["targets"].get(target, "")
    if version in target or for_people(target).startswith(OWN_NODE):
        return ""
    return version
