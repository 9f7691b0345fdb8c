"""Progress that is requested after a watch's cancellation says nothing of that watch."""

import pytest
from gauntlet.checkers.codes import Code
from gauntlet.checkers.registry import by_name
from support.history_lines import answer, call, run_of, stream

REQUESTS = {
    "create": {"create_request": {"key": "a", "start_revision": 2}},
    "cancel": {"cancel_request": {}},
    "cancel-another": {"cancel_request": {"watch_id": 5}},
    "progress": {"progress_request": {}},
}


@pytest.mark.parametrize(
    ("order", "codes"),
    [
        ("create cancel progress", []),
        ("create progress cancel", [Code.PROGRESS_OVERTOOK_EVENT.id]),
        ("create cancel-another progress", [Code.PROGRESS_OVERTOOK_EVENT.id]),
        ("cancel create progress", [Code.PROGRESS_OVERTOOK_EVENT.id]),
    ],
)
def test_progress_may_overtake_the_confirmation_of_an_earlier_cancel(order: str, codes: list[str]) -> None:
    requests = [(1.0, "request", REQUESTS[name]) for name in order.split()]
    responses = [(1.1, "response", answer(2, created=True)), (1.2, "response", answer(2, watch_id=-1))]
    put = call("KV/Put", 0, {"key": "a", "value": "1"}, answer(2))
    result = by_name("watch")(run_of(put, stream("Watch/Watch", *requests, *responses)))
    assert [finding["code"] for finding in result.findings] == codes
