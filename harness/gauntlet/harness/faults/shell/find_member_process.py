"""Finds a member's process and addresses on the machine that a shell leads to.

The shell only reports what it sees. Everything is decided here, and only numbers and IP addresses go back.

The member's process listens on its peer port. But a shell may lead to another member, to a forwarder of
ports, or to a cluster with the same names. So two of these must hold, and neither of the first two may fail:

1. Its write-ahead log begins with the member's ID.
2. It started when the member's metrics say that it did.
3. It listens at the address of the member's peer URL.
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
from gauntlet.harness.faults.shell.member_machine_shell import MARK, OPEN_SECONDS, Shell, plain_word
from gauntlet.harness.records.external_cluster_status import ListedMember
from gauntlet.harness.targets.base import TargetError

Address = IPv4Address | IPv6Address
TOOLS: Final = ("ss", "ip", "od", "setsid", "timeout")
TICKS: Final = 100  # in a second, in /proc
SAME_START_SECONDS: Final = 2  # the time of the boot is rounded, and so is the metric
SETUP: Final = "PATH=$PATH:/usr/sbin:/sbin; LC_ALL=C; export PATH LC_ALL"

_SURVEY: Final = r"""{{
{setup}
for tool in {tools}; do command -v $tool >/dev/null || echo "lacks $tool"; done
echo "user $(id -u)"
ip -o address | sed 's/^/address /'
ss -Htanp '( {sockets} )' | sed 's/^/socket /'
for host in {hosts}; do timeout 2 getent ahosts $host | sed "s/^/host $host /" & done; wait
for pid in $(ss -Htlnp '( {own} )' | grep -o 'pid=[0-9]*' | cut -d= -f2 | sort -u); do
  wal=$(ls -l /proc/$pid/fd | sed -n 's/.* \([0-9]*\) -> .*\.wal$/\1/p' | head -n 1)
  [ -n "$wal" ] && echo "wal $pid $(od -An -v -tx1 -N64 /proc/$pid/fd/$wal | tr -d ' \n')"
  echo "started $pid $(sed -n 's/^btime //p' /proc/stat) $(sed 's/.*) //' /proc/$pid/stat | cut -d' ' -f20)"
done
echo "{mark} surveyed"
}} </dev/null 2>/dev/null"""


class PeerUrl(NamedTuple):
    host: str
    port: int


class Socket(NamedTuple):
    """A TCP socket as `ss` lists it, with the processes that own it.

    `local` is None for a listener on all addresses, and `remote` is None for any listener.
    """

    local: Address | None
    local_port: int
    remote: Address | None
    remote_port: int
    pids: frozenset[int]


def peer_urls(member: ListedMember) -> list[PeerUrl]:
    """Returns the host and port of each of the member's peer URLs.

    Raises Refused for a URL that has no TCP port, or whose host is not safe to use in a shell command.
    """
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
    other_listeners: list[Socket]  # on the peer port of any member

    @property
    def listeners(self) -> list[Socket]:
        ports = {url.port for url in peer_urls(self.member)}
        return [own for own in self.sockets if own.remote is None and own.local_port in ports]

    def also_runs(self, peer: ListedMember) -> bool:
        """Returns whether `peer` runs on this machine too: another process listens here at one of its peer
        URLs.
        """
        return any(
            self._is_local(address) and listener.local_port == url.port and listener.local in (None, address)
            for url in peer_urls(peer)
            for address in self.resolved[url.host]
            for listener in self.other_listeners
        )

    def routes_to(self, peer: ListedMember) -> set[tuple[Address, int]]:
        """Returns the addresses and ports of the peer's URLs, as far as they resolve to another machine.

        A shell that shares only the member's network may resolve names differently.
        """
        routes = ((address, url.port) for url in peer_urls(peer) for address in self.resolved[url.host])
        return {(address, port) for address, port in routes if not self._is_local(address)}

    def _is_local(self, address: Address) -> bool:
        return address.is_loopback or address in self.addresses

    def dialled(self, peers: Iterable[ListedMember]) -> set[tuple[Address, int]]:
        """Returns the remote address and port of each connection from the member to a peer port of
        `peers`.
        """
        ports = {url.port for peer in peers for url in peer_urls(peer)}
        return {
            (own.remote, own.remote_port) for own in self.sockets if own.remote and own.remote_port in ports
        }


class Wanted(NamedTuple):
    """The member whose process is to be found on a machine.

    `label` is its name in messages. `started` is the process's start time in seconds since 1970, or 0 if that
    is unknown.
    """

    label: str
    member: ListedMember
    started: int


async def survey(
    shell: Shell, wanted: Wanted, members: Sequence[ListedMember], tools: Sequence[str]
) -> Machine:
    """Runs a script in the shell to find the wanted member's process, addresses and sockets.

    Raises TargetError if the shell lacks one of the `tools`, or the member's process is not there.
    """
    urls = [url for listed in members for url in peer_urls(listed)]
    script = _SURVEY.format(
        setup=SETUP,
        tools=" ".join((*TOOLS, *tools)),
        own=" or ".join(f"sport = :{url.port}" for url in peer_urls(wanted.member)),
        sockets=" or ".join({f"{side}port = :{url.port}" for url in urls for side in "sd"}),
        hosts=" ".join({url.host for url in urls if _address(url.host) is None}),
        mark=MARK,
    )
    shell.send(script)
    return read_survey((await shell.reply(OPEN_SECONDS)).output, wanted, urls)


def read_survey(output: Iterable[str], wanted: Wanted, urls: Iterable[PeerUrl]) -> Machine:
    """Parses the output of the survey script, and identifies the wanted member's process in it.

    `urls` are the peer URLs of all members.
    """
    label, member = wanted.label, wanted.member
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
        wal, start = (
            next((words[1:] for words in said[kind] if words[:1] == [str(pid)]), [])
            for kind in ("wal", "started")
        )
        signs = (_has_the_id(wal, member.id), _started_then(start, wanted.started))
        has_the_address = listener.local in local or (listener.local is None and bool(local))
        return False not in signs and [*signs, has_the_address].count(True) >= 2

    ports = {url.port for url in own_urls}
    listeners = [socket for socket in sockets if socket.remote is None and socket.local_port in ports]
    pids = {pid for listener in listeners for pid in listener.pids if is_the_member(pid, listener)}
    if len(pids) != 1 or pids == {1}:
        why = _why_no_process(pids, listeners, is_root=["0"] in said["user"])
        raise TargetError(f"the shell at {label} finds no process of it on port {min(ports)}: {why}")
    (pid,) = pids
    own = [socket for socket in sockets if pid in socket.pids]
    others = [socket for socket in sockets if socket.remote is None and pid not in socket.pids]
    return Machine(member, pid, addresses, resolved, own, others)


def _has_the_id(wal: Sequence[str], member_id: int) -> bool | None:
    """Returns whether a write-ahead log belongs to this member, or None if no log was found.

    `wal` has the first bytes of the log in hex. The log's metadata begins with the member's ID.
    """
    if not wal:
        return None
    field = bytearray(b"\x08")  # The number 1, and then a varint.
    while member_id > 0x7F:
        field.append(member_id & 0x7F | 0x80)
        member_id >>= 7
    return f"{field.hex()}{member_id:02x}" in wal[0]


def _started_then(start: Sequence[str], expected: int) -> bool | None:
    """Returns whether a process started at about the Unix time `expected`, or None if that is unknown.

    `start` has the time of the boot, and the ticks from then to the start of the process.
    """
    if not (expected and len(start) == 2 and all(map(str.isdecimal, start))):
        return None
    return abs(int(start[0]) + int(start[1]) / TICKS - expected) <= SAME_START_SECONDS


def _why_no_process(pids: set[int], listeners: Sequence[Socket], is_root: bool) -> str:
    if pids == {1}:
        return "it is process 1, which ignores signals from inside its container; open the shell outside"
    if pids:
        return "several could be it"
    if not listeners:
        return "nothing listens there; the shell has to share the member's machine and network"
    if not is_root and not any(listener.pids for listener in listeners):
        return "the shell is not root; add sudo to --shell"
    return (
        "what listens there is another program or member, by its log, start time and address; check --shell"
    )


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
    """Parses an IP address. Returns None for a host name and for a wildcard address."""
    try:
        address = ip_address(text.partition("%")[0].strip("[]"))
    except ValueError:
        return None
    if isinstance(address, IPv6Address) and address.ipv4_mapped:
        address = address.ipv4_mapped
    return None if address.is_unspecified else address
