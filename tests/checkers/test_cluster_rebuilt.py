"""What a disaster recovery may change of a cluster's identity and members, and what not."""

import pytest
from gauntlet.checkers.cluster.check import check_cluster
from gauntlet.checkers.run import PROCESS, REBUILD
from porcupine.search import Verdict
from support.history_lines import SECOND, call, run_of


def listed(at, cluster, *members):
    response = {"header": {"cluster_id": cluster}, "members": [{"ID": each} for each in members]}
    return call("Cluster/MemberList", at, {"linearizable": True}, response)


@pytest.mark.parametrize(
    ("kept", "after", "verdict"),
    [
        (0, [(8, 3, 4)], Verdict.VALID),
        (0, [(8, 2, 3, 4)], Verdict.INVALID),
        (0, [(8, 3, 4), (8, 3)], Verdict.INVALID),
        (0, [(8, 3, 4), (7, 3, 4)], Verdict.INVALID),
        (1, [(7, 1)], Verdict.VALID),
        (1, [(7, 1, 2)], Verdict.INVALID),
        (1, [(7, 3)], Verdict.INVALID),
        (1, [(8, 1)], Verdict.INVALID),
    ],
)
def test_lists_after_a_recovery(kept, after, verdict):
    rebuild = {"client": 0, "object": PROCESS, "key": REBUILD, "call": [REBUILD], "response": kept}
    rebuild |= {"call_ns": 2 * SECOND, "return_ns": 2 * SECOND + 1, "outcome": "ok"}
    run = run_of(listed(1, 7, 1, 2), rebuild, [listed(at, *each) for at, each in enumerate(after, 3)])
    run.direct = True
    assert check_cluster(run).verdict is verdict
