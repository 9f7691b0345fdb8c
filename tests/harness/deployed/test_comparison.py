"""`gauntlet examine`, and runs, on members of real etcd that differ in each kind of state."""

import asyncio
import json
import os
import subprocess
import sys

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.records.external_cluster_status import Comparison, Difference, State
from gauntlet.harness.targets.external.examination.compare_members import compare_state
from gauntlet.harness.targets.external.examination.replicated_state_reader import ENABLED
from gauntlet.harness.targets.member_parts import NewCluster
from gauntlet.harness.testing import ClusterUnderTest, Settings
from support import wait_until
from support.needs import need

ROOT = "root:example"
# What m3 misses, as a command of etcdctl. The keys and the member lists are changed in its file instead.
MISSED = [
    (State.KEYS, ""),
    (State.MEMBERS, ""),
    (State.REVISION, "put canary-key 3"),
    (State.COMPACTION, "compact 3 --physical"),
    (State.LEASES, "lease grant 3600"),
    (State.LEASES, "lease revoke {lease}"),
    (State.ALARMS, ""),
    (State.AUTHENTICATION, "auth enable"),
    (State.AUTH_REVISION, "user passwd canary-user --interactive=false"),
    (State.USERS, "user delete canary-user"),
    (State.USERS, "user grant-role canary-user canary-role"),
    (State.ROLES, "role add canary-other"),
    (State.ROLES, "role grant-permission canary-role read canary-key"),
]


class Deployment:
    def __init__(self, running, folder):
        self.running, self.folder, self.members = running, folder, running.target.members
        self.target = "endpoints:" + ",".join(running.direct_endpoints.values())

    def ctl(self, words, member="m1"):
        command = [need("etcd").with_name("etcdctl"), f"--endpoints={self.members[member].direct}"]
        command += [f"--user={ROOT}", "--command-timeout=30s", "--dial-timeout=30s", *words.split()]
        return subprocess.check_output(command, cwd=self.folder, input="new\n", text=True)

    def gauntlet(self, *words, user=ROOT):
        command = [sys.executable, "-m", "gauntlet.harness", *words, f"--target={self.target}"]
        environment = os.environ | {"ETCDCTL_USER": user}
        return subprocess.run(
            command, cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )

    def revisions(self):
        statuses = (json.loads(self.ctl("endpoint status -w json", member)) for member in self.members)
        return [status[0]["Status"]["header"]["revision"] for status in statuses]

    def fill(self):
        for words in ("put canary-key canary-old", "put canary-key canary-value", "role add canary-role"):
            self.ctl(words)
        for words in ("user add canary-user:1", f"user add {ROOT}", "user grant-role root root"):
            self.ctl(words)
        return self.ctl("lease grant 3600").split()[1]

    async def restore(self, snapshots):
        new = NewCluster(self.members["m1"].plan.initial_cluster, "restored")
        for member, snapshot in zip(self.members.values(), snapshots, strict=True):
            await member.kill()
            await member.disk.unpack(self.folder / snapshot, new, self.folder / member.name)
            await member.disk.replace_data(new, self.folder / member.name)
        for member in self.members.values():
            await member.restart()
        await self.running.target.wait_healthy(60)

    async def edit(self, old, new):
        member = self.members["m3"]
        await member.terminate()
        database = member.plan.data / "member" / "snap" / "db"
        database.write_bytes(database.read_bytes().replace(old, new))
        await member.restart()
        await self.running.target.wait_healthy(60)

    async def ask(self, question, member="m1"):
        async with self.running.target.connect(self.members[member].direct, 30) as client:
            return await question(client)


@pytest.fixture
def deployed(tmp_path):
    flags = ["--bcrypt-cost=4", "m3:--snapshot-count=1"]  # so that m3's log does not repair its file
    settings = Settings.of({"target": f"etcd:{need('etcd')}", "faults": "none", "flags": flags, "seed": 1})
    with ClusterUnderTest(settings, tmp_path) as running:
        yield Deployment(running, tmp_path)


def test_every_kind_of_state_has_a_case():
    assert {state for state, _ in MISSED} == set(State)


@pytest.mark.parametrize(
    ("state", "missed"),
    [
        pytest.param(*case, marks=pytest.mark.integration if "grant 3600" in case[1] else pytest.mark.nightly)
        for case in MISSED
    ],
)
def test_a_member_that_differs_is_named_and_a_run_writes_nothing(deployed, state, missed):
    lease, call = deployed.fill(), deployed.running.call
    if state is State.KEYS:
        call(deployed.edit(b"canary-value", b"canary-wrong"))
    elif state is State.MEMBERS:
        call(deployed.edit(b'"name":"m2"', b'"name":"m9"'))
    else:
        deployed.ctl("snapshot save before.db")
        if state is State.ALARMS:
            call(deployed.ask(lambda client: client.alarm(pb.AlarmRequest.ACTIVATE, pb.NOSPACE, 1)))
        else:
            deployed.ctl(missed.format(lease=lease))
        deployed.ctl("snapshot save after.db")
        call(deployed.restore(["after.db", "after.db", "before.db"]))
    revisions = deployed.revisions()

    examined = deployed.gauntlet("examine", "--json")
    differences = json.loads(examined.stdout)["comparison"]["differences"]
    assert state in [difference["state"] for difference in differences], examined.stdout
    assert {name for difference in differences for name in difference["members"]} == {"m3"}
    run = deployed.gauntlet("run", "--faults=none", "--duration=1", "--out=run")
    assert (examined.returncode, run.returncode) == (1, 1), run.stderr
    assert "nothing was written; remove m3" in run.stdout
    assert deployed.revisions() == revisions
    saved = (path.read_text() for path in (deployed.folder / "run").rglob("*.*"))
    assert "canary" not in "".join([examined.stdout, run.stdout, run.stderr, *saved])


@pytest.mark.nightly
def test_examine_changes_no_state_and_says_what_it_cannot_see(deployed):
    def hashes():
        """Of every bucket of each database, apart from its position in the log."""
        path = "/etcdserverpb.Maintenance/Hash"

        async def ask(client):
            await client.authenticate(*ROOT.split(":"))
            response = await client.call(path, pb.HashRequest())
            return response.hash, response.header.revision

        return [deployed.running.call(deployed.ask(ask, member)) for member in deployed.members]

    deployed.fill()
    deployed.ctl("auth enable")
    before, examined = hashes(), deployed.gauntlet("examine")
    assert (examined.returncode, hashes()) == (0, before)
    assert "VALID: 3 members agree" in examined.stdout
    assert "no fix known" in examined.stdout
    assert (
        "users, roles, keys (the user needs the role root)"
        in deployed.gauntlet("examine", user="canary-user:1").stdout
    )
    assert [deployed.gauntlet("examine", user=user).returncode for user in ("root:wrong", "")] == [3, 3]

    deployed.running.call(deployed.members["m3"].kill())
    wait_until(lambda: deployed.running.call(deployed.members["m1"].is_healthy()), "a leader")
    examined = deployed.gauntlet("examine")
    assert (examined.returncode, "the cluster can lose none" in examined.stdout) == (2, True)
    deployed.running.call(deployed.members["m2"].kill())
    examined = deployed.gauntlet("examine")
    assert (examined.returncode, "has no leader" in examined.stdout) == (2, True), examined.stderr


@pytest.mark.parametrize(
    ("voters", "compared", "differ", "remedy"),
    [
        (3, 3, "c", "remove c"),
        (5, 4, "c", "remove c"),
        (3, 2, "ac", "examine all"),
        (5, 3, "c", "examine all"),
        (3, 3, "abc", "no majority"),
    ],
)
def test_a_remedy_trusts_only_a_majority_of_all_voters(voters, compared, differ, remedy):
    found = Comparison(list(range(compared)), [Difference(State.KEYS, tuple(differ), "")], voters=voters)
    assert found.remedy.startswith(remedy)


class Flapping:
    """A member of a healthy cluster, in which one item comes and goes, and the revisions rise."""

    def __init__(self, member_id, period, behind=0):
        self.name, self.member_id, self._period, self._behind = f"m{member_id}", member_id, period, behind

    async def require_root(self):
        pass

    async def read(self, state, _suspects):
        await asyncio.sleep(self._period * self.member_id)
        turn = int(asyncio.get_running_loop().time() / self._period)
        if state in (State.REVISION, State.AUTH_REVISION):
            return {state: turn - self._behind}
        return {ENABLED: True} if state is State.AUTHENTICATION else dict.fromkeys(range(turn % 2), True)


def test_only_a_difference_that_lasts_counts(tmp_path):
    async def differences(period, behind=0):
        found = await compare_state([Flapping(1, period), Flapping(2, period, behind), Flapping(3, period)])
        return {(difference.state, *difference.members) for difference in found.differences}

    with ClusterUnderTest(
        Settings.of({"target": "simulated", "nodes": 1, "seed": 1}), tmp_path
    ) as in_simulated_time:
        for milliseconds in range(1, 300, 3):
            assert not in_simulated_time.call(differences(milliseconds / 1000))
        assert in_simulated_time.call(differences(0.01, behind=100)) == {
            (State.REVISION, "m2"),
            (State.AUTH_REVISION, "m2"),
        }


class Rotating(Flapping):
    """A member at a distance, in a healthy cluster where 20 names come and go in turn."""

    def __init__(self, member_id, period, round_trip):
        super().__init__(member_id, period)
        self._round_trip = round_trip

    async def read(self, state, _suspects):
        if state is not State.USERS:
            return {ENABLED: True}
        await asyncio.sleep(self._round_trip / 2)
        turn = int(20 * asyncio.get_running_loop().time() / self._period)
        await asyncio.sleep(self._round_trip / 2)
        return {(turn + offset) % 20: True for offset in range(10)}


@pytest.mark.parametrize("round_trips", [(0.002, 0.4, 0.002), (0.4, 0.8, 0.4)])
def test_readings_do_not_fall_into_step_with_periodic_changes(tmp_path, round_trips):
    with ClusterUnderTest(
        Settings.of({"target": "simulated", "nodes": 1, "seed": 1}), tmp_path
    ) as in_simulated_time:
        for milliseconds in range(200, 1400, 10):
            members = [Rotating(id, milliseconds / 1000, far) for id, far in enumerate(round_trips, 1)]
            assert not in_simulated_time.call(compare_state(members)).differences, milliseconds
