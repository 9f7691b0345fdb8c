"""Steps that reach what is deleted while in use, or made again. Each is the stimulus of some episodes."""

import pytest
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from porcupine.search import Verdict

pytestmark = pytest.mark.integration


def calls_under(path, step, times, seed=1):
    values = {"workload": step.partition(".")[0], "faults": "none", "clients": 2, "nodes": 1, "seed": seed}
    outcome = attempt(SIMULATED.changed(values | {"episodes": [step] * times}), path)
    assert outcome.verdict is Verdict.VALID, outcome
    return [line for line in read_lines(RunDirectory(outcome.directory).history_file) if "outcome" in line]


def served(calls, rpc):
    return [call for call in calls if call.get("rpc") == rpc and call["outcome"] == "ok"]


def test_a_user_and_its_role_are_deleted_between_two_of_its_writes(tmp_path):
    calls = calls_under(tmp_path, "auth.delete_in_use", 5)
    writes = [call for call in calls if call.get("user") == "finn" and call["rpc"] == "KV/Put"]
    for rpc in ("Auth/UserDelete", "Auth/RoleDelete"):
        deletion = next(call for call in served(calls, rpc) if "finn" in call["request"].values())
        assert [write for write in writes if write["id"] < deletion["id"]][-1]["outcome"] == "ok"
        after = (call for call in calls if call.get("user") == "finn" and call["id"] > deletion["id"])
        assert next(after)["outcome"] == "failed"


def test_a_lease_is_revoked_after_its_key_has_left_it_and_its_id_comes_back(tmp_path):
    calls = calls_under(tmp_path, "lease.revoke_after_detaching", 4, seed=7)
    used = {put["request"].get("lease") for put in served(calls, "KV/Put")}
    asked = (call for call in served(calls, "Lease/LeaseTimeToLive") if call["request"].get("keys"))
    left = {call["request"]["ID"] for call in asked if not call["response"].get("keys")} & used
    revoked = [call["request"]["ID"] for call in served(calls, "Lease/LeaseRevoke")]
    assert max(map(revoked.count, left)) == 2


def test_an_update_gives_a_member_a_second_url_and_takes_it_again(tmp_path):
    updates = served(calls_under(tmp_path, "membership.update", 4), "Cluster/MemberUpdate")
    assert {len(update["request"]["peerURLs"]) for update in updates} == {1, 2}


def test_one_alarm_stays_while_another_is_disarmed(tmp_path):
    alarms = served(calls_under(tmp_path, "api.disarm_in_turn", 1), "Maintenance/Alarm")
    listed = [len(call["response"].get("alarms", ())) for call in alarms if not call["request"]]
    assert listed[0] > 0 == listed[-1]


def test_several_calls_stay_with_one_name(tmp_path):
    calls = calls_under(tmp_path, "api.stay_with_one_thing", 6)
    rpcs_by_name = {}
    for call in (call for call in calls if call.get("rpc", "").startswith("Auth/")):
        for field in {"name", "user", "role"} & call["request"].keys():
            rpcs_by_name.setdefault(call["request"][field], set()).add(call["rpc"])
    assert max(map(len, rpcs_by_name.values())) >= 4
