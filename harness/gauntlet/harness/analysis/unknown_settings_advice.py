"""Explains how member settings that Gauntlet cannot see affect a result. It never changes a verdict.

An unknown setting makes a rule less strict. A setting whose value was assumed may be the cause of a finding,
so the user is told how to declare it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls
from gauntlet.checkers.facts import DEFAULTS, REQUEST_LIMITS, Facts
from gauntlet.checkers.model.requests import payload, txn_size
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.records.schema import LEASE_EXPIRY, WeakenedRule
from gauntlet.harness.settings.etcd_settings_parser import variable_of

# Settings go by their fields in `MemberFacts`. This table has the flag of each, and what it takes.
_FLAGS: Final = {
    "max_txn_ops": ("max-txn-ops", "N"),
    "max_request_bytes": ("max-request-bytes", "N"),
    "quota_backend_bytes": ("quota-backend-bytes", "N"),
    "election_timeout": ("election-timeout", "MS"),
    "auto_compaction": ("auto-compaction-retention", "VALUE"),
    "corruption_checks": ("corrupt-check-time", "TIME"),
    "client_cert_auth": ("client-cert-auth", "true"),
    "gateway": ("enable-grpc-gateway", "true"),
}
# These two have the guarantee that is weakened, and how.
_IF_UNKNOWN: Final = {
    "max_txn_ops": ("etcd.refusals", "any limit on a txn's operations passes"),
    "max_request_bytes": ("responses.errors", "any limit on a request's size passes"),
    "quota_backend_bytes": ("responses.errors", "the database may be full at any size"),
    "election_timeout": ("lease.ends", "late expiries and step-downs may go unnoticed"),
    "auto_compaction": ("etcd.refusals", "a compaction is believed unless a read refutes it"),
    "corruption_checks": ("responses.errors", '"corrupt cluster" passes as an error'),
    "client_cert_auth": ("responses.errors", "a certificate may name a user"),
}
_IF_ASSUMED: Final = {
    "max_txn_ops": ("etcd.refusals", "a txn above etcd's default limit may be served"),
    "max_request_bytes": ("etcd.refusals", "a request above etcd's default limit may be served"),
    "gateway": ("cluster.service", "the JSON gateway served nothing, and counts as off"),
}
# The setting that decides whether an error with these words has a cause.
_OF_ERRORS: Final = {
    "too many operations in txn request": "max_txn_ops",
    "request is too large": "max_request_bytes",
    "larger than max": "max_request_bytes",
    "database space exceeded": "quota_backend_bytes",
    "required revision has been compacted": "auto_compaction",
    "corrupt cluster": "corruption_checks",
    "revision of auth store is old": "client_cert_auth",
}
_WITHOUT_CAUSE: Final = {Code.ERROR_WITHOUT_CAUSE.id, Code.STREAM_ENDED_WITHOUT_CAUSE.id}
# The other findings that a healthy etcd can get if a setting is not what was assumed.
_OF_FINDINGS: Final = {
    "auto_compaction": (
        Code.FALSE_COMPACTED,
        Code.UNREQUESTED_COMPACTION,
        Code.NEEDLESS_COMPACTION_NOTICE,
        Code.HASH_OF_OLDER_COMPACTION,
        Code.MISSING_PREV_KV,
        Code.MISSING_PREV_KV_AT_START,
    ),
    "election_timeout": (
        Code.LEASE_OUTLIVED_TTL,
        Code.LEASE_OUTLIVED_TTL_AFTER_MEMBER_CHANGE,
        Code.KEY_OUTLIVED_LEASE,
        Code.TTL_TOO_LONG,
        Code.TTL_TOO_LONG_AFTER_MEMBER_CHANGE,
        Code.WRONG_GRANTED_TTL,
        Code.REPLACED_LEADER_DID_NOT_STEP_DOWN,
        Code.REQUIRE_LEADER_IGNORED,
        Code.NO_FAILOVER,
        Code.MEMBER_NOT_RECOVERED,
    ),
}


def weakened_rules(facts: Facts, run: Run) -> list[WeakenedRule]:
    """Returns the correctness rules that were checked less strictly because Gauntlet could not see a setting
    of the members.
    """
    rules = {setting: rule for setting, rule in _IF_ASSUMED.items() if facts.is_assumed(setting)}
    rules |= {setting: rule for setting, rule in _IF_UNKNOWN.items() if facts.is_unknown(setting)}
    if not rules:
        return []
    relevant = set(_relevant_settings(facts, run))
    return [
        WeakenedRule(_FLAGS[setting][0], guarantee, effect, mattered=setting in relevant)
        for setting, (guarantee, effect) in rules.items()
    ]


def advice_on_settings(facts: Facts, run: Run, findings: Iterable[Explanation]) -> list[str]:
    """Returns advice on how to declare each assumed member setting that may have caused one of the findings.

    etcd refuses a setting that is given both as a flag and as an environment variable. So the user has to
    declare it in the same form in which the members already get it.
    """
    assumed = set(filter(facts.is_assumed, _FLAGS))
    if assumed and facts.is_unknown("quota_backend_bytes"):
        assumed.add("quota_backend_bytes")  # The check `liveness` excuses only a quota that it knows.
    findings = list(findings)
    errors = {failure.id: failure.message for failure in run.failures}
    suspects = {setting for finding in findings for setting in _possible_causes(finding, errors)}
    advice = [
        f"etcd's default --{flag} was assumed. If {facts.hidden_by} passes that flag, add"
        f" --flag=--{flag}={value}; if it sets the variable, add --env {variable_of(flag)}={value}"
        for setting, (flag, value) in _FLAGS.items()
        if setting in suspects & assumed
    ]
    if facts.hidden_by and any(finding.get("code") == Code.MISSING_ERROR.id for finding in findings):
        advice += _overridden_limits(facts)
    return advice


def _overridden_limits(facts: Facts) -> Iterator[str]:
    """Yields advice for each request limit that was lowered, for example by a workload, because a launch
    script may override that limit with its own flag.
    """
    for setting in REQUEST_LIMITS:
        flag = _FLAGS[setting][0]
        values = {getattr(member, setting) for member in facts.members.values()} - {None}
        if values and min(values) < getattr(DEFAULTS, setting):
            yield (
                f"Members were given --{flag}={min(values)}. If {facts.hidden_by} overrides that, add"
                f" --flag=--{flag}=N with its value"
            )


def _relevant_settings(facts: Facts, run: Run) -> Iterator[str]:
    """Yields the names of the member settings, such as "max_txn_ops", that mattered in this run.

    A check is more lenient where Gauntlet cannot see a setting. The setting mattered if that leniency applied
    to some request or error.
    """
    yield "gateway"  # The workloads did without it.
    for message in {failure.message for failure in run.failures}:
        yield from filter(facts.is_unknown, _settings_behind(message))
    if run.rivals or any(run.answered(calls.Grant)):
        yield "election_timeout"
    if any(delivery.compact_revision for watch in run.watches for delivery in watch.deliveries):
        yield "auto_compaction"
    for kind in (calls.Put, calls.Txn):
        for operation, call, _ in run.answered(kind):
            if txn_size(call) > run.model.max_txn_ops:
                yield "max_txn_ops"
            if payload(call) + run.omitted.get(operation.id, 0) > run.model.max_request_bytes:
                yield "max_request_bytes"


def _possible_causes(finding: Explanation, errors: dict[int, str]) -> Iterator[str]:
    """Yields the member settings that can cause the finding. `errors` maps IDs in the history to error
    messages.
    """
    if finding.get("code") in _WITHOUT_CAUSE:
        for operation in finding.get("operations", ()):
            yield from _settings_behind(errors.get(operation, ""))
    for setting, codes in _OF_FINDINGS.items():
        if any(code.id == finding.get("code") for code in codes):
            yield setting
    if finding.get("code") == Code.SERVICE_UNAVAILABLE.id:
        for trial in finding.get("records", ()):
            yield from _settings_behind(trial.get("error", ""))
            if trial.get("service") == LEASE_EXPIRY:
                yield "election_timeout"


def _settings_behind(message: str) -> list[str]:
    return [setting for words, setting in _OF_ERRORS.items() if words in message]
