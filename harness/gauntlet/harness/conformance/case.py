"""The definition of a conformance case, and the registry of all cases.

Rules:
1. A case is a coroutine function of one argument, a `Talk`: its client of the target. Its name states the
   guarantee that it tests, and so does its docstring where the name is not enough.
2. A case gets an empty key prefix of its own and assumes nothing else about the member's data, unless it is
   of the group "alone" (there is no other data) or declares `fresh` (a member that has had no writes). So
   cases run in any order and any selection.
3. It declares what it needs: since which version the guarantee exists (and, rarely, until which), how many
   members, which flags, which files. On a target that cannot provide that, it is reported as such and does
   not fail.
4. A case of the area "sequences" has no such function. It draws steps from the seed, and starts a cluster
   of its own for them (package `sequences`).
"""

from __future__ import annotations

import fnmatch
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from gauntlet.harness.settings.target_spec import Version

if TYPE_CHECKING:
    from gauntlet.harness.conformance.case_client import Talk
    from gauntlet.harness.conformance.sequences.steps import Script
    from gauntlet.harness.conformance.sequences.target_abilities import Abilities

Body = Callable[["Talk"], Awaitable[None]]
Draw = Callable[[int, "Abilities"], "Script"]
"""A function that generates a sequence's steps from a seed and from what the targets support."""

SEQUENCES = "sequences"
AREAS = (
    "kv",
    "txn",
    "watch",
    "lease",
    "auth",
    "cluster",
    "maintenance",
    "lock",
    "election",
    "gateway",
    "http",
    "health",
    "limits",
    "errors",
    "kubernetes",
    "v2",
    SEQUENCES,
)
PROFILES = {
    "etcd": AREAS,  # all that every etcd promises
    "kubernetes": ("kubernetes",),  # what an API server needs of its store
}

_REPLACES = {  # a case -> the titles of those that a release had in its place
    "refuses_to_put_what_is_deleted_from_a_key_on": ("a_put_behind_a_delete_from_key_is_not_noticed",),
    "requests_for_an_object_absent": (
        "an_object_that_is_not_there_is_an_empty_answer",
        "an_update_from_revision_0_creates",
    ),
    "requests_for_an_object_live": (
        "an_object_that_exists_is_not_created_again",
        "update_by_revision",
        "a_stale_update_changes_nothing_and_shows_the_object",
        "delete_by_revision",
        "a_stale_delete_changes_nothing_and_shows_the_object",
        "a_list_as_of_a_revision",
        "events_tell_the_revisions_of_the_objects",
    ),
    "requests_for_an_object_deleted": (
        "an_update_of_a_deleted_object_shows_none",
        "objects_are_counted",
        "keys_are_listed_without_values",
    ),
    "requests_for_an_object_created_again": ("a_deleted_object_can_be_created_again",),
    "requests_for_an_object_large": ("large_objects_come_back_whole",),
}


@dataclass(frozen=True, slots=True)
class Needs:
    """The cluster that a conformance case requires. Cases with equal needs share a cluster, unless
    `fresh`.
    """

    nodes: int = 1
    flags: tuple[str, ...] = ()
    group: str = "shared"  # "auth": users and roles are removed after every case; "alone": alarms are
    fresh: bool = False

    @property
    def plain(self) -> bool:
        """Whether the case can run on any running cluster, even an external one."""
        return self.nodes == 1 and not self.flags and not self.fresh and self.group == "shared"


@dataclass(frozen=True, slots=True)
class Case:
    area: str
    title: str  # the function's name
    body: Body | None  # None: it has `draw`
    text: str  # one sentence for the report
    since: Version
    until: Version | None  # the first version that does not promise it any more
    needs: Needs
    timeout: float  # seconds
    compared: bool  # False: what it sees depends on time; `--against` then leaves its answers out
    draw: Draw | None = None

    @property
    def name(self) -> str:
        return f"{self.area}.{self.title}"

    def matches(self, glob: str) -> bool:
        titles = (self.title, *_REPLACES.get(self.title, ()))
        return any(
            fnmatch.fnmatchcase(area + title, glob) for title in titles for area in (f"{self.area}.", "")
        )

    def offered_by(self, version: Version) -> bool:
        return self.since <= version and (self.until is None or version < self.until)

    def offered_text(self) -> str:
        text = f"needs {str(self.since).removesuffix('.0')}"
        return text if self.until is None else f"{text}, before {self.until}"


class Registry:
    """The registered conformance cases, in the order of their definition."""

    def __init__(self) -> None:
        self._cases: dict[str, Case] = {}

    def add(self, case: Case) -> None:
        if case.area not in AREAS:
            raise ValueError(f"{case.name}: there is no area {case.area!r}")
        if case.name in self._cases:
            raise ValueError(f"there are two cases {case.name}")
        self._cases[case.name] = case

    def all(self) -> list[Case]:
        order = {area: number for number, area in enumerate(AREAS)}
        return sorted(self._cases.values(), key=lambda case: order[case.area])

    def select(self, areas: Iterable[str] = (), globs: Iterable[str] = ()) -> list[Case]:
        """Returns the cases that are in one of `areas` and whose name matches one of `globs`.

        An empty argument does not restrict the selection.
        """
        wanted, patterns = set(areas), tuple(globs)
        return [
            case
            for case in self.all()
            if (not wanted or case.area in wanted) and (not patterns or any(map(case.matches, patterns)))
        ]


REGISTRY = Registry()


def case(
    area: str,
    *,
    since: str = "3.4",
    until: str | None = None,
    nodes: int = 1,
    flags: tuple[str, ...] = (),
    group: str = "shared",
    fresh: bool = False,
    timeout: float = 15.0,
    compared: bool = True,
    registry: Registry = REGISTRY,
) -> Callable[[Body], Body]:
    """Returns a decorator that registers a coroutine function as a conformance case of `area`."""

    def enter(body: Body) -> Body:
        title = getattr(body, "__name__", "")
        lines = (body.__doc__ or "").strip().splitlines()
        registry.add(
            Case(
                area=area,
                title=title,
                body=body,
                text=" ".join(line.strip() for line in lines) or f"{title.replace('_', ' ')}.".capitalize(),
                since=Version.parse(since),
                until=None if until is None else Version.parse(until),
                needs=Needs(nodes, flags, group, fresh),
                timeout=timeout,
                compared=compared,
            )
        )
        return body

    return enter


def sequence_case(title: str, text: str, draw: Draw) -> Case:
    """Returns a conformance case whose steps `draw` generates from the seed."""
    since, needs = Version.parse("3.5"), Needs(fresh=True)
    return Case(SEQUENCES, title, None, text, since, None, needs, timeout=0.0, compared=True, draw=draw)


def sequence(title: str, text: str, draw: Draw) -> None:
    """Registers a conformance case whose steps `draw` generates from the seed."""
    REGISTRY.add(sequence_case(title, text, draw))
