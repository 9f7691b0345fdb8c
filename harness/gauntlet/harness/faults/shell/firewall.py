"""Implements partitions as nftables rules, in a table that belongs to one fault.

The rules match only a member's peer port, and the peer ports of other members at their addresses. They also
apply only while the set `armed` contains TCP, an element that the kernel expires unless it is renewed. So
even rules that are never deleted stop dropping packets.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterable
from typing import Final

from gauntlet.harness.faults.shell.find_member_process import Address, Socket
from gauntlet.harness.faults.shell.heartbeat import DEADLINE_SECONDS, Steps

_COUNTED: Final = r"sed -n 's/.*packets \([1-9][0-9]*\).*/\1 packets dropped/p'"


def drop(dialled: Iterable[tuple[Address, int]], listeners: Iterable[Socket] = ()) -> Steps:
    """Returns the nftables shell commands that set up, renew, verify and undo a network partition.

    It drops both directions of the connections to the remote (address, port) pairs `dialled`, and to the
    local sockets `listeners`.
    """
    incoming, outgoing = [], []
    for address, port in sorted(dialled, key=str):
        outgoing.append(_match(address, port, "d"))
        incoming.append(_match(address, port, "s"))
    for listener in listeners:
        incoming.append(_match(listener.local, listener.local_port, "d"))
        outgoing.append(_match(listener.local, listener.local_port, "s"))
    table = f"inet gauntlet_{secrets.token_hex(4)}"
    arm = f"flush set {table} armed; add element {table} armed {{ tcp timeout {DEADLINE_SECONDS}s }}"
    commands = [
        f"add table {table}",
        f"add set {table} armed {{ type inet_proto; flags timeout; }}",
        f"add counter {table} dropped",
    ]
    # These priorities are outside of NAT, so the rules see the addresses that the member sees.
    for hook, priority, matches in (("input", 150, incoming), ("output", -150, outgoing)):
        commands.append(f"add chain {table} {hook} {{ type filter hook {hook} priority {priority}; }}")
        for match in matches:
            commands.append(f"add rule {table} {hook} {match} meta l4proto @armed counter name dropped drop")
    return Steps(
        do=_nft("; ".join([*commands, arm])),
        undo=_nft(f"add table {table}; delete table {table}"),
        prove=f"nft list counter {table} dropped | {_COUNTED}",
        renew=_nft(arm),
    )


def _match(address: Address | None, port: int, side: str) -> str:
    """Returns the nftables expression that matches a TCP port, and the address if one is given.

    `side` is `s` for the source of a packet, and `d` for its destination.
    """
    if address is None:
        return f"tcp {side}port {port}"
    return f"{'ip' if address.version == 4 else 'ip6'} {side}addr {address} tcp {side}port {port}"


def _nft(commands: str) -> str:
    return f"nft {shlex.quote(commands)}"
