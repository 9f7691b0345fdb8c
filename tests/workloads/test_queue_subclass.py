"""A subclass of the queue workload may replace `begin`, as it could at 820defb."""

import asyncio

from gauntlet.api.messages import services
from gauntlet.workloads.objects import Queue
from gauntlet.workloads.workload import Place, Settings


class OwnLengths(Queue):
    async def begin(self):
        self.lengths = {}


def test_a_subclass_that_replaces_begin_enqueues_and_dequeues(make_client):
    called = []

    def respond(path, _request):
        called.append(path.rpartition("/")[2])
        return services[path].response()

    client = make_client(respond)[0]
    workload = OwnLengths(client, Settings(1, 1), Place(0, ["m1"], lambda _: client))
    for step in (workload.begin, workload.enqueue, workload.dequeue):
        asyncio.run(step())
    assert called == ["Put", "Range"]
