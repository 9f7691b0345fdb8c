"""Which revocations an epoch passes on to the next, when a client uses a lease's ID again."""

import itertools

import pytest
from gauntlet.harness.engine.recording.epoch_carryover import Carry


def call(method, called, returned, lease=7):
    return {
        "rpc": f"Lease/Lease{method}",
        "request": {"ID": lease},
        "response": {"ID": lease, "TTL": 60},
        "call_ns": called,
        "return_ns": returned,
        "outcome": "ok",
    }


@pytest.mark.parametrize(
    ("calls", "carried"),
    [
        pytest.param([("Revoke", 3, 4)], [3], id="revoked"),
        pytest.param([("Revoke", 3, 4), ("Grant", 5, 6)], [], id="granted again"),
        pytest.param([("Grant", 4, 5), ("Revoke", 3, 6)], [], id="granted meanwhile"),
        pytest.param([("Revoke", 3, 4), ("Grant", 5, 6), ("Revoke", 7, 8)], [7], id="revoked again"),
        pytest.param([("Revoke", 3, 4), ("Grant", 5, 6, 8)], [3, 5], id="another lease"),
    ],
)
def test_a_revocation_is_carried_unless_a_grant_may_have_followed_it(calls, carried):
    carry = Carry(itertools.count().__next__)
    for arguments in [("Grant", 1, 2), *calls]:
        carry.note(call(*arguments))
    for boundary in (10, 20):
        carry.forget(boundary, boundary, leases=True)
        assert [line["call_ns"] for line in carry.lines()] == carried
