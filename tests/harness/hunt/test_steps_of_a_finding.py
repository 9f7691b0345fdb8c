"""The steps on a finding's page include the requests that show it."""

from types import SimpleNamespace

from gauntlet.harness.hunt.circumstances import _steps


def test_a_request_on_a_stream_is_a_step_if_the_finding_names_it():
    renewal = {"stream": 1, "member": "m1", "rpc": "Lease/LeaseKeepAlive"}
    lines = [{**renewal, "id": number, "at_ns": number, "request": {"ID": number}} for number in (7, 8)]
    [step] = _steps(SimpleNamespace(faults=list), {"operations": [8]}, lines, until_ns=10)
    assert "8" in step
    assert "7" not in step
