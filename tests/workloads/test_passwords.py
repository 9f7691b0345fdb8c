"""A password that a change should have ended is tried, whatever became of the first attempts."""

import asyncio

from gauntlet.api.errors import AUTH_FAILED, Code, RpcError
from gauntlet.api.messages import services
from gauntlet.workloads.auth import FORGETFUL, Auth
from gauntlet.workloads.workload import Place, Settings

DOWN = RpcError(Code.UNAVAILABLE, "Socket closed")


def test_a_kept_password_is_tried_although_the_other_member_is_down(make_client):
    accepted = []

    def keeps_passwords(path, request):
        if path.endswith("/Authenticate") and request.name == FORGETFUL:
            if not reachable:
                return DOWN
            if request.password != FORGETFUL:
                return AUTH_FAILED
            accepted.append(request.password)
        return services[path].response()

    own, other = make_client(keeps_passwords)[0], make_client(lambda _path, _request: DOWN)[0]
    workload = Auth(own, Settings(1, 1), Place(0, ["m1", "m2"], lambda _: other))
    workload.is_root = True
    for reachable in (False, False, True):
        asyncio.run(workload.change_a_password())
        assert len(accepted) == reachable
