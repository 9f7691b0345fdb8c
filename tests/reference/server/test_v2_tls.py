"""The v2 API over TLS: a certificate names the user, for v2's authentication and for v3's."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
import support
from ctl_runs import Run, member


@pytest.mark.chaos
def test_a_certificate_names_the_user(
    authority: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    pairs = {name: authority.sign(name) for name in ("member", "root", "other")}
    endpoint, flags = support.lone_member(tmp_path / "data")
    url = f"https://{endpoint}"
    flags += [f"--listen-client-urls={url}", f"--advertise-client-urls={url}", "--enable-v2"]
    flags += [f"--cert-file={pairs['member'].cert}", f"--key-file={pairs['member'].key}"]
    flags += [f"--trusted-ca-file={authority.file}", "--client-cert-auth"]
    v2 = "ETCDCTL_API=2 --timeout=1m --total-timeout=1m --ca-file={} --cert-file={} --key-file={}"
    v3 = "--cacert={} --cert={} --key={}"

    async def session() -> None:
        for mode, name, command, code in [
            (v3, "root", "user add root:p", 0),
            (v2, "other", "user add root:p", 0),
            (v2, "other", "auth enable", 0),
            (v2, "other", "auth disable", 1),
            (v2, "root", "auth disable", 0),
            (v3, "root", "auth enable", 0),
            (v2, "other", "set /a x", 4),
            (v2, "root", "set /a x", 0),
        ]:
            options = mode.format(authority.file, pairs[name].cert, pairs[name].key)
            result = await Run(f"{options} {command}", url).ended()
            assert result.code == code, (name, command, result)

    with member(flags):
        asyncio.run(session())
