"""Conformance cases for the v2 API's /v2/members, /v2/stats and /v2/auth."""

from __future__ import annotations

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.expect import expect, expect_that
from gauntlet.harness.conformance.v2_client import V2Talk, v2_case


@v2_case(compared=False)
async def members_are_those_of_v3(v: V2Talk) -> None:
    (member,) = (await v.talk.call(pb.MemberListRequest())).members
    urls = {"peerURLs": list(member.peerURLs), "clientURLs": list(member.clientURLs)}
    shown = {"id": f"{member.ID:x}", "name": member.name, **urls}
    expect("members", await v.page(200, "GET", "members"), {"members": [shown]})
    expect("leader", await v.page(200, "GET", "members/leader"), shown)
    expect("machines", await v.page(200, "GET", "machines"), ", ".join(member.clientURLs))


@v2_case()
async def bad_changes_of_members_are_refused(v: V2Talk) -> None:
    await v.page(404, "GET", "members/other")
    await v.page(415, "POST", "members")
    await v.page(400, "POST", "members", {"peerURLs": ["ftp://127.0.0.1:0"]})
    await v.page(400, "POST", "members", {"peerURLs": []})
    await v.page(405, "DELETE", "members")
    await v.page(404, "DELETE", "members/abc")
    await v.page(404, "PUT", "members/abc", {"peerURLs": ["http://127.0.0.1:0"]})


@v2_case(fresh=True, compared=False)
async def members_are_updated_removed_and_added(v: V2Talk) -> None:
    learner = await v.talk.call(pb.MemberAddRequest(peerURLs=["http://127.0.0.1:0"], isLearner=True))
    path, urls = f"members/{learner.member.ID:x}", {"peerURLs": ["http://127.0.0.2:0"]}
    await v.page(204, "PUT", path, urls)
    await v.page(409, "PUT", "members/" + (await v.page(200, "GET", "members/leader"))["id"], urls)
    await v.page(204, "DELETE", path)
    await v.page(410, "DELETE", path)
    added = await v.page(201, "POST", "members", urls)
    expect("member", added, {"id": added["id"], "name": "", "clientURLs": [], **urls})


@v2_case(compared=False)
async def the_store_counts_requests_and_watchers(v: V2Talk) -> None:
    event = await v.watch("a")
    before = await v.page(200, "GET", "stats/store")
    expect_that("watchers", before["watchers"] > 0, "at least one", before)
    await v.put("a")
    await event()
    await v.refused(412, 101, "PUT", "a", prevValue="x")
    after = await v.page(200, "GET", "stats/store")
    expect("counts", [after[name] - before[name] for name in ("setsSuccess", "compareAndSwapFail")], [1, 1])
    expect("number of counters", len(after), 16)


@v2_case(nodes=3, compared=False)
async def members_tell_of_themselves_and_the_leader_of_its_followers(v: V2Talk) -> None:
    for name in v.talk.place.addresses:
        await v.put("a", via=name)
        leader = await v.page(200, "GET", "members/leader", via=name)
        own, leads = await v.page(200, "GET", "stats/self", via=name), name == leader["name"]
        expected = name, "StateLeader" if leads else "StateFollower", leader["id"]
        expect("member", (own["name"], own["state"], own["leaderInfo"]["leader"]), expected)
        appends = own["sendAppendRequestCnt" if leads else "recvAppendRequestCnt"]
        expect_that("appends", appends > 0, "some", own)
        page = await v.page(200 if leads else 403, "GET", "stats/leader", via=name)
        if leads:
            expect(
                "followers", [list(each) for each in page["followers"].values()], [["latency", "counts"]] * 2
            )


@v2_case()
async def roles_are_made_changed_and_deleted(v: V2Talk) -> None:
    path, some = "auth/roles/r", {"kv": {"read": ["/b", "/a*"]}}
    await v.page(404, "PUT", path, {"role": "r", "grant": some})
    await v.page(400, "PUT", path, {"role": "other"})
    await v.page(400, "PUT", path, {"role": "r", "grant": 1})
    for status in (201, 409):
        await v.page(status, "PUT", path, {"role": "r"})
    for status in (200, 409):
        await v.page(status, "PUT", path, {"role": "r", "grant": some})
    role = {"role": "r", "permissions": {"kv": {"read": ["/a*", "/b"], "write": []}}}
    expect("role", (await v.page(200, "GET", "auth/roles"))["roles"][0], role)
    for status in (200, 400):
        await v.page(status, "PUT", path, {"role": "r", "revoke": some})
    for status in (200, 404):
        await v.page(status, "GET", path)
        await v.page(status, "DELETE", path)
    await v.page(403, "DELETE", "auth/roles/root")


@v2_case()
async def users_are_made_changed_and_deleted(v: V2Talk) -> None:
    path = "auth/users/u"
    expect("users", await v.page(200, "GET", "auth/users"), {"users": None})
    await v.page(400, "PUT", path, {"user": "u"})
    made = await v.page(201, "PUT", path, {"user": "u", "password": "p"})
    expect("user", made, {"user": "u", "roles": None})
    for status in (200, 409):
        await v.page(status, "PUT", path, {"user": "u", "grant": ["root"]})
    root = await v.page(200, "GET", "auth/roles/root")
    expect("users", await v.page(200, "GET", "auth/users"), {"users": [{"user": "u", "roles": [root]}]})
    for status in (200, 409):
        await v.page(status, "PUT", path, {"user": "u", "revoke": ["root"]})
    for status in (200, 404):
        await v.page(status, "GET", path)
        await v.page(status, "DELETE", path)


@v2_case(fresh=True, compared=False, timeout=60.0)
async def authentication_gives_each_what_its_roles_allow(v: V2Talk) -> None:
    await v.page(409, "PUT", "auth/enable")
    await v.page(201, "PUT", "auth/users/root", {"user": "root", "password": "p"})
    rights = {"kv": {"read": ["/one"], "write": ["/own/*"]}}
    await v.page(201, "PUT", "auth/roles/r", {"role": "r", "permissions": rights})
    await v.page(200, "PUT", "auth/users/u", {"user": "u", "password": "q", "roles": ["r"]})
    await v.page(200, "PUT", "auth/enable")
    expect("switch", await v.page(200, "GET", "auth/enable"), {"enabled": True})
    await v.page(201, "PUT", "keys/one")  # as a guest
    for method, path in (("GET", "auth/users"), ("DELETE", "auth/enable"), ("DELETE", "members/abc")):
        await v.page(401, method, path)
    v.user = "root:p"
    await v.page(403, "DELETE", "auth/users/root")
    await v.page(200, "DELETE", "auth/roles/guest")
    v.user = "u:q"
    await v.page(200, "GET", "keys/one")
    await v.page(201, "PUT", "keys/own/a")
    await v.refused(401, 110, "GET", "/one", recursive=True)
    await v.refused(401, 110, "PUT", "/one")
    for user in ("u:wrong", "nobody:q", ""):
        v.user = user
        await v.refused(401, 110, "GET", "/one")
    v.user = "root:p"
    await v.page(200, "DELETE", "auth/enable")
    v.user = ""
    await v.page(200, "GET", "keys/one")
