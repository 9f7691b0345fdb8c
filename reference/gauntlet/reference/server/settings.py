"""The groups of settings in a member's Config: TLS, HTTP, logs, compaction, checks, sockets.

Each is a dataclass, with a function that builds it from the flags or raises UsageError.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass

from gauntlet.api.go_text import parse_bool, parse_duration
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.server.flags import CLIENT_NAMES, FLAGS, Flag, Items, UsageError

JOURNAL = "systemd/journal"
HOUR = 3600.0
# Seconds; as in etcd, the flags --raft-read-timeout and --raft-write-timeout can only raise them.
LEAST_TIMEOUT = 5.0
COMMIT_INTERVAL = 0.1  # seconds
COMMIT_LIMIT = 10_000
COMPACTION_PAUSE = 0.01  # seconds between two batches


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The TLS files and options of either the client port or the peer port. Paths not given are empty."""

    cert_file: str = ""
    key_file: str = ""
    client_cert_file: str = ""
    client_key_file: str = ""
    trusted_ca_file: str = ""
    crl_file: str = ""
    client_cert_auth: bool = False
    auto: bool = False
    allowed_names: tuple[str, ...] = ()
    allowed_hosts: tuple[str, ...] = ()
    skip_address_check: bool = False

    @property
    def given(self) -> bool:
        return bool(self.cert_file or self.key_file) or self.auto


@dataclass(frozen=True, slots=True)
class TlsSettings:
    client: TlsFiles
    peer: TlsFiles
    cipher_suites: tuple[str, ...]
    min_version: str
    max_version: str
    validity_years: int


@dataclass(frozen=True, slots=True)
class WebSettings:
    """The settings for HTTP requests from clients.

    If `http_urls` is not empty, HTTP is served there, and the client URLs serve only gRPC.
    """

    http_urls: tuple[str, ...]
    cors: tuple[str, ...]
    hosts: tuple[str, ...]
    gateway: bool
    extensive_metrics: bool


@dataclass(frozen=True, slots=True)
class LogRotation:
    """The settings of log rotation. `max_size` is in megabytes and `max_age` in days.

    0 for `max_age` or `max_backups` means no limit.
    """

    max_size: int = 100
    max_age: int = 0
    max_backups: int = 0
    local_time: bool = False
    compress: bool = False


@dataclass(frozen=True, slots=True)
class UpkeepSettings:
    """The settings of a member's background work, such as compaction, corruption checks and commits.

    Times are in seconds, and 0 means off. The retention is in seconds or in revisions, depending on the mode.
    """

    compaction_mode: str
    compaction_retention: float
    initial_check: bool
    check_interval: float
    hash_check: bool
    hash_check_interval: float
    warn_apply: float
    warn_request: float
    lock_memory: bool
    defrag_threshold: int  # bytes
    compaction_pause: float
    commit_interval: float
    commit_limit: int  # writes
    downgrade_check: float


@dataclass(frozen=True, slots=True)
class SocketSettings:
    """The socket options of the listeners, and the timeouts (in seconds) of connections between members."""

    reuse_port: bool
    read_timeout: float
    write_timeout: float


@dataclass(frozen=True, slots=True)
class Discovery:
    """The settings for connecting to the etcd cluster that serves v3 discovery.

    `endpoints` are in the form in which the flag gives them. Times are in seconds.
    """

    endpoints: tuple[str, ...]
    token: str
    dial_timeout: float
    request_timeout: float
    keepalive_time: float
    keepalive_timeout: float
    insecure: bool
    skip_verify: bool
    cert_file: str
    key_file: str
    ca_file: str
    user: str
    password: str


@dataclass(frozen=True, slots=True)
class V2Settings:
    """The settings of etcd 3.4's v2 features: the API, discovery and the proxy.

    URLs not given are empty. Times are in seconds, and 0 means no limit.
    """

    enabled: bool
    discovery: str
    discovery_proxy: str
    proxy_if_full: bool
    proxy: str  # off, on or readonly
    proxy_failure_wait: float
    proxy_refresh: float
    proxy_dial_timeout: float
    proxy_write_timeout: float
    proxy_read_timeout: float


FEATURES: dict[str, tuple[str, bool]] = {
    "AllAlpha": ("ALPHA", False),
    "AllBeta": ("BETA", False),
    "CompactHashCheck": ("ALPHA", False),
    "FastLeaseKeepAlive": ("BETA", True),
    "InitialCorruptCheck": ("ALPHA", False),
    "LeaseCheckpoint": ("ALPHA", False),
    "LeaseCheckpointPersist": ("ALPHA", False),
    "PriorityRequest": ("ALPHA", False),
    "SetMemberLocalAddr": ("ALPHA", False),
    "StopGRPCServiceOnDefrag": ("ALPHA", False),
    "TxnModeWriteWithSharedBuffer": ("BETA", True),
}


class FlagValues:
    """Typed access to the values of flags, with the defaults in `table` for flags that were not given."""

    def __init__(self, given: Mapping[str, str], table: Mapping[str, Flag] = FLAGS) -> None:
        self._given = given
        self._table = table

    def text(self, name: str) -> str:
        return self._given.get(name, self._table[name].default)

    def truth(self, name: str) -> bool:
        return parse_bool(self.text(name))

    def seconds(self, name: str) -> float:
        return parse_duration(self.text(name))

    def strings(self, name: str) -> tuple[str, ...]:
        return tuple(part.strip() for part in self.text(name).split(",") if part.strip())

    def allowed(self, name: str) -> tuple[str, ...]:
        """Returns the certificate names that the allow-list flag `name` admits.

        Empty means no restriction.
        """
        text = self._given.get(name)
        if text is None:
            return ()
        return text.items if isinstance(text, Items) else self.strings(name)

    def one_of(self, name: str, allowed: tuple[str, ...]) -> str:
        value = self.text(name)
        if value not in allowed:
            raise UsageError(f"--{name}: {value!r} is none of {', '.join(allowed)}")
        return value


def web_settings(flags: FlagValues, http_urls: tuple[str, ...]) -> WebSettings:
    return WebSettings(
        http_urls=http_urls,
        cors=flags.strings("cors"),
        hosts=flags.strings("host-whitelist"),
        gateway=flags.truth("enable-grpc-gateway"),
        extensive_metrics=flags.text("metrics") == "extensive",
    )


def socket_settings(flags: FlagValues) -> SocketSettings:
    return SocketSettings(
        reuse_port=flags.truth("socket-reuse-port"),
        read_timeout=max(LEAST_TIMEOUT, flags.seconds("raft-read-timeout")),
        write_timeout=max(LEAST_TIMEOUT, flags.seconds("raft-write-timeout")),
    )


def tls_settings(flags: FlagValues) -> TlsSettings:
    """Builds the TLS settings from the flags. Raises UsageError if the TLS flags are inconsistent."""
    client, peer = _files(flags, ""), _files(flags, "peer-")
    for prefix, files in (("", client), ("peer-", peer)):
        if bool(files.cert_file) != bool(files.key_file):
            raise UsageError(f"--{prefix}cert-file and --{prefix}key-file must be given together")
        if bool(files.client_cert_file) != bool(files.client_key_file):
            raise UsageError(
                f"--{prefix}client-cert-file and --{prefix}client-key-file must be given together"
            )
        if files.allowed_names and files.allowed_hosts:
            raise UsageError(
                f"--{prefix}cert-allowed-cn and --{prefix}cert-allowed-hostname exclude each other"
            )
    years = flags.text("self-signed-cert-validity")
    if int(years) < 1 and (client.auto or peer.auto):
        raise UsageError("selfSignedCertValidity is invalid,it should be greater than 0")
    versions = {"TLS1.2": "TLS1.2", "TLS1.3": "TLS1.3", "": ""}
    for name in ("tls-min-version", "tls-max-version"):
        if flags.text(name) not in versions:
            raise UsageError(f"unexpected TLS version {flags.text(name)!r} (must be one of: TLS1.2, TLS1.3)")
    low, high = flags.text("tls-min-version"), flags.text("tls-max-version")
    if high and low > high:
        raise UsageError(f"min version ({low}) is greater than max version ({high})")
    suites = flags.strings("cipher-suites")
    if low == "TLS1.3" and suites:
        raise UsageError("cipher suites cannot be configured when only TLS1.3 is enabled")
    return TlsSettings(client, peer, suites, low, high, int(years))


def _files(flags: FlagValues, prefix: str) -> TlsFiles:
    crl = "peer-crl-file" if prefix else "client-crl-file"
    hosts = "peer-cert-allowed-hostname" if prefix else "client-cert-allowed-hostname"
    return TlsFiles(
        cert_file=flags.text(f"{prefix}cert-file"),
        key_file=flags.text(f"{prefix}key-file"),
        client_cert_file=flags.text(f"{prefix}client-cert-file"),
        client_key_file=flags.text(f"{prefix}client-key-file"),
        trusted_ca_file=flags.text(f"{prefix}trusted-ca-file"),
        crl_file=flags.text(crl),
        client_cert_auth=flags.truth(f"{prefix}client-cert-auth"),
        auto=flags.truth(f"{prefix}auto-tls") and not flags.text(f"{prefix}cert-file"),
        allowed_names=flags.allowed("peer-cert-allowed-cn" if prefix else CLIENT_NAMES.name),
        allowed_hosts=flags.allowed(hosts),
        skip_address_check=bool(prefix) and flags.truth("peer-skip-client-san-verification"),
    )


def log_outputs(flags: FlagValues) -> tuple[str, ...]:
    outputs = ("stderr" if output == JOURNAL else output for output in flags.strings("log-outputs"))
    return tuple(dict.fromkeys(output.removeprefix("file://") for output in outputs)) or ("default",)


def log_rotation(flags: FlagValues) -> LogRotation | None:
    if not flags.truth("enable-log-rotation"):
        return None
    outputs = log_outputs(flags)
    files = [output for output in outputs if output not in ("default", "stderr", "stdout")]
    if not files and len(outputs) == 1:
        raise UsageError("log rotation requires exactly one file path in --log-outputs")
    if len(files) > 1:
        raise UsageError("--log-outputs requires a single file path when LogRotationConfigJSON is defined")
    text = flags.text("log-rotation-config-json")
    try:
        raw = {key.lower(): value for key, value in json.loads(text).items() if value is not None}
        return LogRotation(
            max_size=int(raw.get("maxsize", 100)) or 100,
            max_age=int(raw.get("maxage", 0)),
            max_backups=int(raw.get("maxbackups", 0)),
            local_time=bool(raw.get("localtime", False)),
            compress=bool(raw.get("compress", False)),
        )
    except (ValueError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise UsageError(f"--log-rotation-config-json: {error}") from None


def upkeep_settings(flags: FlagValues, features: dict[str, tuple[str, bool]]) -> UpkeepSettings:
    mode = flags.one_of("auto-compaction-mode", ("periodic", "revision"))
    hash_interval = flags.seconds("compact-hash-check-time")
    if hash_interval <= 0:
        raise UsageError("--compact-hash-check-time must be >0 (set to 0s)")
    return UpkeepSettings(
        compaction_mode=mode,
        compaction_retention=_retention(mode, flags.text("auto-compaction-retention")),
        initial_check=features["InitialCorruptCheck"][1],
        check_interval=flags.seconds("corrupt-check-time"),
        hash_check=features["CompactHashCheck"][1],
        hash_check_interval=hash_interval,
        warn_apply=flags.seconds("warning-apply-duration"),
        warn_request=flags.seconds("warning-unary-request-duration") or 0.3,
        lock_memory=flags.truth("memory-mlock"),
        defrag_threshold=int(flags.text("bootstrap-defrag-threshold-megabytes")) << 20,
        compaction_pause=flags.seconds("compaction-sleep-interval") or COMPACTION_PAUSE,
        commit_interval=flags.seconds("backend-batch-interval") or COMMIT_INTERVAL,
        commit_limit=max(1, int(flags.text("backend-batch-limit")) or COMMIT_LIMIT),
        downgrade_check=flags.seconds("downgrade-check-time"),
    )


def _retention(mode: str, text: str) -> float:
    """Parses --auto-compaction-retention: into revisions in revision mode, and otherwise into seconds.

    In periodic mode a bare number means hours. In revision mode a duration counts as its nanoseconds, as in
    etcd, where that mistake keeps all history.
    """
    text = text.removeprefix("+")
    if text.isdigit():
        return float(text) if mode == "revision" else int(text) * HOUR
    try:
        seconds = parse_duration(text)
    except ValueError:
        raise UsageError(f'error parsing CompactionRetention: time: invalid duration "{text}"') from None
    return seconds * 1e9 if mode == "revision" else seconds


def feature_gates(flags: FlagValues) -> dict[str, tuple[str, bool]]:
    wanted: dict[str, bool] = {}
    for part in flags.strings("feature-gates"):
        name, equals, value = part.partition("=")
        name = name.strip()
        if not equals:
            raise UsageError(f"--feature-gates: missing bool value for {name}")
        if name not in FEATURES:
            raise UsageError(f"--feature-gates: unrecognized feature gate: {name}")
        try:
            wanted[name] = parse_bool(value.strip())
        except ValueError:
            raise UsageError(f"--feature-gates: invalid value of {name}={value}") from None
    gates = {}
    for name, (stage, on) in FEATURES.items():
        for group, of_stage in (("AllAlpha", "ALPHA"), ("AllBeta", "BETA")):
            if group in wanted and stage == of_stage:
                on = wanted[group]
        gates[name] = (stage, wanted.get(name, on))
    if gates["LeaseCheckpointPersist"][1] and not gates["LeaseCheckpoint"][1]:
        raise UsageError(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
        )
    return gates


def v2_settings(flags: FlagValues) -> V2Settings:
    def seconds(name: str) -> float:
        return int(flags.text(name)) / 1000

    url, proxy = flags.text("discovery"), flags.text("discovery-proxy")
    if proxy and "://" not in proxy:
        proxy = f"http://{proxy}"
    for flag, text in (("discovery", url), ("discovery-proxy", proxy)):
        try:
            if text:
                Origin.parse(text)
        except ValueError as error:
            raise UsageError(f"--{flag}: {error}") from None
    if proxy and url and not url.startswith("http://"):
        raise UsageError("--discovery-proxy works only with an http URL in --discovery")
    if not seconds("proxy-refresh-interval"):
        raise UsageError("--proxy-refresh-interval must be >0")
    return V2Settings(
        enabled=flags.truth("enable-v2"),
        discovery=url,
        discovery_proxy=proxy,
        proxy_if_full=flags.text("discovery-fallback") == "proxy",
        proxy=flags.one_of("proxy", ("off", "on", "readonly")),
        proxy_failure_wait=seconds("proxy-failure-wait"),
        proxy_refresh=seconds("proxy-refresh-interval"),
        proxy_dial_timeout=seconds("proxy-dial-timeout"),
        proxy_write_timeout=seconds("proxy-write-timeout"),
        proxy_read_timeout=seconds("proxy-read-timeout"),
    )


def discovery_settings(flags: FlagValues) -> Discovery | None:
    fallback = flags.one_of("discovery-fallback", ("exit", "proxy"))
    if fallback == "proxy" and not flags.text("discovery"):
        raise UsageError(
            f'v2 proxy is deprecated, and --discovery-fallback can\'t be configured as "{fallback}"'
        )
    text, token = flags.text("discovery-endpoints"), flags.text("discovery-token")
    if bool(text) != bool(token):
        raise UsageError("both --discovery-token and --discovery-endpoints must be set")
    if not text:
        return None
    endpoints = tuple(sorted({endpoint.strip() for endpoint in text.split(",")}))
    if "" in endpoints:
        raise UsageError("--discovery-endpoints must not contain empty endpoints")
    cert, key = flags.text("discovery-cert"), flags.text("discovery-key")
    if bool(cert) != bool(key):
        raise UsageError("--discovery-cert and --discovery-key must be given together")
    return Discovery(
        endpoints=endpoints,
        token=token,
        dial_timeout=flags.seconds("discovery-dial-timeout"),
        request_timeout=flags.seconds("discovery-request-timeout"),
        keepalive_time=flags.seconds("discovery-keepalive-time"),
        keepalive_timeout=flags.seconds("discovery-keepalive-timeout"),
        insecure=flags.truth("discovery-insecure-transport"),
        skip_verify=flags.truth("discovery-insecure-skip-tls-verify"),
        cert_file=cert,
        key_file=key,
        ca_file=flags.text("discovery-cacert"),
        user=flags.text("discovery-user"),
        password=flags.text("discovery-password"),
    )
