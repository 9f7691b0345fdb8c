"""The options that several commands share. Each field of a plan has one, declared here only."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from functools import partial
from typing import Any

import click
from click.core import ParameterSource
from gauntlet.harness.cli import completion, settings
from gauntlet.harness.cli.help import option
from gauntlet.harness.cli.settings import F as F
from gauntlet.harness.cli.values import Duration, joined, split
from gauntlet.harness.plan import DEFAULT, MUTANTS, TIMES, Plan, for_applications, option_of
from gauntlet.harness.settings.terms import as_typed

CLUSTER, EXTERNAL, LOAD, FAULTS = "Cluster", "External cluster (endpoints:)", "Load", "Faults"
APPLICATION = "Application"
TERMS = ("prefix", "write_budget", "disposable", "allow_used_prefix")

# Heading in the help -> field of a plan -> (flags and metavar, help). The field's default gives the type.
_HELP = {
    CLUSTER: {
        "target": (
            "--target TARGET",
            "What to test: reference, simulated, simulated:etcd:VERSION, etcd:VERSION, etcd:/path/to/etcd "
            "(a binary or a checkout), etcd:VERSION,VERSION,... "
            "(one for each member), docker:IMAGE, command:PROGRAM ... {port} ... {data}, proxy:TARGET or "
            "endpoints:HOST:PORT,... (docs/reference/targets.md)",
        ),
        "mutant": ("--mutant NAME", f"Give Gauntlet's own node a bug to be found: {', '.join(MUTANTS)}."),
        "nodes": ("--nodes N", "Members of the cluster."),
        "flags": ("--flag FLAG", "A flag for members (--flag=--snapshot-count=100), or m2:FLAG for one."),
        "env": ("--env NAME=VALUE", "An environment variable for members, or m2:NAME=VALUE for one."),
        "tls": ("--tls", "Use mutual TLS between members, and with clients."),
        "auth": ("--auth", "Authentication is on, and clients log in as root."),
        "failpoints": ("--failpoints", "Faults can arm failpoints. etcd:VERSION is built with gofail, once."),
        "coverage": ("--coverage", "Report the statements of etcd that were reached. Needs Go."),
        "shared": ("--shared", "Other clients write or compact too. Implied by endpoints:."),
    },
    EXTERNAL: {
        "credentials": ("--credentials FILE", "cacert, cert, key, user, password as TOML. Else ETCDCTL_*."),
        "prefix": ("--prefix PREFIX", "Use only keys below this prefix."),
        "write_budget": ("--write-budget MIB", "Write at most this much in all."),
        "disposable": (
            "--disposable",
            "The cluster and its data may be destroyed: allow all keys and cluster-wide requests.",
        ),
        "allow_used_prefix": (
            "--allow-used-prefix",
            "Use the prefix even if it is another client's lock, or holds an API server's objects.",
        ),
    },
    LOAD: {
        "workload": ("-w --workload NAME", "What clients do; `gauntlet workloads` lists them."),
        "checks": ("--check NAME", "A check besides those of the workload, or module:Class for your own."),
        "duration": ("--duration TIME", "How long the load of a run lasts: seconds, or with a unit, as 2m."),
        "epoch": (
            "--epoch TIME",
            "Check a longer run in parts of this length. Else 60 s, for runs of more than two minutes.",
        ),
        "rate": ("--rate N", "Steps a second at the most, of all clients together. Most steps are one call."),
        "clients": ("--clients N", "Clients, spread evenly over the members."),
        "keys": ("--keys N", "The number of keys that clients share."),
        "timeout": ("--timeout TIME", "The timeout of a call: seconds, or as 500ms."),
        "strict": (
            "--strict",
            "Count known bugs of this version too, and send the requests that trigger them.",
        ),
        "avoid": ("--avoid BUG", "With --strict, still omit the requests that trigger this bug."),
        "known": (
            "--known CODE",
            "A finding that your store is known to have, by its code; it does not count.",
        ),
        "profile": (
            "--profile NAME",
            "How the store differs from etcd: kubernetes, or a file of differences.",
        ),
        "bugs_of": ("--bugs-of VERSION", "Apply this etcd's known bugs to a store not identified as etcd."),
        "unattended": ("--unattended", "No administrator compacts or defragments beside the workload."),
        "until": ("--until TIME", "End the load early, at this time; the faults stay as they are."),
        "calls": ("--calls NAMES", "Let clients send these kinds of requests only, as KV/Put,KV/Txn."),
    },
    APPLICATION: {
        "copies": ("--copies N", "Copies of COMMAND. Each has its number in GAUNTLET_COPY and as {copy}."),
        "ready": (
            "--ready CONDITION",
            "When a copy is ready for faults: connected, output:REGEX, tcp:HOST:PORT, http://HOST:PORT/PATH "
            "or exec:COMMAND.",
        ),
        "ready_timeout": ("--ready-timeout TIME", "How long to wait for that."),
        "locks": (
            "--lock NAME=PREFIX",
            "Only the holder of this lock or election may write below PREFIX; a * in both is one object.",
        ),
        "recovery": ("--recovery TIME", "How long the copies get after a fault to do what they did before."),
        "writer": ("--writer COMMAND", "A shell command beside the copies that is spared the faults."),
        "verify": ("--verify COMMAND", "A shell command that runs last, and has to exit with 0."),
        "port": ("--port PORT", "Serve the first member on this port of 127.0.0.1 too, such as 2379."),
        "digests": ("--digests", "Record digests in place of long values."),
    },
    FAULTS: {
        "faults": ("--faults NAMES", "Faults and groups from `gauntlet faults`, with commas."),
        "phases": (
            "--plan FILE",
            "A TOML file with the faults, instead of --faults; see docs/reference/faults.md.",
        ),
        "episodes": (
            "--episode EPISODE",
            "A stimulus, actions and an audit, instead of load and faults; see docs/search/episodes.md.",
        ),
        "left_out": (
            "--left-out NAMES",
            "Faults to skip, or none; no other is skipped because of this machine.",
        ),
        "allow_missing_faults": ("--allow-missing-faults", "Leave out named faults that cannot be injected."),
        "fault_scale": ("--fault-scale X", "Faults, and the pauses between them, last X times as long."),
        "lock_delays": (
            "--lock-delays SITES",
            "Delay etcd where it takes locks: at a share of the sites (30%), at FILE:LINE,..., or none.",
        ),
        "interleaving": ("--interleaving N", "Another order of simulated etcd's goroutines for this seed."),
        "only": ("--only IDS", "Inject only these faults of the schedule, as f1,f4."),
        "toxiproxy": (
            "--toxiproxy SERVER",
            "What carries the links: auto, real, embedded or http://HOST:PORT; with docker: an image.",
        ),
    },
}
FIELDS = {name: (group, *text) for group, options in _HELP.items() for name, text in options.items()}
_PARSED: dict[str, dict[str, Any]] = {
    **{name: {"type": Duration()} for name in TIMES},
    **{
        name: {"callback": joined, "multiple": True}
        for name in ("workload", "faults", "calls", "only", "left_out")
    },
    **{name: {"callback": split} for name in ("known", "checks")},
    "prefix": {"callback": lambda _ctx, _param, value: value and as_typed(value)},
}
_OFFERED: dict[str, Callable[[str], completion.Words]] = {
    "target": completion.targets,
    "mutant": lambda _incomplete: [(name, "") for name in MUTANTS],
    "workload": completion.workloads,
    "checks": completion.checks,
    "faults": completion.faults,
    "toxiproxy": completion.toxiproxies,
}

cluster = partial(option, group=CLUSTER)
load = partial(option, group=LOAD)
output = partial(option, group="Output")
as_json = option("--json", "as_json", is_flag=True, help="Print JSON.")
verbose = output("-v", "--verbose", is_flag=True, help="Print every check, and the whole of a violation.")
result_as_json = output(
    "--json", "as_json", is_flag=True, help="Print the result as JSON. Progress goes to standard error."
)
seed_option = partial(
    option, "--seed", metavar="N", type=int, default=lambda: secrets.randbelow(2**31), show_default=False
)


def plan_options(*names: str, defaults: Plan | None = DEFAULT, **overrides: Any) -> Callable[[F], F]:
    """Gives a command the options for these fields of a plan. Without `defaults`, an option that is not given
    is None, False or empty. `overrides` are arguments of `option`."""

    def decorate(function: F) -> F:
        for name in reversed(names):
            group, usage, about = FIELDS[name]
            flags, kind = usage.split(), type(getattr(DEFAULT, name))
            arguments: dict[str, Any] = {"is_flag": True} if kind is bool else {"metavar": flags.pop()}
            arguments |= {"multiple": True} if kind is tuple else {"type": kind}
            arguments |= {"group": group, "help": about, **_PARSED.get(name, {})}
            if defaults is not None:
                arguments["default"] = getattr(defaults, name)
            if name in _OFFERED:
                arguments["shell_complete"] = completion.offer(_OFFERED[name])
            function = option(*flags, name, **arguments | overrides)(function)
        return function

    return decorate


def make_plan(**values: Any) -> Plan:
    """The plan that the options of the current command describe."""
    source = click.get_current_context().get_parameter_source
    if source("phases") is source("faults") is ParameterSource.COMMANDLINE:
        raise click.UsageError("--plan says what the faults are: leave --faults out")
    if values.get("application") or values.get("standing"):
        given = {name: value for name, value in values.items() if source(name) is not ParameterSource.DEFAULT}
        values |= for_applications(given) | given
    else:  # a project's settings for its application do not hinder its other runs
        unused = [name for name in _HELP[APPLICATION] if settings.is_from_file(name)]
        settings.pass_over((option_of(name)[2:] for name in unused), "this run has no command")
        values = {name: value for name, value in values.items() if name not in unused}
    plan = Plan(**settings.without_excluded(values))
    for name in (name for name in values if settings.is_typed(name) or settings.is_from_file(name)):
        if (why := plan.why_unused(name)) and getattr(plan, name) != getattr(DEFAULT, name):
            settings.notes().append(f"passed over {option_of(name)}: {why}")
    return plan
