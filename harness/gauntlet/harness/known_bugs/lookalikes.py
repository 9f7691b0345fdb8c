"""Names the known bugs of etcd that findings match, on a store that only reports one of etcd's versions.

Such findings count, because other stores report those versions too. Only the user knows whether it is etcd.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.checkers.verdict import Explanation
from porcupine.history import Operation


class Lookalikes:
    """Stands in for `Run.known`. It excuses what `known` does, and notes what `by_version` would excuse."""

    def __init__(self, known: Known, by_version: Mapping[str, Known]) -> None:
        self._known = known
        self._by_version = by_version
        self._matches: dict[str, tuple[str, str]] = {}  # the version and the bug, by the code of a finding

    def __call__(self, finding: Finding, operations: Sequence[Operation]) -> str | None:
        if excuse := self._known(finding, operations):
            return excuse
        for version, recognise in self._by_version.items():
            if finding.code not in self._matches and (bug := recognise(finding, operations)):
                self._matches[finding.code] = version, bug
        return None

    def advice(self, findings: Iterable[Explanation]) -> list[str]:
        """Returns a hint for each version that has a bug like one of the findings that were reported."""
        codes = {finding.get("code") for finding in findings}
        matches: dict[str, list[str]] = {}
        for code, (version, bug) in self._matches.items():
            if code in codes:
                matches.setdefault(version, []).append(f'{code} matches the known bug "{bug}"')
        return [
            f"The store reports version {version}, but was not identified as etcd; {', and '.join(found)}."
            f" If it is etcd, add --bugs-of {version}"
            for version, found in matches.items()
        ]
