"""Every option of a cluster and of a run, each declared once.

From these declarations come the options of the commands and of pytest, the keys of [tool.gauntlet], the
arguments of marks, their validation, the command that repeats a run, and the tables of the manual.

Add a new option at the end: the order is that of the positional arguments of `Plan`.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Final

from gauntlet.harness.settings import validators
from gauntlet.harness.settings.option import CLUSTER, FAULTS, LOAD, OUTPUT, Option, Paths, Scope, option

DEFAULT_FAULTS: Final = "all"
PREFIX: Final = "/gauntlet"
WRITE_BUDGET: Final = 64.0  # MiB
MOST_COPIES: Final = 64
# The names in gauntlet.reference.mutants, which the harness does not import.
MUTANTS = (
    *("stale-reads", "early-acknowledgement", "short-log-vote", "lost-apply", "reused-revisions"),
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
    """A value for each option: a target with its limits and permissions, and what to do with it.

    Times are seconds. `Plan` is the subclass whose values are known to make a run.
    """

    target: str = option(
        "reference",
        Scope.STORE,
        "--target TARGET",
        "What to test: reference, simulated, simulated:etcd:VERSION, etcd:VERSION, etcd:/path/to/etcd (a "
        "binary or a checkout), etcd:VERSION,VERSION,... (one for each member), docker:IMAGE, "
        "command:PROGRAM ... {port} ... {data}, proxy:TARGET, module:Class or endpoints:HOST:PORT,... "
        "(docs/reference/targets.md)",
        paths=Paths.TARGET,
        secret=True,
    )
    mutant: str = option(
        "",
        Scope.STARTUP,
        "--mutant NAME",
        f"Give Gauntlet's own node a bug to be found: {', '.join(MUTANTS)}.",
    )
    nodes: int = option(
        3, Scope.STARTUP, "--nodes N", "Members of the cluster.", validate=validators.at_least_one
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
        "Faults and groups from `gauntlet faults`, with commas.",
        heading=FAULTS,
        commas=True,
        paths=Paths.MODULES,
    )
    phases: str = option(
        "",
        Scope.RUN,
        "--plan FILE",
        "A TOML file with the faults, instead of --faults; see docs/reference/faults.md.",
        heading=FAULTS,
        paths=Paths.FILE,
        in_hunts=False,
    )
    duration: float = option(
        20.0,
        Scope.RUN,
        "--duration TIME",
        "How long the load of a run lasts: seconds, or with a unit, as 2m.",
        validate=validators.duration,
    )
    rate: float = option(
        2000.0,
        Scope.RUN,
        "--rate N",
        "Steps a second at the most, of all clients together. Most steps are one call.",
        validate=validators.positive,
    )
    clients: int = option(
        30,
        Scope.RUN,
        "--clients N",
        "Clients, spread evenly over the members.",
        validate=validators.at_least_one,
    )
    keys: int = option(
        8, Scope.RUN, "--keys N", "The number of keys that clients share.", validate=validators.at_least_one
    )
    timeout: float = option(
        1.5,
        Scope.RUN,
        "--timeout TIME",
        "The timeout of a call: seconds, or as 500ms.",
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
        "What carries the links: auto, real, embedded or http://HOST:PORT; with docker: an image.",
        heading=FAULTS,
        secret=True,
    )
    flags: tuple[str, ...] = option(
        (),
        Scope.STARTUP,
        "--flag FLAG",
        "A flag for members (--flag=--snapshot-count=100), or m2:FLAG for one.",
        validate=validators.flag,
        paths=Paths.WORDS,
        secret=True,
    )
    env: tuple[str, ...] = option(
        (),
        Scope.STARTUP,
        "--env NAME=VALUE",
        "An environment variable for members, or m2:NAME=VALUE for one.",
        validate=validators.variable,
        paths=Paths.WORDS,
        secret=True,
    )
    tls: bool = option(False, Scope.STARTUP, "--tls", "Use mutual TLS between members, and with clients.")
    auth: bool = option(False, Scope.STARTUP, "--auth", "Authentication is on, and clients log in as root.")
    failpoints: bool = option(
        False,
        Scope.STARTUP,
        "--failpoints",
        "Faults can arm failpoints. etcd:VERSION is built with gofail, once.",
    )
    credentials: str = option(
        "",
        Scope.PERMISSION,
        "--credentials FILE",
        "cacert, cert, key, user, password as TOML. Else ETCDCTL_*.",
        paths=Paths.FILE,
    )
    prefix: str = option(PREFIX, Scope.LIMIT, "--prefix PREFIX", "Use only keys below this prefix.")
    checks: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--check NAME",
        "A check besides those of the workload, or module:Class for your own.",
        commas=True,
        paths=Paths.MODULES,
    )
    strict: bool = option(
        False,
        Scope.RUN,
        "--strict",
        "Count known bugs of this version too, and do what triggers them.",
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
        "Inject only these faults of the schedule, as f1,f4.",
        heading=FAULTS,
        commas=True,
        in_hunts=False,
    )
    until: float = option(
        0.0,
        Scope.RUN,
        "--until TIME",
        "End the load early, at this time; the faults stay as they are.",
        in_hunts=False,
    )
    calls: str = option(
        "",
        Scope.RUN,
        "--calls NAMES",
        "Let clients send these kinds of requests only, as KV/Put,KV/Txn.",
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
        WRITE_BUDGET, Scope.LIMIT, "--write-budget MIB", "Write at most this much in all."
    )
    shared: bool = option(
        False,
        Scope.RUN,
        "--shared",
        "Other clients write or compact too. Implied by endpoints:.",
        heading=CLUSTER,
    )
    allow_missing_faults: bool = option(
        False,
        Scope.RUN,
        "--allow-missing-faults",
        "Leave out named faults that cannot be injected.",
        heading=FAULTS,
    )
    left_out: str = option(
        "",
        Scope.RUN,
        "--left-out NAMES",
        "Faults to skip, or none; no other is skipped because of this machine.",
        heading=FAULTS,
        commas=True,
    )
    known: tuple[str, ...] = option(
        (),
        Scope.RUN,
        "--known CODE",
        "A finding that your store is known to have, by its code; it does not count.",
        commas=True,
    )
    bugs_of: str = option(
        "",
        Scope.RUN,
        "--bugs-of VERSION",
        "Apply this etcd's known bugs to a store not identified as etcd.",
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
        "Copies of COMMAND. Each has its number in GAUNTLET_COPY and as {copy}.",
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
        "How long to wait for that.",
        validate=validators.positive,
    )
    locks: tuple[str, ...] = option(
        (),
        Scope.RELAY,
        "--lock NAME=PREFIX",
        "Only the holder of this lock or election may write below PREFIX; a * in both is one object.",
        validate=validators.lock,
    )
    digests: bool = option(False, Scope.RELAY, "--digests", "Record digests in place of long values.")
    fault_scale: float = option(
        1.0,
        Scope.RUN,
        "--fault-scale X",
        "Faults, and the pauses between them, last X times as long.",
        heading=FAULTS,
        validate=validators.within(0.1, 1000),
    )
    lock_delays: str = option(
        "",
        Scope.STARTUP,
        "--lock-delays SITES",
        "Delay etcd where it takes locks: at a share of the sites (30%), at FILE:LINE,..., or none.",
        heading=FAULTS,
        validate=validators.lock_delays,
    )
    interleaving: int = option(
        0,
        Scope.STARTUP,
        "--interleaving N",
        "Another order of simulated etcd's goroutines for this seed.",
        heading=FAULTS,
        in_hunts=False,
    )
    coverage: bool = option(
        False, Scope.STARTUP, "--coverage", "Report the statements of etcd that were reached. Needs Go."
    )
    unattended: bool = option(
        False, Scope.RUN, "--unattended", "No administrator compacts or defragments beside the workload."
    )
    epoch: float = option(
        0.0,
        Scope.RUN,
        "--epoch TIME",
        "Check a longer run in parts of this length. Else 60 s, for runs of more than two minutes.",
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
        "A stimulus, actions and an audit, instead of load and faults; see docs/search/episodes.md.",
        heading=FAULTS,
    )
    recovery: float = option(
        30.0,
        Scope.COMMAND,
        "--recovery TIME",
        "How long the copies get after a fault to do what they did before.",
        validate=validators.positive,
    )
    writer: str = option(
        "",
        Scope.COMMAND,
        "--writer COMMAND",
        "A shell command beside the copies that is spared the faults.",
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
        "Opens a root shell at a member, as 'ssh {host} sudo sh'. Then --faults can name kill, pause, "
        "isolate and cut.",
        paths=Paths.COMMAND,
        secret=True,
    )
    allow_quorum_loss: bool = option(
        False,
        Scope.PERMISSION,
        "--allow-quorum-loss",
        "Inject a fault even if it takes the quorum because another member is missing.",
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
