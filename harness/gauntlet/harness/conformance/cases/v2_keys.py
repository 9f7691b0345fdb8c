"""Conformance cases for the v2 API's /v2/keys: files, directories, comparisons, TTLs and watches."""

from __future__ import annotations

from typing import Any

from gauntlet.harness.conformance.expect import expect, expect_that
from gauntlet.harness.conformance.v2_client import V2Talk, v2_case


def _node(key: str, modified: int, created: int = 0, **more: object) -> dict[str, object]:
    return {"key": f"~/{key}", "modifiedIndex": modified, "createdIndex": created or modified, **more}


def _children(answer: Any) -> list[str]:
    return [node["key"] for node in answer["node"].get("nodes", ())]


def _told(event: Any) -> tuple[str, str]:
    return event["action"], event["node"]["key"]


@v2_case()
async def set_creates_and_then_replaces(v: V2Talk) -> None:
    first, second = _node("a", 1, value="x"), _node("a", 2, value="")
    expect("answer", (await v.put("a", "x"), v.last.status), ({"action": "set", "node": first}, 201))
    replaced = {"action": "set", "node": second, "prevNode": first}
    expect("answer", (await v.put("a"), v.last.status), (replaced, 200))
    expect("read", await v.get("a"), {"action": "get", "node": second})


@v2_case()
async def answers_carry_the_index_the_term_and_the_cluster(v: V2Talk) -> None:
    for method in ("PUT", "GET", "HEAD"):
        await v.keys(method, "a")
        headers = v.last.headers
        expect("index", int(headers["x-etcd-index"]), v.base + 1)
        expect("type", headers["content-type"], "application/json")
        for name in ("x-raft-index", "x-raft-term", "x-etcd-cluster-id"):
            expect_that(name, int(headers[name], 16) > 0, "a positive number", headers[name])


@v2_case()
async def an_error_names_the_first_missing_part_and_the_index(v: V2Talk) -> None:
    await v.put("a")
    expect("cause", await v.refused(404, 100, "GET", "b/c/d"), "~/b")
    expect("index", (v.last.json()["index"], int(v.last.headers["x-etcd-index"])), (v.base + 1, v.base + 1))


@v2_case()
async def keys_and_values_are_any_text(v: V2Talk) -> None:
    key, value = "ä ?#%+&\n", '<"ü">&=+;\0\n😀'
    await v.put(key, value)
    expect("node", (await v.get(key))["node"], _node(key, 1, value=value))


@v2_case()
async def create_needs_a_new_key(v: V2Talk) -> None:
    expect("action", (await v.put("a", prevExist=False))["action"], "create")
    await v.refused(412, 105, "PUT", "a", prevExist=False)


@v2_case()
async def update_needs_the_key_and_keeps_its_created_index(v: V2Talk) -> None:
    await v.refused(404, 100, "PUT", "a", prevExist=True)
    await v.put("a")
    answer = await v.put("a", "y", prevExist=True)
    expect("answer", (answer["action"], answer["node"]), ("update", _node("a", 2, 1, value="y")))


@v2_case()
async def compare_and_swap_needs_every_condition(v: V2Talk) -> None:
    await v.put("a", "x")
    expect("cause", await v.refused(412, 101, "PUT", "a", prevValue="y", prevIndex=1), "[y != x]")
    expect("cause", await v.refused(412, 101, "PUT", "a", prevValue="y", prevIndex=7), "[y != x] [7 != 1]")
    answer = await v.put("a", "z", prevValue="x", prevIndex=1)
    expect("answer", (answer["action"], answer["node"]), ("compareAndSwap", _node("a", 2, 1, value="z")))


@v2_case()
async def compare_and_delete_is_for_files(v: V2Talk) -> None:
    old = (await v.put("d/a", "x"))["node"]
    await v.refused(403, 102, "DELETE", "d", prevIndex=1, recursive=True)
    await v.refused(412, 101, "DELETE", "d/a", prevIndex=2)
    deleted = {"action": "compareAndDelete", "node": _node("d/a", 2, 1), "prevNode": old}
    expect("answer", await v.keys("DELETE", "d/a", prevValue="x"), deleted)


@v2_case()
async def missing_directories_are_made_and_stay(v: V2Talk) -> None:
    await v.put("a/b/c")
    await v.keys("DELETE", "a/b/c")
    expect("node", (await v.get("a"))["node"], _node("a", 1, dir=True, nodes=[_node("a/b", 1, dir=True)]))


@v2_case()
async def files_and_directories_are_not_mixed_up(v: V2Talk) -> None:
    await v.put("d/f")
    await v.refused(403, 102, "PUT", "d")
    await v.refused(403, 102, "PUT", "d", dir=True)
    for method in ("GET", "PUT", "POST", "DELETE"):
        expect("cause", await v.refused(400, 104, method, "d/f/below"), "~/d/f")


@v2_case()
async def a_listing_is_sorted_and_recursive_on_request(v: V2Talk) -> None:
    for key in ("b", "a/x", "a-"):
        await v.put(key)
    flat = await v.get("")
    expect("children", _children(flat), ["~/a", "~/a-", "~/b"])
    expect("grandchildren", flat["node"]["nodes"][0].get("nodes"), None)
    deep = await v.get("", recursive=True)
    expect("grandchildren", deep["node"]["nodes"][0]["nodes"], [_node("a/x", 2, value="")])


@v2_case()
async def hidden_keys_are_read_but_not_listed(v: V2Talk) -> None:
    await v.put("d/_h/a")
    expect("children", _children(await v.get("d", recursive=True)), [])
    expect("children", _children(await v.get("d/_h")), ["~/d/_h/a"])
    await v.refused(403, 108, "DELETE", "d", dir=True)


@v2_case()
async def a_directory_is_deleted_empty_or_recursively(v: V2Talk) -> None:
    await v.put("d/e/f")
    await v.put("dd", dir=True)
    await v.refused(403, 102, "DELETE", "dd")
    expect("node", (await v.keys("DELETE", "d", recursive=True))["node"], _node("d", 3, 1, dir=True))
    expect("event", _told(await v.keys("DELETE", "dd", dir=True)), ("delete", "~/dd"))
    await v.put("d/e", dir=True)
    expect("children", _children(await v.get("d/e")), [])


@v2_case()
async def the_root_is_read_only(v: V2Talk) -> None:
    await v.refused(400, 107, "PUT", "/")
    await v.refused(400, 107, "DELETE", "/", recursive=True)


@v2_case()
async def in_order_keys_are_named_by_their_index(v: V2Talk) -> None:
    for number in (1, 2):
        await v.keys("POST", "q", value="x")
        expect("key", v.last.json()["node"]["key"], f"{v.directory}/q/{v.base + number:020}")
        expect("status", v.last.status, 201)


@v2_case()
async def no_value_on_success_leaves_the_nodes_out(v: V2Talk) -> None:
    expect("answer", await v.put("a", noValueOnSuccess=True), {"action": "set"})


@v2_case()
async def bad_fields_have_their_own_codes(v: V2Talk) -> None:
    bad: list[tuple[int, dict[str, Any]]] = [
        (201, {"prevValue": ""}),
        (202, {"ttl": "-1"}),
        (203, {"prevIndex": "x"}),
        (203, {"waitIndex": str(2**64)}),
        *((209, {name: "yes"}) for name in ("recursive", "dir", "quorum", "prevExist", "refresh")),
        (209, {"wait": True}),
        (211, {"refresh": True, "value": "x", "ttl": 1}),
        (212, {"refresh": True}),
    ]
    for code, fields in bad:
        await v.refused(400, code, "PUT", "a", **fields)
    expect("code", (await v.page(400, "GET", "keys/a?x=%zz"))["errorCode"], 210)


@v2_case(compared=False)
async def other_methods_and_paths_are_refused(v: V2Talk) -> None:
    await v.page(405, "PATCH", "keys/a")
    expect("methods", v.last.headers["allow"], "HEAD,GET,PUT,POST,DELETE")
    await v.page(404, "GET", "keysa")
    answer = await v.talk.http("GET", "/v2/keys/a/..//b?x=y")
    expect("location", answer.headers["location"], "/v2/keys/b?x=y")


@v2_case()
async def a_ttl_is_shown_and_goes_with_the_next_write(v: V2Talk) -> None:
    expect("node", (await v.put("a", ttl=900))["node"], _node("a", 1, value="", expiration=True))
    left = v.last.json()["node"]["ttl"]
    expect_that("ttl", 880 < left <= 900, "about 900", left)
    expect("node", (await v.put("a", ttl="", prevExist=True))["node"], _node("a", 2, 1, value=""))


@v2_case()
async def a_key_expires(v: V2Talk) -> None:
    old = (await v.put("a", "x", ttl=1))["node"]
    event = await v.watch("a", waitIndex=2)
    expect("event", await event(), {"action": "expire", "node": _node("a", 2, 1), "prevNode": old})
    await v.refused(404, 100, "GET", "a")


@v2_case()
async def a_directory_is_given_a_ttl_and_expires_whole(v: V2Talk) -> None:
    await v.put("d/a")
    event = await v.watch("d/a")
    expect("action", (await v.put("d", dir=True, prevExist=True, ttl=0)).get("action"), "update")
    expect("event", _told(await event()), ("expire", "~/d"))
    await v.refused(404, 100, "GET", "d/a")


@v2_case()
async def a_refresh_keeps_the_value_and_wakes_nobody(v: V2Talk) -> None:
    await v.refused(404, 100, "PUT", "a", refresh=True, ttl=900)
    await v.put("a", "x")
    live = await v.watch("a")
    answer = await v.put("a", refresh=True, ttl=900, prevExist=True)
    expect("node", answer["node"], _node("a", 2, 1, value="x", expiration=True))
    deleted = await v.keys("DELETE", "a")
    for event in (live, await v.watch("a", waitIndex=2)):
        expect("event", await event(), deleted)


@v2_case()
async def a_watch_gets_one_event_of_its_key(v: V2Talk) -> None:
    event = await v.watch("d")
    expect("index", int(v.last.headers["x-etcd-index"]), v.base)
    await v.put("d/below")
    await v.put("dd")
    deleted = await v.keys("DELETE", "d", recursive=True)
    expect("events", [await event(), await event()], [deleted, None])


@v2_case()
async def a_watch_begins_in_the_past_or_the_future(v: V2Talk) -> None:
    future = await v.watch("a", waitIndex=3)
    answers = [await v.put("a", value) for value in "xyz"]
    past = await v.watch("", waitIndex=2, recursive=True)
    expect("events", [await past(), await future()], answers[1:])


@v2_case()
async def a_stream_gets_everything_but_hidden_keys(v: V2Talk) -> None:
    event, inside = await v.watch("", recursive=True, stream=True), await v.watch("_h", recursive=True)
    first, hidden, last = [await v.put(key) for key in ("a", "_h/a", "b/c")]
    expect("events", [await event(), await event(), await inside()], [first, last, hidden])


@v2_case(timeout=180.0)
async def the_last_thousand_events_are_kept(v: V2Talk) -> None:
    for _ in range(1001):
        await v.put("a")
    cause = await v.refused(400, 401, "GET", "a", wait=True, waitIndex=1)
    expect("cause", cause, "the requested history has been cleared [2/1]")
    event = await v.watch("a", waitIndex=2)
    expect("node", (await event())["node"], _node("a", 2, value=""))


@v2_case(nodes=3)
async def every_member_has_a_write_for_quorum_reads_and_watches(v: V2Talk) -> None:
    for writer, reader in (("m1", "m2"), ("m2", "m3"), ("m3", "m1")):
        event = await v.watch(writer, via=reader)
        written = await v.put(writer, "x", via=writer)
        expect("node", (await v.get(writer, via=reader, quorum=True))["node"], written["node"])
        expect("event", await event(), written)
