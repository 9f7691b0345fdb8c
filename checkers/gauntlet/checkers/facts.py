"""What is known of the cluster on which a run took place. A run saves it in plan.json, as `facts`."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

UNLIMITED: Final = 1 << 62
DEFAULT_QUOTA: Final = 2 << 30  # bytes
DEFAULT_TOKEN_SECONDS: Final = 300  # of simple and of signed tokens
DEFAULT_MAX_LEARNERS: Final = 1
_CHANGED: Final = ", restarted as entry "


@dataclass(frozen=True, slots=True)
class MemberFacts:
    """The settings of one member on which rules depend. None means unknown. The defaults are etcd's."""

    max_txn_ops: int | None = 128
    max_request_bytes: int | None = 1536 << 10
    quota_backend_bytes: int | None = DEFAULT_QUOTA
    election_timeout: int | None = 1000
    """The member's election timeout in milliseconds. The simulator may randomly choose a shorter one."""
    auto_compaction: bool | None = False
    corruption_checks: bool | None = False
    """Whether the member compares hashes with the others, and so may raise the alarm CORRUPT."""
    client_cert_auth: bool | None = False
    gateway: bool | None = True
    """Whether the member serves the JSON gateway on the port of its gRPC clients."""
    assumed: tuple[str, ...] = ()
    """The names of the member's settings whose values are assumed, because the real ones may be hidden.

    Only the fields declared above this one can be named.
    """
    token_seconds: int | None = None
    """The minimum lifetime of an auth token, in seconds.

    Like `max_learners` it is never assumed, and so is unknown (None) by default.
    """
    max_learners: int | None = None
    strict_reconfig_check: bool | None = None
    """Whether the member refuses membership changes that could cost the quorum.

    This is never assumed, and so is unknown (None) by default.
    """


DEFAULTS: Final = MemberFacts()
UNKNOWN: Final = MemberFacts(None, None, None, None, None, None, None, None)
REQUEST_LIMITS: Final = ("max_txn_ops", "max_request_bytes")
NUMBERS: Final = (*REQUEST_LIMITS, "quota_backend_bytes", "election_timeout")


@dataclass(frozen=True, slots=True)
class Facts:
    """What is known about the cluster under test: its members' settings, their versions and how it is run.
    The methods take a setting by the name of its field in `MemberFacts`.
    """

    members: dict[str, MemberFacts] = field(default_factory=dict)
    hidden_by: str = ""
    """A phrase for reports that names what may hide members' settings from Gauntlet, such as "the script"."""
    managed: bool = True
    """Whether Gauntlet started the members. If not, somebody else may administer them."""
    full_api: bool = True
    virtual_time: bool = False
    any_program: bool = False
    """Whether the store may be any program, which need not name a leader or report revisions as etcd does."""
    behind_proxy: bool = False
    others_write: bool = False
    """Whether keys outside the run's prefix may change without a request in the history."""
    etcd_versions: tuple[str, ...] = ()
    """The versions of the members that were identified as etcd. Their known bugs apply."""
    unidentified_versions: tuple[str, ...] = ()
    """The versions reported by members that are neither identified as etcd nor Gauntlet's own node."""
    flags: tuple[str, ...] | None = None
    """The members' command-line flags (`Run.flags`), kept for users' checks. No built-in rule reads them."""
    distinct_members: bool = False
    """Whether each endpoint of an external cluster was found to lead to one member, each a different one."""
    latency_ms: dict[str, float] = field(default_factory=dict)
    """The latency of a linearizable read before the load began, in ms, by endpoint of an external cluster."""
    used_before: bool = False
    """Whether tests may have changed the cluster before the history begins."""

    def is_unknown(self, setting: str) -> bool:
        """Returns whether the setting is unknown for at least one member."""
        return None in self._values(setting)

    def is_assumed(self, setting: str) -> bool:
        """Returns whether, for at least one member, the value of this etcd setting is only assumed, because
        the real one may be hidden from Gauntlet.
        """
        return any(setting in member.assumed for member in self.members.values())

    def may_be_on(self, setting: str) -> bool:
        """Returns whether at least one member may have this boolean setting."""
        return any(value is not False for value in self._values(setting))

    def bounds(self, setting: str) -> tuple[int, int]:
        """Returns the least and greatest value of a numeric setting that a client may encounter on any
        member, or (0, UNLIMITED) if it is unknown.
        """
        if self.is_unknown(setting):
            return 0, UNLIMITED
        values = [value for value in self._values(setting) if value is not None]
        if setting in REQUEST_LIMITS and self.is_assumed(setting):
            values.append(UNLIMITED)  # Operators often raise these, and that breaks no client.
        if setting in REQUEST_LIMITS and self.behind_proxy:
            values.append(getattr(DEFAULTS, setting))  # The gRPC proxy limits sizes, and may add operations.
        return min(values), max(values)

    @property
    def election_ms(self) -> int | None:
        """The longest election timeout of a member, or None if one is unknown."""
        return None if self.is_unknown("election_timeout") else self.bounds("election_timeout")[1]

    @property
    def others_compact(self) -> bool:
        """Whether the store may be compacted without a request in the history."""
        return self.others_write or self.may_be_on("auto_compaction")

    def _values(self, setting: str) -> list[int | None]:
        return [getattr(member, setting) for member in self.members.values()] or [None]


def add_later_settings(facts: Facts, member: str, settings: MemberFacts) -> None:
    """Notes that a member was restarted with different settings. They are added to `facts` as if for an extra
    member, so that the checks allow for both the earlier settings and these.
    """
    if settings != facts.members[member]:
        facts.members[f"{member}{_CHANGED}{len(facts.members)}"] = settings


def with_changed_settings(facts: Facts | None) -> set[str]:
    """Returns the members that have had more than one set of settings."""
    return {name.partition(_CHANGED)[0] for name in (facts.members if facts else ()) if _CHANGED in name}
