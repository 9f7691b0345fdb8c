"""Finds a cluster's initial members in DNS SRV records: --discovery-srv.

Rules (etcd's srv package): `_etcd-server-ssl._tcp.DOMAIN` names members that speak https,
`_etcd-server._tcp.DOMAIN` those that speak http, with `-NAME` behind the service when --discovery-srv-name is
given; one of the two is enough. The record that has the address of one of this member's advertised URLs is
this member; the others are numbered. Only a member without a log queries DNS.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlsplit

import dns.exception
import dns.resolver
from dns.rdtypes.IN.SRV import SRV
from gauntlet.reference.server.config import CONFLICT
from gauntlet.reference.server.flags import FLAGS, UsageError
from gauntlet.reference.server.tls import addresses_of

LIFETIME = 10.0
_FAILED = "error querying DNS SRV records for _"


def with_srv(given: Mapping[str, str], resolver: dns.resolver.Resolver | None = None) -> dict[str, str]:
    """Returns the flags with `initial-cluster` filled in from DNS, if --discovery-srv applies.

    Raises UsageError if the SRV records name no members, or do not name this one.
    """
    domain = given.get("discovery-srv", "")
    if not domain or _has_log(given):
        return dict(given)
    if given.get("initial-cluster") or given.get("discovery-endpoints"):
        raise UsageError(CONFLICT)
    name = given.get("name", FLAGS["name"].default)
    flag = "initial-advertise-peer-urls"
    advertised = given.get(flag, FLAGS[flag].default).split(",")
    asked = resolver or dns.resolver.Resolver()
    members: list[str] = []
    problems: list[str] = []
    for scheme, service in (("https", "etcd-server-ssl"), ("http", "etcd-server")):
        suffix = given.get("discovery-srv-name", "")
        full = f"{service}-{suffix}" if suffix else service
        try:
            members += _members(asked, scheme, full, domain, name, advertised)
        except UsageError as problem:
            problems.append(str(problem))
    if not members:
        raise UsageError("; ".join(problems))
    if not any(member.startswith(f"{name}=") for member in members):
        raise UsageError(f'cannot find local etcd member "{name}" in SRV records')
    return {**given, "initial-cluster": ",".join(members)}


def _members(
    resolver: dns.resolver.Resolver, scheme: str, service: str, domain: str, name: str, advertised: list[str]
) -> list[str]:
    """Returns a `name=url` entry of --initial-cluster for each usable SRV record of `service`.

    Raises UsageError if no record is usable.
    """
    own: dict[tuple[str, int], str] = {}
    for url in advertised:
        parts = urlsplit(url.strip())
        for address in addresses_of(parts.hostname or ""):
            own[address, parts.port or 0] = url
    members, problem = [], "no usable record"
    number = 0
    for record in _records(service, domain, resolver):
        host = record.target.to_text().rstrip(".")
        addresses = addresses_of(host)
        if not addresses:
            problem = f"lookup {host}: no such host"
            continue
        mine = next((own[a, record.port] for a in addresses if (a, record.port) in own), None)
        url = f"{scheme}://{host}:{record.port}"
        if mine is not None and urlsplit(mine).scheme != scheme:
            problem = (
                f"bootstrap at {url} from DNS for {service} has scheme mismatch with expected peer {mine}"
            )
            continue
        if mine is None:
            members.append(f"{number}={url}")
            number += 1
        else:
            members.append(f"{name}={url}")
    if not members:
        raise UsageError(f"{_FAILED}{service} {problem}")
    return members


def _records(service: str, domain: str, resolver: dns.resolver.Resolver) -> list[SRV]:
    """The records of a TCP service, the preferred first; UsageError when there are none."""
    try:
        answer = resolver.resolve(f"_{service}._tcp.{domain}", "SRV", lifetime=LIFETIME)
    except dns.exception.DNSException as error:
        raise UsageError(f"{_FAILED}{service} {error}") from None
    return sorted((record for record in answer if isinstance(record, SRV)), key=_order)


def _order(record: SRV) -> tuple[int, int, str, int]:
    return record.priority, -record.weight, record.target.to_text(), record.port


def _has_log(given: Mapping[str, str]) -> bool:
    data = given.get("data-dir") or f"{given.get('name', FLAGS['name'].default)}.etcd"
    wal = given.get("wal-dir")
    return any((Path(wal) if wal else Path(data, "member", "wal")).glob("*.wal"))
