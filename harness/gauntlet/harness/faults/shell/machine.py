"""Finds a member's process and addresses on the machine that a shell leads to.

The shell only reports what it sees. Everything is decided here, and only numbers and IP addresses go back.

A process counts as the member's if it listens on the member's peer port, is not started with another name,
and either has the member's name, or has a data directory open on a machine with the member's peer address.
So a shell that leads to the wrong machine, or to a forwarder of ports, touches nothing.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from gauntlet.harness.errors import printable
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.shell.connection import MARK, OPEN_SECONDS, Shell, plain_word
from gauntlet.harness.records.examination import ListedMember
from gauntlet.harness.targets.base import TargetError

Address = IPv4Address | IPv6Address
TOOLS: Final = ("ss", "ip", "setsid", "timeout")
SETUP: Final = "PATH=$PATH:/usr/sbin:/sbin; LC_ALL=C; export PATH LC_ALL"

_SURVEY: Final = r"""{{
{setup}
for tool in {tools}; do command -v $tool >/dev/null || echo "lacks $tool"; done
echo "user $(id -u)"
ip -o address | sed 's/^/address /'
ss -Htanp '( {sockets} )' | sed 's/^/socket /'
for host in {hosts}; do timeout 2 getent ahosts $host | sed "s/^/host $host /" & done; wait
for pid in $(ss -Htlnp '( {own} )' | grep -o 'pid=[0-9]*' | cut -d= -f2 | sort -u); do
  tr '\0' '\n' </proc/$pid/cmdline |
    sed -n -e '/^--*name$/{{n;p;}}' -e 's/^--*name=//p' | sed "s/^/name $pid /"
  tr '\0' '\n' </proc/$pid/environ | sed -n "s/^ETCD_NAME=/name $pid /p"
  ls -l /proc/$pid/fd | grep -q /member/ && echo "data $pid"
done
echo "{mark} surveyed"
}} </dev/null 2>/dev/null"""


class PeerUrl(NamedTuple):
    host: str
    port: int


class Socket(NamedTuple):
    """`local` is None for a listener on all addresses, and `remote` for any listener."""

    local: Address | None
    local_port: int
    remote: Address | None
    remote_port: int
    pids: frozenset[int]


def peer_urls(member: ListedMember) -> list[PeerUrl]:
    """Raises Refused for a URL that has no TCP port, or whose host is not a plain word."""
    found = []
    for text in member.peer_urls:
        try:
            url = urlsplit(text)
            host, port = url.hostname or "", url.port
        except ValueError:
            host, port = "", None
        if not port or not text.startswith(("http://", "https://")):
            raise Refused(f"the peer URL {printable(text[:80])!r} has no TCP port")
        found.append(PeerUrl(plain_word(host, "the host of a peer URL"), port))
    if not found:
        raise Refused(f"{printable(member.name)} has no peer URL")
    return found


@dataclass(frozen=True, slots=True)
class Machine:
    """A member's machine, as its shell sees it. `resolved` has the addresses of the peer URLs' hosts."""

    member: ListedMember
    pid: int
    addresses: set[Address]
    resolved: dict[str, set[Address]]
    sockets: list[Socket]  # of the member's process

    @property
    def listeners(self) -> list[Socket]:
        ports = {url.port for url in peer_urls(self.member)}
        return [own for own in self.sockets if own.remote is None and own.local_port in ports]

    def is_local(self, address: Address) -> bool:
        return address.is_loopback or address in self.addresses

    def routes_to(self, peer: ListedMember) -> set[tuple[Address, int]]:
        """Returns the addresses and ports of the peer's URLs, as far as they resolve here."""
        return {(address, url.port) for url in peer_urls(peer) for address in self.resolved[url.host]}

    def dialled(self, peers: Iterable[ListedMember]) -> set[tuple[Address, int]]:
        """Returns the addresses at which the member has connections to a peer port of these."""
        ports = {url.port for peer in peers for url in peer_urls(peer)}
        return {
            (own.remote, own.remote_port) for own in self.sockets if own.remote and own.remote_port in ports
        }


async def survey(
    shell: Shell, label: str, member: ListedMember, members: Sequence[ListedMember], tools: Sequence[str] = ()
) -> Machine:
    """Returns the machine of `member`, which is one of `members` and is called `label` in messages.

    Raises TargetError if the shell lacks one of the `tools`, or the member's process is not there.
    """
    urls = [url for listed in members for url in peer_urls(listed)]
    own = " or ".join(f"sport = :{url.port}" for url in peer_urls(member))
    script = _SURVEY.format(
        setup=SETUP,
        tools=" ".join((*TOOLS, *tools)),
        own=own,
        sockets=" or ".join([own, *{f"dport = :{url.port}" for url in urls}]),
        hosts=" ".join({url.host for url in urls if _address(url.host) is None}),
        mark=MARK,
    )
    shell.send(script)
    return read_survey((await shell.reply(OPEN_SECONDS)).output, label, member, urls)


def read_survey(output: Iterable[str], label: str, member: ListedMember, urls: Iterable[PeerUrl]) -> Machine:
    """Returns what the lines of a survey show. `urls` are those of all members."""
    said: dict[str, list[list[str]]] = defaultdict(list)
    for kind, *words in filter(None, map(str.split, output)):
        said[kind].append(words)
    if said["lacks"]:
        lacking = ", ".join(word for words in said["lacks"] for word in words)
        raise TargetError(f"the shell at {label} lacks {printable(lacking)}")
    addresses = _addresses(words[3].partition("/")[0] for words in said["address"] if len(words) > 3)
    resolved = {
        url.host: _addresses(
            [url.host, *(words[1] for words in said["host"] if words[:-1][:1] == [url.host])]
        )
        for url in urls
    }
    sockets = [socket for words in said["socket"] if (socket := _socket(words))]
    own_urls = peer_urls(member)
    own_addresses = {address for url in own_urls for address in resolved[url.host]}
    local = {address for address in own_addresses if address.is_loopback or address in addresses}

    def is_the_member(pid: int, listener: Socket) -> bool:
        if names := [" ".join(words[1:]) for words in said["name"] if words[:1] == [str(pid)]]:
            return member.name in names
        has_the_address = listener.local in local or (listener.local is None and bool(local))
        return has_the_address and [str(pid)] in said["data"]

    ports = {url.port for url in own_urls}
    listeners = [socket for socket in sockets if socket.remote is None and socket.local_port in ports]
    pids = {pid for listener in listeners for pid in listener.pids if is_the_member(pid, listener)}
    if len(pids) != 1 or pids == {1}:
        why = _why_no_process(pids, listeners, is_root=["0"] in said["user"])
        raise TargetError(f"the shell at {label} finds no process of it on port {min(ports)}: {why}")
    (pid,) = pids
    return Machine(member, pid, addresses, resolved, [socket for socket in sockets if pid in socket.pids])


def _why_no_process(pids: set[int], listeners: Sequence[Socket], is_root: bool) -> str:
    if pids == {1}:
        return "it is process 1, which ignores signals from inside its container; open the shell outside"
    if pids:
        return "several could be it"
    if not listeners:
        return "nothing listens there; the shell has to share the member's machine and network"
    if not is_root and not any(listener.pids for listener in listeners):
        return "the shell is not root; add sudo to --shell"
    return "what listens there is another program or another member; check where --shell leads"


def _socket(words: Sequence[str]) -> Socket | None:
    """Reads a line of `ss`: state, two queues, the local and the remote end, and the processes."""
    if len(words) < 5:
        return None
    (local, _, local_port), (remote, _, remote_port) = words[3].rpartition(":"), words[4].rpartition(":")
    if not local_port.isdigit():
        return None
    pids = frozenset(map(int, re.findall(r",pid=(\d+),fd=", " ".join(words[5:]))))
    port = int(remote_port) if remote_port.isdigit() else 0
    return Socket(_address(local), int(local_port), _address(remote), port, pids)


def _addresses(texts: Iterable[str]) -> set[Address]:
    return {address for text in texts if (address := _address(text))}


def _address(text: str) -> Address | None:
    """Returns None for a name, and for a wildcard."""
    try:
        address = ip_address(text.partition("%")[0].strip("[]"))
    except ValueError:
        return None
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return None if address.is_unspecified else address
