"""Builds a member's settings and writes its first log lines, before the rest of the server is loaded.

Loading takes most of the startup time, and the user should see at once what is starting.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence

from gauntlet.api.go_text import parse_duration
from gauntlet.reference.server.config import Config, build
from gauntlet.reference.server.default_host import with_default_host
from gauntlet.reference.server.flags import (
    FLAGS,
    UsageError,
    overridden,
    unknown_variables,
)
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.release import VERSION
from gauntlet.reference.server.settings import FEATURES, JOURNAL, LEAST_TIMEOUT, FlagValues

DEPRECATED = {
    "max-snapshots": "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
    "v2-deprecation": "--v2-deprecation is deprecated and scheduled for removal in v3.8. "
    "The default value is enforced, ignoring user input.",
}
"""etcd's warning for each deprecated flag that still works, by the flag's name."""


def prepare(given: Mapping[str, str], arguments: Sequence[str]) -> tuple[Config, Logger]:
    """Builds the settings and the logger from the flags in `given`, and writes the first log lines.

    `given` maps flag names to values; `arguments` is the command line as typed. Raises UsageError for invalid
    flags, and for a log that cannot be written.
    """
    path = given.get("config-file")
    warnings: list[str] = []
    # The YAML and DNS libraries are a tenth of what a member loads: only who needs them waits for them.
    if path:
        from gauntlet.reference.server.config_file import read_config_file

        given = read_config_file(path, warnings.append)
    if given.get("initial-cluster") == "default=http://localhost:2380":  # etcd's default: as if not given
        given = {**given, "initial-cluster": ""}
    if given.get("discovery-srv"):
        from gauntlet.reference.server.srv import with_srv

        given = with_srv(given)
    try:
        config = build(with_default_host(given))
        _check_trace(config)
        log = Logger(config.log_level, config.log_outputs, config.log_format, config.log_rotation)
    except ValueError as error:
        raise UsageError(str(error)) from None
    except OSError as error:
        raise UsageError(f"cannot open log output {error.filename}: {error.strerror}") from None
    log.relay()
    log.info(
        f"this is gauntlet-etcd, a member in Python that follows etcd {VERSION}, not etcd itself",
        python=sys.version.split()[0],
    )
    for warning in (*warnings, *_without_effect(given)):
        log.warn(warning)
    tell(config, given, log, path, arguments)
    return config, log


def _without_effect(given: Mapping[str, str]) -> Iterator[str]:
    flags = FlagValues(given)
    for name, flag in FLAGS.items():
        if flag.unsupported and flags.text(name) != flag.default:
            yield f"--{name} is ignored: {flag.unsupported}"
    if flags.text("metrics") not in ("basic", "extensive"):
        yield f"--metrics: {flags.text('metrics')!r} is neither basic nor extensive; using basic"
    if JOURNAL in flags.strings("log-outputs"):
        yield f"--log-outputs: writing to stderr instead of {JOURNAL}"
    for prefix in ("", "peer-"):
        if flags.truth(f"{prefix}auto-tls") and flags.text(f"{prefix}cert-file"):
            yield f"--{prefix}cert-file is used instead of --{prefix}auto-tls"


def _check_trace(config: Config) -> None:
    """Raises UsageError if the raft trace file cannot be written.

    The file may be in a data directory that is yet to be created.
    """
    if not config.raft_trace:
        return
    path = os.path.abspath(config.raft_trace)
    folder = os.path.dirname(path)
    made = os.path.abspath(os.path.join(config.data_dir, "member", "snap"))
    if not os.path.exists(folder) and os.path.commonpath((folder, made)) == folder:
        return
    if os.path.isdir(path) or not os.access(path if os.path.exists(path) else folder, os.W_OK):
        raise UsageError(f"--experimental-raft-trace: cannot write {config.raft_trace}")


def tell(
    config: Config,
    given: Mapping[str, str],
    log: Logger,
    config_file: str | None,
    arguments: Sequence[str],
) -> None:
    """Logs notes and warnings about the settings, such as deprecated flags and ignored environment
    variables.
    """
    if config_file:
        log.info(
            "loaded server configuration, other configuration command line flags and environment variables "
            "will be ignored if provided",
            path=config_file,
        )
    else:
        for variable in unknown_variables(os.environ):
            log.warn("unrecognized environment variable", environment_variable=variable)
        for variable in overridden(arguments, os.environ):
            log.warn("shadowed by the command line", environment_variable=variable)
    for flag, words in DEPRECATED.items():
        if flag in given:
            log.warn(words)
    for flag, least in (("raft-read-timeout", LEAST_TIMEOUT), ("raft-write-timeout", LEAST_TIMEOUT)):
        if parse_duration(given.get(flag, FLAGS[flag].default)) < least:
            log.info(f"{flag} increased to minimum value: {least:g}s")
    if config.enabled("LeaseCheckpoint") and not config.enabled("LeaseCheckpointPersist"):
        log.warn(
            "Detected that checkpointing is enabled without persistence. "
            "Consider enabling feature gate LeaseCheckpointPersist"
        )
    if config.name == "default":
        log.warn(
            "it isn't recommended to use default name, please set a value for --name. "
            "Note that etcd might run into issue when multiple members have the same default name",
            name=config.name,
        )


def described(config: Config) -> dict[str, object]:
    """Returns the settings that determine a member's behavior, keyed by etcd's names for them."""
    return {
        "etcd-version": VERSION,
        "name": config.name,
        "data-dir": config.data_dir,
        "wal-dir": config.wal_dir,
        "force-new-cluster": config.force_new_cluster,
        "heartbeat-interval": f"{config.tick_seconds * 1000:g}ms",
        "election-timeout": f"{config.election_ticks * config.tick_seconds:g}s",
        "initial-election-tick-advance": config.advance_election,
        "snapshot-count": config.snapshot_count,
        "max-wals": config.max_wals,
        "max-snapshots": config.max_snapshots,
        "snapshot-catchup-entries": config.catch_up_entries,
        "initial-advertise-peer-urls": config.advertise_peer_urls,
        "listen-peer-urls": config.listen_peer_urls,
        "advertise-client-urls": config.advertise_client_urls,
        "listen-client-urls": config.listen_client_urls,
        "listen-metrics-urls": config.listen_metrics_urls,
        "initial-cluster": ",".join(
            f"{name}={url}" for name, urls in config.initial_cluster.items() for url in urls
        ),
        "initial-cluster-state": config.initial_cluster_state,
        "initial-cluster-token": config.initial_cluster_token,
        "quota-backend-bytes": config.quota_bytes,
        "max-request-bytes": config.max_request_bytes,
        "max-concurrent-streams": config.max_concurrent_streams,
        "pre-vote": config.pre_vote,
        "feature-gates": ",".join(
            f"{name}={str(on).lower()}"
            for name, (_, on) in config.features.items()
            if on != FEATURES[name][1]
        ),
        "max-learners": config.max_learners,
        "v2-deprecation": FLAGS["v2-deprecation"].default,
    }
