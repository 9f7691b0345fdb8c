"""Parses the value of --target, and version numbers. No other module parses either."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from enum import StrEnum
from functools import cache, lru_cache
from typing import Final, NamedTuple

from gauntlet.harness.errors import unknown
from gauntlet.harness.settings.features_by_target_kind import Features
from gauntlet.harness.settings.find_target_class import accepted_options, registered_targets, split_own_target

# What `etcd:3.6` stands for: the newest patch releases that Gauntlet follows.
NEWEST: Final = {"3.4": "3.4.23", "3.5": "3.5.37", "3.6": "3.6.18", "3.7": "3.7.5"}
# What it stood for in earlier releases of Gauntlet, and still does on a machine that has only that one.
FORMERLY_NEWEST: Final = {"3.5.37": "3.5.36", "3.6.18": "3.6.17", "3.7.5": "3.7.4"}
_PROXIES: Final = ("grpc", "gateway")
_PROXY: Final = re.compile(r"proxy:(?:(grpc|gateway)(?:@([^:,]+))?:)?")
_VERSION: Final = re.compile(r"v?([0-9]+)(?:\.([0-9]+))?(?:\.([0-9]+))?(?:[-+][\w.+-]*)?")
_STAGES: Final = ("alpha", "beta", "rc")
_PRE_RELEASE: Final = re.compile(rf"-({'|'.join(_STAGES)})\.?([0-9]+)")
# `${link:0:3}` is a shell's.
_BACKEND: Final = re.compile(r"(?<!\$)\{link:([^{}]*)\}")
_ENDPOINT: Final = re.compile(r"(?:(https?)://)?((?:[\w.-]+|\[[\w:.%]+\]):([0-9]{1,5}))/?")


class Version(NamedTuple):
    major: int
    minor: int = 0
    patch: int = 0

    @classmethod
    def find(cls, text: str) -> Version | None:
        """Parses a version, or returns None if the text is not one.

        A suffix such as `-alpha.0` is ignored, and missing numbers are 0.
        """
        found = _VERSION.fullmatch(text)
        return found and cls(*map(int, found.groups("0")))

    @classmethod
    def parse(cls, text: str) -> Version:
        if (version := cls.find(text)) is None:
            raise ValueError(f"not a version: {text!r}")
        return version

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


@lru_cache(maxsize=1024)
def release_order(text: str) -> tuple[int, ...]:
    """Returns a key that sorts `3.7.0-alpha.0` before `3.7.0-rc.0`, and that before `3.7.0`. Other suffixes
    are ignored. ValueError if the text is no version."""
    stage, number = len(_STAGES), 0
    if found := _PRE_RELEASE.search(text):
        stage, number = _STAGES.index(found[1]), int(found[2])
    return (*Version.parse(text), stage, number)


class Kind(StrEnum):
    REFERENCE = "reference"
    SIMULATED = "simulated"
    ETCD = "etcd"
    COMMAND = "command"
    DOCKER = "docker"
    ENDPOINTS = "endpoints"


_PROCESSES: Final = Features(local_processes=True, takes_flags=True, takes_env=True, takes_tls=True)
_FEATURES: Final = {
    Kind.REFERENCE: _PROCESSES,
    Kind.ETCD: _PROCESSES,
    Kind.SIMULATED: Features(virtual_time=True, takes_flags=True, takes_env=True),
    Kind.COMMAND: Features(local_processes=True, any_program=True, takes_env=True),
    Kind.DOCKER: Features(takes_flags=True, takes_env=True),
    Kind.ENDPOINTS: Features(managed=False),
}


@dataclass(frozen=True, slots=True)
class TargetSpec:
    """A parsed value of --target, whose syntax is `[proxy:[PROXY[@PROGRAM]:]]KIND[:ARGUMENT]`.

    `members` is the text without the proxy part.
    """

    text: str
    members: str
    kind: Kind | None
    argument: str
    proxy: str  # grpc, gateway, or empty
    proxy_program: str
    own_class: str = ""  # `module:Class` of a user's own target, which has no kind

    @staticmethod
    @cache
    def parse(text: str) -> TargetSpec:
        """Parses a value of --target. It accepts any text, so that every saved run can be opened.

        The property `mistake` of the result says whether the text is a valid target.
        """
        found = _PROXY.match(text)
        members = text[found.end() :] if found else text
        word, colon, argument = members.partition(":")
        known = word in {*Kind} and bool(colon) != (word in (Kind.REFERENCE, Kind.SIMULATED))
        known = known or members.startswith("simulated:etcd:")
        proxy = (found[1] or "grpc", _program(found[2] or Kind.REFERENCE)) if found else ("", "")
        if word not in {*Kind} and (own := split_own_target(members)):
            return TargetSpec(text, members, None, own[1], *proxy, own_class=own[0])
        return TargetSpec(text, members, Kind(word) if known else None, argument, *proxy)

    @property
    def features(self) -> Features:
        """The features of this kind of target, such as simulated time or support for etcd's flags."""
        if self.kind is None:
            accepted = accepted_options(self.own_class)
            features = Features(
                any_program=True,
                takes_flags="flags" in accepted,
                takes_env="env" in accepted,
                takes_tls="tls" in accepted,
            )
        else:
            features = _FEATURES[self.kind]
        if self.kind is Kind.COMMAND:
            features = replace(features, takes_flags=self.takes_flags)
        if self.simulated_etcd:
            features = replace(features, controls_goroutines=True)
        if self.proxy:
            features = replace(features, behind_proxy=True, forwards_progress=self.proxy != "grpc")
        return features

    @property
    def simulated(self) -> bool:
        return self.kind is Kind.SIMULATED

    @property
    def simulated_etcd(self) -> bool:
        """Whether the target runs etcd itself in the simulator (`simulated:etcd:...`)."""
        return self.simulated and bool(self.argument)

    @property
    def external(self) -> bool:
        """Whether the target is a running cluster that Gauntlet does not start."""
        return self.kind is Kind.ENDPOINTS

    @property
    def local(self) -> bool:
        """Whether the target's members are local processes that Gauntlet starts."""
        return self.kind in (Kind.REFERENCE, Kind.ETCD, Kind.COMMAND)

    @property
    def takes_flags(self) -> bool:
        """Whether the members can be given etcd's flags. A `command:` target needs the field `{flags}` for
        that.
        """
        return self.kind is not Kind.COMMAND or "{flags}" in self.argument

    @property
    def backends(self) -> list[str]:
        """The distinct backend addresses that a `command:` target names in its fields `{link:HOST:PORT}`."""
        return list(dict.fromkeys(_BACKEND.findall(self.argument))) if self.kind is Kind.COMMAND else []

    @property
    def has_peers(self) -> bool:
        """Whether the target's members are given addresses at which they can reach each other."""
        return self.takes_flags or "{cluster}" in self.argument or "{advertised}" in self.argument

    @property
    def shares_a_backend(self) -> bool:
        """Whether the members of a `command:` target share a backend, such as a database.

        They do if the command has a link to one (`{link:HOST:PORT}`), or a common name for their data
        (`{run}`).
        """
        return self.kind is Kind.COMMAND and (bool(self.backends) or "{run}" in self.argument)

    @property
    def is_one_member(self) -> bool:
        """Whether the target is a `command:` that can run only one member, having no peers or shared
        backend.
        """
        return not (self.has_peers or self.shares_a_backend)

    @property
    def has_own_flags(self) -> bool:
        """Whether the members may have settings that the run did not give them, as in a `command:` target."""
        return self.kind is Kind.COMMAND

    @property
    def programs(self) -> list[str]:
        """The programs that the members run, each a version, a path or `reference`: one for all, or one
        each.
        """
        if self.simulated_etcd:
            return self.parse(self.argument).programs
        if self.kind is Kind.ETCD:
            return [_program(word.strip()) for word in self.argument.split(",")]
        return [self.members] if self.kind is Kind.REFERENCE else []

    @property
    def etcds(self) -> list[str]:
        """The distinct programs that the members run, other than Gauntlet's own node."""
        return [word for word in dict.fromkeys(self.programs) if word != Kind.REFERENCE]

    @property
    def releases(self) -> list[str]:
        """The programs that are releases of etcd, each once."""
        return [word for word in dict.fromkeys(self.programs) if Version.find(word)]

    @property
    def endpoints(self) -> dict[str, str]:
        """The endpoints of an `endpoints:` target, as a map from `HOST:PORT` to the URL scheme, possibly
        empty.

        The list may be written as etcdctl takes or prints it. Raises ValueError if it is invalid.
        """
        found: dict[str, str] = {}
        for part in re.split(r"\s*,\s*|\s+", self.argument.strip()):
            parsed = _ENDPOINT.fullmatch(part)
            if "@" in part:
                raise ValueError("an endpoint takes no user: set ETCDCTL_USER and ETCDCTL_PASSWORD")
            if parsed is None or not 0 < int(parsed[3]) < 65536:
                raise ValueError(
                    f"{part!r} is not HOST:PORT, nor its http or https URL (in --target endpoints:...)"
                )
            if parsed[2] in found:
                raise ValueError(f"{parsed[2]} is given twice")
            found[parsed[2]] = parsed[1] or ""
        if {*found.values()} > {"https"}:
            raise ValueError(f"{self.members}: either all or none are https")
        return found

    def with_paths(self, path: Callable[[str], str], command: Callable[[str], str]) -> str:
        """Returns the target's text with `path` applied to its programs' paths, and `command` to its
        command.
        """

        def program(word: re.Match[str]) -> str:
            return path(word[0]) if "/" in _program(word[0]) else word[0]

        proxy = re.sub(r"(?<=@)[^:]+", program, self.text.removesuffix(self.members))
        if self.kind is Kind.COMMAND:
            return f"{proxy}{Kind.COMMAND}:{command(self.argument)}"
        if not self.etcds:
            return proxy + self.members
        head, etcd, programs = self.members.partition(f"{Kind.ETCD}:")
        return proxy + head + etcd + re.sub(r"[^,\s][^,]*", program, programs)

    def with_programs(self, programs: Sequence[str]) -> str:
        """Returns the text of this real or simulated `etcd:` target with `programs` as its list of
        programs.
        """
        head, etcd, _ = self.text.partition(f"{Kind.ETCD}:")
        return head + etcd + ",".join(programs)

    def upgraded_from(self, release: str, members: int) -> str:
        """Returns the --target text for an upgrade from `release` to this target's program.

        All members start on `release`, and this target's program is listed after theirs, to be installed
        later. If `release` is empty, returns this target's text unchanged.
        """
        if not release:
            return self.text
        return self.with_programs([*[release] * members, *self.text.split(f"{Kind.ETCD}:", 1)[1:]])

    @property
    def begins_on(self) -> str:
        """The release that members start on, if this is an upgrade target from `upgraded_from`, otherwise
        "".
        """
        *first, last = self.programs or [""]
        if len(set(first)) == 1 and first[0] in self.releases and first[0] != last and last in self.etcds:
            return first[0]
        return ""

    @property
    def short(self) -> str:
        """The target's text for headings, without the directories in the paths of its programs."""
        return (
            re.sub(r"[^:,@]*/(?=[^,])", "", self.text)
            if self.kind in (Kind.ETCD, Kind.SIMULATED)
            else self.text
        )

    @property
    def mistake(self) -> str | None:
        """A one-line error message if the text is not a valid target, otherwise None."""
        word, rest = re.split("[:@]", self.members)[0], self.argument
        if self.proxy and self.simulated:
            return f"{self.text}: simulated members have no address that a proxy could dial"
        if repeated := next((program for program in self.programs if program.startswith("etcd:")), ""):
            return (
                f"{repeated} repeats `etcd:`: write that only once for a cluster of several programs,"
                " or give `gauntlet bench` one --target for each that it is to compare"
            )
        if self.kind is not None or self.own_class:
            return None
        if self.proxy and word in ("", "proxy"):
            return (
                f"{self.text!r} is not proxy:TARGET, proxy:KIND:TARGET or proxy:KIND@VERSION:TARGET,"
                " where KIND is grpc or gateway, and TARGET is not itself a proxy"
            )
        if self.proxy and get_close_matches(word, _PROXIES):
            return unknown("kind of proxy", word, _PROXIES)
        if word in ("http", "https") or rest.partition(",")[0].isdigit():  # a URL, or HOST:PORT
            return unknown("target", self.members, [f"endpoints:{self.members}"])
        if re.fullmatch(r"(etcd[-@ ]?)?v?\d+\.\d+[-.\w]*|[~./].*", self.members):  # a version, or a path
            program = re.sub(r"^etcd[-@ ]?", "", self.members)
            return unknown("target", self.members, (), meant={self.members: f"etcd:{program}"})
        if word == Kind.SIMULATED:
            return unknown(
                "target", self.members, [f"simulated:etcd:{rest if Version.find(rest) else 'VERSION'}"]
            )
        forms = ["reference", "simulated", f"etcd:{rest or 'VERSION'}", "etcd:/path/to/etcd"]
        forms += ["command:PROGRAM ... {port} ... {data}", "docker:IMAGE", "proxy:TARGET"]
        forms += ["module:Class", *registered_targets()]
        if not rest:
            forms.append("simulated:etcd:RELEASE")
        return unknown("target", self.members, [*forms, f"endpoints:{rest or 'HOST:PORT,...'}"])


def endpoints_target(addresses: str) -> str:
    """Turns etcdctl's list of addresses into an `endpoints:` target, adding that prefix if it is missing."""
    return f"{Kind.ENDPOINTS}:{addresses.removeprefix(f'{Kind.ENDPOINTS}:')}"


def _program(word: str) -> str:
    if word in (".", ".."):
        return f"{word}/"
    version = word.removeprefix("v")
    return NEWEST.get(version, version) if Version.find(word) else str(word)
