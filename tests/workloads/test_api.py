"""What `api` asks after an answer."""

from __future__ import annotations

import asyncio
from itertools import count
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.workloads.api import Api
from gauntlet.workloads.workload import Place, Settings


def test_some_runs_examine_the_revisions_of_unusual_writes(make_client: Any) -> None:
    """A hundred puts, and then the first delete."""

    def examined(seed: int) -> tuple[list[int], list[tuple[str, int]]]:
        revisions = count(1)

        def answer(path: str, _request: Any) -> Any:
            response = services[path].response()
            if path.endswith(("Put", "DeleteRange")):
                response.header.revision = next(revisions)
            if path.endswith("DeleteRange"):
                response.deleted = 1
            return response

        etcd, connection, _ = make_client(answer)
        api = Api(etcd, Settings(seed, 1), Place(0, ["m2"], lambda _member: etcd))

        async def write() -> None:
            for _ in range(100):
                await api.send(etcd, "KV/Put", pb.PutRequest(key=b"a"))
            await api.send(etcd, "KV/DeleteRange", pb.DeleteRangeRequest(key=b"a"))

        asyncio.run(write())
        asked = [(path.rpartition("/")[2], getattr(each, "revision", 0)) for path, each in connection.asked]
        return [revision for call, revision in asked if call == "Compact"], asked[-3:]

    runs = [examined(seed) for seed in range(10)]
    assert {bool(compacted) for compacted, _ in runs} == {False, True}
    for compacted, last in runs:
        if compacted:
            assert compacted[0] == 1
            assert len(compacted) < 20
            assert last == [("Compact", 101), ("HashKV", 101), ("Range", 101)]
