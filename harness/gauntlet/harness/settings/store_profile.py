"""How a store differs from etcd: the one file that conformance, runs, hunts and the pytest suites read.

    api = "kubernetes"               # or "etcd"
    traits = ["late-compaction"]     # of `gauntlet.checkers.traits`
    lacks = ["Lease/LeaseRevoke"]    # calls that it does not serve

    [accepted]                       # conformance cases that fail
    "kv.some_case" = "the reason"

    [known]                          # codes of findings that do not count in a run
    some-code = "the bug"

The name of an API is a profile too.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from gauntlet.checkers.traits import MEANINGS, Trait
from gauntlet.harness.errors import unknown
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.pyproject_table import ConfigError, read_toml


class Api(NamedTuple):
    """A subset of etcd's API that a store may serve, such as the part that Kubernetes uses.

    `workload` replaces the default workload `mixed`. `traits` are the deviations from etcd that the API's
    clients tolerate. `needs` are the calls that they require, and `unused` the calls on keys and leases that
    they never send.
    """

    workload: str = ""
    traits: tuple[Trait, ...] = ()
    needs: tuple[str, ...] = ("KV/Range",)
    unused: tuple[str, ...] = ()


APIS: Final = {
    "etcd": Api(),
    "kubernetes": Api(
        "kubernetes",
        (
            Trait.NO_KEY_VERSIONS,
            Trait.PREVIOUS_VALUES_ALWAYS,
            Trait.LEASES_ARE_TTLS,
            Trait.INEXACT_CONFLICTS,
            Trait.SKIPPED_REVISIONS,
            Trait.BARE_KEY_LISTS,
        ),
        ("KV/Range", "KV/Txn", "Watch/Watch", "Lease/LeaseGrant"),
        ("KV/Put", "KV/DeleteRange", "Lease/LeaseRevoke", "Lease/LeaseKeepAlive"),
    ),
}


class Profile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    api: str = "etcd"
    traits: tuple[str, ...] = ()
    lacks: tuple[str, ...] = ()
    accepted: dict[str, str] = {}
    known: dict[str, str] = {}

    @property
    def all_traits(self) -> tuple[str, ...]:
        """The permitted deviations from etcd: the profile's own traits and those of its API."""
        return tuple(dict.fromkeys(map(str, (*APIS[self.api].traits, *self.traits))))

    @property
    def workload(self) -> str:
        return APIS[self.api].workload

    def leaves_out(self, rpc: str) -> bool:
        """Returns whether Gauntlet's own requests must avoid this RPC, because the store does not serve it,
        or it is outside the store's subset of etcd's API, such as the part that Kubernetes uses.

        A workload may still send the RPC in the second case, but not in the first.
        """
        return rpc in self.lacks or rpc in APIS[self.api].unused

    def applied_to[AnyOptions: Options](self, plan: AnyOptions) -> AnyOptions:
        workload = self.workload if plan.workload == Options().workload else ""
        known = tuple(dict.fromkeys((*plan.known, *self.known)))
        return replace(plan, known=known, workload=workload or plan.workload)

    def as_toml(self) -> str:
        traits = "".join(f"\n    {json.dumps(each)},  # {MEANINGS[Trait(each)]}" for each in self.traits)
        lacks = "".join(f"\n    {json.dumps(each)}," for each in self.lacks)
        lines = ["# How this store differs from etcd, for --profile.", f"api = {json.dumps(self.api)}"]
        lines += (f"{name} = [{items}\n]" for name, items in (("traits", traits), ("lacks", lacks)) if items)
        for name, table in (("accepted", self.accepted), ("known", self.known)):
            entries = [f"{_quoted(key)} = {_quoted(reason)}" for key, reason in table.items()]
            if entries:
                lines += ["", f"[{name}]", *entries]
        return "\n".join(lines) + "\n"


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def read_profile(name: str) -> Profile:
    """Returns the store profile for the name of an API or the path of a TOML file. An empty name is etcd.

    Raises ConfigError for an unknown name or an invalid file.
    """
    from gauntlet.workloads.client import PATHS  # too slow to load for --help

    if (name or "etcd") in APIS:
        return Profile(name or "etcd")
    if not Path(name).is_file():
        raise ConfigError(f"{unknown('profile', name, APIS)}, and there is no such file")
    try:
        profile = msgspec.convert(read_toml(Path(name)), Profile)
    except (OSError, ValueError, msgspec.ValidationError) as error:
        dotted = "`$.accepted[" in str(error) and "got `object`" in str(error)
        hint = "; put the name of a case in quotes" if dotted else ""
        raise ConfigError(f"{name}: {error}{hint}") from error
    for kind, given, known in (
        ("API", [profile.api], [*APIS]),
        ("trait", profile.traits, [*map(str, Trait)]),
        ("call", profile.lacks, [*PATHS]),
    ):
        for each in (each for each in given if each not in known):
            raise ConfigError(f"{name}: {unknown(kind, each, known)}")
    for call in (each for each in profile.lacks if each in APIS[profile.api].needs):
        raise ConfigError(f"{name}: a store for {profile.api} cannot lack {call}")
    for entry, reason in (profile.accepted | profile.known).items():
        if not reason.strip():
            raise ConfigError(f"{name}: {entry} needs a reason")
    return profile
