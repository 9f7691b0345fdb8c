"""Records the files that a release's node writes, for tests/compat/test_node_files.py.

    python scripts/record_node_files.py CHECKOUT tests/compat/releases/COMMIT/node

CHECKOUT is the release, unpacked. `files.tar.xz` gets these samples, and `expected.json` what the release
itself answered about them, with its flags and HTTP routes:

    log/m1              a member that took no snapshot, killed
    snapshots/m1        a member with snapshots and entries after them, killed
    saved.db            `snapshot save` of that member
    cluster/m1..m3      three members, stopped; m3 caught up by a snapshot from the leader

Log segments are archived without their preallocated zeros, which `unpack` puts back. Members talk to each
other over Unix sockets with relative paths, so a recorded cluster starts on any machine.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from io import BytesIO
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from gauntlet.harness.tools.ports import PortPool

DEADLINE = 60.0  # seconds
CLUSTER = ("m1", "m2", "m3")
CLUSTER_VERSION = "3.7.0"
SNAPSHOTS = ("--snapshot-count=24", "--snapshot-catchup-entries=2")
CLIENT_ROUTES = (
    *("/version", "/health", "/health?exclude=NOSPACE", "/metrics", "/debug/vars", "/v3beta/kv/range"),
    *("/livez", "/livez/serializable_read", "/readyz", "/readyz/data_corruption", "/readyz/non_learner"),
    *("/readyz/serializable_read", "/readyz/linearizable_read"),
)
PEER_ROUTES = (
    *("/version", "/members", "/members/hashkv", "/members/promote/1", "/downgrade/enabled", "/leases"),
    *("/leases/internal", "/raft", "/raft/probing", "/raft/snapshot"),
)
_LIST_FLAGS = """
import json
from gauntlet.reference.server.flags import FLAGS
print(json.dumps({flag.name: [flag.variable, flag.default] for flag in FLAGS.values()}))
"""
_SIZE = "comment"  # the pax header that holds the length of a file with its trailing zeros
_ports = PortPool()


class RefusedError(Exception):
    """The member answered with an error."""


def _encoded(value: bytes) -> str:
    return b64encode(value).decode()


def _wait(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        with suppress(ConnectionError, RefusedError):
            if condition():
                return
        time.sleep(0.02)
    raise TimeoutError(f"waited {DEADLINE:g} s for a member")


def _environment(checkout: Path) -> dict[str, str]:
    if not (checkout / "reference" / "gauntlet").is_dir():  # the installed node would run in its place
        raise FileNotFoundError(f"{checkout} is not a checkout of Gauntlet")
    roots = [str(package.parent) for package in checkout.resolve().glob("*/gauntlet")]
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
    return inherited | {"PYTHONPATH": os.pathsep.join(roots)}


class Member:
    """A process of the node of `checkout`, on the data directory `folder/name`."""

    def __init__(self, checkout: Path, folder: Path, name: str, names: tuple[str, ...], *flags: str) -> None:
        self._port, self._peer_port, self._token = _ports.take(), _ports.take(), ""
        client = f"http://127.0.0.1:{self._port}"
        peers = {each: f"unix://localhost:{number}" for number, each in enumerate(names, 1)}
        command = [
            *(sys.executable, "-m", "gauntlet.reference.server.main", f"--name={name}", f"--data-dir={name}"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
            f"--listen-peer-urls={peers[name]},http://127.0.0.1:{self._peer_port}",
            f"--initial-advertise-peer-urls={peers[name]}",
            f"--initial-cluster={','.join(map('='.join, peers.items()))}",
            *("--heartbeat-interval=20", "--election-timeout=300", "--bcrypt-cost=4", "--log-level=error"),
        ]
        folder.mkdir(exist_ok=True)
        self.process = subprocess.Popen([*command, *flags], cwd=folder, env=_environment(checkout))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def serves(self) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError(f"the member exited with status {self.process.returncode}")
        return self._request(self._port, "/readyz")[0] == 200

    def _request(self, port: int, path: str, body: str | None = None) -> tuple[int, bytes]:
        with closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE)) as connection:
            headers = {"Authorization": self._token} if self._token else {}
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()

    def call(self, path: str, **fields: Any) -> Any:
        """One call through the JSON gateway. RefusedError."""
        status, body = self._request(self._port, f"/v3/{path}", json.dumps(fields, default=_encoded))
        if status != 200:
            raise RefusedError(json.loads(body)["message"])
        return json.loads(body)

    def log_in(self) -> None:
        self._token = self.call("auth/authenticate", name="root", password="root")["token"]  # noqa: S106

    def has_cluster_version(self) -> bool:
        return bool(json.loads(self._request(self._port, "/version")[1])["etcdcluster"] == CLUSTER_VERSION)

    def snapshot(self) -> bytes:
        _, body = self._request(self._port, "/v3/maintenance/snapshot", "{}")
        return b"".join(b64decode(json.loads(line)["result"]["blob"]) for line in body.splitlines())

    def routes(self) -> dict[str, int]:
        """The status of a GET of each."""
        sides = (("client", self._port, CLIENT_ROUTES), ("peer", self._peer_port, PEER_ROUTES))
        return {
            f"{side} {path}": self._request(port, path)[0] for side, port, paths in sides for path in paths
        }

    def members(self) -> list[list[Any]]:
        listed = self.call("cluster/member/list")["members"]
        return sorted(
            [each.get(field) for field in ("ID", "name", "peerURLs", "isLearner")] for each in listed
        )

    def content(self) -> dict[str, Any]:
        """Everything that a restore keeps. The hash covers all revisions since the compaction."""
        self.log_in()
        call, everything = self.call, {"key": b"\0", "range_end": b"\0"}
        now, hashed = call("kv/range", **everything), call("maintenance/hashkv")
        leases = [call("lease/timetolive", keys=True, **each) for each in call("lease/leases")["leases"]]
        return {
            "revision": int(now["header"]["revision"]),
            "keys": now["kvs"],
            "compacted": int(hashed["compact_revision"]),
            "oldest keys": call("kv/range", revision=hashed["compact_revision"], **everything)["kvs"],
            "hash": hashed["hash"],
            "leases": {each["ID"]: [each["grantedTTL"], sorted(each["keys"])] for each in leases},
            "auth revision": call("auth/status")["authRevision"],
            "users": {
                name: call("auth/user/get", name=name)["roles"] for name in call("auth/user/list")["users"]
            },
            "permissions": call("auth/role/get", role="reader")["perm"],
            "alarms": call("maintenance/alarm", action="GET")["alarms"],
        }


@contextmanager
def running(checkout: Path, folder: Path, names: tuple[str, ...], *flags: str) -> Iterator[list[Member]]:
    """A cluster that serves. Its members are killed at the end."""
    with ExitStack() as stack:
        members = [
            stack.enter_context(closing(Member(checkout, folder, name, names, *flags))) for name in names
        ]
        for member in members:
            _wait(member.serves)
        yield members


def _fill(member: Member) -> None:
    """Writes to every bucket. Deletions come last, so that the alarm is within a snapshot and keys still
    change after it."""
    call, random = member.call, Random(1)
    for user, role in (("root", "root"), ("alice", "reader")):
        call("auth/user/add", name=user, password=user)
        call("auth/role/add", name=role)
        call("auth/user/grant", user=user, role=role)
    call("auth/role/grant", name="reader", perm={"key": b"a", "range_end": b"l"})
    call("auth/enable")
    member.log_in()
    for lease in (1, 2):
        call("lease/grant", ID=lease, TTL=100_000 * lease)
        call("kv/put", key=b"leased/%d" % lease, lease=lease)
    for _ in range(8):
        call("kv/put", key=b"key/\xff%d" % random.randrange(3), value=random.randbytes(6))
    call("kv/compaction", revision=8, physical=True)
    doomed = [b"deleted/%d" % number for number in range(25)]
    call("kv/txn", success=[{"request_put": {"key": key, "value": key * 30}} for key in doomed])
    call("maintenance/alarm", action="ACTIVATE", memberID=1, alarm="NOSPACE")
    for key in doomed:
        call("kv/deleterange", key=key)
    call("lease/revoke", ID=2)


def _record_single(checkout: Path, folder: Path, *flags: str) -> tuple[dict[str, Any], bytes]:
    with running(checkout, folder, ("m1",), *flags) as (member,):
        learner = {"peerURLs": ["unix://localhost:9"], "isLearner": True}
        member.call("cluster/member/remove", ID=member.call("cluster/member/add", **learner)["member"]["ID"])
        member.call("cluster/member/add", peerURLs=["unix://localhost:8"], isLearner=True)
        _fill(member)
        expected = {"content": member.content(), "members": member.members(), "routes": member.routes()}
        return expected, member.snapshot()


def _record_cluster(checkout: Path, folder: Path) -> dict[str, Any]:
    with running(checkout, folder, CLUSTER, *SNAPSHOTS) as (first, second, third):
        third.close()
        _wait(first.serves)
        _fill(first)
        with closing(Member(checkout, folder, "m3", CLUSTER, *SNAPSHOTS)) as third:
            _wait(third.serves)
            # The leader sets the cluster's version once it has reached all members.
            _wait(lambda: all(member.has_cluster_version() for member in (first, second, third)))
            expected = {"content": third.content(), "members": third.members()}
            for member in (third, second, first):
                member.process.terminate()
                member.process.wait(DEADLINE)
    return expected


def record(checkout: Path, into: Path) -> None:
    """Runs the node of `checkout`, and writes `files.tar.xz` and `expected.json` into the folder `into`."""
    flags = subprocess.check_output([sys.executable, "-c", _LIST_FLAGS], env=_environment(checkout))
    expected = {"flags": json.loads(flags)}
    with TemporaryDirectory() as temporary:
        work = Path(temporary)
        expected["log"], _ = _record_single(checkout, work / "log")
        expected["snapshots"], saved = _record_single(checkout, work / "snapshots", *SNAPSHOTS)
        (work / "saved.db").write_bytes(saved)
        expected["cluster"] = _record_cluster(checkout, work / "cluster")
        into.mkdir(parents=True, exist_ok=True)
        with tarfile.open(into / "files.tar.xz", "w:xz") as archive:
            for path in sorted(filter(Path.is_file, work.rglob("*"))):
                data, entry = path.read_bytes().rstrip(b"\0"), tarfile.TarInfo(str(path.relative_to(work)))
                entry.size, entry.pax_headers = len(data), {_SIZE: str(path.stat().st_size)}
                archive.addfile(entry, BytesIO(data))
    lines = (f"{json.dumps(name)}: {json.dumps(value)}" for name, value in expected.items())
    (into / "expected.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


def unpack(recorded: Path, into: Path, longest: int = sys.maxsize) -> None:
    """Restores the files that `record` wrote into `recorded`. Zeros beyond `longest` bytes are left out."""
    with tarfile.open(recorded / "files.tar.xz") as archive:
        for entry in archive:
            path, source = into / entry.name, archive.extractfile(entry)
            assert source is not None
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(source.read())
            os.truncate(path, max(entry.size, min(longest, int(entry.pax_headers[_SIZE]))))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    record(Path(sys.argv[1]), Path(sys.argv[2]))
