"""What there is to type after `gauntlet`: commands, options, their help and completion.

Nothing heavy is imported here: help, version and Tab answer at once, and each command loads what it needs
(tests/harness/run/test_cli_imports.py).

Exit codes: 0 valid, 1 invalid, 2 unknown, 3 the harness could not do its work (wrong usage, a target that
does not start, an interrupted run). Wrong usage is 3 and not 2, as elsewhere, because 2 is a verdict.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource
from gauntlet.harness import completion
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.cli_command import Group, OneOf, option
from gauntlet.harness.cli_ctl import ctl
from gauntlet.harness.cli_errors import fail, in_a_line
from gauntlet.harness.cli_utl import utl
from gauntlet.harness.config import read_config
from gauntlet.harness.confinement.terms import PREFIX, WRITE_BUDGET, Terms, as_typed
from gauntlet.harness.errors import unknown
from gauntlet.harness.interrupt import EXIT_CODE
from gauntlet.harness.plan import MUTANTS, SIMULATED, Plan
from gauntlet.harness.rundir import RUNS

TARGETS = (
    "reference, simulated, etcd:VERSION, etcd:/path/to/etcd, etcd:VERSION,VERSION,... (one for each member), "
    "docker:IMAGE, command:PROGRAM ... {port} ... {data}, proxy:TARGET or endpoints:HOST:PORT,... "
    "(docs/targets.md)"
)
TOXIPROXIES = "auto, real, embedded or http://HOST:PORT; with docker: an image."
UNTIL = "End the load after so many of them; the faults stay as they are."
CALLS = "Let clients send these kinds of requests only, as KV/Put,KV/Txn."
ONLY = "Of the schedule just these faults, as f1,f4."
PROGRAM = "gauntlet"
COMPLETE = "_GAUNTLET_COMPLETE"
_DEFAULT = Plan()
_BENCH = BenchPlan()


def _offered(words: Callable[[str], completion.Words]) -> dict[str, Any]:
    """The argument that makes a shell offer these words."""

    def complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[Any]:
        from click.shell_completion import CompletionItem

        found = words(incomplete)
        return [CompletionItem(word, help=about) for word, about in found if word.startswith(incomplete)]

    return {"shell_complete": complete}


def _at_least_one(_ctx: click.Context, _param: click.Parameter, value: Any) -> Any:
    if value is not None and not value >= 1:
        raise click.BadParameter(f"it must be at least 1, not {value}")
    return value


def _seconds(_ctx: click.Context, _param: click.Parameter, value: str | None) -> float | None:
    """Of a time as people write it; a bare number is seconds."""
    if value is None:
        return None
    found = re.fullmatch(r"(\d+(?:\.\d+)?)(s|m|h|)", value)
    if found is None or not float(found[1]):
        raise click.BadParameter(f"{value!r} is no time: give it as 90s, 30m or 2h")
    return float(found[1]) * {"": 1, "s": 1, "m": 60, "h": 3600}[found[2]]


cluster = partial(option, group="Cluster")
load = partial(option, group="Load")
faulty = partial(option, group="Faults")
output = partial(option, group="Output")
mutated = cluster(
    "--mutant",
    metavar="NAME",
    default=_DEFAULT.mutant,
    help=f"Give Gauntlet's own node a bug, to see it found: {', '.join(MUTANTS)}.",
    **_offered(lambda _incomplete: [(name, "") for name in MUTANTS]),
)
judged_too = load(
    "--check",
    "checks",
    metavar="NAME",
    multiple=True,
    help="One more check than those of the workload, or module:Class for your own. Repeatable.",
    **_offered(completion.checks),
)
by_hand = faulty(
    "--plan",
    "phases",
    metavar="FILE",
    default=_DEFAULT.phases,
    help="A TOML file with the faults, instead of --faults; see docs/faults.md.",
)
external = partial(option, group="External cluster (endpoints:)")
prefixed = external(
    "--prefix",
    metavar="PREFIX",
    default=PREFIX,
    callback=lambda _ctx, _param, value: as_typed(value),
    help="Use only keys below this prefix.",
)
budgeted = external(
    "--write-budget", metavar="MIB", default=WRITE_BUDGET, help="Write at most this much in all."
)
disposable = external(
    "--disposable",
    is_flag=True,
    help="The cluster and its data may be destroyed: allow all keys and cluster-wide requests.",
)
shared = cluster("--shared", is_flag=True, help="Other clients write or compact too. Implied by endpoints:.")
with_credentials = cluster(
    "--credentials",
    metavar="FILE",
    default=_DEFAULT.credentials,
    help="For endpoints: cacert, cert, key, user and password as TOML. Else from ETCDCTL_CACERT and so on.",
)
as_json = option("--json", "as_json", is_flag=True, help="Print JSON.")
directory = click.argument("directory", metavar="DIR", type=click.Path(path_type=Path))
a_file = click.Path(path_type=Path)


@click.group(
    PROGRAM,
    cls=Group,
    invoke_without_command=True,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)
@click.option("--version", is_flag=True, help="Print the version and exit.")
@click.pass_context
def main(context: click.Context, version: bool) -> None:
    """Runs etcd, or what claims to be etcd, through load and faults, and judges every answer it gave.

    Start with `gauntlet run`: it needs nothing else and ends with a verdict after about a minute.
    """
    if version:
        from gauntlet.harness.versions import gauntlet_version

        click.echo(f"{PROGRAM} {gauntlet_version()}")
        context.exit()
    if context.invoked_subcommand is None:
        click.echo(context.get_help())


def _plan_or_faults() -> None:
    told = click.get_current_context().get_parameter_source
    if told("phases") is told("faults") is ParameterSource.COMMANDLINE:
        raise click.UsageError("--plan says what the faults are: leave --faults out")


def _defaults_of_the_project(context: click.Context, _param: click.Parameter, ignored: bool) -> None:
    """[tool.gauntlet] gives the defaults of the options, unless --no-config is there."""
    if ignored or context.resilient_parsing:
        return
    options: dict[str, Any] = {param.opts[-1].removeprefix("--"): param for param in run.params}
    config = read_config()
    config.check([name for name in options if name != "no-config"])
    context.default_map = {}
    for name, value in config.values.items():
        if isinstance(value, list) and not options[name].multiple:
            value = ",".join(map(str, value))
        elif options[name].multiple and not isinstance(value, list):
            value = [value]
        context.default_map[options[name].name] = value


no_config = option(
    "--no-config",
    is_flag=True,
    callback=_defaults_of_the_project,
    is_eager=True,
    expose_value=False,
    help="Ignore the defaults that [tool.gauntlet] in pyproject.toml gives for these options.",
)


def _disposable_is_of_another_target(target: str) -> bool:
    """Does it come from the project's file, which names a different target?"""
    context = click.get_current_context()
    from_file = context.get_parameter_source("disposable") is ParameterSource.DEFAULT_MAP
    return from_file and (context.default_map or {}).get("target", target) != target


@main.command()
@cluster(
    "--target",
    metavar="TARGET",
    default=_DEFAULT.target,
    help=f"What to test: {TARGETS}",
    **_offered(completion.targets),
)
@mutated
@cluster("--nodes", metavar="N", default=_DEFAULT.nodes, help="Members of the cluster.")
@cluster(
    "--flag",
    "flags",
    metavar="FLAG",
    multiple=True,
    help="One more flag for members (--flag=--snapshot-count=100), or m2:FLAG for one. Repeatable.",
)
@cluster(
    "--env",
    metavar="NAME=VALUE",
    multiple=True,
    help="One more environment variable for members, or m2:NAME=VALUE for one. Repeatable.",
)
@cluster("--tls", is_flag=True, help="Members and clients show certificates to each other.")
@cluster("--auth", is_flag=True, help="Authentication is on, and clients log in as root.")
@cluster(
    "--failpoints",
    is_flag=True,
    help="Members can end or wait at named places of their code. etcd:VERSION is built with gofail, once.",
)
@with_credentials
@shared
@prefixed
@budgeted
@disposable
@load(
    "-w",
    "--workload",
    metavar="NAME",
    default=_DEFAULT.workload,
    help="What clients do; `gauntlet workloads` lists them.",
    **_offered(completion.workloads),
)
@judged_too
@load("--duration", metavar="SECONDS", default=_DEFAULT.duration, help="How long the load lasts.")
@load(
    "--rate",
    metavar="N",
    default=_DEFAULT.rate,
    help="Steps a second at the most, of all clients together. Most steps are one call.",
)
@load("--clients", metavar="N", default=_DEFAULT.clients, help="Clients, spread evenly over the members.")
@load("--keys", metavar="N", default=_DEFAULT.keys, help="Keys they share.")
@load("--timeout", metavar="SECONDS", default=_DEFAULT.timeout, help="When a client gives an operation up.")
@load(
    "--strict",
    is_flag=True,
    help="Count known bugs of this version too, and send the requests that meet them.",
)
@load(
    "--avoid",
    metavar="BUG",
    multiple=True,
    help="With --strict, still leave out the requests by which this known bug ends a cluster. Repeatable.",
)
@faulty(
    "--faults",
    metavar="NAMES",
    default=_DEFAULT.faults,
    help="What goes wrong meanwhile: names and groups, with commas; `gauntlet faults` lists them.",
    **_offered(completion.faults),
)
@by_hand
@faulty(
    "--toxiproxy",
    metavar="SERVER",
    default=_DEFAULT.toxiproxy,
    help=f"What breaks the links: {TOXIPROXIES}",
    **_offered(completion.toxiproxies),
)
@faulty(
    "--seed",
    metavar="N",
    type=int,
    help="Decides everything random: same seed, same operations and faults. Drawn when not given.",
)
@load("--until", metavar="SECONDS", default=_DEFAULT.until, help=UNTIL)
@load("--calls", metavar="NAMES", default=_DEFAULT.calls, help=CALLS)
@faulty("--only", metavar="IDS", default=_DEFAULT.only, help=ONLY)
@output(
    "--out",
    metavar="DIR",
    type=a_file,
    help="Where the run goes; must be empty or not there. Else a new one in gauntlet-runs.",
)
@output(
    "--keep-data",
    is_flag=True,
    help="Keep the members' data after a valid run too, and their logs when the run never began.",
)
@output("--ui", is_flag=True, help="Follow the run on a read-only web page, which stays until Ctrl-C.")
@output("--ui-listen", metavar="[HOST:]PORT", help="Where that page is served. Else on a free loopback port.")
@no_config
def run(out: Path | None, seed: int | None, ui: bool, ui_listen: str | None, **values: Any) -> int:
    """Run a workload on a cluster under faults, judge every answer, and write a report.

    Exit codes: 0 valid, 1 invalid, 2 unknown (the run proves nothing), 3 the harness failed, was interrupted
    or was called wrongly.
    """
    _plan_or_faults()
    if values["disposable"] and _disposable_is_of_another_target(values["target"]):
        click.echo(f"disposable in {read_config().path} does not carry over to another --target", err=True)
        values["disposable"] = False
    plan = Plan(seed=secrets.randbelow(2**31) if seed is None else seed, **values)
    from gauntlet.harness import cli_run

    if ui or ui_listen:
        return cli_run.run_with_page(plan, out, ui_listen or "0")
    return cli_run.run(plan, out)


@main.command()
@cluster("--target", metavar="TARGET", required=True, help="The cluster, as endpoints:HOST:PORT,...")
@with_credentials
@prefixed
@no_config
def cleanup(**values: Any) -> int:
    """Remove the keys and leases that killed runs have left in an external cluster.

    Runs that are still going on, and other clients' keys and leases, are left alone.
    """
    from gauntlet.harness import cli_cleanup

    return cli_cleanup.cleanup(**values)


@main.command()
@directory
def recheck(directory: Path) -> int:
    """Judge a run again from its files, without a cluster.

    DIR is the directory of the run. Exit codes as for run.
    """
    from gauntlet.harness import cli_run

    return cli_run.recheck(directory)


@main.command()
@directory
def report(directory: Path) -> int:
    """Write the report of a run again.

    DIR is the directory of the run.
    """
    from gauntlet.harness import cli_run

    return cli_run.report(directory)


@main.command()
@click.argument("folder", metavar="[DIR]", type=a_file, default=RUNS)
@as_json
def runs(folder: Path, as_json: bool) -> int:
    """List the runs there are, and write a page with their verdicts, trends and reports.

    DIR is the folder of the runs, gauntlet-runs when it is not given.
    """
    from gauntlet.harness import cli_runs

    return cli_runs.runs(folder, as_json)


@main.command()
@click.argument(
    "repository", metavar="[DIR]", type=click.Path(exists=True, file_okay=False, path_type=Path), default="."
)
@option(
    "--target",
    metavar="TARGET",
    default=_DEFAULT.target,
    help=f"What to test: {TARGETS}",
    **_offered(completion.targets),
)
@option(
    "--ci",
    type=OneOf("CI", "github", "gitlab"),
    help="Which job to write. When not given: gitlab if there is a .gitlab-ci.yml, else github.",
)
@option(
    "--install-from",
    "source",
    metavar="SOURCE",
    help="What the job gives pip to install Gauntlet, such as git+URL@TAG. Else a wheel is written too.",
)
def init(**values: Any) -> int:
    """Write a first test and a CI job into your repository.

    DIR is the top of the repository, the current folder when it is not given. No file is overwritten.
    """
    from gauntlet.harness.init import command

    return command.init(**values)


@main.command()
@cluster(
    "--target",
    metavar="TARGET",
    help=f"What to test: {TARGETS} reference when not given.",
    **_offered(completion.targets),
)
@option("--for", "seconds", metavar="TIME", callback=_seconds, help="How long, as 90s, 30m or 2h. [10m]")
@option("--jobs", metavar="N", type=int, callback=_at_least_one, help="Runs at a time. [two for each core]")
@option("--first", metavar="N", type=int, help="The first seed; drawn when not given.")
@option("--fail-fast", is_flag=True, help="End with the first finding that counts.")
@option("--strict", is_flag=True, help="Hunt for known bugs of this version too.")
@option("--dask", metavar="ADDRESS", help="Spread the runs over a dask cluster: its scheduler's address.")
@mutated
@cluster("--nodes", metavar="N", type=int, help="Members of the cluster.")
@cluster("--flag", "flags", metavar="FLAG", multiple=True, help="One more flag for members. Repeatable.")
@cluster("--env", metavar="NAME=VALUE", multiple=True, help="One more variable for members. Repeatable.")
@cluster("--tls", is_flag=True, help="Members and clients show certificates to each other.")
@cluster("--auth", is_flag=True, help="Authentication is on, and clients log in as root.")
@cluster("--credentials", metavar="FILE", help="For endpoints: cacert, cert, key, user and password as TOML.")
@cluster("--failpoints", is_flag=True, help="Members have failpoints; faults that are drawn arm them.")
@shared
@prefixed
@budgeted
@disposable
@load("-w", "--workload", metavar="NAME", help="What clients do.", **_offered(completion.workloads))
@load("--duration", metavar="SECONDS", type=float, help="How long the load of a run lasts.")
@load("--rate", metavar="N", type=float, help="Steps a second at the most.")
@load("--clients", metavar="N", type=int, help="Clients, spread evenly over the members.")
@load("--keys", metavar="N", type=int, help="Keys they share.")
@load("--timeout", metavar="SECONDS", type=float, help="When a client gives an operation up.")
@faulty("--faults", metavar="NAMES", help="What goes wrong meanwhile.", **_offered(completion.faults))
@faulty("--toxiproxy", metavar="SERVER", help=f"What breaks the links: {TOXIPROXIES}")
@output(
    "--out",
    metavar="DIR",
    type=a_file,
    help="Where everything goes, else a new folder in gauntlet-runs. A hunt that is there goes on.",
)
def hunt(**values: Any) -> int:
    """Run after run, each with another seed, until the time is up: what is found is sorted and made small.

    The seed decides what no option does: workload, faults, size, and the members' own settings. Making
    findings small comes on top, and takes half as long again at most.

    Exit codes: 0 nothing new, 1 a finding that is no known bug, 2 most runs prove nothing, 3 the harness
    failed or was interrupted.
    """
    from gauntlet.harness import cli_hunt

    source = click.get_current_context().get_parameter_source
    unset: dict[str, Any] = {
        name: None for name in ("prefix", "write_budget") if source(name) is ParameterSource.DEFAULT
    }
    return cli_hunt.hunt(**values | unset)


@main.command()
@click.option(
    "--seeds", metavar="N", type=click.IntRange(1), help="How many seeds to try; 100 when not given."
)
@click.option("--first", metavar="N", type=int, help="The first of them; drawn when not given.")
@click.option("--seed", metavar="N", type=int, help="Run this one only, and print its hash.")
@click.option("--keep-going", is_flag=True, help="Collect distinct findings, not just the first.")
@click.option("--shrink/--no-shrink", default=True, help="Make findings small, which takes some more runs.")
@click.option(
    "--jobs", metavar="N", type=click.IntRange(1), help="Seeds at a time; one a core when not given."
)
@click.option("--story", is_flag=True, help="With --seed: a line for every change of every member.")
@mutated
@cluster("--nodes", metavar="N", default=SIMULATED.nodes, help="Members of the cluster.")
@shared
@cluster("--flag", "flags", metavar="FLAG", multiple=True, help="One more flag for members. Repeatable.")
@cluster("--env", metavar="NAME=VALUE", multiple=True, help="One more variable for members. Repeatable.")
@load(
    "-w",
    "--workload",
    metavar="NAME",
    default=SIMULATED.workload,
    help="What clients do; drawn by the seed when not given. `gauntlet workloads` lists them.",
    **_offered(completion.workloads),
)
@judged_too
@load("--duration", metavar="SECONDS", default=SIMULATED.duration, help="How long the load lasts (virtual).")
@load("--until", metavar="SECONDS", default=SIMULATED.until, help=UNTIL)
@load("--calls", metavar="NAMES", default=SIMULATED.calls, help=CALLS)
@load("--rate", metavar="N", default=SIMULATED.rate, help="Steps a virtual second at the most.")
@load("--clients", metavar="N", default=SIMULATED.clients, help="Clients, spread evenly over the members.")
@load("--keys", metavar="N", default=SIMULATED.keys, help="Keys they share.")
@load("--timeout", metavar="SECONDS", default=SIMULATED.timeout, help="When a client gives a call up.")
@faulty(
    "--faults",
    metavar="NAMES",
    default=SIMULATED.faults,
    help="What goes wrong meanwhile; drawn by the seed when not given. `gauntlet faults` lists them.",
    **_offered(completion.faults),
)
@by_hand
@faulty("--only", metavar="IDS", default=SIMULATED.only, help=ONLY)
@output("--out", metavar="DIR", type=a_file, default=RUNS, help="Where findings go, and the run of --seed.")
def simulate(seeds: int | None, seed: int | None, **values: Any) -> int:
    """Run clusters in simulated time: a seed decides network, disks, clocks and chance.

    Exit codes: 0 nothing found, 1 a finding, 2 a single run that proves nothing, 3 the harness failed.
    """
    _plan_or_faults()
    if seed is not None and seeds is not None:
        raise click.BadParameter("--seed runs one seed and --seeds many: give one of them")
    if seed is not None and values["first"] is not None:
        raise click.BadParameter("--first goes with --seeds, not with --seed")
    if seed is None and values["story"]:
        raise click.BadParameter("--story tells one run: name it with --seed")
    from gauntlet.harness import cli_simulate

    return cli_simulate.simulate(seeds=seeds, seed=seed, **values)


@main.command()
@click.argument("file", metavar="FILE", type=a_file)
@option(
    "--model",
    metavar="NAME",
    help="What it must agree with; `gauntlet checks` lists them, and module:Class names your own. A run "
    "directory needs none.",
    **_offered(completion.models),
)
@option(
    "--format",
    metavar="NAME",
    default="auto",
    help="auto, jsonl, jepsen-log, edn, kv or robustness.",
    **_offered(completion.formats),
)
@option("--budget", metavar="SECONDS", type=float, help="Time to search; then the verdict is unknown.")
@option(
    "--jobs",
    metavar="N",
    default=1,
    callback=_at_least_one,
    help="Processes that search partitions side by side (Python kernel).",
)
@option("--kernel", metavar="NAME", help="python or native; native when it is installed.")
@as_json
@option("--html", metavar="FILE", type=a_file, help="Write a page to this file.")
@option("--certificate", metavar="FILE", type=a_file, help="Write the evidence for the verdict to this file.")
@option("--verify-certificate", metavar="FILE", type=a_file, help="Verify such a file against the history.")
def check(budget: float | None, **values: Any) -> int:
    """Judge a saved history of Jepsen, of the Go checker porcupine, of etcd's robustness tests, or of ours.

    FILE is the history, or the directory of a run.

    Exit codes: 0 valid, 1 invalid, 2 unknown, 3 it could not be judged.
    """
    if budget is not None and not budget > 0:
        raise click.BadParameter("--budget takes a number of seconds greater than 0")
    from gauntlet.harness import cli_check

    return cli_check.check(budget=budget, **values)


@main.command()
@option(
    "--target",
    metavar="TARGET",
    default="reference",
    help=f"What to test: {TARGETS}",
    **_offered(completion.targets),
)
@option(
    "--against",
    metavar="TARGET",
    help="A second target: the same requests go to both, and the answers are compared.",
    **_offered(completion.targets),
)
@option(
    "--profile",
    metavar="NAME",
    default="etcd",
    help="What the target promises: etcd, or kubernetes (what an API server needs of its store).",
    **_offered(completion.profiles),
)
@option(
    "--area",
    "areas",
    metavar="NAME",
    multiple=True,
    help="Only cases of this area. Repeatable.",
    **_offered(completion.areas),
)
@option(
    "--case",
    "globs",
    metavar="NAME",
    multiple=True,
    help="Only cases of this name; * and ? stand for any. Repeatable.",
)
@option("--json", metavar="FILE", type=a_file, help="Write the results to this file.")
@option("--html", metavar="FILE", type=a_file, help="Write a page to this file.")
@option(
    "--random",
    metavar="N",
    type=int,
    callback=_at_least_one,
    help="Instead of cases: about so many random steps on both targets.",
)
@option("--seed", metavar="N", type=int, help="Decides names and random steps. Drawn when not given.")
@option(
    "--jobs",
    metavar="N",
    type=int,
    callback=_at_least_one,
    help="So many cases at once, each on members of its own.",
)
@option(
    "--toxiproxy",
    metavar="SERVER",
    default="auto",
    help=f"For containers and endpoints: {TOXIPROXIES}",
    **_offered(completion.toxiproxies),
)
@option("--list", "list_cases", is_flag=True, help="Print the cases and exit.")
@prefixed
@budgeted
@disposable
def conformance(
    target: str,
    against: str | None,
    profile: str,
    areas: Sequence[str],
    globs: Sequence[str],
    json: Path | None,
    html: Path | None,
    random: int | None,
    seed: int | None,
    jobs: int | None,
    toxiproxy: str,
    list_cases: bool,
    **terms: Any,
) -> int:
    """Check a target against what etcd promises its clients, case by case.

    Exit codes: 0 every case passes (or is not offered by this version), 1 some do not, 3 the harness failed.
    """
    from gauntlet.harness import cli_conformance

    chosen = cli_conformance.chosen(profile, areas, globs)
    if list_cases:
        return cli_conformance.show(chosen)
    seed = secrets.randbelow(2**31) if seed is None else seed
    if random is not None:
        return cli_conformance.compare_at_random(target, against, random, seed, toxiproxy)
    return cli_conformance.run(chosen, target, against, seed, toxiproxy, jobs, json, html, Terms(**terms))


def _several(_ctx: click.Context, _param: click.Parameter, value: str | None) -> tuple[int, ...] | None:
    """Numbers with commas."""
    if value is None:
        return None
    if not re.fullmatch(r"\d+(,\d+)*", value):
        raise click.BadParameter(f"{value!r} is no number, nor several with commas")
    return tuple(map(int, value.split(",")))


def _share(_ctx: click.Context, _param: click.Parameter, value: str) -> float:
    """Of 10%."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?)%", value)
    if found is None:
        raise click.BadParameter(f"{value!r} is no share: give it as 10%")
    return float(found[1]) / 100


def _sizes(
    group: Callable[..., Any], name: str, about: str
) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """An option of `gauntlet bench` that takes several values."""
    default = ",".join(map(str, getattr(_BENCH, name.removeprefix("--").replace("-", "_"))))
    found: Callable[[Callable[..., Any]], Callable[..., Any]] = group(
        name, metavar="N,...", default=default, callback=_several, help=about
    )
    return found


@main.command()
@cluster(
    "--target",
    "targets",
    metavar="TARGET",
    multiple=True,
    default=_BENCH.targets,
    help="What to measure, with flags for its members behind it; the others are compared with the first."
    " Repeatable.",
    **_offered(completion.targets),
)
@_sizes(cluster, "--nodes", "Members of the cluster; several sizes with commas, as in all options like this.")
@cluster("--tls", is_flag=True, help="Members and clients show certificates to each other.")
@cluster("--delay", metavar="MS", default=_BENCH.delay, help="Of every link, one way, by Toxiproxy.")
@cluster("--toxiproxy", metavar="SERVER", default=_BENCH.toxiproxy, help=f"For --delay: {TOXIPROXIES}")
@prefixed
@budgeted
@disposable
@load(
    "--load",
    "--workload",
    "loads",
    metavar="NAME,...",
    default=",".join(_BENCH.loads),
    help="What clients ask, or a workload class as module:Class; --list has them all.",
    **_offered(completion.loads),
)
@_sizes(load, "--in-flight", "Callers, each with one request under way.")
@load(
    "--rates",
    metavar="N,...",
    default=_BENCH.rates,
    help="Requests a second that leave whatever the server does: auto (up to saturation), none, or a list.",
)
@load("--rates-for", metavar="NAME,...", default=_BENCH.rates_for, help="The loads that --rates is for.")
@load("--connections", metavar="N", default=_BENCH.connections, help="Of all callers together.")
@load("--to", metavar="WHOM", default=_BENCH.to, help="Clients ask the leader, or all members (spread).")
@_sizes(load, "--keys", "Keys there are.")
@_sizes(load, "--value-size", "Bytes of a value.")
@_sizes(load, "--watchers", "Watchers of the key that `watch` writes.")
@_sizes(load, "--leases", "Leases that `lease` renews.")
@load("--processes", metavar="N", default=_BENCH.processes, help="That put the load on.")
@load("--seed", metavar="N", default=_BENCH.seed, help="Decides which keys are asked for.")
@load("--rounds", metavar="N", default=_BENCH.rounds, help="Each has every target in turn, started fresh.")
@load("--seconds", metavar="N", default=_BENCH.seconds, help="Of one measurement.")
@output("--save", metavar="FILE", type=a_file, help="Write everything that was measured, as JSON.")
@output("--show", "again", metavar="FILE", type=a_file, help="Measure nothing, and show what --save wrote.")
@output("--html", metavar="FILE", type=a_file, help="Write a page with curves.")
@output("--markdown", metavar="FILE", type=a_file, help="Write a page of documentation.")
@output("--baseline", metavar="FILE", type=a_file, help="Compare with what --save wrote.")
@output("--threshold", metavar="SHARE", default="10%", callback=_share, help="How much worse fails.")
@output(
    "--directory",
    "place",
    metavar="DIR",
    type=a_file,
    default=".",
    help="Where members have their disks meanwhile.",
)
@option("--list", "listed", is_flag=True, help="Print the loads and exit.")
def bench(
    loads: str,
    listed: bool,
    place: Path,
    save: Path | None,
    html: Path | None,
    markdown: Path | None,
    baseline: Path | None,
    threshold: float,
    again: Path | None,
    **values: Any,
) -> int:
    """Measure how fast clusters answer, side by side, and what a request costs their members.

    Exit codes: 0 done, 1 something is worse than in the baseline, 3 the harness failed or was interrupted.
    """
    plan = BenchPlan(loads=tuple(loads.split(",")), **values)
    from gauntlet.harness import cli_bench

    if listed:
        return cli_bench.loads()
    return cli_bench.bench(plan, place, save, html, markdown, baseline, threshold, again)


@main.command()
@as_json
def faults(as_json: bool) -> int:
    """List what can go wrong in a run, each with a sentence."""
    from gauntlet.harness import cli_lists

    return cli_lists.faults(as_json)


@main.command()
@as_json
def workloads(as_json: bool) -> int:
    """List what clients can do in a run, each with a sentence."""
    from gauntlet.harness import cli_lists

    return cli_lists.workloads(as_json)


@main.command()
@as_json
def checks(as_json: bool) -> int:
    """List what runs and saved histories can be judged by, each with a sentence."""
    from gauntlet.harness import cli_lists

    return cli_lists.checks(as_json)


@main.group()
def tools() -> None:
    """Find or build the programs that runs need."""


@tools.command("install")
@click.argument("program", metavar="PROGRAM", **_offered(completion.tools))
def install_tool(program: str) -> int:
    """Build a program into the cache, once.

    PROGRAM is etcd@VERSION, etcd-failpoints@VERSION (for --failpoints), toxiproxy, h2spec, benchmark, bbolt
    (which checks a database) or dumps (etcd's
    own programs that print a log and a database); all take @VERSION.
    """
    from gauntlet.harness.interrupt import answered_by, interrupted
    from gauntlet.harness.tools.build import install

    with answered_by(interrupted):
        click.echo(install(program, click.echo))
    return 0


@tools.command("list")
def list_tools() -> int:
    """Print what is there already: program, version, where it comes from."""
    from gauntlet.harness.tools.cache import cache_folder
    from gauntlet.harness.tools.find import known_programs

    programs = known_programs()
    for program in programs:
        click.echo(f"{program.path.name:<18} {program.version:<10} {program.origin:<15} {program.path}")
    if not programs:
        click.echo(f"nothing yet; programs are looked for on PATH and in {cache_folder()}")
    return 0


main.add_command(ctl)
main.add_command(utl)


as_etcdctl = partial(cluster, show_envvar=True, metavar="FILE")
page = partial(option, group="Page")


@main.command()
@as_etcdctl(
    "--endpoints",
    metavar="LIST",
    envvar="ETCDCTL_ENDPOINTS",
    default="127.0.0.1:2379",
    help="Members as HOST:PORT or URLs, with commas.",
)
@as_etcdctl("--cacert", envvar="ETCDCTL_CACERT", help="Use TLS, and trust this certificate authority.")
@as_etcdctl("--cert", envvar="ETCDCTL_CERT", help="The client certificate to show to members.")
@as_etcdctl("--key", envvar="ETCDCTL_KEY", help="The key of the client certificate.")
@page("--listen", metavar="[HOST:]PORT", default="127.0.0.1:8379", help="Where to serve; 0 is any free port.")
@page("--listen-cert", metavar="FILE", help="Serve HTTPS with this certificate.")
@page("--listen-key", metavar="FILE", help="The key of that certificate.")
@page("--allow-host", "hosts", metavar="NAME", multiple=True, help="A DNS name of the page. Repeatable.")
@page("--read-only", is_flag=True, help="Refuse every change.")
def ui(**values: Any) -> int:
    """Serve a web page with the keys, leases and members of a cluster.

    Where authentication is on, the page asks for a user and a password.
    """
    from gauntlet.harness import cli_ui

    return cli_ui.ui(**values)


@main.command("completion")
@click.argument("shell", type=OneOf("shell", "bash", "zsh", "fish"))
def complete(shell: str) -> int:
    """Print what teaches a shell our commands, options and names.

    For bash, put this into ~/.bashrc: source <(gauntlet completion bash)
    """
    from click.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None
    click.echo(kind(main, {}, PROGRAM, COMPLETE).source())
    return 0


def call(arguments: Sequence[str]) -> int:
    """The exit code of `gauntlet ARGUMENTS`."""
    try:
        code = main.main(list(arguments), PROGRAM, complete_var=COMPLETE, standalone_mode=False)
    except click.UsageError as error:
        return fail(_wrong_usage(error))
    except SystemExit as end:  # completion is done; or nobody reads what we print, nor knows of a verdict
        return EXIT_CODE if end.code else 0
    except Exception as error:
        return fail(in_a_line(error))
    return code if isinstance(code, int) else 0


def _wrong_usage(error: click.UsageError) -> str:
    """What is wrong, and where: in the project's file, or in what was typed."""
    context, param = error.ctx, getattr(error, "param", None)
    if context is None:
        return f"{error.format_message()} (see {PROGRAM} --help)"
    where = f"see {context.command_path} --help"
    if param is not None and context.get_parameter_source(param.name) is ParameterSource.DEFAULT_MAP:
        where = f"in {read_config().path}"
    if isinstance(error, click.NoSuchOption):
        options = [
            name for each in context.command.get_params(context) for name in each.opts if name[0] == "-"
        ]
        return unknown("option", error.option_name, options, f"{context.command_path} --help")
    said = re.sub(r"a valid integer( range)?\.", "a whole number", error.format_message())
    said = re.sub(r"a valid float( range)?\.", "a number", said)
    return f"{said} ({where})"
