"""The advice for a run that proves nothing."""

import pytest
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.cluster import Cluster
from gauntlet.harness.analysis.undecided import why_undecided
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Account, Members
from porcupine.search import Verdict


@pytest.mark.parametrize(("budget", "is_for_space"), [(1 << 20, False), (5000, True)])
def test_a_cluster_that_is_short_of_space_is_not_called_disposable(budget, is_for_space):
    account = Account("/p", budget, budget, True, {"KV/Put exceeds the write budget": 1}, "")
    cluster = Cluster(Members(guard=account), [], {}, False, {})
    guard = CheckResult("guard", Verdict.UNKNOWN, "requests were not sent")
    said = str(why_undecided([guard], Plan(write_budget=1), Facts(), cluster))
    assert ("quota" in said, "--disposable" in said) == (is_for_space, not is_for_space)
