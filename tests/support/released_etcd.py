"""Members of released versions of etcd, the data directories that they leave, and the tools that came with
them."""

from __future__ import annotations

import shutil
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import pytest
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.tools.build_upstream_programs import find_go, install
from gauntlet.harness.tools.cache import ToolError, cached

from support import DEADLINE, REFERENCE, free_port

TOKEN = "files"


@dataclass(frozen=True)
class Etcd:
    """A release: its programs, and a data directory that a member of it left. `peer` is that member's URL."""

    version: str
    programs: Path
    data: Path
    peer: str

    @property
    def db(self) -> Path:
        return self.data / "member" / "snap" / "db"

    def utl(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / "etcdutl"), *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)

    def start(self, data: Path, *options: str) -> Member:
        return Member([str(self.programs / "etcd")], self.peer, data, options)

    def start_ours(self, data: Path, *options: str) -> Member:
        """The reference node in its place."""
        return Member(REFERENCE, self.peer, data, options)

    def copy(self, folder: Path) -> Path:
        """The data directory, for a test to do with as it likes."""
        return Path(shutil.copytree(self.data, folder / "copy", copy_function=shutil.copyfile))


class Member:
    """A member; a context that ends it by the signal `how`."""

    def __init__(
        self,
        program: Sequence[str],
        peer: str,
        data: Path,
        options: Sequence[str],
        *,
        name: str = "m",
        cluster: str = "",
    ) -> None:
        """`cluster` as for --initial-cluster; alone if not given."""
        self.how = signal.SIGTERM
        client = f"127.0.0.1:{free_port()}"
        self.endpoint = client
        self._log = data.with_name(data.name + ".log")
        with self._log.open("ab") as log:
            self._process = subprocess.Popen(
                [
                    *(*program, "--name", name, "--data-dir", str(data)),
                    *("--listen-client-urls", f"http://{client}"),
                    *("--advertise-client-urls", f"http://{client}"),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                    *(
                        "--initial-cluster",
                        cluster or f"m={peer}",
                        "--initial-cluster-token",
                        TOKEN,
                        *options,
                    ),
                ],
                stdout=log,
                stderr=log,
            )
        self._channel = grpc.insecure_channel(client)

    def __enter__(self) -> Member:
        try:
            grpc.channel_ready_future(self._channel).result(timeout=DEADLINE)
        except grpc.FutureTimeoutError:
            self.__exit__()
            pytest.fail(self._log.read_text()[-3000:])
        return self

    def __exit__(self, *_error: object) -> None:
        self._channel.close()
        self._process.send_signal(self.how)
        self._process.wait(timeout=DEADLINE)

    def call(self, method: str, request: Any, answer: type[Any]) -> Any:
        path = f"/etcdserverpb.{method}"
        ask = self._channel.unary_unary(path, type(request).SerializeToString, answer.FromString)
        return ask(request, timeout=DEADLINE)

    def hash_kv(self) -> pb.HashKVResponse:
        return self.call("Maintenance/HashKV", pb.HashKVRequest(), pb.HashKVResponse)

    def everything(self) -> dict[bytes, bytes]:
        request = pb.RangeRequest(key=b"\0", range_end=b"\0")
        return {kv.key: kv.value for kv in self.call("KV/Range", request, pb.RangeResponse).kvs}


def built(tool: str, version: str, program: str) -> Path:
    """A program of the cache, built if it is not there; without Go the test is skipped."""
    if cached(tool, version, program) is None:
        try:
            find_go(f"{tool} {version}")
        except ToolError as error:
            pytest.skip(str(error))
        install(f"{tool}@{version}", print)
    path = cached(tool, version, program)
    assert path is not None
    return path


def upstream(tool: str, version: str, program: str, *arguments: object) -> tuple[int, str]:
    """Exit code and stdout of a program that is `built`."""
    command = [str(built(tool, version, program)), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
    return done.returncode, done.stdout


def sound(database: Path) -> None:
    assert upstream("bbolt", "1.5.0", "bbolt", "check", database) == (0, "OK\n")


def fill(member: Member) -> None:
    """Something in every bucket: keys with a past, leases, users, roles, a compaction and an alarm."""
    call = member.call
    lease = call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=77, TTL=5000), pb.LeaseGrantResponse).ID
    for number in range(120):
        key = b"key/%d" % (number % 50)
        put = pb.PutRequest(key=key, value=b"%d" % number * 40, lease=lease if number % 7 == 0 else 0)
        call("KV/Put", put, pb.PutResponse)
    call("KV/Put", pb.PutRequest(key=b"large", value=bytes(range(256)) * 80), pb.PutResponse)
    call("KV/DeleteRange", pb.DeleteRangeRequest(key=b"key/1", range_end=b"key/2"), pb.DeleteRangeResponse)
    call("KV/Compact", pb.CompactionRequest(revision=60, physical=True), pb.CompactionResponse)
    call("KV/Put", pb.PutRequest(key='ü\n"'.encode(), value=b"after"), pb.PutResponse)
    call("Auth/RoleAdd", pb.AuthRoleAddRequest(name="reader"), pb.AuthRoleAddResponse)
    right = authpb.Permission(permType=authpb.Permission.READ, key=b"a", range_end=b"b")
    grant = pb.AuthRoleGrantPermissionRequest(name="reader", perm=right)
    call("Auth/RoleGrantPermission", grant, pb.AuthRoleGrantPermissionResponse)
    call("Auth/UserAdd", pb.AuthUserAddRequest(name="eve", password="secret"), pb.AuthUserAddResponse)
    user = pb.AuthUserGrantRoleRequest(user="eve", role="reader")
    call("Auth/UserGrantRole", user, pb.AuthUserGrantRoleResponse)
    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=5, alarm=pb.NOSPACE)
    call("Maintenance/Alarm", alarm, pb.AlarmResponse)
