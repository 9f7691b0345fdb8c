"""What goes wrong with deployed clusters has its cause in the last line."""

import os
import shutil
import signal

import pytest
from support import wait_until
from support.hosts import MEMBERS, NEEDS, OPERATOR, SPARE, Hosts
from support.needs import need

pytestmark = [pytest.mark.nightly, pytest.mark.needs(*NEEDS, "etcd")]


def ctl(hosts, n, *arguments):
    done = hosts.ctl(n, *arguments)
    assert done.returncode == 0, done.stdout
    return done.stdout


def restore(hosts, n, snapshot, members=MEMBERS):
    shutil.rmtree(hosts.data(n))
    done = hosts.run(
        *(need("etcd").with_name("etcdutl"), "snapshot", "restore", snapshot, f"--name=cp{n}"),
        f"--data-dir={hosts.data(n)}",
        "--initial-cluster=" + ",".join(f"cp{peer}={hosts.peer_url(peer)}" for peer in members),
        f"--initial-advertise-peer-urls={hosts.peer_url(n)}",
    )
    assert done.returncode == 0, done.stdout


def restore_all(hosts, snapshots, apart=False):
    ctl(hosts, 1, "put", "/a", "1")
    ctl(hosts, 1, "snapshot", "save", "old.db")
    for number in range(5):
        ctl(hosts, 1, "put", f"/a{number}", "1")
    ctl(hosts, 1, "snapshot", "save", "new.db")
    for n in MEMBERS:
        hosts.stop(n)
    for n, snapshot in zip(MEMBERS, snapshots, strict=True):
        restore(hosts, n, snapshot, [n] if apart else MEMBERS)
        hosts.start(n)
    hosts.wait_until_serving()


def become_the_prefix_user(hosts, prefix):
    for words in (
        *("user add root:root-password", "user grant-role root root", "user add g:g-password", "role add g"),
        *(f"role grant-permission g readwrite --prefix {prefix}", "user grant-role g g", "auth enable"),
    ):
        ctl(hosts, 1, *words.split())
    return {"ETCDCTL_USER": "g:g-password"}


def assert_refused_at_once(run, *words):
    assert run.code == 3, run.output
    assert "waiting up to" not in run.output
    for word in words:
        assert word in run.last


def test_certificates(hosts, validate):
    expired = hosts.certificate("old", days=-1).environment
    assert_refused_at_once(validate(hosts, env=expired), "client certificate, which expired")
    hosts.balancer()
    run = validate(hosts, target=f"endpoints:{hosts.url(OPERATOR)}")
    assert_refused_at_once(run, f"not valid for the name {hosts.address(OPERATOR)}")
    hosts.start(2, *hosts.certificate("expired", [hosts.address(2)], days=-1).server_flags)
    assert "m2 at 10.77.0.2:2379 has a certificate that has expired" in validate(hosts).last


def test_a_learner(tmp_path, validate):
    with Hosts(tmp_path, spare=True) as hosts:
        add = ("member", "add", "cp4", "--learner", "--peer-urls", hosts.peer_url(SPARE))
        wait_until(lambda: hosts.ctl(1, *add).returncode == 0, "the cluster to take a learner")
        hosts.start(SPARE)
        wait_until(lambda: hosts.ctl(SPARE, "endpoint", "status").returncode == 0, "the learner")
        listed = validate(hosts, target=f"{hosts.target},{hosts.url(SPARE)}")
        left_out = validate(hosts)
    assert_refused_at_once(listed, "m4 at 10.77.0.4:2379 is a learner")
    assert left_out.code == 0, left_out.output
    assert left_out.last.endswith("not examined: cp4")


@pytest.mark.parametrize(("state", "said"), [("dead", "refuses connections"), ("frozen", "may be frozen")])
def test_a_member_that_is_down_is_named_at_once_and_waited_for(hosts, state, said):
    if state == "dead":
        hosts.stop(3)
    else:
        os.kill(hosts.pid(3), signal.SIGSTOP)
    gauntlet = hosts.start_gauntlet(
        "run", "--target", hosts.target, "--duration=1", "--faults=none", "--rate=100", "--workload=register"
    )
    waiting = next(line for line in gauntlet.stdout if line.startswith("waiting up to"))
    assert "m3 at 10.77.0.3:2379" in waiting
    assert said in waiting
    hosts.start(3)
    output, _ = gauntlet.communicate(timeout=120)
    assert gauntlet.returncode == 0, output


def test_one_member_from_an_older_snapshot(hosts, validate):
    restore_all(hosts, ["new.db", "new.db", "old.db"])
    run = validate(hosts)
    assert run.code == 1
    assert "cp3 is at revision 2, but cp1 is at revision 7" in run.last
    assert "nothing was written" in run.last


def test_three_clusters_get_no_key(hosts, validate):
    restore_all(hosts, ["new.db"] * 3, apart=True)
    for target in (hosts.target, f"endpoints:{hosts.balancer()}"):
        assert_refused_at_once(validate(hosts, target=target), "belong to 3 clusters")
        cleanup = hosts.gauntlet("cleanup", "--target", target)
        assert (cleanup.returncode, "belong to 3 clusters" in cleanup.stdout) == (3, True)
    assert [ctl(hosts, n, "get", "--prefix", "/gauntlet") for n in MEMBERS] == ["", "", ""]


def test_members_that_were_each_forced_to_be_a_new_cluster(hosts, validate):
    for n in MEMBERS:
        hosts.stop(n)
    for n in MEMBERS:
        hosts.start(n, "--force-new-cluster")
    hosts.wait_until_serving()
    assert_refused_at_once(validate(hosts), "separate clusters with one cluster ID")


def test_the_alarm_nospace_is_named_also_once_there_is_space(tmp_path, validate):
    with Hosts(tmp_path, flags=["--quota-backend-bytes=1000000"]) as hosts:
        wait_until(lambda: hosts.ctl(1, "put", "/big", "x" * 100_000).returncode != 0, "the quota")
        assert_refused_at_once(validate(hosts), "NOSPACE", "alarm disarm")
        for n in MEMBERS:
            hosts.start(n, "--quota-backend-bytes=1000000000")
        hosts.wait_until_serving()
        assert_refused_at_once(validate(hosts), "NOSPACE", "alarm disarm")


def test_a_forbidden_prefix(hosts, validate):
    run = validate(hosts, env=become_the_prefix_user(hosts, "/other/"))
    assert_refused_at_once(run, "cannot use the keys below /gauntlet/")


def test_a_diverged_value_in_every_way_to_connect(hosts, validate):
    ctl(hosts, 3, "put", "/registry/a", "A" * 24)
    database = hosts.data(3) / "member" / "snap" / "db"
    wait_until(lambda: b"A" * 24 in database.read_bytes(), "the value to be stored")
    ctl(hosts, 3, "put", "/registry/b", "C" * 24)
    wait_until(lambda: b"C" * 24 in database.read_bytes(), "the next commit")
    hosts.stop(3)
    database.write_bytes(database.read_bytes().replace(b"A" * 24, b"B" * 24))
    hosts.start(3)
    hosts.wait_until_serving()

    direct, balanced = validate(hosts), validate(hosts, target=f"endpoints:{hosts.balancer()}")
    assert (direct.code, balanced.code) == (1, 1)
    assert "the keys of cp3 differ" in direct.last
    assert "the keys of cp3 differ" in balanced.last

    alone = validate(hosts, target=f"endpoints:{hosts.url(1)}")
    assert "no members were compared" in alone.last
    assert all(hosts.url(n) in alone.output for n in MEMBERS)

    limited = validate(hosts, env=become_the_prefix_user(hosts, "/gauntlet/"))
    assert limited.last.endswith(
        "members were compared only by the run's keys, because HashKV needs the role root"
    )
