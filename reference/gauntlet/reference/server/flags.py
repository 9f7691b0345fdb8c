"""etcd's flags: names, kinds, defaults and environment variables, and what each does here.

The table below is the only one: `--help` and the tables of docs/flags.md are made of it.

A diagnostic or tuning flag that the node lacks is accepted with a warning. No security flag is among them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Final, Self

from gauntlet.api.go_text import parse_bool, parse_duration


class UsageError(Exception):
    """A command line or environment that cannot be understood; one line, for stderr."""


@dataclass(frozen=True, slots=True)
class Flag:
    name: str
    kind: str  # string, bool, int, signed, duration, or list: a string that a repeated flag adds to
    default: str
    group: str
    words: str
    unsupported: str
    """Why the flag has no effect; empty where the node acts on the flag."""

    @property
    def variable(self) -> str:
        return "ETCD_" + self.name.upper().replace("-", "_")


class Items(str):
    """Comma-separated text whose `items` may contain commas."""

    items: tuple[str, ...]

    def __new__(cls, items: Sequence[str]) -> Self:
        text = super().__new__(cls, ",".join(items))
        text.items = tuple(items)
        return text


CLIENT_NAMES: Final = Flag("client-cert-allowed-cn", "string", "", "Security", "", "")
"""A setting that only the configuration file has."""

V2_GROUP: Final = "The v2 API of etcd 3.4"

_TRACING = "traces are not exported, there is no OpenTelemetry in this node"
_UNSUPPORTED = {
    "enable-distributed-tracing": _TRACING,
    "distributed-tracing-address": _TRACING,
    "distributed-tracing-service-name": _TRACING,
    "distributed-tracing-instance-id": _TRACING,
    "distributed-tracing-sampling-rate": _TRACING,
    "enable-pprof": "pprof profiles Go programs",
    "backend-bbolt-freelist-type": "free pages are found by a map, there is no other way here",
}

# Rows that the gRPC proxy has too.
CONNECTION_ROWS: Final = """
  max-concurrent-streams int 4294967295
    How many calls a connection may have open.
  grpc-keepalive-min-time duration 5s
    Clients that ping more often than this are disconnected.
  grpc-keepalive-interval duration 2h0m0s
    After how long a silence a client is pinged; 0s is never.
  grpc-keepalive-timeout duration 20s
    How long a client may take to answer that ping.
"""

# Groups as in etcd's own help; of a flag its name, its kind and its default, and below what it does.
_TABLE = f"""
General
  config-file string
    A YAML file with all settings. Other flags and the environment then count for nothing.
  version bool false
    Tells the version.
  help bool false
    Tells this.

Member
  name string default
    The member's name in the cluster.
  data-dir string
    Where log and snapshots are kept; NAME.etcd if not given.
  wal-dir string
    Where the log is kept, if not in the data directory.
  snapshot-count int 10000
    After how many applied entries a snapshot is taken, at the earliest; sooner where they are very large.
  heartbeat-interval int 100
    Milliseconds between two heartbeats of the leader.
  election-timeout int 1000
    After how many milliseconds without a leader an election begins; five heartbeats at least.
  initial-election-tick-advance bool true
    Whether a member that starts need not wait a whole election time-out before its first election.
  listen-peer-urls string http://localhost:2380
    Where other members are listened to. Several URLs are separated by commas, here and below.
  listen-client-urls string http://localhost:2379
    Where clients are listened to: gRPC, and HTTP unless --listen-client-http-urls is given.
  listen-client-http-urls string
    Where HTTP (JSON, metrics, pages) is served, apart from gRPC.
  max-snapshots int 5
    How many snapshot files are kept; 0 keeps all. On its way out in etcd.
  max-wals int 5
    How many files of the log are kept; 0 keeps all.
  memory-mlock bool false
    Keeps the process in memory, where the system allows it.
  quota-backend-bytes signed 0
    At what size of the store writes are refused; 0 means 2 GiB, less than 0 no limit.
  backend-bbolt-freelist-type string map
    How etcd's database keeps track of free pages.
  backend-batch-interval duration 0s
    How long etcd's database gathers changes before it commits them.
  backend-batch-limit signed 0
    How many changes etcd's database gathers at most.
  max-txn-ops int 128
    How many operations a transaction may have.
  max-request-bytes int 1572864
    How large a request may be.
{CONNECTION_ROWS}
  socket-reuse-port bool false
    Lets several processes listen on one port (SO_REUSEPORT).
  socket-reuse-address bool false
    Nothing to do: an address that was just given up can always be had again.
  enable-grpc-gateway bool true
    Whether the API is served as JSON, too.
  raft-read-timeout duration 5s
    A connection between members on which nothing is heard for so long is given up; 5s at least.
  raft-write-timeout duration 5s
    A connection between members that takes nothing for so long is given up; 5s at least.
  feature-gates list
    Switches what is not final in etcd: Name=true,Other=false. docs/flags.md lists the names.

Clustering
  initial-advertise-peer-urls string http://localhost:2380
    Where the other members reach this one.
  initial-cluster string
    The first members, as name=URL,name=URL; this one alone if not given.
  initial-cluster-state string new
    `new` founds a cluster, `existing` joins one. Without meaning once there is data.
  initial-cluster-token string etcd-cluster
    Goes into the ids of cluster and members, so that two clusters never take each other for their own.
  advertise-client-urls string http://localhost:2379
    Where clients are told to reach this member.
  discovery-token string
    The name under which the first members meet at --discovery-endpoints.
  discovery-endpoints string
    Finds the first members through another etcd cluster, which is here.
  discovery-dial-timeout duration 2s
    How long a connection to the discovery cluster may take.
  discovery-request-timeout duration 5s
    How long a request to the discovery cluster may take.
  discovery-keepalive-time duration 2s
    After how long a silence the discovery cluster is pinged.
  discovery-keepalive-timeout duration 6s
    How long the discovery cluster may take to answer that ping.
  discovery-insecure-transport bool true
    Whether the discovery cluster may be asked without TLS.
  discovery-insecure-skip-tls-verify bool false
    Takes any certificate that the discovery cluster shows. For tests.
  discovery-cert string
    The certificate to show to the discovery cluster.
  discovery-key string
    The key of --discovery-cert.
  discovery-cacert string
    Who must have signed the discovery cluster's certificate.
  discovery-user string
    The user to log in to the discovery cluster as, perhaps with :password.
  discovery-password string
    The password, if it isn't in --discovery-user.
  discovery-fallback string exit
    What to do when the cluster of --discovery is full: `exit`, or become a v2 `proxy`.
  discovery-srv string
    Finds the first members in the SRV records of this domain.
  discovery-srv-name string
    Goes behind the service's name in the SRV records.
  strict-reconfig-check bool true
    Refuses changes of the members that would cost the cluster its quorum.
  pre-vote bool true
    Asks whether an election could be won before it begins, so that members that come back disturb nobody.
  auto-compaction-retention string 0
    How much history is kept: a time (5m; hours if there is no unit) or a number of revisions. 0 is all.
  auto-compaction-mode string periodic
    Whether --auto-compaction-retention is a time (`periodic`) or a number of revisions (`revision`).
  v2-deprecation string write-only
    Nothing to do: there is no v2 store, even with --enable-v2.

Security
  cert-file string
    The certificate for clients.
  key-file string
    The key of --cert-file.
  client-cert-auth bool false
    Whether clients must show a certificate. With auth on, its common name is their user.
  client-cert-file string
    The certificate with which the member calls its own client port, if not --cert-file.
  client-key-file string
    The key of --client-cert-file.
  client-crl-file string
    A list of clients' certificates that were revoked.
  client-cert-allowed-hostname string
    Only clients whose certificate is for one of these host names are served.
  trusted-ca-file string
    Who must have signed the clients' certificates.
  auto-tls bool false
    TLS for clients with a certificate of the member's own making.
  peer-cert-file string
    The certificate for other members.
  peer-key-file string
    The key of --peer-cert-file.
  peer-client-cert-auth bool false
    Whether other members must show a certificate.
  peer-client-cert-file string
    The certificate with which other members are called, if not --peer-cert-file.
  peer-client-key-file string
    The key of --peer-client-cert-file.
  peer-trusted-ca-file string
    Who must have signed the other members' certificates.
  peer-cert-allowed-cn string
    Only members whose certificate has one of these common names are let in.
  peer-cert-allowed-hostname string
    Only members whose certificate is for one of these host names are let in.
  peer-auto-tls bool false
    TLS between members with certificates of their own making.
  self-signed-cert-validity int 1
    For how many years the certificates are good that the member makes.
  peer-crl-file string
    A list of members' certificates that were revoked.
  cipher-suites string
    The cipher suites of TLS 1.2 that may be used, by their names in Go.
  cors string *
    From which origins browsers may call.
  host-whitelist string *
    Which host names HTTP requests without TLS may be for.
  tls-min-version string TLS1.2
    The oldest TLS that is spoken: TLS1.2 or TLS1.3.
  tls-max-version string
    The newest TLS that is spoken: TLS1.2 or TLS1.3.

Auth
  auth-token string simple
    `simple`, or `jwt` with its options: jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m.
  bcrypt-cost int 10
    How much work it is to check, or to guess, a password: 4 to 31, each step doubles it.
  auth-token-ttl int 300
    After how many seconds without use a simple token ends.

Profiling and Monitoring
  enable-pprof bool false
    Profiles of the running program.
  metrics string basic
    `extensive` adds how long each call takes.
  listen-metrics-urls string
    Where metrics and health are served besides the client URLs.

Logging
  logger string zap
    The form of the log; there is one.
  log-outputs string default
    `default` and `stderr`, `stdout`, or names of files.
  log-level string info
    What is logged: debug, info, warn, error, panic or fatal, and what is worse.
  log-format string json
    `json`, or `console` for people.
  enable-log-rotation bool false
    Begins the log file anew when it is full.
  log-rotation-config-json string {{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false,\
 "compress": false}}
    When the file is full (MB), how long (days) and how many old ones are kept; 0 is no limit.
  warning-unary-request-duration duration 300ms
    Calls that take longer are logged.

Distributed tracing
  enable-distributed-tracing bool false
    Whether traces are sent.
  distributed-tracing-address string localhost:4317
    Where traces are sent.
  distributed-tracing-service-name string etcd
    What the cluster is called in traces.
  distributed-tracing-instance-id string
    What the member is called in traces.
  distributed-tracing-sampling-rate signed 0
    How many of a million spans are sent.

Features
  corrupt-check-time duration 0s
    How often the leader compares what the members store; 0s is never.
  compact-hash-check-time duration 1m0s
    How often the leader compares what compactions left, if the gate CompactHashCheck is on.
  compaction-batch-limit signed 0
    How many keys a compaction looks at in one go; 0 means 1000.
  peer-skip-client-san-verification bool false
    Lets members in whose certificate is not for the address they come from.
  watch-progress-notify-interval duration 0s
    How often watchers that asked for it are told the revision; 0s means 10m.
  warning-apply-duration duration 100ms
    Entries that take longer to apply are logged.
  bootstrap-defrag-threshold-megabytes int 0
    How many megabytes of the database must be free for it to be written anew at the start; 0 for never.
  max-learners int 1
    How many members without a vote there may be.
  compaction-sleep-interval duration 0s
    How long a compaction pauses between two goes; 0s means 10ms.
  downgrade-check-time duration 5s
    How often the leader looks whether a downgrade is over; 0s is never.
  snapshot-catchup-entries int 5000
    How many entries stay in the log behind a snapshot, for followers that are slow.

Unsafe
  force-new-cluster bool false
    Makes this member a cluster of its own, with what it has. For when the others are lost.
  unsafe-no-fsync bool false
    Does not wait for the disk. What was acknowledged is lost when the machine fails.

{V2_GROUP}
  enable-v2 bool false
    Serves the v2 API below /v2/, and keeps its data in the v3 store.
  discovery string
    Finds the first members at this URL, a directory of a server with the v2 API.
  discovery-proxy string
    The HTTP proxy through which --discovery is reached; for an http URL only.
  proxy string off
    With `on` or `readonly` the process is no member, and passes HTTP requests on to the members.
  proxy-failure-wait int 5000
    For how many milliseconds the proxy leaves out a member that has failed.
  proxy-refresh-interval int 30000
    After how many milliseconds the proxy asks again who the members are.
  proxy-dial-timeout int 1000
    How many milliseconds the proxy waits for a connection; 0 is no limit.
  proxy-write-timeout int 5000
    How many milliseconds the proxy waits for a member to take a request; 0 is no limit.
  proxy-read-timeout int 0
    How many milliseconds of silence the proxy accepts in an answer; 0 is no limit, as watches need.

Gauntlet
  experimental-raft-trace string
    A file to which each step of raft is added, one file for all members; see scripts/validate_raft_trace.py.
"""


def read_table(table: str, unsupported: Mapping[str, str]) -> dict[str, Flag]:
    """The flags of a table like the one above, by name."""
    flags = {}
    group, row = "", ""
    for line in table.splitlines():
        if line.startswith("    "):
            name, kind, *default = row.split(" ", 2)
            flags[name] = Flag(name, kind, "".join(default), group, line.strip(), unsupported.get(name, ""))
        elif line.startswith("  "):
            row = line.strip()
        elif line:
            group = line
    return flags


def describe(table: Mapping[str, Flag]) -> list[str]:
    """The lines of `--help`: the flags in groups, each with its default and what it does."""
    lines = []
    for group, flags in groupby(table.values(), lambda flag: flag.group):
        lines += ["", f"{group}:"]
        for flag in flags:
            lines += [f"  --{flag.name} '{flag.default}'", f"    {flag.words}"]
            if flag.unsupported:
                lines.append(f"    Ignored with a warning: {flag.unsupported}.")
    return lines


FLAGS: Final[dict[str, Flag]] = read_table(_TABLE, _UNSUPPORTED)

IGNORED: Final = frozenset(
    [
        "cluster-active-size",
        "cluster-remove-delay",
        "cluster-sync-interval",
        "config",
        "force",
        "max-result-buffer",
        "max-retry-attempts",
        "peer-heartbeat-interval",
        "peer-election-timeout",
        "retry-interval",
        "snapshot",
        "v",
        "vv",
        "test.coverprofile",
        "test.outputdir",
    ]
)
"""Flags of the past that etcd still takes, and does nothing about."""


def parse_int(text: str) -> int:
    """An integer of 64 bits in Go's notation, where a leading zero means octal. ValueError."""
    if re.fullmatch(r"[-+]?0[0-7_]+", text):
        number = int(text, 8)
    else:
        number = int(text, 10 if text.isdigit() else 0)
    if not -(2**63) <= number < 2**64:
        raise ValueError(text)
    return number


def check(flag: Flag, text: str, origin: str) -> str:
    """The flag's value in its usual spelling. UsageError names `origin`."""
    try:
        if flag.kind == "bool":
            return str(parse_bool(text)).lower()
        if flag.kind in ("int", "signed"):
            number = parse_int(text)
            if number < 0 and flag.kind == "int":
                raise ValueError(text)
            return str(number)
        if flag.kind == "duration":
            length = re.sub("^[-+]", "", text).replace("\N{GREEK SMALL LETTER MU}", "u")
            parse_duration(length)
            return "0s" if text.startswith("-") else length
    except ValueError:
        raise UsageError(f"invalid value {text!r} for {origin}: not a {_KIND_WORDS[flag.kind]}") from None
    if not text and (flag.name.endswith("-urls") or flag.name in _DEFAULT_IF_EMPTY):
        return flag.default
    if "-allowed-" in flag.name and not text.replace(",", "").strip():
        return Items([""])  # only the empty name is allowed, as in etcd; no name at all would admit everybody
    if "\0" in text:
        raise UsageError(f"invalid value {text!r} for {origin}: it contains a NUL character")
    return text


_DEFAULT_IF_EMPTY = ("log-level", "log-format", "auto-compaction-retention")
_KIND_WORDS = {
    "bool": "boolean",
    "int": "whole number",
    "signed": "whole number",
    "duration": "duration",
    "string": "string",
}


def unknown_variables(environment: Mapping[str, str]) -> list[str]:
    """ETCD_ variables that stand for no flag: probably mistyped."""
    known = {flag.variable for flag in FLAGS.values()}
    return sorted(name for name in environment if name.startswith("ETCD_") and name not in known)


PROXY_COMMANDS: Final = ("gateway", "grpc-proxy")


def overridden(arguments: Iterable[str], environment: Mapping[str, str]) -> list[str]:
    """Variables that count for nothing because the same flag is on the command line."""
    named = {argument.lstrip("-").partition("=")[0] for argument in arguments if argument.startswith("-")}
    return sorted(
        flag.variable for flag in FLAGS.values() if flag.name in named and environment.get(flag.variable)
    )


def parse(
    arguments: Iterable[str], environment: Mapping[str, str], table: Mapping[str, Flag] = FLAGS
) -> dict[str, str]:
    """Values of the flags that were given, by name; the command line wins over the environment.

    Accepts `--flag value`, `--flag=value`, `-flag value` and, for booleans, `--flag` alone, as Go does.
    An empty variable is unset. With a configuration file, no other variable is read.
    """
    given: dict[str, str] = {}
    queue = list(arguments)
    while queue and queue != ["--"]:
        argument = queue.pop(0)
        if not argument.startswith("-") or argument in ("-", "--"):
            raise UsageError(
                f"{argument!r} is not a valid flag{_meant(argument, (*PROXY_COMMANDS, 'start'))}"
            )
        name, has_value, value = argument.lstrip("-").partition("=")
        name = "help" if name == "h" else name
        if name in IGNORED and table is FLAGS:
            if not has_value and queue and not queue[0].startswith("-"):
                queue.pop(0)
            continue
        known = table.get(name)
        if known is None:
            raise UsageError(f"flag provided but not defined: -{name}{_meant(name, table, '--')}")
        if not has_value:
            if known.kind == "bool":
                value = "true"
            elif queue:
                value = queue.pop(0)
            else:
                raise UsageError(f"flag needs an argument: -{name}")
        if known.kind == "list" and name in given:
            value = f"{given[name]},{value}"
        given[name] = check(known, value, f"flag --{name}")
    if "true" in (given.get("version"), given.get("help")):
        return given
    if path := given.get("config-file") or environment.get("ETCD_CONFIG_FILE"):
        return {**given, "config-file": path}
    for flag in table.values():
        if flag.variable not in environment or flag.name in (*given, "version", "help"):
            continue
        if text := environment[flag.variable]:
            given[flag.name] = check(flag, text, f"environment variable {flag.variable}")
        elif not flag.default:
            given[flag.name] = ""
    return given


def _meant(word: str, known: Iterable[str], dashes: str = "") -> str:
    """To follow etcd's own complaint."""
    from difflib import get_close_matches  # only a mistyped name waits for it

    return "".join(f": did you mean {dashes}{near}?" for near in get_close_matches(word, known, 1, 0.75))
