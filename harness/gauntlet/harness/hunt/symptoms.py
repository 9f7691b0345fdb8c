"""What a judged run shows, without what differs from run to run. Two runs with an equal symptom met one bug.

A known bug is its name, whatever it did. Anything else is the check that found it, the promise that it
breaks, its label (of a panic its text), and the kind of request that was answered wrongly.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final
from zlib import crc32

from gauntlet.checkers import cluster
from gauntlet.harness import member_logs
from gauntlet.harness.judge import NOT_AGAIN
from porcupine.search import Verdict

KNOWN: Final = "known bug"
START: Final = "start"
FINDINGS: Final = "findings"  # in results.json of a run that is shown: the explanations, by `Symptom.bare`
_NUMBERS: Final = re.compile(r"(?=[a-f]*\d)[0-9a-f]{6,}|\d+")


@dataclass(frozen=True, slots=True)
class Symptom:
    """`check`: by its name, or KNOWN with the bug's reference as label."""

    check: str
    label: str
    promise: str = ""
    call: str = ""

    @property
    def known(self) -> bool:
        return self.check == KNOWN

    @property
    def proven(self) -> bool:
        """Does one run suffice? A slow machine can keep a member from serving in time."""
        return self.label != NOT_AGAIN

    def __str__(self) -> str:
        if self.known:
            return self.label
        call = f" ({self.call})" if self.call else ""
        return f"{' '.join(filter(None, (self.check, self.promise)))}: {self.label}{call}"

    @property
    def bare(self) -> str:
        """Without the kind of request."""
        return str(replace(self, call=""))

    @property
    def slug(self) -> str:
        """For the name of a folder."""
        words = (self.label,) if self.known else (self.check, self.promise, self.label, self.call)
        whole = re.sub(r"[^\w.]+", "-", " ".join(filter(None, words))).strip("-.").lower()
        return whole if len(whole) <= 80 else f"{whole[:71]}-{crc32(whole.encode()):08x}"


def alike(text: str) -> str:
    """Without numbers and ids."""
    return _NUMBERS.sub("N", text)


def symptoms(results: Mapping[str, Any], rpcs: Mapping[int, str]) -> tuple[Symptom, ...]:
    """All that a run shows, each once: what stands in logs first, then in the order in which it happened.
    rpcs: of every line of its history."""
    told = []
    for symptom, about in sorted(evidence(results), key=lambda each: each[1].get("at_ns") or 0):
        accused = next(reversed(about.get("operations") or ()), -1)  # it stands last
        told.append(symptom if symptom.known else replace(symptom, call=rpcs.get(accused, "")))
    return tuple(dict.fromkeys(told))


def evidence(results: Mapping[str, Any]) -> Iterator[tuple[Symptom, dict[str, Any]]]:
    """Each finding of a run's results as a symptom, without its call; with the explanation and the name of
    its `check`."""
    checks = {check["name"]: check for check in results["checks"]}
    logged = checks.get(member_logs.NAME, {}).get("details") or {}
    told = checks.get(cluster.NAME, {}).get("details") or {}
    labels = [
        *told.get("labels", ()),
        *(met["first"]["label"] for met in told.get("known_bugs", {}).values()),
    ]
    alarmed = any(label.endswith(" corrupt") for label in labels)  # then no member serves, and that says why
    explained = alarmed or checks.get("members", {}).get("details", {}).get("known_bugs")
    for name, check in checks.items():
        details = check["details"]
        for bug, met in (details.get("known_bugs") or {}).items():
            yield Symptom(KNOWN, bug), {**met["first"], "check": name}
        again = {"label": NOT_AGAIN, "check": "members"}
        if name == "members" and details.get("unhealthy") and not explained:
            yield Symptom(name, NOT_AGAIN), {**again, "text": details["unhealthy"]["error"]}
        if name == "faults" and details.get("not_serving") and not explained:
            yield Symptom("members", NOT_AGAIN), {**again, "text": details["not_serving"]}
        if check["verdict"] != Verdict.INVALID.value:
            continue
        if name == "members" and (logged.get("findings") or logged.get("known_bugs")):
            continue  # its log says why it ended
        summary = {"label": check["summary"], "text": check["summary"]}
        for each in details.get("findings") or [check.get("explanation") or summary]:
            yield Symptom(name, alike(each["label"]), each.get("guarantee") or ""), {**each, "check": name}
