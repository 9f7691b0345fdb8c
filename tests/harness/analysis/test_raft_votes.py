"""A vote that was sent has to outlive a restart. m1 has the ID a1, m2 b2 and m3 c3."""

import sys

import pytest
from gauntlet.checkers.run import Run
from gauntlet.harness.analysis.member_logs import check_logs
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.text.member_log_parser import DAMAGED, RESTORED
from porcupine.search import Verdict
from support.vote_logs import ASKED, CAMPAIGN, CAST, RECEIVED, judged, responds, starts

FORGOTTEN = {
    "the term of a vote": ([CAST, starts(2)], [RECEIVED]),
    "the term of a campaign": ([CAMPAIGN, starts(2)], [ASKED]),
    "the term, at the second start": ([CAST, starts(3), starts(2)], [RECEIVED]),
    "only the vote": ([CAST, starts(3), responds("cast MsgVote for", "c3")], [RECEIVED]),
    "its vote for itself": ([CAMPAIGN, starts(3), responds("cast MsgPreVote for", "c3")], [ASKED]),
}
ALLOWED = {
    "kept": ([CAST, starts(3), responds("rejected MsgVote from", "c3", vote="b2")], [RECEIVED]),
    "a later term": ([CAST, starts(4)], [RECEIVED]),
    "never sent": ([CAST, starts(2)], []),
    "counted only by itself": ([CAMPAIGN, "a1 received MsgVoteResp from a1 at term 3", starts(2)], []),
    "sent only the second time": ([CAST, starts(2), CAST, starts(3)], [RECEIVED]),
    "a rejection": ([CAST, starts(2)], ["b2 received MsgVoteResp rejection from a1 at term 3"]),
    "a pre-vote": ([CAMPAIGN, starts(2)], [responds("cast MsgPreVote for", "a1", own="b2")]),
    "replaced by a new member": ([CAST, starts(0, own="d4")], [RECEIVED]),
    "damaged files": ([CAST, DAMAGED, starts(2)], [RECEIVED]),
    "restored": ([CAST, RESTORED, starts(1)], [RECEIVED]),
    "sent in the cluster before": ([RESTORED, CAST, starts(2)], [RECEIVED, RESTORED]),
}


@pytest.mark.parametrize("case", FORGOTTEN)
def test_what_was_sent_must_not_be_forgotten(case, tmp_path):
    result = judged(tmp_path, *FORGOTTEN[case])
    assert result.verdict is Verdict.INVALID
    assert "a member forgot its term or vote" in result.summary
    assert "m1 voted for" in str(result.findings)


@pytest.mark.parametrize("case", ALLOWED)
def test_nothing_else_is_a_finding(case, tmp_path):
    assert judged(tmp_path, *ALLOWED[case]).verdict is Verdict.VALID


@pytest.mark.parametrize("how", ["cast MsgVote for", "cast MsgPreVote for", "rejected MsgVote from"])
@pytest.mark.parametrize(
    ("term", "index", "is_behind"),
    [(2, 8, True), (1, 10, True), (2, 9, False), (2, 10, False), (10, 1, False)],
)
def test_no_vote_goes_to_a_log_that_is_behind(how, term, index, is_behind, tmp_path):
    line = f"a1 [logterm: 2, index: 9, vote: 0] {how} b2 [logterm: {term}, index: {index}] at term 11"
    codes = [finding["code"] for finding in judged(tmp_path, [line], []).findings]
    assert codes == (["vote-for-stale-log"] if is_behind and how == "cast MsgVote for" else [])


REAL_ETCD = [
    pytest.mark.integration,
    pytest.mark.needs("go"),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
    pytest.mark.xdist_group("real etcd"),
]


@pytest.mark.parametrize("target", ["simulated", pytest.param("simulated:etcd:3.7.4", marks=REAL_ETCD)])
def test_the_votes_in_real_logs_are_judged(target, tmp_path):
    values = {"target": target, "workload": "kv", "faults": "none", "clients": 1, "nodes": 2}
    outcome = attempt(SIMULATED.changed(values | {"episodes": ["move-leader,then=power"]}), tmp_path)
    result = check_logs(Run(), outcome.directory / "members")
    assert result.verdict is Verdict.VALID
    assert result.details["guarantees"]["votes"]["judged"] > 0
