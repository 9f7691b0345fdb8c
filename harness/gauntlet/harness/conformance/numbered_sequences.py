"""Wraps a seed's endless series of generated sequences as numbered cases, so that `--case` can repeat one."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Final

from gauntlet.harness.conformance.case import SEQUENCES, Case, sequence_case
from gauntlet.harness.conformance.sequences import draw, upgrades
from gauntlet.harness.conformance.sequences.steps import Script
from gauntlet.harness.conformance.sequences.target_abilities import Abilities

ANY: Final = "drawn"
REAL: Final = "drawn_for_processes"
UPGRADES: Final = "upgrade"
_SERIES: Final[Mapping[str, Callable[[int, Abilities], Iterator[Script]]]] = {
    ANY: draw.endless,
    REAL: draw.beyond_the_simulator,
    UPGRADES: upgrades.endless,
}
_NAME: Final = re.compile(rf"(?:{SEQUENCES}\.)?({'|'.join(_SERIES)})_([1-9][0-9]{{0,4}})")


def series(name: str, seed: int, abilities: Abilities) -> Iterator[Case]:
    """Yields the cases of a series of generated sequences in order, each with its steps already generated."""
    for number, script in enumerate(_SERIES[name](seed, abilities), start=1):
        yield replace(_case(name, number), draw=partial(_given, script))


def named_in(names: Iterable[str]) -> list[Case]:
    """Returns a case for each of `names` that denotes a numbered sequence, such as `sequences.drawn_7`."""
    matches = filter(None, map(_NAME.fullmatch, dict.fromkeys(names)))
    return [_case(match[1], int(match[2])) for match in matches]


def _case(name: str, number: int) -> Case:
    text = "Changes survive faults that the seed draws."
    return sequence_case(f"{name}_{number}", text, partial(_draw, name, number))


def _draw(name: str, number: int, seed: int, abilities: Abilities) -> Script:
    """Generates the steps of the `number`th random conformance test in the series `name`, from the seed.

    All earlier tests of the series are generated too, because each favours what its predecessors have not
    covered. `abilities` says what the targets support.
    """
    return next(islice(_SERIES[name](seed, abilities), number - 1, None))


def _given(script: Script, _seed: int, _abilities: Abilities) -> Script:
    return script
