"""A member's configuration: its flags and environment variables, validated and combined into a `Config`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from urllib.parse import urlsplit

from gauntlet.api.go_text import parse_bool
from gauntlet.reference.server import settings
from gauntlet.reference.server.flags import FLAGS, UsageError
from gauntlet.reference.server.initial_cluster import lower_scheme, parse_initial_cluster

SEGMENT_BYTES = 64_000_000
MAX_RAFT_MESSAGE = 1024 * 1024
MAX_INFLIGHT = 512
DEFAULT_QUOTA = 2 * 1024**3
UNLIMITED_QUOTA = 2**63 - 1
CONFLICT = (
    "multiple discovery or bootstrap flags are set. "
    'Choose one of "initial-cluster", "discovery-endpoints" or "discovery-srv"'
)
MISSING_TLS = "TLS key/cert (--cert-file, --key-file)"


@dataclass(frozen=True, slots=True)
class Config:
    """A member's settings. Times are in seconds, sizes in bytes.

    `segment_bytes` (the size of a WAL file), `max_raft_message` (including its entries) and `max_inflight`
    (appends that a follower has not acknowledged) have no flag, as in etcd. Small values make rare cases
    frequent.
    """

    name: str
    data_dir: str
    wal_dir: str
    listen_peer_urls: tuple[str, ...]
    listen_client_urls: tuple[str, ...]
    listen_metrics_urls: tuple[str, ...]
    advertise_peer_urls: tuple[str, ...]
    advertise_client_urls: tuple[str, ...]
    initial_cluster: dict[str, list[str]]
    initial_cluster_token: str
    initial_cluster_state: str
    snapshot_count: int
    catch_up_entries: int
    segment_bytes: int
    max_raft_message: int
    max_inflight: int
    tick_seconds: float
    election_ticks: int
    max_txn_ops: int
    max_request_bytes: int
    max_snapshots: int
    max_wals: int
    max_learners: int
    max_concurrent_streams: int
    quota_bytes: int
    compaction_batch: int
    progress_interval: float
    keepalive_min_time: float
    keepalive_interval: float
    keepalive_timeout: float
    pre_vote: bool
    strict_reconfig: bool
    force_new_cluster: bool
    client_cert_auth: bool
    auth_token: str
    auth_token_ttl: int
    bcrypt_cost: int
    advance_election: bool
    unsafe_no_fsync: bool
    raft_trace: str
    log_level: str
    log_outputs: tuple[str, ...]
    log_format: str
    log_rotation: settings.LogRotation | None
    tls: settings.TlsSettings
    web: settings.WebSettings
    upkeep: settings.UpkeepSettings
    sockets: settings.SocketSettings
    discovery: settings.Discovery | None
    v2: settings.V2Settings
    features: dict[str, tuple[str, bool]]
    """The (release stage, whether enabled) of each feature gate, by name."""

    def enabled(self, feature: str) -> bool:
        return self.features[feature][1]


def check_together(given: Mapping[str, str]) -> None:
    """Raises UsageError if a flag lacks another that it needs, or if flags conflict.

    For example, only one way of finding the initial members may be given.
    """
    state = given.get("initial-cluster-state", "new")
    member = given.get("proxy", "off") == "off"
    if member and "listen-client-urls" in given and "advertise-client-urls" not in given:
        raise UsageError("--advertise-client-urls is required when --listen-client-urls is set explicitly")
    if state not in ("new", "existing"):
        raise UsageError(f"--initial-cluster-state: {state!r} is neither new nor existing")
    if given.get("experimental-raft-trace") and parse_bool(given.get("pre-vote", "true")):
        raise UsageError("--experimental-raft-trace needs --pre-vote=false, which its specification lacks")
    ways = [bool(given.get(flag)) for flag in ("initial-cluster", "discovery-endpoints", "discovery-srv")]
    if ways[1] and (ways[0] or ways[2]):
        raise UsageError(CONFLICT)
    if given.get("discovery") and any(ways):
        raise UsageError("--discovery excludes --initial-cluster, --discovery-endpoints and --discovery-srv")


def split_urls(flag: str, text: str) -> tuple[str, ...]:
    """The URLs of a comma-separated flag, each with a scheme and a port. UsageError names the bad one."""
    urls = tuple(dict.fromkeys(lower_scheme(part.strip()) for part in text.split(",") if part.strip()))
    for url in urls:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https", "unix", "unixs"):
            raise UsageError(f"--{flag}: {url!r} is not a URL with the scheme http, https, unix or unixs")
        if parts.scheme in ("http", "https"):
            try:
                port = parts.port
            except ValueError:
                port = None
            if port is None or parts.path not in ("", "/"):
                raise UsageError(f"--{flag}: {url!r} must be scheme://host:port")
    return urls


def check_url_schemes(given: Mapping[str, str], tls: settings.TlsSettings) -> None:
    """Raises UsageError, with etcd's message, if a listen URL uses TLS but no certificate is configured."""
    for flag, files in (
        ("listen-client-urls", tls.client),
        ("listen-client-http-urls", tls.client),
        ("listen-metrics-urls", tls.client),
        ("listen-peer-urls", tls.peer),
    ):
        for url in split_urls(flag, given.get(flag, "")):
            if urlsplit(url).scheme.endswith("s") and not files.given:
                if flag == "listen-metrics-urls":
                    raise UsageError(f"client {MISSING_TLS} must be provided for metrics secure url")
                raise UsageError(
                    f"{MISSING_TLS} must be provided for client url {url} with HTTPS scheme"
                    if files is tls.client
                    else f"--{flag}: {url} needs --peer-cert-file and --peer-key-file, or --peer-auto-tls"
                )


def check_timing(heartbeat: int, election: int) -> None:
    """Raises etcd's UsageError for a heartbeat interval and election timeout (ms) unfit for a stable
    leader.
    """
    if heartbeat <= 0:
        raise UsageError("--heartbeat-interval must be >0 (set to 0ms)")
    if election < 5 * heartbeat:
        raise UsageError(
            f"--election-timeout[{election}ms] should be at least as 5 times as "
            f"--heartbeat-interval[{heartbeat}ms]"
        )
    if election > 50_000:
        raise UsageError(f"--election-timeout[{election}ms] is too long, and should be set less than 50000ms")


def first_members(
    name: str, peer_urls: Sequence[str], given: Mapping[str, str]
) -> tuple[dict[str, list[str]], str]:
    """Returns the initial members' peer URLs by name, as far as the flags give them, and the cluster token.

    Raises ClusterConfigError if --initial-cluster is invalid.
    """
    if token := given.get("discovery-token") or given.get("discovery"):
        # Until the others are known; the members' ids come from the token of the discovery.
        return {name: sorted(peer_urls)}, token
    text = given.get("initial-cluster") or ",".join(f"{name}={url}" for url in peer_urls)
    token = given.get("initial-cluster-token", FLAGS["initial-cluster-token"].default)
    return parse_initial_cluster(text), token


def build(given: Mapping[str, str]) -> Config:
    """Builds a Config from the given flags. Raises UsageError if they are inconsistent."""
    flags = settings.FlagValues(given)
    text = flags.text

    def number(name: str) -> int:
        return int(text(name))

    def nonzero(name: str) -> int:
        return number(name) or int(FLAGS[name].default)

    name = text("name")
    peer_urls = split_urls("initial-advertise-peer-urls", text("initial-advertise-peer-urls"))
    heartbeat, election = number("heartbeat-interval"), number("election-timeout")
    check_timing(heartbeat, election)
    check_together(given)
    flags.one_of("logger", ("zap",))
    tls, features = settings.tls_settings(flags), settings.feature_gates(flags)
    check_url_schemes(given, tls)
    cluster, token = first_members(name, peer_urls, given)
    quota = number("quota-backend-bytes")
    ping_timeout = flags.seconds("grpc-keepalive-timeout")
    level = text("log-level").lower()
    return Config(
        name=name,
        data_dir=text("data-dir") or f"{name}.etcd",
        wal_dir=text("wal-dir"),
        listen_peer_urls=split_urls("listen-peer-urls", text("listen-peer-urls")),
        listen_client_urls=split_urls("listen-client-urls", text("listen-client-urls")),
        listen_metrics_urls=split_urls("listen-metrics-urls", text("listen-metrics-urls")),
        advertise_peer_urls=tuple(sorted(peer_urls)),
        advertise_client_urls=tuple(
            sorted(split_urls("advertise-client-urls", text("advertise-client-urls")))
        ),
        initial_cluster=cluster,
        initial_cluster_token=token,
        initial_cluster_state=text("initial-cluster-state"),
        snapshot_count=nonzero("snapshot-count"),
        catch_up_entries=nonzero("snapshot-catchup-entries"),
        segment_bytes=SEGMENT_BYTES,
        max_raft_message=MAX_RAFT_MESSAGE,
        max_inflight=MAX_INFLIGHT,
        tick_seconds=heartbeat / 1000,
        election_ticks=election // heartbeat,
        max_txn_ops=number("max-txn-ops"),
        max_request_bytes=number("max-request-bytes"),
        max_snapshots=number("max-snapshots"),
        max_wals=number("max-wals"),
        max_learners=number("max-learners"),
        max_concurrent_streams=nonzero("max-concurrent-streams"),
        quota_bytes=UNLIMITED_QUOTA if quota < 0 else quota or DEFAULT_QUOTA,
        compaction_batch=max(0, number("compaction-batch-limit")) or 1000,
        progress_interval=max(0.1, flags.seconds("watch-progress-notify-interval") or 600.0),
        keepalive_min_time=flags.seconds("grpc-keepalive-min-time") or 300.0,  # the default of grpc-go
        keepalive_interval=flags.seconds("grpc-keepalive-interval") if ping_timeout else 0.0,
        keepalive_timeout=ping_timeout,
        pre_vote=flags.truth("pre-vote"),
        strict_reconfig=flags.truth("strict-reconfig-check"),
        force_new_cluster=flags.truth("force-new-cluster"),
        client_cert_auth=flags.truth("client-cert-auth"),
        auth_token=text("auth-token"),
        auth_token_ttl=number("auth-token-ttl"),
        bcrypt_cost=number("bcrypt-cost"),
        advance_election=flags.truth("initial-election-tick-advance"),
        unsafe_no_fsync=flags.truth("unsafe-no-fsync"),
        raft_trace=text("experimental-raft-trace"),
        log_level="warn" if level == "warning" else level,
        log_outputs=settings.log_outputs(flags),
        log_format=text("log-format"),
        log_rotation=settings.log_rotation(flags),
        tls=tls,
        web=settings.web_settings(
            flags, split_urls("listen-client-http-urls", text("listen-client-http-urls"))
        ),
        upkeep=settings.upkeep_settings(flags, features),
        sockets=settings.socket_settings(flags),
        discovery=settings.discovery_settings(flags),
        v2=settings.v2_settings(flags),
        features=features,
    )
