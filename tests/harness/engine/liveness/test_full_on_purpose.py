"""The engine and the check agree on whether a run has filled the store on purpose."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from gauntlet.api.errors import NO_SPACE
from gauntlet.checkers.facts import DEFAULT_QUOTA, Facts, MemberFacts
from gauntlet.checkers.service.downtime import outages
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.probe_writes import ServiceWrites
from support.history_lines import answer, call, run_of

RAISED = call("Maintenance/Alarm", 0, {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 1}, answer(1))


@pytest.mark.parametrize(
    ("managed", "quota", "alarms", "is_on_purpose"),
    [
        (True, DEFAULT_QUOTA - 1, [], True),
        (True, DEFAULT_QUOTA, [], False),
        (True, None, [], False),
        (False, DEFAULT_QUOTA - 1, [], False),
        (True, DEFAULT_QUOTA, [RAISED], True),
    ],
)
def test_nospace_is_an_outage_unless_the_run_has_caused_it(managed, quota, alarms, is_on_purpose):
    facts, observed = Facts({"m1": MemberFacts(quota_backend_bytes=quota)}, managed=managed), Observed()
    error = {"error": {"code": NO_SPACE.code.name, "message": NO_SPACE.message}}
    refused = [call("KV/Put", at, {"key": "a"}, error=NO_SPACE.message) | error for at in (1, 2, 3)]
    run = replace(run_of(alarms, refused), direct=managed, facts=facts)
    assert bool(outages(run)) is not is_on_purpose

    for line in alarms:
        observed.note(line)
    trials = SimpleNamespace(
        facts=facts, observed=observed, run=SimpleNamespace(prefix="", workloads=()), load=None
    )
    writes = ServiceWrites(trials, "area", dict, None, None)
    assert writes.is_refused_on_purpose(NO_SPACE.message) is is_on_purpose
    assert not writes.is_refused_on_purpose("etcdserver: too many requests")
