"""Sends a list request both as Range and as RangeStream, and checks that the two agree.

The stream is read as a Kubernetes API server reads it, by the rules of `streamChunks` and `GetList` in
k8s.io/apiserver 0.37:
1. A store may refuse the stream only with the status UNIMPLEMENTED, and before its first response.
2. The first header gives the list's revision. The last response gives `count` and `more`.
3. A response without objects must be the last one, and must not announce more.

Streams stay out of a case's record, so that a store with them can be compared with one without.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from gauntlet.api.errors import COMPACTED, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case_client import Channel, Talk, open_stream
from gauntlet.harness.conformance.expect import Mismatch, expect, expect_error, expect_that, words

_PATH: Final = "/etcdserverpb.KV/RangeStream"


async def listed(t: Talk, request: pb.RangeRequest) -> Any:
    """Returns the response of Range, after checking that RangeStream agrees with it."""
    response = await t.call(request)
    await expect_same_stream(t, request, response)
    return response


async def expect_same_stream(
    t: Talk,
    request: pb.RangeRequest,
    outcome: pb.RangeResponse | RpcError,
    pause: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Raises Mismatch unless RangeStream is unimplemented, or has the outcome that Range has just had.

    `pause` is awaited after the first response, while the others are left unread.
    """
    about = f"RangeStream with limit {request.limit}" if request.limit else "RangeStream"
    chunks: list[pb.RangeResponse] = []
    try:
        async with await open_stream(t.client(), _PATH, request) as stream:
            channel = Channel(t, stream, _PATH, "", [request])
            while (response := await channel.receive_quietly()) is not None:
                chunks.append(response.range_response)
                if pause and len(chunks) == 1:
                    await pause()
    except RpcError as error:
        t.met_compaction |= error == COMPACTED
        if error.code is Code.UNIMPLEMENTED and not chunks:
            return
        if not isinstance(outcome, RpcError):
            raise Mismatch(about, "a list, or the status UNIMPLEMENTED at once", words(error)) from error
        expect_error(about, error, outcome)
        return
    if isinstance(outcome, RpcError):
        raise Mismatch(about, words(outcome), "a list")
    _expect_same_objects(f"{about}, compared with Range", chunks, outcome)
    if not request.revision:
        revision = next((chunk.header.revision for chunk in chunks if chunk.HasField("header")), 0)
        least = outcome.header.revision
        expect_that(f"revision of {about}", revision >= least, f"{least} or later", revision)
        if revision > least:  # Another client may have written since.
            later: Any = await t.client().call("/etcdserverpb.KV/Range", request)
            most = later.header.revision
            expect_that(f"revision of {about}", revision <= most, f"{most} or earlier", revision)


def _expect_same_objects(about: str, chunks: list[pb.RangeResponse], expected: pb.RangeResponse) -> None:
    streamed = [(kv.key, kv.mod_revision, kv.value) for chunk in chunks for kv in chunk.kvs]
    expect(f"number of objects in {about}", len(streamed), len(expected.kvs))
    for got, kv in zip(streamed, expected.kvs, strict=True):
        expect(f"key, revision and value in {about}", got, (kv.key, kv.mod_revision, kv.value))
    last = chunks[-1] if chunks else pb.RangeResponse()
    expect(f"more at the end of {about}", last.more, expected.more)
    if last.more:  # otherwise an API server does not use the count
        expect(f"count at the end of {about}", last.count, expected.count)
    sizes = [len(chunk.kvs) for chunk in chunks]
    followed_by_more = sizes if last.more else sizes[:-1]
    expect_that(f"objects in each response of {about}", all(followed_by_more), "some, if more follow", sizes)
