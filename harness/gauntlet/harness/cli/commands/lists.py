"""The commands `gauntlet faults`, `workloads` and `checks`, which list names with a description of each."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.options import as_json
from gauntlet.harness.cli.text_layout import columns, folded, width_of
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT


class Entry(NamedTuple):
    name: str
    group: str
    about: str


def show(entries: Sequence[Entry], note: str, as_json: bool) -> int:
    """Prints the entries under their groups' headings, followed by `note`, or else as JSON. Returns 0."""
    if as_json:
        print(json.dumps([OUTPUT_FORMAT.stamped(entry._asdict()) for entry in entries], indent=2))
        return 0
    width = width_of(sys.stdout)
    for group, members in groupby(entries, key=lambda entry: entry.group):
        print(folded(f"{group}:", width))
        print("\n".join(columns(((entry.name, entry.about) for entry in members), width)), end="\n\n")
    print(folded(note, width))
    return 0


@command()
@as_json
def faults(as_json: bool) -> int:
    """List the faults."""
    from gauntlet.harness.faults.fault import APPLICATION
    from gauntlet.harness.faults.registry import TRAFFIC, group_of, known_faults

    groups = {
        "recovery": "Recovery (in every group but client, disaster, app and traffic)",
        "network": "Between members (--faults peer)",
        "client": "Between clients and members (--faults client)",
        "process": "To the members themselves (--faults process)",
        "machine": "To the machines under them (--faults machine)",
        "admin": "By administrators (--faults admin)",
        "disaster": "Disaster recovery (--faults disaster)",
        APPLICATION: "To the command of `gauntlet run -- COMMAND` (--faults app)",
        TRAFFIC: "Triggered by that command's traffic (--faults traffic)",
    }
    entries = [
        Entry(name, title, fault.about())
        for group, title in groups.items()
        for name, fault in known_faults().items()
        if group == group_of(fault)
    ]
    note = (
        "--faults takes names and groups, separated by commas: --faults client,kill. `network` is peer and"
        " client, `all` is everything but `disaster`, `app` and `traffic`, `none` injects no faults."
    )
    return show(entries, note, as_json)


@command()
@as_json
def workloads(as_json: bool) -> int:
    """List the workloads."""
    from gauntlet.workloads.registry import MIXED, checks, find
    from gauntlet.workloads.registry import workloads as known

    mixed = ", ".join(kind.name() for kind in find(MIXED))
    entries = [
        Entry(MIXED, "Workloads", f"Concurrently, each on separate keys: {mixed}."),
        *(
            Entry(name, "Workloads", f"{kind.about()} Checked by {', '.join(checks([kind]))}.")
            for name, kind in sorted(known().items())
        ),
    ]
    return show(
        entries,
        "gauntlet run --workload NAME, or module:Class for your own. `gauntlet checks` lists the checks.",
        as_json,
    )


@command()
@as_json
def checks(as_json: bool) -> int:
    """List the checks for runs and saved histories."""
    from gauntlet.checkers.registry import CHECKERS, installed
    from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
    from gauntlet.harness.analysis.saved_histories import CHECKS, OBJECTS, SEARCHED
    from porcupine.kernel import choose
    from porcupine.models import MODELS

    always = {each.name: each.about for each in (CHECKERS["stats"], *MEMBER_CHECKS.values())}
    promises = [name for name in CHECKS if name not in (*OBJECTS, "application")]
    entries = [
        *(Entry(name, "Of every run", about) for name, about in always.items()),
        *(Entry(name, "etcd's guarantees", CHECKERS[name].about) for name in promises),
        Entry("application", "Of an application's use of etcd", CHECKERS["application"].about),
        *(Entry(name, "Objects of any system", CHECKERS[name].about) for name in OBJECTS),
        *(Entry(name, "Objects of any system", MODELS[name].about) for name in SEARCHED),
        *(Entry(name, "Of other packages", check.about) for name, check in installed().items()),
    ]
    note = (
        "A run gets the first group, its workload's checks, and --check NAME, which takes"
        " module:Class for your own."
        " `gauntlet check FILE --model NAME` applies any of the others to a history."
        f" Searches run on the {choose().name} kernel."
    )
    return show(entries, note, as_json)
