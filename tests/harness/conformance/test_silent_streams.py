"""A case whose stream stays silent says what it waited for, and what the stream had carried."""

import asyncio

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case_client import Channel, Place, Talk, Watcher
from gauntlet.harness.conformance.cases.watch_history import fragments_of_a_large_answer
from gauntlet.harness.conformance.expect import Mismatch
from gauntlet.harness.settings.target_spec import Version


class Scripted:
    """A stream that gives these responses, and then none."""

    def __init__(self, *responses):
        self.responses = [pb.WatchResponse(created=True), *responses]

    async def send(self, _request):
        return

    async def receive(self, _timeout):
        if not self.responses:
            raise TimeoutError
        return self.responses.pop(0)


def events(*keys, fragment=False):
    return pb.WatchResponse(events=[{"kv": {"key": b"p/" + key}} for key in keys], fragment=fragment)


def talk_over(stream):
    class Stubbed(Talk):
        async def put(self, *_arguments):
            return pb.PutResponse()

        async def open(self, path, via=""):
            return Channel(self, stream, path, via)

    return Stubbed(Place({"m1": ""}, Version.parse("3.7")), b"p/", 0, 0)


def test_a_missing_event_is_told_with_the_request_and_the_responses():
    async def read_two():
        watcher: Watcher = await talk_over(Scripted(events(b"a"))).watch("a", prev_kv=True)
        await watcher.events(2)

    with pytest.raises(Mismatch) as raised:
        asyncio.run(read_two())
    assert raised.value.expected == "event 2"
    silence, request, created, first = raised.value.got.split("; ")
    assert silence == "nothing within 8 s, after 2 responses"
    assert request.startswith("sent WatchRequest")
    assert "prev_kv" in request
    assert "created" in created
    assert first == "received WatchResponse{events: [{kv: {key: b'~/a'}}]}"


def test_an_event_that_is_dropped_between_fragments_is_named():
    stream = Scripted(events(b"0", b"1", fragment=True), events(b"3", b"4"))
    with pytest.raises(Mismatch) as raised:
        asyncio.run(fragments_of_a_large_answer(talk_over(stream)))
    assert str(raised.value) == (
        "keys of the events in the fragments: expected [b'0', b'1', b'2', b'3'], got [b'0', b'1', b'3', b'4']"
    )
