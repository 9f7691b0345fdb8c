"""Somebody's cluster that asks for certificates and a password."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.conformance.case import Needs
from gauntlet.harness.conformance.clusters import Arena
from gauntlet.harness.plan import Plan
from gauntlet.harness.run import conclude, record
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.target_from_options import attach

pytestmark = pytest.mark.integration

Run = Callable[[Coroutine[Any, Any, None]], None]
PASSWORD = "hard to guess"


async def turn_auth_on(target: Target) -> None:
    async with target.connect(target.direct_endpoints["m1"], 10.0) as client:
        for path, request in (
            ("UserAdd", pb.AuthUserAddRequest(name="root", password=PASSWORD)),
            ("RoleAdd", pb.AuthRoleAddRequest(name="root")),
            ("UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root")),
            ("AuthEnable", pb.AuthEnableRequest()),
        ):
            await client.call(f"/etcdserverpb.Auth/{path}", request)
        with pytest.raises(RpcError, match="permission denied" if target.options.tls else "name is empty"):
            await client.get(b"k")


def test_a_run_logs_in_and_tells_nobody_how(tmp_path: Path, run: Run) -> None:
    cheap = ("--bcrypt-cost=4",)  # every client logs in
    ours = TargetOptions(tmp_path / "theirs", nodes=1, toxiproxy="embedded", tls=True, flags=cheap)

    async def main() -> None:
        async with create_target("reference", ours) as cluster:
            await turn_auth_on(cluster)
            credentials = tmp_path / "credentials.toml"
            files = {"cacert": "ca.pem", "cert": "cert.pem", "key": "key.pem"}
            lines = [f'{name} = "{ours.directory / "tls" / file}"' for name, file in files.items()]
            credentials.write_text("\n".join([*lines, 'user = "root"', f'password = "{PASSWORD}"']))
            plan = Plan(
                target=f"endpoints:{cluster.direct_endpoints['m1']}",
                workload="register",
                faults="client-cut",
                duration=4.0,
                rate=100.0,
                clients=4,
                toxiproxy="embedded",
                credentials=str(credentials),
            )
            directory = await record(plan, tmp_path / "run")
            result = await asyncio.to_thread(conclude, directory)
            assert result.results["stats"]["counts"]["range"]["ok"] > 3, result.describe()
            assert str(credentials) in result.command
        for file in (tmp_path / "run").rglob("*"):
            assert not file.is_file() or PASSWORD.encode() not in file.read_bytes(), file

    run(main())


def test_unrecorded_calls_and_conformance_log_in_again_when_their_token_ends(tmp_path, run, monkeypatch):
    monkeypatch.setenv("ETCDCTL_USER", f"root:{PASSWORD}")
    ours = TargetOptions(tmp_path / "theirs", nodes=1, toxiproxy="embedded", flags=("--bcrypt-cost=4",))
    end_tokens = pb.AuthUserChangePasswordRequest(name="root", password=PASSWORD)

    async def main():
        async with create_target("reference", ours) as cluster:
            await turn_auth_on(cluster)
            spec = f"endpoints:{cluster.direct_endpoints['m1']}"
            arena, session = Arena(spec, tmp_path / "arena"), Session(attach(spec, Terms()))
            try:
                first = await arena.place(Needs())
                await session.call("Auth/UserChangePassword", end_tokens)
                assert (await session.call("Auth/UserList", pb.AuthUserListRequest())).users == ["root"]
                second = await arena.place(Needs())
                assert first.token != second.token
                async with cluster.connect(cluster.direct_endpoints["m1"], 10.0) as client:
                    client.token = second.token
                    assert not (await client.get(b"k")).kvs
            finally:
                await session.aclose()
                await arena.close()

    run(main())
