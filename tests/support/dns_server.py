"""A DNS server on loopback that answers with SRV records."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import dns.message
import dns.rcode
import dns.resolver
import dns.rrset


@contextmanager
def resolver_of(table: dict[str, list[str]]) -> Iterator[dns.resolver.Resolver]:
    """A resolver that asks it. `table` has the records of each name: "PRIORITY WEIGHT PORT TARGET"."""
    server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    server.bind(("127.0.0.1", 0))

    def serve() -> None:
        while True:
            data, client = server.recvfrom(4096)
            if not data:
                return
            query = dns.message.from_wire(data)
            answer = dns.message.make_response(query)
            name = query.question[0].name
            records = table.get(name.to_text(omit_final_dot=True))
            if records is None:
                answer.set_rcode(dns.rcode.NXDOMAIN)
            else:
                answer.answer.append(dns.rrset.from_text(name, 60, "IN", "SRV", *records))
            server.sendto(answer.to_wire(), client)

    thread = threading.Thread(target=serve)
    thread.start()
    resolver = dns.resolver.Resolver(configure=False)
    resolver.nameservers = ["127.0.0.1"]
    resolver.timeout = 60  # asking again does not help on a busy machine
    resolver.port = server.getsockname()[1]
    try:
        yield resolver
    finally:
        server.sendto(b"", server.getsockname())
        thread.join()
        server.close()
