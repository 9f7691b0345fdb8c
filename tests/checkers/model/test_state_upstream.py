"""Real etcd gets generated requests about alarms, members, users, roles and tokens, with restarts between.

Its history has no finding. And because the history is sequential, the model is exact: a response that is
replaced by a different one is found. `other_responses` has the exceptions.
"""

import asyncio
import json
import re
import socket
from collections import Counter
from contextlib import ExitStack, suppress
from copy import deepcopy
from itertools import count as numbers
from itertools import product
from random import Random
from urllib.request import ProxyHandler, build_opener

import pytest
import support
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages.plain import plain
from gauntlet.checkers.auth import refusals as auth
from gauntlet.checkers.cluster import refusals as cluster
from gauntlet.checkers.facts import Facts, MemberFacts
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import FAILED, judge_one
from gauntlet.checkers.responses.errors import CAUSES
from gauntlet.checkers.timeline.members import NOT_A_LEARNER
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.workloads.client import PATHS
from support.tiers import count

pytestmark = pytest.mark.integration

FLAGS = ("--bcrypt-cost=4", "--heartbeat-interval=10", "--election-timeout=50")
USERS, ROLES, KEYS, PASSWORDS = ("ann", "ben"), ("r", "s"), (b"a", b"b", b"c"), ("one", "two")
RESTART_EVERY = 90  # requests
NOBODY = 7  # the ID of no member
CHECKS = ("auth", "cluster", "responses")
ERRORS = {error.message.rpartition(": ")[2]: error for error in errors.KNOWN}
NO_SPACE = "database space exceeded"
MODELLED = {
    *(auth.NO_USER_NAME, auth.DENIED, auth.NOT_ENABLED, auth.LOGIN_FAILED, auth.USER_EXISTS, auth.NO_USER),
    *(auth.ROLE_EXISTS, auth.NO_ROLE, auth.NO_ROLE_NAME, auth.NO_ROOT_USER, auth.NO_ROOT_ROLE),
    *(auth.NO_PERMISSION, auth.INVALID_MANAGEMENT, auth.ROLE_NOT_GRANTED, auth.PERMISSION_NOT_GRANTED),
    *(cluster.NO_MEMBER, cluster.URLS_TAKEN, cluster.TOO_MANY_LEARNERS, NOT_A_LEARNER, NO_SPACE),
    cluster.BAD_TRANSFEREE,
}
"""The errors that the script provokes, and whose absence the model can prove."""


class Script:
    """One member, and one call at a time. Learners are added, and never started."""

    def __init__(self, folder, seed, urls):
        self.random, self.lines, self.faults = Random(seed), [], []
        self.now, self.number = RunClock().ns, numbers().__next__
        self.endpoint, flags = support.lone_member(folder)
        self.command = [support.etcd(), *flags, *FLAGS, "--log-level=fatal"]
        self.urls, self.urls_in_use = urls, set()
        self.tokens = {}  # by user: the last token and its number, whatever has happened to it since
        self.is_enabled = False
        self.learners, self.voter, self.last_restart = [NOBODY], 0, 0

    async def run(self, requests):
        try:
            await self.start()
            listed = await self.as_root("Cluster/MemberList", pb.MemberListRequest(linearizable=True))
            self.voter = listed.members[0].ID
            self.urls += listed.members[0].peerURLs
            self.urls_in_use.update(listed.members[0].peerURLs)
            self.last_restart = requests * 3 // 4
            while len(self.lines) < requests:
                if RESTART_EVERY * (len(self.faults) + 1) <= len(self.lines) < self.last_restart:
                    await self.restart()
                else:
                    await self.random.choice([self.administer] * 5 + [self.use] * 4 + [self.operate] * 2)()
        finally:
            await self.stop()

    async def start(self):
        self.process = await asyncio.create_subprocess_exec(*self.command)
        self.connection = EtcdClient(self.endpoint)
        await support.until(self.is_serving, "etcd to serve")

    def is_serving(self):
        assert self.process.returncode is None
        url = f"http://{self.endpoint}/health?exclude=NOSPACE"
        with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=30):
            return True
        return False

    async def stop(self):
        self.process.kill()
        await self.process.wait()
        await self.connection.close()

    async def restart(self):
        begun = self.now()
        await self.stop()
        await self.start()
        times = {"start_ns": begun, "end_ns": self.now()}
        self.faults.append({"name": "kill", "effects": ["restart"], "targets": ["m1"], **times})
        self.tokens = {user: token for user, token in self.tokens.items() if user == "root"}
        await self.as_root("Auth/AuthStatus", pb.AuthStatusRequest())  # which shows how far it is

    async def send(self, user, rpc, request):
        """Returns the response, or the text of the error."""
        token, number = self.tokens.get(user, (None, 0))
        self.connection.token = token
        line = {"id": self.number(), "client": 0, "member": "m1", "rpc": rpc}
        line |= {"request": plain(request), "call_ns": self.now()}
        if token:
            line |= {"user": user, "token": number}
        try:
            response = await self.connection.call(PATHS[rpc], request, timeout=30)
            line |= {"outcome": "ok", "response": plain(response)}
        except RpcError as error:
            response = error.message
            line |= outcome_of(error)
        self.lines.append(line | {"return_ns": self.now()})
        return response

    async def log_in(self, user, password):
        response = await self.send(
            "", "Auth/Authenticate", pb.AuthenticateRequest(name=user, password=password)
        )
        if not isinstance(response, str):
            self.tokens[user] = response.token, self.number()

    async def as_root(self, rpc, request):
        response = await self.send("root", rpc, request)
        if isinstance(response, str) and response.endswith((auth.INVALID_TOKEN, auth.NO_USER_NAME)):
            await self.log_in("root", "root")
            response = await self.send("root", rpc, request)
        return response

    async def as_anybody(self, rpc, request):
        if self.random.random() < 0.9:
            return await self.as_root(rpc, request)
        return await self.send(self.random.choice(("", *USERS)), rpc, request)

    def some_keys(self):
        key = self.random.choice(KEYS)
        return {"key": key, "range_end": self.random.choice((b"", b"", b"d", b"\0"))}

    async def administer(self):
        pick = self.random.choice
        user, role = pick((*USERS * 6, "root", "")), pick((*ROLES * 6, "root", ""))
        password = "root" if user == "root" else pick(PASSWORDS)
        # One end for each key: etcd keeps a replaced permission beside another with the same key.
        key = pick(KEYS)
        keys = {"key": key, "range_end": {b"a": b"", b"b": b"c", b"c": b"\0"}[key]}
        permission = pick([{"permType": pick((0, 1, 2)), **keys}] * 12 + [None])
        choices = [
            (3, "UserAdd", pb.AuthUserAddRequest(name=user, password=password)),
            (2, "UserAdd", pb.AuthUserAddRequest(name="root", password="root")),
            (1, "UserDelete", pb.AuthUserDeleteRequest(name=user)),
            (1, "UserChangePassword", pb.AuthUserChangePasswordRequest(name=user, password=password)),
            (4, "UserGrantRole", pb.AuthUserGrantRoleRequest(user=user, role=role)),
            (2, "UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
            (1, "UserRevokeRole", pb.AuthUserRevokeRoleRequest(name=user, role=role)),
            (3, "RoleAdd", pb.AuthRoleAddRequest(name=role)),
            (1, "RoleDelete", pb.AuthRoleDeleteRequest(role=role)),
            (5, "RoleGrantPermission", pb.AuthRoleGrantPermissionRequest(name=role, perm=permission)),
            (1, "RoleRevokePermission", pb.AuthRoleRevokePermissionRequest(role=role, **keys)),
            (3, "AuthEnable", pb.AuthEnableRequest()),
            (0.4, "AuthDisable", pb.AuthDisableRequest()),
            (1, "AuthStatus", pb.AuthStatusRequest()),
            (1, "UserList", pb.AuthUserListRequest()),
            (1, "RoleList", pb.AuthRoleListRequest()),
            (2, "UserGet", pb.AuthUserGetRequest(name=user)),
            (2, "RoleGet", pb.AuthRoleGetRequest(role=role)),
        ]
        ((_, method, request),) = self.random.choices(choices, [weight for weight, _, _ in choices])
        response = await self.as_anybody(f"Auth/{method}", request)
        if method in ("AuthEnable", "AuthDisable") and not isinstance(response, str):
            self.is_enabled = method == "AuthEnable"

    async def use(self):
        pick = self.random.choice
        user = pick((*USERS * 4, ""))
        for password in self.random.sample(PASSWORDS, 2):
            if user and user not in self.tokens and (self.is_enabled or self.random.random() < 0.1):
                await self.log_in(user, password)
        rpc, request = pick(
            [
                ("KV/Range", pb.RangeRequest(**self.some_keys(), serializable=pick((False, True)))),
                ("KV/Put", pb.PutRequest(key=pick(KEYS), prev_kv=pick((False, True)))),
                ("KV/DeleteRange", pb.DeleteRangeRequest(**self.some_keys())),
            ]
        )
        if auth.INVALID_TOKEN in str(await self.send(user, rpc, request)):
            del self.tokens[user]

    async def operate(self):
        pick = self.random.choice
        learner, urls = pick(self.learners[-3:]), [pick(self.urls)]
        new_urls = urls
        if len(self.lines) < self.last_restart:  # etcd 3.7 applies a refused update at its next restart
            new_urls = [pick(sorted(set(self.urls) - self.urls_in_use))]
        alarm = {"memberID": pick((1, 2)), "alarm": "NOSPACE"}
        choices = [
            ("Maintenance/Alarm", pb.AlarmRequest(action=pick(("ACTIVATE", *["DEACTIVATE"] * 3)), **alarm)),
            ("Maintenance/Alarm", pb.AlarmRequest(action="DEACTIVATE", **alarm)),
            ("Maintenance/Alarm", pb.AlarmRequest()),
            ("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=pick((learner, self.voter)))),
            ("Cluster/MemberList", pb.MemberListRequest(linearizable=pick((False, True)))),
            ("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=urls, isLearner=True)),
            ("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=urls, isLearner=True)),
            ("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=learner)),
            ("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=pick((NOBODY, self.voter)))),
            ("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=learner, peerURLs=new_urls)),
        ]
        rpc, request = pick(choices)
        response = await self.as_root(rpc, request)
        if members := getattr(response, "members", None):
            self.urls_in_use = {url for member in members for url in member.peerURLs}
        if rpc == "Cluster/MemberAdd" and not isinstance(response, str):
            self.learners.append(response.member.ID)


def outcome_of(error):
    status = {"code": error.code.name, "message": error.message}
    return {"outcome": "failed" if error.definite else "unknown", "error": status}


def findings(lines, faults):
    run = read(map(json.dumps, lines))
    run.direct, run.faults, run.flags = True, faults, FLAGS
    run.facts = Facts({"m1": MemberFacts()}, flags=FLAGS)
    results = [judge_one(name, run) for name in CHECKS]
    assert not [result.summary for result in results if FAILED in result.details]
    return [finding for result in results for finding in result.findings]


def record(folder, seed, requests):
    """The peer URLs of learners lead to ports that are bound here, and accept nothing."""
    with ExitStack() as stack:
        ports = [stack.enter_context(socket.socket()) for _ in range(3)]
        for port in ports:
            port.bind(("127.0.0.1", 0))
        script = Script(folder, seed, [f"http://127.0.0.1:{port.getsockname()[1]}" for port in ports])
        asyncio.run(script.run(requests))
    return script.lines, script.faults


def error_in(line):
    return line.get("error", {}).get("message", "").rpartition(": ")[2]


def other_lists(response):
    """Yields the response with one item less, one more, or one changed."""
    more = {
        "users": "cleo",
        "roles": "t",
        "perm": {"key": "z"},
        "alarms": {"memberID": 3, "alarm": "NOSPACE"},
        "members": {"ID": NOBODY + 1},
    }
    for name in more.keys() & response.keys():
        items = response[name]
        yield response | {name: items[1:]}
        yield response | {name: [*items, more[name]]}
    for place, member in enumerate(response.get("members", ())):
        for change in ({"peerURLs": ["http://other:1"]}, {"isLearner": not member.get("isLearner")}):
            changed = deepcopy(response)
            changed["members"][place] |= change
            yield changed
    for place, permission in enumerate(response.get("perm", ())):
        changed = deepcopy(response)
        changed["perm"][place]["permType"] = "READ" if "permType" in permission else "WRITE"
        yield changed


def other_responses(line):
    """Yields the line with each response that etcd cannot have given in place of its own."""
    rpc, error = line["rpc"], error_in(line)
    request = {name: value for name, value in line.items() if name not in ("response", "error")}
    if error == auth.INVALID_TOKEN:
        # A member may lose a token, so one that is still taken is wrong only if a request has ended it.
        if rpc.startswith("KV/"):
            yield request | {"outcome": "ok", "response": {}}
        return
    also_possible = {error}
    if (
        rpc == "Cluster/MemberAdd"
    ):  # the same URLs in the same second give the same ID, which may be a removed one
        also_possible |= {
            cluster.NO_MEMBER,
            *(MODELLED if error in (cluster.NO_MEMBER, cluster.ID_TAKEN) else ()),
        }
    elif error == NO_SPACE:  # etcd tests this before the caller's rights
        also_possible |= {auth.NO_USER_NAME, auth.DENIED}
    for other in sorted(MODELLED - also_possible):
        yield request | outcome_of(ERRORS[other])
    if error and not rpc.startswith("Cluster/"):
        yield request | {"outcome": "ok", "response": {}}
    elif not error and line["request"].get("role") != "root":
        yield from (line | {"response": response} for response in other_lists(line["response"]))
        if rpc == "Auth/AuthStatus":
            yield line | {"response": {"enabled": not line["response"].get("enabled")}}


def compare(folder, seed, requests, replacements):
    """Returns how often each RPC succeeded, each error came, and a replaced response was found."""
    lines, faults = record(folder, seed, requests)
    assert not findings(lines, faults), f"seed {seed}"
    seen = Counter(error_in(line) or line["rpc"] for line in lines) + Counter(restarts=len(faults))
    random, missed = Random(seed), []
    for place in random.sample(range(1, len(lines)), replacements):
        others = list(other_responses(lines[place]))
        successes = [other for other in others if other["outcome"] == "ok"]
        if not others:
            continue
        # Most errors belong to other RPCs, and are easy to find.
        related = [other for other in others if re.match(CAUSES.get(error_in(other), [""])[0], other["rpc"])]
        other = random.choice(random.choice([others, related or others, successes or others]))
        if findings([*lines[:place], other], faults):
            seen["replaced responses"] += 1
        else:
            missed.append((lines[place], other))
    assert not missed, f"seed {seed}"
    return seen


def test_a_few_hundred_requests(tmp_path):
    seen = compare(tmp_path, 0, 400, 40)
    assert seen["restarts"] == 3
    assert len(seen.keys() & MODELLED) >= 12


async def read_all_ranges(script):
    """Gives ann several sets of permissions in turn, and lets her read every range, inverted ones too."""
    keys = [bytes([letter]) for letter in b"abcdef"]
    ends = [b"", b"\0", *keys]
    try:
        await script.start()
        for user in ("root", "ann"):
            await script.as_root("Auth/UserAdd", pb.AuthUserAddRequest(name=user, password=user))
        await script.as_root("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
        await script.as_root("Auth/AuthEnable", pb.AuthEnableRequest())
        await script.log_in("ann", "ann")
        for _ in range(12):
            await script.as_root("Auth/RoleAdd", pb.AuthRoleAddRequest(name="r"))
            await script.as_root("Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="ann", role="r"))
            for key in script.random.sample(keys, 4):
                permission = {"key": key, "range_end": script.random.choice([b"", b"", *ends])}
                grant = pb.AuthRoleGrantPermissionRequest(name="r", perm=permission)
                await script.as_root("Auth/RoleGrantPermission", grant)
            for key, end in product(keys, ends):
                await script.send("ann", "KV/Range", pb.RangeRequest(key=key, range_end=end))
            await script.as_root("Auth/RoleDelete", pb.AuthRoleDeleteRequest(role="r"))
    finally:
        await script.stop()


def test_every_range_against_generated_permissions(tmp_path, monkeypatch):
    script = Script(tmp_path, 0, [])
    asyncio.run(read_all_ranges(script))
    assert not findings(script.lines, [])
    # etcd does need the allowance for inverted ranges.
    monkeypatch.setattr("gauntlet.checkers.auth.rights.may_be_overlooked", lambda *_: False)
    assert {finding["code"] for finding in findings(script.lines, [])} == {"false-permission-denied"}


@pytest.mark.nightly
def test_many_requests(tmp_path):
    seen = Counter()
    for seed in range(1, 1 + count(nightly=20, campaign=200)):
        seen += compare(tmp_path / str(seed), seed, 1000, 30)
    print(*(f"{times:6} {what}" for what, times in seen.most_common()), sep="\n")
    assert seen.keys() >= {*MODELLED, auth.INVALID_TOKEN}
