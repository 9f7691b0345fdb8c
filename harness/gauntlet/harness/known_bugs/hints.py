"""Gives hints about known etcd bugs that match a finding but do not suppress it.

A finding is not suppressed if the bug is too grave. Nor is it on a store that merely reports one of etcd's
versions, because other stores report those too: only the user knows whether the store is etcd. A store that
lacks a part of etcd's API is not etcd.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.known_bugs.entry import KnownBug, Occasion
from gauntlet.harness.known_bugs.likely_cause import fitting_bugs, kind_of
from gauntlet.harness.known_bugs.logged_process_activity import Lives
from gauntlet.harness.known_bugs.matching import affecting
from porcupine.history import Operation


class Lookalikes:
    """A callback that decides whether a known etcd bug excuses a violation, and collects hints about the
    rest.

    It serves as `Run.known`, and excuses exactly what the wrapped callback `known` does. For any other
    violation, it notes the bugs that look like the cause, so that the report can name them:
    - those recognized by `by_version`, which has such a callback for each version reported by a store that
      may not be etcd;
    - the bugs of the etcd `versions` that are too serious to excuse, judging by the run and its members'
      logs.
    """

    def __init__(
        self,
        known: Known,
        by_version: Mapping[str, Known],
        versions: Iterable[str] = (),
        run: Run | None = None,
        lives: Lives | None = None,
    ) -> None:
        self._known = known
        self._by_version = by_version
        self._run, self._lives = run or Run(), lives or Lives()
        self._grave = {bug: version for version in versions for bug in affecting([version]) if bug.counts}
        self._matches: dict[str, tuple[str, str]] = {}  # the version and the bug, by the code of a finding
        # The code of each kind of finding that a bug explains.
        self._explained: dict[KnownBug, dict[str, str]] = {bug: {} for bug in self._grave}

    def __call__(self, finding: Finding, operations: Sequence[Operation]) -> str | None:
        if excuse := self._known(finding, operations):
            return excuse
        for version, recognise in self._by_version.items():
            if finding.code not in self._matches and (bug := recognise(finding, operations)):
                self._matches[finding.code] = version, bug
        occasion = Occasion(finding, operations, self._run, lives=self._lives)
        kind = kind_of(finding.code, finding.label)
        for grave, codes in self._explained.items():
            if kind not in codes and grave.explains(occasion):
                codes[kind] = finding.code
        return None

    def advice(self, findings: Iterable[Explanation]) -> list[str]:
        """Returns hints for the user about the known etcd bugs that match these reported findings."""
        codes = {str(finding.get("code")) for finding in findings}
        return [*self._on_grave_bugs(codes), *self._on_versions(codes)]

    def fitting(self, findings: Iterable[Explanation], diagnosis: Diagnosis) -> dict[str, str]:
        """Returns which serious known etcd bug caused each kind of reported violation, where exactly one
        fits.

        The keys are the violations' codes, or the messages of crashes. The values are the bugs' references.
        """
        reported = {kind_of(finding.get("code", ""), finding.get("label", "")) for finding in findings}
        hinted = {
            bug.reference: kinds
            for bug, codes in self._explained.items()
            if (kinds := codes.keys() & reported)
        }
        return fitting_bugs(hinted, diagnosis, self._run, self._lives.of(diagnosis.member)) if hinted else {}

    def _on_grave_bugs(self, reported: set[str]) -> Iterator[str]:
        for bug, version in self._grave.items():
            if codes := sorted(reported.intersection(self._explained[bug].values())):
                yield (
                    f"etcd {version} has a known bug that can cause {', '.join(codes)} in a run like this:"
                    f" {bug.title} ({bug.url}). It is fixed in {bug.fixed_in(version)}"
                )

    def _on_versions(self, reported: set[str]) -> Iterator[str]:
        matches: dict[str, list[str]] = {}
        for code, (version, bug) in self._matches.items():
            if code in reported:
                matches.setdefault(version, []).append(f'{code} matches the known bug "{bug}"')
        for version, found in matches.items():
            yield (
                f"The store reports version {version}, but was not identified as etcd;"
                f" {', and '.join(found)}. If it is etcd, add --bugs-of {version}"
            )
