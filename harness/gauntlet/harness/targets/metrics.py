"""Parses the Prometheus metrics on a member's page /metrics."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Metrics(NamedTuple):
    """The text of a member's page /metrics, with look-ups by name. `page` is empty if it serves none."""

    page: str = ""

    def samples(self, name: str) -> Iterator[tuple[dict[str, str], float]]:
        """Yields the labels and the value of each sample of this name."""
        for labels, value in self._lines(name, r"(?:\{.*\})?"):
            yield dict(_LABEL.findall(labels)), value

    def total(self, name: str, /, **labels: object) -> float | None:
        """Returns the sum of the samples with these labels, or None if there is none."""
        wanted = {label: str(value) for label, value in labels.items()}
        values = [value for own, value in self.samples(name) if wanted.items() <= own.items()]
        return sum(values) if values else None

    def total_by_prefix(self, prefix: str) -> float:
        """Returns the sum of the samples whose line begins with `prefix`, which may reach into the labels."""
        return sum(value for _, value in self._lines(prefix, r"\S*"))

    def _lines(self, start: str, rest: str) -> Iterator[tuple[str, float]]:
        """Finds the lines that consist of the literal `start`, the regular expression `rest` and a number.

        For each, yields the text that `rest` matched, and the number.
        """
        for matched, value in re.findall(rf"(?m)^{re.escape(start)}({rest}) (\S+)", self.page):
            with suppress(ValueError):
                yield matched, float(value)
