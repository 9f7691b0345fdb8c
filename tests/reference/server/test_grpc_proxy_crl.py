"""The gRPC proxy's --client-crl-file and --debug. Here because this folder's authority can revoke."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import support
from support.ctl_runs import Run, printed
from support.proxy_stage import Stage

pytestmark = pytest.mark.nightly


def test_revoked_clients_are_refused_and_failed_calls_logged(
    authority: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    good, revoked = authority.sign("good"), authority.sign("revoked")
    as_good, as_revoked = (
        f"--cacert={authority.file} --cert={x.cert} --key={x.key}" for x in (good, revoked)
    )

    async def session() -> None:
        await printed(f"put a 1 {as_good}", proxy.address)
        assert (await Run(f"get a --rev 9 {as_good}", proxy.address).ended()).code == 1
        refused = Run(f"get a --dial-timeout=5s --command-timeout=5s {as_revoked}", proxy.address)
        assert (await refused.ended())[:2] == (1, "")

    with closing(Stage(support.REFERENCE, tmp_path)) as stage:
        proxy = stage.start_proxy(
            stage.member.address,
            *(f"--cert-file={good.cert}", f"--key-file={good.key}", f"--trusted-ca-file={authority.file}"),
            *(f"--client-crl-file={authority.revoke(revoked.serial)}", "--debug"),
        )
        asyncio.run(session())
    assert "rejected connection" in proxy.log.read_text()
    assert "KV/Range" in proxy.log.read_text()
    assert "KV/Put" not in proxy.log.read_text()
