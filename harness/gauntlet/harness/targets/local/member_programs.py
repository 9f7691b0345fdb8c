"""The programs that members run, and which of them can share a cluster or a member's data.

    etcd:3.7.4                          every member runs this program
    etcd:3.6.17,3.7.4,reference         one program for each member
    etcd:3.6.17,3.6.17,3.6.17,3.7.4     programs beyond the members are standbys, which a fault can `install`

Rules:
1. Members of one cluster run one minor release of etcd, or two consecutive ones, which is what etcd
   guarantees to work.
2. Our node counts as the etcd release that it imitates. It and etcd read each other's data and snapshots.
"""

from __future__ import annotations

import importlib.util
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

from gauntlet.harness.settings.etcd_settings_parser import parse_flags
from gauntlet.harness.settings.target_spec import FORMERLY_NEWEST, Kind, TargetSpec, Version
from gauntlet.harness.targets.base import TargetError, TargetOptions, TargetSpecError
from gauntlet.harness.targets.instrumented_etcd.build import Binary, Build, is_checkout
from gauntlet.harness.tools.build_upstream_programs import (
    WITH_FAILPOINTS,
    check_version,
    install_with_failpoints,
)
from gauntlet.harness.tools.cache import ToolError, cached
from gauntlet.harness.tools.find import etcd_version, find_etcd, is_etcd, known_programs, on_this_architecture
from gauntlet.harness.tools.safe_python_launch import python_command

if TYPE_CHECKING:
    from gauntlet.harness.targets.local.certificates import Certificates

REFERENCE = Kind.REFERENCE.value
MODULE = "gauntlet.reference.server.main"
_MUTANTS = "gauntlet.reference.mutants"
_FAILPOINTS = "gauntlet.reference.failpoints"
_ONCE_EXPERIMENTAL = ("watch-progress-notify-interval", "compaction-batch-limit", "compaction-sleep-interval")
FOLLOWS = 3, 7  # the release of etcd that our node is


@dataclass(frozen=True, slots=True)
class MemberPlan:
    """The startup configuration of one member: its data directory, its listen and advertised URLs, and its
    cluster.
    """

    name: str
    data: Path
    client_url: str
    peer_url: str
    advertised_client_url: str
    advertised_peer_url: str
    initial_cluster: str
    token: str
    state: str = "new"  # of the cluster, when the member comes to it
    certificates: Certificates | None = None
    failpoint_port: int | None = None
    force_new_cluster: bool = False
    cluster_name: str = ""  # which no earlier cluster has had, on any machine
    backends: tuple[tuple[str, str], ...] = ()  # each backend's HOST:PORT, and where this member dials it

    def restore_flags(self) -> list[str]:
        """Returns the subset of the member's flags that `etcdutl snapshot restore` takes."""
        names = (
            "name",
            "data-dir",
            "initial-advertise-peer-urls",
            "initial-cluster",
            "initial-cluster-token",
        )
        return [flag.words[0] for flag in parse_flags(self.etcd_flags()) if flag.setting in names]

    def etcd_flags(self) -> list[str]:
        """Returns the plan as flags that every etcd since 3.4, and any compatible server, accepts."""
        flags = [
            f"--name={self.name}",
            f"--data-dir={self.data}",
            f"--listen-client-urls={self.client_url}",
            f"--advertise-client-urls={self.advertised_client_url}",
            f"--listen-peer-urls={self.peer_url}",
            f"--initial-advertise-peer-urls={self.advertised_peer_url}",
            f"--initial-cluster={self.initial_cluster}",
            f"--initial-cluster-token={self.token}",
            f"--initial-cluster-state={self.state}",
            *(["--force-new-cluster"] if self.force_new_cluster else []),
        ]
        return flags if self.certificates is None else [*flags, *self.certificates.etcd_flags()]


class Program(ABC):
    """A server program that members can run.

    `name` is how --target names it. `version` is the version that it reports, or "" while that is unknown.
    """

    line = ""
    """The user's command line if the program was given as a command, and otherwise empty."""
    follows_plan = True
    """Whether etcd's flags from the `MemberPlan`, and nothing else, tell the program where to listen."""

    def __init__(self, name: str, version: str = "") -> None:
        self.name = name
        self.version = version
        self.is_etcd = False  # and no other store that takes its flags; known after `find`
        self.executable: Sequence[str] = ()  # what takes etcd's arguments, if anything; known after `find`
        self.etcdutl: Sequence[str] = ()  # the same for those of etcdutl
        self.binary: Binary | None = None  # if Gauntlet has instrumented it; known after `find`

    @abstractmethod
    def find(self, say: Callable[[str], None]) -> None:
        """Locates the program, installing it if necessary. Reports slow work through `say`. Runs in a
        thread.
        """

    def take_failpoints(self, say: Callable[[str], None]) -> None:
        """Switches to a build with failpoints, unless the user supplied the binary. Call it after `find`."""
        return

    @abstractmethod
    def command(self, plan: MemberPlan) -> Sequence[str]:
        """Returns the command that starts one member, without the user's extra flags."""

    def command_with(self, plan: MemberPlan, flags: Sequence[str]) -> list[str]:
        """Returns the command with further flags, which override those of the plan."""
        return [*self.command(plan), *flags]

    def later_flags(self, plan: MemberPlan | None) -> list[str]:
        """Returns the arguments that a user's command line adds after the plan's flags. If `plan` is given,
        their placeholders are filled in from it.
        """
        return []

    @property
    def release(self) -> tuple[int, int] | None:
        return release(self.version)


def release(version: str) -> tuple[int, int] | None:
    """Returns the major and minor version, such as (3, 7) for 3.7.4, or None if there is no version."""
    found = Version.find(version)
    return found and found[:2]


class Reference(Program):
    """The program of Gauntlet's own etcd-compatible node, started as a user would start it.

    This is the one place in the harness that knows how to start `gauntlet-etcd`; it imports nothing of it.
    """

    def __init__(self, mutant: str = "") -> None:
        super().__init__(REFERENCE)
        self.executable = python_command("-m", *((_MUTANTS, mutant) if mutant else (MODULE,)))
        self.etcdutl = python_command("-m", "gauntlet.harness", "utl")

    @property
    def release(self) -> tuple[int, int] | None:
        return FOLLOWS

    def find(self, say: Callable[[str], None]) -> None:
        try:
            spec = importlib.util.find_spec(MODULE)
        except ModuleNotFoundError:
            spec = None
        if spec is None:
            raise TargetError(f"the reference node is not installed: there is no module {MODULE}")

    def take_failpoints(self, say: Callable[[str], None]) -> None:
        self.executable = python_command("-m", _FAILPOINTS)

    def command(self, plan: MemberPlan) -> Sequence[str]:
        return [*self.executable, *plan.etcd_flags()]


class Etcd(Program):
    """An unmodified upstream binary, 3.4 or later, or any program that takes etcd's flags. `name` is a
    version or a path."""

    def __init__(self, name: str) -> None:
        super().__init__(name, "" if "/" in name else name)

    def find(self, say: Callable[[str], None]) -> None:
        found = find_etcd(self.name, say)
        self.executable, self.version = [str(found.path)], found.version
        if "-" in found.version:  # The tag v3.8.0-alpha.0 reports 3.7.0-beta.0, and has that version's bugs.
            self.version = etcd_version(found.path) or found.version
        self.is_etcd = Version.find(self.name) is not None or is_etcd(found.path)
        tool = "etcdutl"
        if self.release == (3, 4):
            self.executable, tool = on_this_architecture(found.path), "etcdctl"
        if (beside := found.path.with_name(tool)).exists():
            self.etcdutl = [str(beside)]

    def take_failpoints(self, say: Callable[[str], None]) -> None:
        if "/" not in self.name:
            built = cached(WITH_FAILPOINTS, self.name, "etcd") or install_with_failpoints(self.name, say)
            self.executable = [str(built)]

    def command(self, plan: MemberPlan) -> Sequence[str]:
        return [*self.executable, *plan.etcd_flags()]


class Instrumented(Etcd):
    """A release or a checkout of etcd that Gauntlet builds with its hooks."""

    def __init__(self, build: Build) -> None:
        super().__init__(build.source)
        self._build = build

    def find(self, say: Callable[[str], None]) -> None:
        self.binary = self._build.binary(say)
        if not (self._build.simulated or self._build.checkout):
            super().find(say)  # for etcdutl
        elif (beside := self.binary.path.with_name("etcdutl")).exists():
            self.etcdutl = [str(beside)]
        self.executable, self.version, self.is_etcd = [str(self.binary.path)], self.binary.version, True

    def take_failpoints(self, say: Callable[[str], None]) -> None:
        self.binary = replace(self._build, failpoints=True).binary(say)
        self.executable = [str(self.binary.path)]


def programs_of(spec: TargetSpec, options: TargetOptions) -> list[Program]:
    """Returns the program of each member, followed by the standby programs that a fault can install.

    Raises TargetSpecError for names that are not programs, and for releases that cannot share a cluster.
    """
    words, members = spec.programs, options.nodes
    if 1 < len(words) < members:
        raise TargetSpecError(
            f"{spec.text} names {len(words)} programs for {members} members: one for all, or one for each"
        )
    known = {word: program(word, options.mutant) for word in words}
    check_together(known[word] for word in words[:members])
    for word in spec.etcds:
        name = installed_instead(word, spec)
        # A profile has the lines of one source, so a release from which members are upgraded is left out.
        is_measured = options.coverage and word != spec.begins_on
        if spec.simulated or options.lock_delays or is_measured:
            known[word] = Instrumented(Build(name, spec.simulated, is_measured))
        elif name != word:
            known[word] = program(name)
    return [known[word] for word in words] if len(words) > 1 else [known[words[0]]] * members


def installed_instead(word: str, spec: TargetSpec) -> str:
    """Returns the etcd version `word`, or an older patch release that is already installed in its place.

    The older release is used if the target names only the series, such as 3.7, and the machine has only the
    release that the series meant in an earlier Gauntlet. So `etcd:3.7` needs no new download after an upgrade
    of Gauntlet.
    """
    if word not in FORMERLY_NEWEST or word in spec.text:
        return word
    installed = {found.version for found in known_programs()}
    return FORMERLY_NEWEST[word] if FORMERLY_NEWEST[word] in installed and word not in installed else word


def releases_used(spec: TargetSpec) -> list[str]:
    """Returns the releases of etcd that this machine runs for the target."""
    return [installed_instead(release, spec) for release in spec.releases]


def program(word: str, mutant: str = "") -> Program:
    if word == REFERENCE:
        return Reference(mutant)
    if "/" in word:
        return Instrumented(Build(word)) if is_checkout(word) else Etcd(word)
    try:
        return Etcd(check_version(word))
    except ToolError as error:
        raise TargetSpecError(f"--target etcd:VERSION: {error}") from error


def successor(
    running: Program, name: str, programs: Mapping[str, Program], others: Iterable[Program], target: str
) -> Program:
    """Returns the program called `name`, for a member to switch to from `running`.

    Raises TargetError if it is unknown, or incompatible with `running` or with the other members' programs.
    """
    if name not in programs:
        raise TargetError(f"{name} is none of the programs of {target}")
    check_together((running, programs[name]))
    check_together((programs[name], *others))
    return programs[name]


def check_together(programs: Iterable[Program]) -> None:
    """Raises TargetSpecError unless members that run these programs can be in one cluster."""
    there = {each.release: each for each in programs if each.release is not None}
    releases = sorted(release for release in there if release is not None)
    if not releases:
        return
    first, last = releases[0], releases[-1]
    if (first[0], first[1] + 1) < last:
        raise TargetSpecError(
            f"{there[first].name} and {there[last].name} cannot be in one cluster: etcd guarantees that only"
            " for releases that follow each other"
        )


@cache
def flags_in(help: str) -> frozenset[str]:
    """Returns the names of the flags that a program's --help output lists."""
    return frozenset(re.findall(r"(?m)^\s*--([a-z][\w-]+)", help))


def respelled(flag: str, known: Collection[str]) -> str | None:
    """Returns the flag with or without `experimental-`, whichever spelling is in `known`, or else None."""
    name, equals, value = flag.lstrip("-").partition("=")
    plain = name.removeprefix("experimental-")
    spellings = (name, plain, f"experimental-{plain}")
    return next((f"--{spelling}{equals}{value}" for spelling in spellings if spelling in known), None)


def as_spelled(flags: Iterable[str], release: tuple[int, int] | None) -> list[str]:
    """Returns the flags as the given etcd release spells them.

    Workloads and tests use the current names, some of which had the prefix `experimental-` before 3.6.
    """
    words = list(flags)
    if release is not None and release < (3, 6):
        for flag in parse_flags(words):
            if flag.setting in _ONCE_EXPERIMENTAL:
                spelling = respelled(flag.words[0], [f"experimental-{flag.setting}"])
                words[words.index(flag.words[0])] = spelling or ""
    return words
