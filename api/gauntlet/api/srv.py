"""The client endpoints of a cluster, from DNS SRV records."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

LOOKUP_SECONDS = 10.0


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A client URL with the priority (lowest first) and weight of its SRV record, as in RFC 2782."""

    url: str
    priority: int = 0
    weight: int = 0


def client_endpoints(domain: str, name: str = "") -> list[Endpoint]:
    """Looks up a cluster's client endpoints in the DNS SRV records of `domain`. The call blocks.

    The endpoints of `_etcd-client-ssl._tcp.DOMAIN` come first, then those of `_etcd-client._tcp.DOMAIN`, each
    in the order of RFC 2782. `name` is a suffix of the service name. Raises OSError if neither has a record.
    """
    import dns.exception  # a large library, which users of Endpoint do not need
    import dns.resolver

    found, problems = [], []
    for scheme, service in (("https", "etcd-client-ssl"), ("http", "etcd-client")):
        question = f"_{service}{f'-{name}' if name else ''}._tcp.{domain}"
        try:
            answer = dns.resolver.resolve(question, "SRV", lifetime=LOOKUP_SECONDS)
        except dns.exception.DNSException as error:
            problems.append(str(error))
            continue
        records: list[Any] = answer.rrset.processing_order() if answer.rrset else []
        for record in records:
            host = record.target.to_text().rstrip(".")
            found.append(Endpoint(f"{scheme}://{host}:{record.port}", record.priority, record.weight))
    if not found:
        raise OSError(f"dns lookup errors: {' and '.join(problems)}")
    return found
