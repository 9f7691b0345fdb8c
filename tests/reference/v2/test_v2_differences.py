"""The table "Differences from etcd 3.4" in docs/node/v2.md: row by row on the node and on etcd."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator

import pytest
from support import DEADLINE, REFERENCE, wait_until
from support.v2_servers import Server, witness

pytestmark = [pytest.mark.integration, pytest.mark.xdist_group("v2 differences")]


@pytest.fixture(scope="module", params=["node", "etcd"])
def ours(request: pytest.FixtureRequest) -> bool:
    return request.param == "node"


@pytest.fixture(scope="module")
def program(ours: bool) -> list[str]:
    return REFERENCE if ours else witness()


@pytest.fixture(scope="module")
def member(program: list[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    member = Server(tmp_path_factory.mktemp("v2") / "m", program)
    try:
        yield member.alone()
    finally:
        member.stop()


def counted(member: Server, name: str) -> int:
    return member.ask("GET", "/v2/stats/store").json()[name]


def test_sizes(member: Server, ours: bool) -> None:
    if ours:  # etcd drops a connection that begins with so long a line
        assert [member.put("/".ljust(size, "k")).status for size in (4096, 4097)] == [201, 400]
    for key, size in {"/d" * 129: 0, "/large": 790_000}.items():
        assert (member.put(key, value="x" * size).status != 201) == ours
    assert member.put("/replaced", value="x" * 780_000).status == 201
    assert (member.put("/replaced", value="y" * 400_000).status != 200) == ours


def test_bytes_that_are_not_utf8(member: Server, ours: bool) -> None:
    member.put("/bytes", value=b"\xff")
    assert member.get("/bytes").json()["node"]["value"] == "\ufffd"
    assert member.put("/bytes", prevValue="\ufffd").status == (200 if ours else 412)


def test_what_the_index_counts(member: Server, ours: bool) -> None:
    (own,) = member.ask("GET", "/v2/members").json()["members"]
    for path, body in {
        "auth/roles/r": {"role": "r"},
        "auth/users/u": {"user": "u", "password": "p"},
        f"members/{own['id']}": {"peerURLs": ["http://127.0.0.1:1"]},
    }.items():
        before = member.index
        assert member.ask("PUT", f"/v2/{path}", body).status < 300
        assert (member.index == before) == ours


def test_the_order_of_a_listing(member: Server, ours: bool) -> None:
    for name in "qwertyuiopasdfgh":
        member.put(f"/listed/{name}")
    keys = [node["key"] for node in member.get("/listed").json()["node"]["nodes"]]
    assert (keys == sorted(keys)) == ours


def test_a_stream_from_the_past(member: Server, ours: bool) -> None:
    first, second = (member.put("/past", value=value).json() for value in "12")
    wait_until(lambda: not counted(member, "watchers"))
    target = f"/v2/keys/past?wait=true&stream=true&waitIndex={first['node']['modifiedIndex']}"
    with member.open("GET", target) as stream:
        assert json.loads(stream.readline()) == first
        if ours:
            assert json.loads(stream.readline()) == second
            assert member.put("/past").body == stream.readline()
        else:
            assert not counted(member, "watchers")


def test_a_stream_that_falls_behind(member: Server, ours: bool) -> None:
    wait_until(lambda: not counted(member, "watchers"))
    with member.open("GET", "/v2/keys/behind?wait=true&stream=true") as stream:
        wait_until(lambda: counted(member, "watchers"))
        written = []
        while counted(member, "watchers"):
            assert len(written) < 500
            written.append(member.put("/behind", value="x" * 100_000).json()["node"]["modifiedIndex"])
        if ours:
            heard = [json.loads(line)["node"]["modifiedIndex"] for line in stream]
            assert 0 < len(heard) < len(written)
            assert heard == written[: len(heard)]


def test_whom_the_removal_of_a_directory_wakes(member: Server, ours: bool) -> None:
    member.put("/removed/there")
    with (
        member.open("GET", "/v2/keys/removed/there?wait=true") as there,
        member.open("GET", "/v2/keys/removed/absent?wait=true") as absent,
    ):
        member.ask("DELETE", "/v2/keys/removed?recursive=true")
        member.put("/removed/absent")
        assert json.load(there)["action"] == "delete"
        assert json.load(absent)["action"] == ("delete" if ours else "set")


def test_a_recursive_request_of_a_guest(member: Server, ours: bool) -> None:
    member.put("/open/secret")
    member.ask("PUT", "/v2/auth/users/root", {"user": "root", "password": "p"})
    member.ask("PUT", "/v2/auth/roles/guest", {"role": "guest", "permissions": {"kv": {"read": ["/open"]}}})
    member.ask("PUT", "/v2/auth/enable")
    try:
        assert (member.get("/open").status, member.get("/open/secret").status) == (200, 401)
        assert member.get("/open", recursive=True).status == (401 if ours else 200)
    finally:
        member.ask("DELETE", "/v2/auth/enable", user="root:p")


def test_the_authentication_of_v3(member: Server, ours: bool) -> None:
    member.v3("auth/user/add", name="root", password="p")
    member.v3("auth/user/grant", user="root", role="root")
    member.v3("auth/enable")
    status = member.put("/anonymous").status
    member.v3("auth/disable", member.v3("auth/authenticate", name="root", password="p")["token"])
    assert status == (401 if ours else 201)


def test_statistics_and_a_member_too_many(
    server: Callable[..., Server], program: list[str], member: Server, ours: bool
) -> None:
    member.put("/token/_config/size", value=2)
    discovery = f"--discovery={member.url}/v2/keys/token"
    both = asked, other = [each.ready() for each in [server(program).start(discovery) for _ in range(2)]]
    wait_until(lambda: asked.put("/none", prevValue="x").status == 404)
    wait_until(lambda: other.get("/", quorum=True).status == 200)
    assert [counted(each, "compareAndSwapFail") > 0 for each in both] == [True, not ours]
    wait_until(
        lambda: any(
            follower["latency"]["current"] > 0
            for each in both
            for follower in each.ask("GET", "/v2/stats/leader").json().get("followers", {}).values()
        )
    )
    late = server(program).start(discovery)
    if ours:
        assert late.process.wait(DEADLINE) == 1
        assert "cluster is full" in late.log.read_text()
    else:
        assert late.ready().ask("GET", "/v2/config/local/proxy").status == 200
