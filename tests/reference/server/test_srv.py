"""--discovery-srv against a DNS server on the loopback that answers SRV questions from a table."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import dns.name
import dns.resolver
import pytest
from gauntlet.reference.server.config import build
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.srv import with_srv
from support.dns_server import resolver_of

Table = dict[str, list[str]]


@pytest.fixture
def resolver_for() -> Iterator[Callable[[Table], dns.resolver.Resolver]]:
    """Makes a resolver that asks a server with the given records: priority, weight, port, target."""
    with ExitStack() as servers:
        yield lambda table: servers.enter_context(resolver_of(table))


def given(folder: Path, **more: str) -> dict[str, str]:
    own = {"name": "me", "discovery-srv": "example.test", "data-dir": str(folder / "data")}
    url = {"initial-advertise-peer-urls": "http://127.0.0.1:2380"}
    return {**own, **url, **{key.replace("_", "-"): value for key, value in more.items()}}


def test_members_are_found(resolver_for: Callable[[Table], dns.resolver.Resolver], tmp_path: Path) -> None:
    records = ["0 0 12380 127.0.0.1.", "0 0 2380 127.0.0.1.", "0 0 22380 127.0.0.1."]
    resolver = resolver_for({"_etcd-server._tcp.example.test": records})
    config = build(with_srv(given(tmp_path), resolver))
    assert sorted(config.initial_cluster.items()) == [
        ("0", ["http://127.0.0.1:12380"]),
        ("1", ["http://127.0.0.1:22380"]),
        ("me", ["http://127.0.0.1:2380"]),
    ]


def test_tls_and_a_service_name(
    resolver_for: Callable[[Table], dns.resolver.Resolver], tmp_path: Path
) -> None:
    resolver = resolver_for({"_etcd-server-ssl-blue._tcp.example.test": ["0 0 2380 127.0.0.1."]})
    more = {"discovery_srv_name": "blue", "initial_advertise_peer_urls": "https://127.0.0.1:2380"}
    found = with_srv(given(tmp_path, **more), resolver)
    assert found["initial-cluster"] == "me=https://127.0.0.1:2380"


@pytest.mark.parametrize(
    ("table", "more", "words"),
    [
        ({}, {}, "error querying DNS SRV records for _etcd-server-ssl"),
        ({"_etcd-server._tcp.example.test": ["0 0 1 127.0.0.1."]}, {}, 'cannot find local etcd member "me"'),
        ({"_etcd-server-ssl._tcp.example.test": ["0 0 2380 127.0.0.1."]}, {}, "has scheme mismatch"),
        ({}, {"initial_cluster": "me=http://127.0.0.1:2380"}, "multiple discovery or bootstrap flags"),
    ],
)
def test_what_is_refused(
    resolver_for: Callable[[Table], dns.resolver.Resolver],
    tmp_path: Path,
    table: Table,
    more: dict[str, str],
    words: str,
) -> None:
    with pytest.raises(UsageError) as caught:
        with_srv(given(tmp_path, **more), resolver_for(table))
    assert words in str(caught.value)


def test_a_member_with_a_log_does_not_ask(tmp_path: Path) -> None:
    wal = tmp_path / "data" / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0000000000000000-0000000000000000.wal").touch()
    nobody = dns.resolver.Resolver(configure=False)
    assert "initial-cluster" not in with_srv(given(tmp_path), nobody)
