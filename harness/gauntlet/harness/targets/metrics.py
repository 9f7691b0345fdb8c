"""Fetches and parses the Prometheus metrics on a member's page /metrics."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from typing import Final, NamedTuple, Self

from gauntlet.harness.targets.member import Member, get_page

_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


class Metrics(NamedTuple):
    """The text of a member's page /metrics, with look-ups by name. `page` is empty if it serves none."""

    page: str = ""

    @classmethod
    async def of(cls, member: Member) -> Self:
        """Fetches the member's metrics. Raises OSError if the member does not respond."""
        response = await get_page(member, "/metrics")
        return cls(response.body.decode(errors="replace") if response.status == HTTPStatus.OK else "")

    def samples(self, name: str) -> Iterator[tuple[dict[str, str], float]]:
        """Yields the labels and the value of each sample of this name."""
        for labels, value in re.findall(rf"(?m)^{re.escape(name)}(\{{.*\}})? (\S+)", self.page):
            with suppress(ValueError):
                yield dict(_LABEL.findall(labels)), float(value)

    def total(self, name: str, /, **labels: object) -> float | None:
        """Returns the sum of the samples with these labels, or None if there is none."""
        wanted = {label: str(value) for label, value in labels.items()}
        values = [value for own, value in self.samples(name) if wanted.items() <= own.items()]
        return sum(values) if values else None


async def metrics_if_any(member: Member) -> Metrics:
    """Fetches the member's metrics, or returns empty metrics if the member does not respond."""
    try:
        return await Metrics.of(member)
    except OSError:
        return Metrics()
