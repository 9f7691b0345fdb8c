"""Turns the members' visible etcd settings into the facts, such as size limits, that checks rely on.

A setting that is not given has etcd's default, unless a script, an image or the like may set it unseen. Then
it is either unknown, which weakens a rule, or assumed to have the default, which a finding then mentions.
`Visibility` says which.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import cycle
from typing import Any, Final

from gauntlet.checkers.facts import (
    DEFAULT_MAX_LEARNERS,
    DEFAULT_TOKEN_SECONDS,
    DEFAULTS,
    UNKNOWN,
    UNLIMITED,
    Facts,
    MemberFacts,
)
from gauntlet.harness.settings.etcd_settings_parser import MemberSettings, read_settings
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.text.redaction import redact_arguments


@dataclass(frozen=True, slots=True)
class Visibility:
    """How much of a member's etcd configuration Gauntlet can see.

    `hidden_by` names what may set options unseen, such as "the image". `fallback` has the values to use for
    settings that are not given.
    """

    hidden_by: str
    fallback: MemberFacts


VISIBLE: Final = Visibility("", DEFAULTS)
_WRAPPED: Final = replace(DEFAULTS, gateway=None)
_ANY_COMMAND: Final = replace(UNKNOWN, election_timeout=DEFAULTS.election_timeout, auto_compaction=False)


def visibility_of(spec: TargetSpec, *, scripted: bool) -> Visibility:
    """Returns how much of the members' configuration Gauntlet can see for this target.

    `scripted` says whether one of the target's programs is a script.
    """
    if not spec.features.managed:
        return Visibility("the cluster's owner", UNKNOWN)
    if spec.kind is Kind.COMMAND:
        return Visibility("the command", _ANY_COMMAND if spec.features.takes_flags else UNKNOWN)
    if spec.kind is Kind.DOCKER:
        return Visibility("the image", _WRAPPED)
    if spec.kind is None:
        return Visibility("the target", UNKNOWN)
    return Visibility("the script", _WRAPPED) if scripted else VISIBLE


def member_facts(settings: MemberSettings, visibility: Visibility, *, tls: bool) -> MemberFacts:
    """Returns the facts that checks rely on, such as size limits, for a member with these settings.

    `tls` says whether Gauntlet gave the member certificates, and so made it require client certificates.
    """
    facts = _typed(settings, visibility.fallback, tls)
    if not visibility.hidden_by:
        learners = settings.integer("max-learners", DEFAULT_MAX_LEARNERS)
        is_strict = settings.boolean("strict-reconfig-check", True)
        return replace(
            facts,
            token_seconds=_token_seconds(settings),
            max_learners=learners,
            strict_reconfig_check=is_strict,
        )
    given = _typed(settings, UNKNOWN, tls)
    assumed = (name for name, value in asdict(facts).items() if value != getattr(given, name))
    return replace(facts, assumed=tuple(assumed))


def cluster_facts(
    spec: TargetSpec, reported: Mapping[str, str], etcd_versions: Sequence[str], **others: Any
) -> Facts:
    """Returns the `Facts` about a cluster that follow from the kind of target and its members' versions.

    `reported` has the version of each member by its name. `others` are the remaining fields of `Facts`.
    """
    features = spec.features
    programs = spec.programs or [Kind.REFERENCE if spec.simulated else ""]
    of_other_stores = {
        version
        for version, program in zip(reported.values(), cycle(programs))
        if version and program != Kind.REFERENCE
    }
    return Facts(
        managed=features.managed,
        virtual_time=features.virtual_time,
        any_program=features.any_program,
        behind_proxy=features.behind_proxy,
        etcd_versions=tuple(etcd_versions),
        unidentified_versions=tuple(sorted(of_other_stores.difference(etcd_versions))),
        **others,
    )


def flags_for_users(
    spec: TargetSpec, flags: Sequence[str], variables: Iterable[tuple[str, str]], *, tls: bool
) -> tuple[str, ...] | None:
    """Returns the members' flags, redacted, for `Run.flags`, or None if they are configured elsewhere.

    An environment variable that sets a number, a duration or a boolean is listed as the equivalent flag.
    """
    if spec.features.any_program or not spec.features.managed or read_settings(flags).config_file:
        return None
    listed = list(flags)
    for name, value in sorted(set(variables)):
        settings = read_settings(env={name: value})
        if settings.config_file:
            return None
        for setting in settings.values:
            readers = (settings.integer, settings.seconds, settings.boolean)
            if any(read(setting) is not None for read in readers):
                listed.append(f"--{setting}={value}")
    if tls:
        listed.append("--client-cert-auth")
    return tuple(redact_arguments(listed))


def _token_seconds(settings: MemberSettings) -> int | None:
    """Returns the lifetime of auth tokens in seconds, or None if it is unknown.

    Signed tokens can have a lifetime of their own (`ttl=`), which is not read.
    """
    if "ttl=" in settings.values.get("auth-token", ""):
        return None
    seconds = settings.integer("auth-token-ttl", DEFAULT_TOKEN_SECONDS)
    return DEFAULT_TOKEN_SECONDS if seconds == 0 else seconds


def _typed(settings: MemberSettings, fallback: MemberFacts, tls: bool) -> MemberFacts:
    return MemberFacts(
        max_txn_ops=settings.integer("max-txn-ops", fallback.max_txn_ops),
        max_request_bytes=settings.integer("max-request-bytes", fallback.max_request_bytes),
        quota_backend_bytes=_quota(settings.integer("quota-backend-bytes", fallback.quota_backend_bytes)),
        election_timeout=settings.integer("election-timeout", fallback.election_timeout),
        auto_compaction=settings.compacts(fallback.auto_compaction),
        corruption_checks=_checks_for_corruption(settings, fallback.corruption_checks),
        client_cert_auth=tls or settings.boolean("client-cert-auth", fallback.client_cert_auth),
        gateway=_has_gateway(settings, fallback.gateway),
    )


def _quota(given: int | None) -> int | None:
    """Returns the effective backend quota: to etcd, zero means the default and a negative number no quota."""
    if given == 0:
        return DEFAULTS.quota_backend_bytes
    return UNLIMITED if given is not None and given < 0 else given


def _checks_for_corruption(settings: MemberSettings, fallback: bool | None) -> bool | None:
    """Returns whether the member checks for corruption while it runs, or None if that is unknown.

    The check at a member's start does not count, because it ends the member and raises no alarm.
    """
    checks = (
        settings.seconds("corrupt-check-time", 0),
        settings.boolean("compact-hash-check-enabled", False),
        settings.feature("CompactHashCheck", settings.feature("AllAlpha", False)),
    )
    if any(checks):
        return True
    return None if None in checks else fallback


def _has_gateway(settings: MemberSettings, fallback: bool | None) -> bool | None:
    if settings.values.get("listen-client-http-urls"):
        return False
    # With a config file, the default depends on the release.
    enabled = settings.boolean("enable-grpc-gateway", None if settings.config_file else fallback)
    if enabled and "host-whitelist" in settings.values:
        return None  # The list may lack the address that clients use.
    return enabled
