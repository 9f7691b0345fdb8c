"""The command `gauntlet conformance`, which tests a target's API against etcd's."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from json import dumps
from pathlib import Path
from typing import TYPE_CHECKING, Any

from gauntlet.harness.cli import completion, ignored_options, settings
from gauntlet.harness.cli.click_classes import PRINTED, command, option
from gauntlet.harness.cli.completion import offer
from gauntlet.harness.cli.option_types import Duration, an_output_file, at_least_one, split
from gauntlet.harness.cli.options import TERMS, plan_options
from gauntlet.harness.cli.terminal.as_json import as_json_text, print_json
from gauntlet.harness.cli.text_layout import say
from gauntlet.harness.errors import HarnessError, printable, unknown
from gauntlet.harness.settings.external_limits import Terms
from gauntlet.harness.settings.option_declaration import as_given
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.text.redaction import redact, redact_json

if TYPE_CHECKING:
    from gauntlet.harness.conformance.case import Case
    from gauntlet.harness.conformance.sequences.search import Search
    from gauntlet.harness.settings.store_profile import Profile
    from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
    from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage

_ONLY_CASES = "it is for cases, not for --random"


def _why_unused(name: str, values: Mapping[str, Any]) -> str:
    if name == "json" and values["json"] == PRINTED:
        return ""
    if values["list_cases"]:
        return "" if name in ("list_cases", "profile", "areas", "globs") else "--list only prints the cases"
    if values["random"] is not None and name in ("areas", "globs", "json", "html", "jobs"):
        return _ONLY_CASES
    return ""


@command(why_unused=_why_unused)
@plan_options("target", "toxiproxy", "serve_timeout", group="Options")
@option(
    "--against",
    metavar="TARGET",
    help="Send the same requests to this target too, and compare the responses.",
    shell_complete=offer(completion.targets),
)
@option(
    "--profile",
    metavar="NAME",
    default="etcd",
    help="The API to test: etcd, kubernetes (what an API server needs), or a file of a store's differences.",
    shell_complete=offer(completion.profiles),
)
@option(
    "--draft",
    metavar="FILE",
    type=an_output_file,
    help="Draft a profile of the store's differences in this new file.",
)
@option(
    "--area",
    "areas",
    metavar="NAME",
    multiple=True,
    callback=split,
    help="Only cases of this area.",
    shell_complete=offer(completion.areas),
)
@option(
    "--case",
    "globs",
    metavar="NAME",
    multiple=True,
    callback=split,
    help="Only cases of this name; * and ? match any.",
)
@option(
    "--json",
    metavar="[FILE]",
    type=an_output_file,
    is_flag=False,
    flag_value=str(PRINTED),
    help="Print the result as JSON, or write it to this file.",
)
@option("--html", metavar="FILE", type=an_output_file, help="Write an HTML report to this file.")
@option(
    "--random",
    metavar="N",
    type=int,
    callback=at_least_one,
    help="Send N randomly generated steps instead of running the cases.",
)
@option(
    "--for",
    "seconds",
    type=Duration(positive=True),
    help="Go on with drawn sequences, a run and a hunt, until this time is up; such as 10m.",
)
@option(
    "--since",
    metavar="REF",
    help="For a checkout of etcd: list the lines that have changed since this git ref, and were not reached."
    " With --for, also replay each failure on that base, and go on if it fails too.",
)
@plan_options("seed", group="Options", help="Seed for names and generated steps; random by default.")
@option(
    "--jobs",
    metavar="N",
    type=int,
    callback=at_least_one,
    help="Cases to run in parallel, on separate members.",
)
@option("--list", "list_cases", is_flag=True, help="Print the cases and exit.")
@plan_options(*TERMS)
@settings.no_config()
def conformance(
    against: str | None,
    draft: Path | None,
    areas: Sequence[str],
    globs: Sequence[str],
    json: Path | None,
    html: Path | None,
    random: int | None,
    seconds: float | None,
    since: str | None,
    jobs: int | None,
    list_cases: bool,
    **values: Any,
) -> int:
    """Test a target's API against etcd's, case by case.

    To test a change to etcd, give its checkout and a time: --target etcd:./etcd --since main --for 10m

    Exit codes: 0 every case passes (or is not offered by this version), 1 some do not, 2 inconclusive
    (no case ran, a member did not serve again, or sequences were undecided), 3 the harness failed.
    """
    from gauntlet.harness.conformance.html_report import as_html
    from gauntlet.harness.conformance.profile_draft import drafted
    from gauntlet.harness.conformance.report import as_json, as_text
    from gauntlet.harness.conformance.runner import JOBS, Result, run_suite
    from gauntlet.harness.conformance.sequences.search import Search
    from gauntlet.harness.settings.store_profile import Profile, read_profile
    from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage
    from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted
    from rich.console import Console

    others = [against] if against else []
    resolved = settings.resolve_command(settings.typed(values), others)
    options = Options(**{"seed": values["seed"], **resolved.values})
    target, seed, toxiproxy = options.target, options.seed, options.toxiproxy
    differences = read_profile(options.profile)
    cases = _chosen(differences, areas, globs)
    if draft is not None and (draft.exists() or against or random):
        raise HarnessError(f"--draft takes a new file and one target, without --random; {draft} is unchanged")
    if list_cases and seconds is not None:
        raise HarnessError("--list prints the cases and tests nothing: leave --for out")
    if list_cases:
        listed = [{"name": each.name, "about": each.text, "offered": each.offered_text()} for each in cases]
        lines = ("{name}: {about} ({offered})".format_map(each) for each in listed)
        print(dumps(listed, indent=2) if json == PRINTED else "\n".join(lines))
        return 0
    settings.note_unused(resolved, options, *(replace(options, target=other) for other in others))
    if not any(map(Terms.of(options).confine, (target, *others))):
        resolved.drop(["prefix"], "the cases keep to it only on an external cluster that is not disposable")
    settings.warn_of_cluster_settings()
    patch = _patch(since, target, against) if since else None
    coverage = Coverage() if patch else None
    repeated_with = ["--since", since] if since else []
    if seconds is not None:
        others_given: dict[str, object] = {
            "--against": against,
            "--draft": draft,
            "--area": areas,
            "--case": globs,
        }
        others_given |= {
            "--random": random,
            "--html": html,
            "--jobs": jobs,
            "--profile": differences != Profile(),
        }
        if flags := [flag for flag, value in others_given.items() if value]:
            raise HarnessError(f"--for tests all of etcd on one target, with all cores: leave {flags[0]} out")
        return _run_stages(options, seconds, since or "", patch, json)
    if random is not None:
        resolved.drop(["profile"], _ONLY_CASES)
        search = Search(
            [target, *others], toxiproxy, across_releases=True, serve_timeout=options.serve_timeout
        )
        search.coverage, search.options = coverage, repeated_with
        return _take_random_steps(search, random, seed, patch, json == PRINTED)
    console = Console(stderr=json == PRINTED, emoji=False)

    progress, counts = console.status("starting"), Counter[str]()

    def announce(failure: Result) -> None:
        """Prints the first failure at once, because the report may take minutes more."""
        if draft is None and not counts["announced"]:
            counts.update(announced=1)
            first_line = failure.detail.partition("\n")[0]
            say(f"first failure, with seed {seed}: {failure.case.name}: {first_line}")

    def tell(result: Result) -> None:
        if result.status.bad:
            announce(result)
        counts.update(done=1, bad=result.status.bad)
        progress.update(f"{counts['done']} of {len(cases)} cases, {counts['bad']} failed")

    suite = partial(
        run_suite,
        target,
        against=against,
        seed=seed,
        toxiproxy=toxiproxy,
        serve_timeout=options.serve_timeout,
        terms=Terms.of(options),
        jobs=jobs or JOBS,
        tell=tell,
        on_failure=announce,
        coverage=coverage,
        repeated_with=repeated_with,
    )
    with progress if console.is_terminal else nullcontext():
        if draft is None:
            outcome = run_until_interrupted(suite(cases, profile=differences))
        else:
            differences, outcome = run_until_interrupted(drafted(suite, cases, differences))
    for path, text in ((json, as_json), (html, as_html), (draft, lambda _: differences.as_toml())):
        if path is not None and not path == json == PRINTED:
            _write(path, text(outcome))
    notes = [*_unreached(patch, coverage), *settings.notes()]
    if json == PRINTED:
        for note in notes:
            say(note)
        print(as_json(outcome))
    else:
        print(*map(printable, as_text(outcome, notes).split("\n")), sep="\n")
    if outcome.is_inconclusive:
        return 2
    return 0 if outcome.ok else 1


def _chosen(profile: Profile, areas: Sequence[str], globs: Sequence[str]) -> list[Case]:
    """Returns the cases to run: those of `areas`, or else of the profile, whose names match `globs`."""
    from gauntlet.harness.conformance import (
        cases,  # noqa: F401 - importing them registers them
        numbered_sequences,
    )
    from gauntlet.harness.conformance.case import AREAS, PROFILES, REGISTRY
    from gauntlet.harness.conformance.trait_probes import probes

    names = [each.name for each in REGISTRY.all()]
    for name in profile.accepted.keys() - names:
        raise HarnessError(
            f"the profile accepts an {unknown('case', name, names, 'gauntlet conformance --list')}"
        )
    for name in profile.accepted:
        if not (areas or globs) and name.partition(".")[0] not in PROFILES[profile.api]:
            raise HarnessError(f"the profile accepts {name}, which is no case of {profile.api}: take it out")
    for area in areas:
        if area not in AREAS:
            raise HarnessError(unknown("area", area, AREAS))
    found = REGISTRY.select(areas or PROFILES[profile.api], globs) + numbered_sequences.named_in(globs)
    if not found:
        raise HarnessError("no case has such a name; `gauntlet conformance --list` prints them all")
    for glob in globs:
        if not any(case.matches(glob) for case in found):
            ignored_options.tell(as_given("--case", glob), "none of the chosen cases has such a name")
    return found if areas or globs else found + probes((*profile.traits, *profile.lacks))


def _patch(since: str, target: str, against: str | None) -> Patch:
    from gauntlet.harness.targets.instrumented_etcd.build import Build
    from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch

    checkouts = [Build(word).checkout for word in TargetSpec.parse(target).etcds]
    if against or len(checkouts) != 1 or checkouts[0] is None:
        raise HarnessError(
            "--since needs one target, a git checkout of etcd: --target etcd:/path/to/checkout."
            " A relative path begins with ./"
        )
    return Patch.since(checkouts[0], since)


def _unreached(patch: Patch | None, coverage: Coverage | None) -> list[str]:
    return list(patch.report(coverage.profile)) if patch and coverage else []


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise HarnessError(f"{path} cannot be written: {error}") from error
    say(f"wrote {path}")


def _run_stages(options: Options, seconds: float, since: str, patch: Patch | None, json: Path | None) -> int:
    from gauntlet.checkers.verdict import EXIT_CODES
    from gauntlet.harness.cli.terminal.conformance_stages import stages_as_json, stages_as_text
    from gauntlet.harness.conformance.stages.runner import Stages
    from gauntlet.harness.conformance.stages.subprocess_jobs import Setup

    if seconds == math.inf:
        raise HarnessError("--for must be finite")
    setup = Setup(options.seed, since, options.toxiproxy, options.serve_timeout)
    stages = Stages(options.target, setup, seconds, patch, say)
    stages.run()
    if json != PRINTED:
        print(*map(printable, redact(stages_as_text(stages, settings.notes())).split("\n")), sep="\n")
    if json == PRINTED:
        print(as_json_text(redact_json(stages_as_json(stages))))
    elif json is not None:
        _write(json, as_json_text(redact_json(stages_as_json(stages))))
    return EXIT_CODES[stages.verdict]


def _take_random_steps(search: Search, steps: int, seed: int, patch: Patch | None, as_json: bool) -> int:
    """Runs `gauntlet conformance --random`: sends generated requests, prints the result, returns the exit
    code.

    `search` says which targets to test. With a `patch`, it also reports changed code that was not reached.
    The code is 0 if every response matched the model of etcd, and was the same on both targets if there are
    two.
    """
    from gauntlet.harness.conformance.expect import NotPossible
    from gauntlet.harness.conformance.sequences.search import run_random
    from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted

    try:
        found = run_until_interrupted(run_random(search, steps, seed))
    except NotPossible as error:
        raise HarnessError(f"--random is not possible here: {error}") from error
    text = redact("\n".join([found.text, *_unreached(patch, search.coverage)]))
    if as_json:
        print_json({"same": found.same, "seed": seed, "text": text})
    else:
        settings.print_notes()
        print(*map(printable, text.split("\n")), sep="\n")
    if found.proves_little:
        return 2
    return 0 if found.same else 1
