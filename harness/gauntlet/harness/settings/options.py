"""Every option of a cluster and of a run, each declared once.

From these declarations come the options of the commands and of pytest, the keys of [tool.gauntlet], the
arguments of marks, their validation, the command that repeats a run, and the tables of the manual.

Add a new option at the end: the order is that of the positional arguments of `Plan`.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Final

from gauntlet.harness.settings import validators
from gauntlet.harness.settings.option_declaration import (
    CLUSTER,
    FAULTS,
    LOAD,
    OUTPUT,
    Option,
    Paths,
    Scope,
    option,
)

DEFAULT_FAULTS: Final = "all"
PREFIX: Final = "/gauntlet"
WRITE_BUDGET: Final = 64.0  # MiB
MOST_COPIES: Final = 64
# The names in gauntlet.reference.mutants, which the harness does not import.
MUTANTS = (
    *("stale-reads", "early-acknowledgement", "short-log-vote", "lost-apply", "reused-revisions"),
    *("joined-read-index", "reused-read-index"),
    *(
        "missing-sync",
        "unsynced-database",
        "unsynced-directory",
        "rename-before-sync",
        "state-before-entries",
    ),
)


@dataclass(frozen=True, slots=True)
class Options:
    """The values of all options: the target with its limits and permissions, the load, and the faults.

    Times are seconds. `Plan` is the subclass whose values have been validated for a run.
    """

    target: str = option(
        "reference",
        Scope.STORE,
        "--target TARGET",
        "What to test: reference, simulated, simulated:etcd:VERSION, etcd:VERSION, etcd:/path/to/etcd (a "
        "binary or a checkout), etcd:VERSION,VERSION,... (one for each member), docker:IMAGE, "
        "command:PROGRAM ... {port} ... {data}, proxy:TARGET, module:Class or endpoints:HOST:PORT,... "
        '(see "Targets" in the manual)',
        paths=Paths.TARGET,
        secret=True,
    )
    mutant: str = option(
        "",
        Scope.STARTUP,
        "--mutant NAME",
        f"Plant a bug in Gauntlet's own node: {', '.join(MUTANTS)}.",
    )
    nodes: int = option(
        3, Scope.STARTUP, "--nodes N", "The number of members.", validate=validators.at_least_one
    )
    workload: str = option(
        "mixed",
        Scope.RUN,
        "-w --workload NAME",
        "What clients do; `gauntlet workloads` lists them.",
        commas=True,
        paths=Paths.MODULES,
    )
    faults: str = option(
        DEFAULT_FAULTS,
        Scope.RUN,
        "--faults NAMES",
        "The faults or groups to inject, separated by commas; `gauntlet faults` lists them.",
        heading=FAULTS,
        commas=True,
        paths=Paths.MODULES,
    )
    phases: str = option(
        "",
        Scope.RUN,
        "--plan FILE",
        "A schedule file, which says in TOML which faults happen when. It replaces --faults; see "
        '"Faults" in the manual.',
        heading=FAULTS,
        paths=Paths.FILE,
        in_hunts=False,
    )
    duration: float = option(
        20.0,
        Scope.RUN,
        "--duration TIME",
        "How long the load lasts, such as 90s or 2m.",
        validate=validators.duration,
    )
    rate: float = option(
        2000.0,
        Scope.RUN,
        "--rate N",
        "The most workload steps per second, for all clients together. Most steps are one call.",
        validate=validators.positive,
    )
    clients: int = option(
        30,
        Scope.RUN,
        "--clients N",
        "The number of clients, which are spread evenly over the members.",
        validate=validators.at_least_one,
    )
    keys: int = option(
        8, Scope.RUN, "--keys N", "The number of keys that clients share.", validate=validators.at_least_one
    )
    timeout: float = option(
        1.5,
        Scope.RUN,
        "--timeout TIME",
        "The timeout of each call, such as 2s or 500ms.",
        validate=validators.positive,
    )
    seed: int = option(
        1,
        Scope.RUN,
        "--seed N",
        "The same seed gives the same operations and faults. Random by default.",
        heading=FAULTS,
        in_hunts=False,
    )
    toxiproxy: str = option(
        "auto",
        Scope.STARTUP,
        "--toxiproxy SERVER",
        "The Toxiproxy server to use: auto, real, embedded or http://HOST:PORT. For a docker: target, "
        "name an image.",
        heading=FAULTS,
        secret=True,
    )
    flags: tuple[str, ...] = option(
        (),
        Scope.STARTUP,
        "--flag FLAG",
        "A flag for every member, as in --flag=--snapshot-count=100. Write m2:FLAG for one member.",
        validate=validators.flag,
        paths=Paths.WORDS,
        secret=True,
    )
    env: tuple[str, ...] = option(
        (),
        Scope.STARTUP,
        "--env NAME=VALUE",
        "An environment variable for every member. Write m2:NAME=VALUE for one member.",
        validate=validators.variable,
        paths=Paths.WORDS,
        secret=True,
    )
    tls: bool = option(False, Scope.STARTUP, "--tls", "Use mutual TLS between members, and with clients.")
    auth: bool = option(False, Scope.STARTUP, "--auth", "Turn authentication on. Clients log in as root.")
    failpoints: bool = option(
        False,
        Scope.STARTUP,
        "--failpoints",
        "Let faults trigger failpoints. For this, etcd:VERSION is built once with gofail.",
    )
    credentials: str = option(
        "",
        Scope.PERMISSION,
        "--credentials FILE",
        "A TOML file with cacert, cert, key, user and password. What it omits comes from ETCDCTL_* "
        "variables.",
        paths=Paths.FILE,
    )
    prefix: str = option(PREFIX, Scope.LIMIT, "--prefix PREFIX", "Use only keys below this prefix.")
    checks: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--check NAME",
        "Run this check in addition to the workload's. Name your own as module:Class.",
        commas=True,
        paths=Paths.MODULES,
    )
    strict: bool = option(
        False,
        Scope.RUN,
        "--strict",
        "Fail for the known bugs of this etcd version too, and do not avoid what triggers them.",
    )
    avoid: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--avoid BUG",
        "With --strict, still omit the requests that trigger this bug.",
        in_hunts=False,
    )
    keep_data: bool = option(
        False,
        Scope.RUN,
        "--keep-data",
        "Keep members' data after a valid run, and logs of a failed start.",
        heading=OUTPUT,
        in_hunts=False,
    )
    only: str = option(
        "",
        Scope.RUN,
        "--only IDS",
        "Inject only these faults of the schedule, such as f1,f4.",
        heading=FAULTS,
        commas=True,
        in_hunts=False,
    )
    until: float = option(
        0.0,
        Scope.RUN,
        "--until TIME",
        "End the load at this time, without changing the schedule of faults before it.",
        in_hunts=False,
    )
    calls: str = option(
        "",
        Scope.RUN,
        "--calls NAMES",
        "Let clients send only these kinds of requests, such as KV/Put,KV/Txn.",
        commas=True,
        in_hunts=False,
    )
    disposable: bool = option(
        False,
        Scope.PERMISSION,
        "--disposable",
        "The cluster and its data may be destroyed: allow all keys and cluster-wide requests.",
    )
    write_budget: float = option(
        WRITE_BUDGET, Scope.LIMIT, "--write-budget MIB", "Write at most this many MiB to an external cluster."
    )
    shared: bool = option(
        False,
        Scope.RUN,
        "--shared",
        "Expect other clients to write or compact too. An endpoints: target implies this.",
        heading=CLUSTER,
    )
    allow_missing_faults: bool = option(
        False,
        Scope.RUN,
        "--allow-missing-faults",
        "Skip a named fault that cannot be injected, instead of stopping with an error.",
        heading=FAULTS,
    )
    left_out: str = option(
        "",
        Scope.RUN,
        "--left-out NAMES",
        "Skip these faults, or none, and stop with an error if this machine cannot inject another one. "
        "Repeat commands use it to get the same schedule on any machine.",
        heading=FAULTS,
        commas=True,
    )
    known: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--known CODE",
        "Suppress violations with this code, because your store is known to have them.",
        commas=True,
    )
    bugs_of: str = option(
        "",
        Scope.RUN,
        "--bugs-of VERSION",
        "Apply the known bugs of this etcd version to a store that is not identified as etcd.",
        validate=validators.version,
    )
    application: tuple[str, ...] = option(
        (), Scope.RUN, "", "A command whose requests are recorded and checked.", secret=True
    )
    standing: bool = option(
        False, Scope.RUN, "", "Record and check the requests of clients that somebody else starts."
    )
    copies: int = option(
        1,
        Scope.COMMAND,
        "--copies N",
        "How many copies of COMMAND to run. Each gets its number in GAUNTLET_COPY and as {copy}.",
        validate=validators.within(1, MOST_COPIES),
    )
    ready: str = option(
        "connected",
        Scope.COMMAND,
        "--ready CONDITION",
        "When a copy is ready for faults: connected, output:REGEX, tcp:HOST:PORT, http://HOST:PORT/PATH "
        "or exec:COMMAND.",
        paths=Paths.COMMAND,
        secret=True,
    )
    ready_timeout: float = option(
        60.0,
        Scope.COMMAND,
        "--ready-timeout TIME",
        "How long to wait for a copy to become ready.",
        validate=validators.positive,
    )
    locks: tuple[str, ...] = option(
        (),
        Scope.RELAY,
        "--lock NAME=PREFIX",
        "Check that only the holder of this lock or election writes below PREFIX. With a * in both, "
        "each match has its own lock.",
        validate=validators.lock,
    )
    digests: bool = option(False, Scope.RELAY, "--digests", "Record digests in place of long values.")
    fault_scale: float = option(
        1.0,
        Scope.RUN,
        "--fault-scale X",
        "Make faults, and the pauses between them, last X times as long.",
        heading=FAULTS,
        validate=validators.within(0.1, 1000),
    )
    lock_delays: str = option(
        "",
        Scope.STARTUP,
        "--lock-delays SITES",
        "Provoke races by delaying etcd where its source takes a mutex: at a share of those places "
        "(30%), at FILE:LINE,..., or none.",
        heading=FAULTS,
        validate=validators.lock_delays,
    )
    interleaving: int = option(
        0,
        Scope.STARTUP,
        "--interleaving N",
        "Keep the seed, but run simulated etcd's goroutines in another order.",
        heading=FAULTS,
        in_hunts=False,
    )
    coverage: bool = option(
        False, Scope.STARTUP, "--coverage", "Report the statements of etcd that were reached. Needs Go."
    )
    unattended: bool = option(
        False,
        Scope.RUN,
        "--unattended",
        "Leave out the extra client that compacts, defragments and transfers the leadership.",
    )
    epoch: float = option(
        0.0,
        Scope.RUN,
        "--epoch TIME",
        "Check the run in parts (epochs) of this length. By default, a run of more than two minutes "
        "has epochs of 60 s.",
        validate=validators.epoch,
        in_hunts=False,
    )
    allow_used_prefix: bool = option(
        False,
        Scope.PERMISSION,
        "--allow-used-prefix",
        "Use the prefix even if it is another client's lock, or holds an API server's objects.",
    )
    profile: str = option(
        "",
        Scope.STORE,
        "--profile NAME",
        "How the store differs from etcd: kubernetes, or a file of differences.",
        heading=LOAD,
        paths=Paths.NAME_OR_FILE,
    )
    episodes: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--episode EPISODE",
        "Run this episode instead of load and faults: it changes the cluster's state, acts on a "
        'member, and checks the state; see "Episodes" in the manual.',
        heading=FAULTS,
    )
    recovery: float = option(
        30.0,
        Scope.COMMAND,
        "--recovery TIME",
        "How long the service may take after a fault to resume what it did before.",
        validate=validators.positive,
    )
    writer: str = option(
        "",
        Scope.COMMAND,
        "--writer COMMAND",
        "A shell command that writes the keys your service reads. Faults of clients and copies spare it.",
        secret=True,
    )
    verify: str = option(
        "",
        Scope.COMMAND,
        "--verify COMMAND",
        "A shell command that runs last, and has to exit with 0.",
        secret=True,
    )
    port: int = option(
        0,
        Scope.RELAY,
        "--port PORT",
        "Serve the first member on this port of 127.0.0.1 too, such as 2379.",
        validate=validators.within(0, 65535),
    )
    default_duration: bool = option(
        False, Scope.RUN, "", "`duration` is the default limit of a command, and nobody's choice."
    )
    scripted: bool = option(
        False, Scope.RUN, "", "A scenario injects the faults and ends the run. Only `scenario()` sets this."
    )
    shell: str = option(
        "",
        Scope.PERMISSION,
        "--shell COMMAND",
        "A command that opens a root shell on a member's host, such as 'ssh {host} sudo sh'. With it, "
        "--faults can name kill, pause, isolate and cut.",
        paths=Paths.COMMAND,
        secret=True,
    )
    allow_quorum_loss: bool = option(
        False,
        Scope.PERMISSION,
        "--allow-quorum-loss",
        "Inject a fault even if it costs the quorum because another member is already down.",
    )
    serve_timeout: float = option(
        0.0,
        Scope.STARTUP,
        "--serve-timeout TIME",
        "Wait at least this long for members to start, recover or elect a leader.",
        validate=validators.within(0, 86_400),
    )
    max_outage: float = option(
        validators.NO_LIMIT,
        Scope.RUN,
        "--max-outage TIME",
        "Fail if the cluster takes no write for longer than this; -1 is no limit.",
        validate=validators.outage,
    )
    require: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--require PROPERTY",
        "Only these properties decide the verdict, and each must have been tested: linearizability, "
        "revisions, durability, watches, leases, administration, availability, exactness.",
        commas=True,
    )


OPTIONS: Final[dict[str, Option]] = {field.name: field.metadata["option"] for field in fields(Options)}


def names_in(*scopes: Scope) -> tuple[str, ...]:
    """Returns the names of the options that have one of these scopes."""
    return tuple(name for name, declared in OPTIONS.items() if declared.scope in scopes)


def option_of(name: str) -> str:
    """Returns the flag that sets this field, as `--plan` for `phases`."""
    if name in OPTIONS and OPTIONS[name].usage:
        return OPTIONS[name].flags[-1]
    return f"--{name.replace('_', '-')}"
