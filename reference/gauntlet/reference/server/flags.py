"""etcd's flags: names, kinds, defaults and environment variables, and what each does here.

The table below is the only one: `--help` is made of it.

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
    """Raised for an invalid command line or environment. The message is one line, for stderr."""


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
    """A list joined by commas into a string, which keeps the original `items`, as they may contain commas."""

    items: tuple[str, ...]

    def __new__(cls, items: Sequence[str]) -> Self:
        text = super().__new__(cls, ",".join(items))
        text.items = tuple(items)
        return text


CLIENT_NAMES: Final = Flag("client-cert-allowed-cn", "string", "", "Security", "", "")
"""The setting for the common names allowed in client certificates. Only the configuration file has it."""

V2_GROUP: Final = "The v2 API of etcd 3.4"

_TRACING = "the node has no OpenTelemetry"
_UNSUPPORTED = {
    "enable-distributed-tracing": _TRACING,
    "distributed-tracing-address": _TRACING,
    "distributed-tracing-service-name": _TRACING,
    "distributed-tracing-instance-id": _TRACING,
    "distributed-tracing-sampling-rate": _TRACING,
    "enable-pprof": "pprof profiles Go programs",
    "backend-bbolt-freelist-type": "the node always uses a map",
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
    How long a client may take to respond to that ping.
"""

# Groups as in etcd's own help; of a flag its name, its kind and its default, and below what it does.
_TABLE = f"""
General
  config-file string
    A YAML file with all settings. Other flags and the environment are then ignored.
  version bool false
    Prints the version.
  help bool false
    Prints this help.

Member
  name string default
    The member's name in the cluster.
  data-dir string
    The data directory; NAME.etcd by default.
  wal-dir string
    The WAL directory, if not in the data directory.
  snapshot-count int 10000
    Applied entries between snapshots; fewer if they are very large.
  heartbeat-interval int 100
    The leader's heartbeat interval, in milliseconds.
  election-timeout int 1000
    The election timeout, in milliseconds; at least five heartbeats.
  initial-election-tick-advance bool true
    Shortens the first election timeout after a start.
  listen-peer-urls string http://localhost:2380
    URLs to listen on for peers. URL lists are comma-separated.
  listen-client-urls string http://localhost:2379
    URLs to listen on for clients: gRPC, and HTTP unless --listen-client-http-urls is given.
  listen-client-http-urls string
    Separate URLs for HTTP (JSON, metrics, health).
  max-snapshots int 5
    Snapshot files to keep; 0 keeps all. Deprecated in etcd.
  max-wals int 5
    WAL files to keep; 0 keeps all.
  memory-mlock bool false
    Locks the process in memory, if permitted.
  quota-backend-bytes signed 0
    The store size above which writes are rejected; 0 means 2 GiB, negative no limit.
  backend-bbolt-freelist-type string map
    The database's freelist type.
  backend-batch-interval duration 0s
    The maximum time between database commits.
  backend-batch-limit signed 0
    The maximum number of changes between database commits.
  max-txn-ops int 128
    The maximum number of operations in a transaction.
  max-request-bytes int 1572864
    The maximum request size.
{CONNECTION_ROWS}
  socket-reuse-port bool false
    Lets several processes listen on one port (SO_REUSEPORT).
  socket-reuse-address bool false
    No effect: addresses are always reusable.
  enable-grpc-gateway bool true
    Serves the API as JSON too.
  raft-read-timeout duration 5s
    The read timeout of peer connections; at least 5s.
  raft-write-timeout duration 5s
    The write timeout of peer connections; at least 5s.
  feature-gates list
    etcd's feature gates, as Name=true,Other=false.

Clustering
  initial-advertise-peer-urls string http://localhost:2380
    The URLs advertised to peers.
  initial-cluster string
    The initial members, as name=URL,name=URL; by default only this one.
  initial-cluster-state string new
    `new` creates a cluster, `existing` joins one. Ignored once there is data.
  initial-cluster-token string etcd-cluster
    Makes cluster and member IDs unique to this cluster.
  advertise-client-urls string http://localhost:2379
    The URLs advertised to clients.
  discovery-token string
    The cluster's token at --discovery-endpoints.
  discovery-endpoints string
    The endpoints of an etcd cluster that serves v3 discovery.
  discovery-dial-timeout duration 2s
    The dial timeout for discovery.
  discovery-request-timeout duration 5s
    The request timeout for discovery.
  discovery-keepalive-time duration 2s
    Idle time before the discovery cluster is pinged.
  discovery-keepalive-timeout duration 6s
    The timeout of that ping.
  discovery-insecure-transport bool true
    Allows discovery without TLS.
  discovery-insecure-skip-tls-verify bool false
    Accepts any certificate from the discovery cluster. For tests.
  discovery-cert string
    The client certificate for discovery.
  discovery-key string
    The key of --discovery-cert.
  discovery-cacert string
    The CA that signed the discovery cluster's certificate.
  discovery-user string
    USER or USER:PASSWORD for discovery.
  discovery-password string
    The password, if it isn't in --discovery-user.
  discovery-fallback string exit
    What to do when the cluster of --discovery is full: `exit`, or become a v2 `proxy`.
  discovery-srv string
    Finds the first members in the SRV records of this domain.
  discovery-srv-name string
    A suffix for the service name in the SRV records.
  strict-reconfig-check bool true
    Rejects membership changes that would lose the quorum.
  pre-vote bool true
    Enables Raft's pre-vote, so that a rejoining member does not disrupt the leader.
  auto-compaction-retention string 0
    How much history is kept: a time (5m; hours if there is no unit) or a number of revisions. 0 is all.
  auto-compaction-mode string periodic
    Whether --auto-compaction-retention is a time (`periodic`) or a number of revisions (`revision`).
  v2-deprecation string write-only
    No effect: there is no v2 store, even with --enable-v2.

Security
  cert-file string
    The server certificate for client connections.
  key-file string
    The key of --cert-file.
  client-cert-auth bool false
    Requires client certificates. With auth on, the common name is the user.
  client-cert-file string
    The certificate with which the member calls its own client port, if not --cert-file.
  client-key-file string
    The key of --client-cert-file.
  client-crl-file string
    The revocation list for client certificates.
  client-cert-allowed-hostname string
    Accepts only client certificates for these host names.
  trusted-ca-file string
    The CA for client certificates.
  auto-tls bool false
    Client TLS with a self-signed certificate.
  peer-cert-file string
    The certificate for peer connections.
  peer-key-file string
    The key of --peer-cert-file.
  peer-client-cert-auth bool false
    Requires peer certificates.
  peer-client-cert-file string
    The certificate for dialing peers, if not --peer-cert-file.
  peer-client-key-file string
    The key of --peer-client-cert-file.
  peer-trusted-ca-file string
    The CA for peer certificates.
  peer-cert-allowed-cn string
    Accepts only peer certificates with these common names.
  peer-cert-allowed-hostname string
    Accepts only peer certificates for these host names.
  peer-auto-tls bool false
    Peer TLS with self-signed certificates.
  self-signed-cert-validity int 1
    The validity of self-signed certificates, in years.
  peer-crl-file string
    The revocation list for peer certificates.
  cipher-suites string
    Allowed TLS 1.2 cipher suites, by their Go names.
  cors string *
    Allowed CORS origins.
  host-whitelist string *
    Allowed host names for HTTP requests without TLS.
  tls-min-version string TLS1.2
    The minimum TLS version: TLS1.2 or TLS1.3.
  tls-max-version string
    The maximum TLS version: TLS1.2 or TLS1.3.

Auth
  auth-token string simple
    `simple`, or `jwt` with its options: jwt,pub-key=FILE,priv-key=FILE,sign-method=RS256,ttl=10m.
  bcrypt-cost int 10
    The cost of password hashing, 4 to 31.
  auth-token-ttl int 300
    Seconds after which an unused simple token expires.

Profiling and Monitoring
  enable-pprof bool false
    Enables profiling.
  metrics string basic
    `extensive` adds gRPC latency histograms.
  listen-metrics-urls string
    Additional URLs for metrics and health.

Logging
  logger string zap
    The logger; only `zap`.
  log-outputs string default
    `default`, `stderr`, `stdout` or file names.
  log-level string info
    debug, info, warn, error, panic or fatal.
  log-format string json
    `json` or `console`.
  enable-log-rotation bool false
    Rotates the log file.
  log-rotation-config-json string {{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false,\
 "compress": false}}
    The maximum size (MB), age (days) and number of old log files; 0 is no limit.
  warning-unary-request-duration duration 300ms
    Calls that take longer are logged.

Distributed tracing
  enable-distributed-tracing bool false
    Enables tracing.
  distributed-tracing-address string localhost:4317
    The collector's address.
  distributed-tracing-service-name string etcd
    The service name.
  distributed-tracing-instance-id string
    The instance ID.
  distributed-tracing-sampling-rate signed 0
    Samples per million spans.

Features
  corrupt-check-time duration 0s
    The interval of the leader's corruption check; 0s is never.
  compact-hash-check-time duration 1m0s
    The interval of the leader's compaction hash check, with the gate CompactHashCheck.
  compaction-batch-limit signed 0
    Keys per compaction batch; 0 means 1000.
  peer-skip-client-san-verification bool false
    Accepts peer certificates that do not match the peer's address.
  watch-progress-notify-interval duration 0s
    The interval of watch progress notifications; 0s means 10m.
  warning-apply-duration duration 100ms
    Entries that take longer to apply are logged.
  bootstrap-defrag-threshold-megabytes int 0
    Defragments at startup if this many megabytes are free; 0 is never.
  max-learners int 1
    The maximum number of learners.
  compaction-sleep-interval duration 0s
    The pause between compaction batches; 0s means 10ms.
  downgrade-check-time duration 5s
    How often the leader checks whether a downgrade has finished; 0s is never.
  snapshot-catchup-entries int 5000
    Entries kept after a snapshot, for slow followers.

Unsafe
  force-new-cluster bool false
    Forces a one-member cluster from this member's data, after the others are lost.
  unsafe-no-fsync bool false
    Disables fsync. A power loss can lose acknowledged writes.

{V2_GROUP}
  enable-v2 bool false
    Serves the v2 API below /v2/, and keeps its data in the v3 store.
  discovery string
    Finds the first members at this URL, a directory of a server with the v2 API.
  discovery-proxy string
    The HTTP proxy through which --discovery is reached; for an http URL only.
  proxy string off
    With `on` or `readonly`, runs an HTTP proxy instead of a member.
  proxy-failure-wait int 5000
    Milliseconds for which the proxy skips a failed member.
  proxy-refresh-interval int 30000
    Milliseconds between the proxy's refreshes of the member list.
  proxy-dial-timeout int 1000
    The proxy's dial timeout in milliseconds; 0 is no limit.
  proxy-write-timeout int 5000
    The proxy's write timeout in milliseconds; 0 is no limit.
  proxy-read-timeout int 0
    The proxy's read timeout in milliseconds; 0 is no limit, as watches need.

Gauntlet
  experimental-raft-trace string
    Appends every Raft step to this file, shared by all members, for TLA+ trace validation.
"""


def read_table(table: str, unsupported: Mapping[str, str]) -> dict[str, Flag]:
    """Parses a text table of flags, in the format of `_TABLE`, and returns the flags by name."""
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
"""The names of obsolete flags that etcd still accepts and ignores."""


def parse_int(text: str) -> int:
    """Parses a 64-bit integer in Go's notation, where a leading zero means octal. Raises ValueError."""
    if re.fullmatch(r"[-+]?0[0-7_]+", text):
        number = int(text, 8)
    else:
        number = int(text, 10 if text.isdigit() else 0)
    if not -(2**63) <= number < 2**64:
        raise ValueError(text)
    return number


def check(flag: Flag, text: str, origin: str) -> str:
    """Validates a flag's value and returns it in canonical form. Raises a UsageError that names `origin`."""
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
    """Returns the environment variables that are ignored because the same flag is on the command line."""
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
    """Returns a ": did you mean ...?" suffix for etcd's error message, or "" if no known name is similar."""
    from difflib import get_close_matches  # only a mistyped name waits for it

    return "".join(f": did you mean {dashes}{near}?" for near in get_close_matches(word, known, 1, 0.75))
