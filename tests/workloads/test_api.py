"""What `api` asks after an answer."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.workloads.api import Api
from gauntlet.workloads.workload import Place, Settings


@pytest.mark.parametrize("deleted", [1, 2])
def test_some_runs_compact_at_a_revision_with_several_changes_and_read_it(
    deleted: int, make_client: Any
) -> None:
    def answer(path: str, _request: Any) -> Any:
        if path.endswith("DeleteRange"):
            return pb.DeleteRangeResponse(header=pb.ResponseHeader(revision=7), deleted=deleted)
        return services[path].response()

    def afterwards(seed: int) -> tuple[tuple[str, int], ...]:
        etcd, connection, _ = make_client(answer)
        api = Api(etcd, Settings(seed, 1), Place(0, ["m2"], lambda _member: etcd))
        asyncio.run(api.send(etcd, "KV/DeleteRange", pb.DeleteRangeRequest(key=b"a", range_end=b"z")))
        return tuple((path.rpartition("/")[2], request.revision) for path, request in connection.asked[1:])

    followed = {(("Compact", 7), ("Range", 7))} if deleted > 1 else set()
    assert set(map(afterwards, range(50))) == {(), *followed}
