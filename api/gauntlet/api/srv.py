"""The client URLs of a cluster, from DNS SRV records."""

from __future__ import annotations

from typing import Any

import dns.exception
import dns.resolver


def client_urls(domain: str, name: str = "") -> list[str]:
    """Those of `_etcd-client-ssl._tcp.DOMAIN`, then those of `_etcd-client._tcp.DOMAIN`, each in the order of
    RFC 2782. `name` is a suffix of the service. Blocks; OSError when neither has a record."""
    urls, problems = [], []
    for scheme, service in (("https", "etcd-client-ssl"), ("http", "etcd-client")):
        try:
            answer = dns.resolver.resolve(f"_{service}{f'-{name}' if name else ''}._tcp.{domain}", "SRV")
        except dns.exception.DNSException as error:
            problems.append(str(error))
            continue
        records: list[Any] = answer.rrset.processing_order() if answer.rrset else []
        urls += [f"{scheme}://{each.target.to_text().rstrip('.')}:{each.port}" for each in records]
    if not urls:
        raise OSError(f"dns lookup errors: {' and '.join(problems)}")
    return urls
