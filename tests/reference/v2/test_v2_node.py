"""What follows from keeping v2 in the v3 store: races, snapshots, compactions, v3's users and clients."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import wait_until
from support.v2_servers import Server, encoded

pytestmark = pytest.mark.integration
PREFIX = {"key": encoded("/_etcd/v2/"), "range_end": encoded("/_etcd/v20")}


def test_without_its_flags_nothing_of_v2_is_loaded() -> None:
    code = "import sys, gauntlet.reference.server.life; sys.exit('gauntlet.reference.v2' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


def increment(member: Server, times: int) -> list[int]:
    """The values that it is known to have written."""
    written: list[int] = []
    while len(written) < times:
        member.ask("POST", "/v2/keys/queue")
        old = int(member.get("/counter").json().get("node", {"value": 0})["value"])
        if member.put("/counter", value=old + 1, prevValue=old).status == 200:
            written.append(old + 1)
    return written


def history(member: Server, last: int) -> list[dict]:
    with member.open("GET", "/v2/keys/?wait=true&stream=true&recursive=true&waitIndex=2") as stream:
        return [json.loads(stream.readline()) for _ in range(2, last + 1)]


def test_three_members_agree_through_races_snapshots_and_restarts(server: Callable[..., Server]) -> None:
    members = first, second, third = [server() for _ in range(3)]
    flags = ["--initial-cluster", ",".join(each.listed for each in members)]
    flags += ["--snapshot-count=5", "--snapshot-catchup-entries=1"]
    for member in [each.start(*flags) for each in members]:
        member.ready()
    wait_until(lambda: first.put("/counter", value=0, prevExist=False).status != 500)
    with ThreadPoolExecutor(6) as pool:
        written = [value for own in pool.map(increment, members * 2, [4] * 6) for value in own]
    third.stop(kill=False)
    written += increment(first, 8)
    revision = first.v3("kv/range", **PREFIX, count_only=True)["header"]["revision"]
    first.v3("kv/compaction", revision=revision, physical=True)
    written += increment(third.start(*flags).ready(), 1)
    assert "restored snapshot" in third.log.read_text()
    second.stop()
    written += increment(second.start(*flags).ready(), 1)

    last = second.index
    events = history(first, last)
    assert history(second, last) == history(third, last) == events
    assert [event["node"]["modifiedIndex"] for event in events] == list(range(2, last + 1))
    swaps = [int(event["node"]["value"]) for event in events if event["action"] == "compareAndSwap"]
    assert swaps == list(range(1, len(swaps) + 1))
    assert sorted(written) == sorted(set(swaps) & set(written))
    queue = [event["node"] for event in events if event["node"]["key"].startswith("/queue/")]
    assert third.get("/queue").json()["node"]["nodes"][: len(queue)] == queue


def test_v2_is_no_way_around_the_authentication_of_v3(server: Callable[..., Server]) -> None:
    member = server().alone()
    for name, kind in (("root", ""), ("other", ""), ("reader", "READ"), ("writer", "READWRITE")):
        member.v3("auth/role/add", name=name)
        member.v3("auth/user/add", name=name, password="p")
        member.v3("auth/user/grant", user=name, role=name)
        if kind:
            member.v3("auth/role/grant", name=name, perm={"permType": kind, **PREFIX})
    with member.open("GET", "/v2/keys/a?wait=true") as from_before:
        member.v3("auth/enable")
        assert member.put("/a", "writer:p", value="secret").status == 201
        assert from_before.read() == b""
    for user, status in {"": 401, "other:p": 401, "writer:x": 401, "nobody:p": 401, "reader:p": 200}.items():
        for page in ("keys/a", "members", "machines", "stats/self", "auth/users", "auth/enable"):
            assert member.ask("GET", f"/v2/{page}", user=user).status == status, (user, page)
        assert member.put("/a", user).status == 401
    assert member.ask("DELETE", "/v2/members/abc", user="writer:p").status == 401
    assert member.ask("DELETE", "/v2/members/abc", user="root:p").status == 404
    assert member.put("/a", "writer:p", ttl=0).status == 200
    wait_until(lambda: member.get("/a", "reader:p").status == 404, "the key to expire")

    # With v2's authentication on as well, one name and password must satisfy both.
    for name, password in {"root": "p", "other": "p", "writer": "v2"}.items():
        user = {"user": name, "password": password, "roles": ["root"]}
        assert member.ask("PUT", f"/v2/auth/users/{name}", user, user="root:p").status == 200
    assert member.ask("PUT", "/v2/auth/enable", user="root:p").status == 200
    for user in ("root:p", "", "reader:p", "other:p", "writer:p", "writer:v2"):
        assert member.get("/", user).status == (200 if user == "root:p" else 401), user


def test_without_space_keys_are_neither_deleted_nor_expired(server: Callable[..., Server]) -> None:
    member = server().alone()
    alarm = {"memberID": member.v3("maintenance/status")["header"]["member_id"], "alarm": "NOSPACE"}
    member.put("/brief", ttl=5)
    overdue = time.time() + 7
    assert "leases" not in member.v3("lease/leases")
    member.v3("maintenance/alarm", action="ACTIVATE", **alarm)
    for method in ("PUT", "DELETE"):
        assert "database space exceeded" in member.ask(method, "/v2/keys/brief").text
    wait_until(lambda: time.time() > overdue)
    assert member.get("/brief").status == 200
    member.v3("maintenance/alarm", action="DEACTIVATE", **alarm)
    wait_until(lambda: member.get("/brief").status == 404, "the key to expire")


def test_a_member_without_the_flag_replicates_the_data(server: Callable[..., Server]) -> None:
    serving, plain = server(), server()
    cluster = f"--initial-cluster={serving.listed},{plain.listed}"
    for member in (serving.start(cluster), plain.start(cluster, "--enable-v2=false")):
        member.ready()
    wait_until(lambda: serving.put("/a").status < 300)
    assert plain.get("/a").status == 404
    assert plain.v3("kv/range", **PREFIX)["kvs"] == serving.v3("kv/range", **PREFIX)["kvs"]
    plain.stop()
    assert (serving.get("/a").status, serving.get("/a", quorum=True).status) == (200, 500)


def test_large_and_hostile_requests_fail_alone(server: Callable[..., Server]) -> None:
    member = server().alone()
    large = "x" * 500_000
    assert [member.put(f"/large/{key}", value=large).status for key in "aabc"] == [201, 200, 201, 201]
    assert [node["value"] for node in member.get("/large").json()["node"]["nodes"]] == [large] * 3
    assert member.put("/more", value=large * 2).json()["cause"] == "etcdserver: request is too large"
    assert [member.put("/d" * depth).status for depth in (128, 129, 20_000)] == [201, 400, 414]
    assert member.get("/d", recursive=True).text.count('"key"') == 128
    assert member.put("/t", ttl=2**64 - 1).status == 201
    assert member.ask("PUT", "/v2/keys/%ff", "value=%ff").json()["node"]["value"] == "\ufffd"
    for body in ("[" * 50_000, '{"user":"u","password":"\\ud800"}', '{"user":"u","roles":[1]}'):
        assert member.ask("PUT", "/v2/auth/users/u", body).status == 400

    # A member that died while it waited for its turn holds nobody up for long.
    ticket = encoded("/_etcd/v2/waiting/dead")
    member.v3("kv/put", key=ticket)
    assert member.put("/t").status == 200
    assert "kvs" not in member.v3("kv/range", key=ticket)

    for key in ("keys//t", "index"):
        member.v3("kv/put", key=encoded(f"/_etcd/v2/{key}"), value=encoded("no JSON"))
        assert (member.get("/t").status, member.put("/t").status) == (500, 500)
    member.v3("kv/deleterange", **PREFIX)
    made = member.put("/t").text
    wait_until(lambda: member.get("/t", wait=True, waitIndex=2).text == made, "the index to begin anew")
    member.stop(kill=False)
    assert member.process.returncode == 0
    assert "Traceback" not in member.log.read_text()


def test_forged_records_are_not_worked_on(server: Callable[..., Server]) -> None:
    member = server().alone("--max-request-bytes=10000")

    def forge(key: str, value: object) -> None:
        member.v3("kv/put", key=encoded(f"/_etcd/v2/{key}"), value=encoded(json.dumps(value)))

    node = {"key": "/a" * 1000, "modifiedIndex": 2}  # the memory for its ancestors grows with the square
    forge("events/002", {"action": "set", "node": node, "prevNode": None, "refresh": False, "time": 0})
    forge("index", 2)
    assert member.get("/", wait=True, recursive=True, waitIndex=2).text == ""

    # Whole batches of entries for damaged nodes, and a ticket that no txn can delete, stop no expiry.
    for number in range(40):
        forge(f"keys//{number}", [1] if number % 2 else {"expires": "never"})
        forge(f"expiry/{1:020}/{number}", True)
    for number in range(32):  # too large for their events
        forge(f"keys//large{number}", {"key": f"/large{number}", "expires": 2, "value": "x" * 9700})
        forge(f"expiry/{2:020}/large{number}", True)
    assert member.put("/brief", ttl=0).status == 201
    wait_until(lambda: member.get("/brief").status == 404, "the key to expire")
    forge("waiting/" + "x" * 9900, True)
    assert member.put("/brief", ttl=0).status == 201
    wait_until(lambda: member.get("/brief").status == 404, "the key to expire again")

    forge("auth", True)
    forge("users/u", {"user": "u", "roles": [], "password": "$2b$31$" + "." * 53})  # days to check
    assert member.get("/", "u:p").status == 401
