"""Writes the tables of docs/reference/faults.md from the faults' own classes.

python scripts/document_faults.py            write them
python scripts/document_faults.py --check    write nothing; exit 1 if the page has others
"""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from typing import Any

from gauntlet.harness.faults import Fault, known_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import APPLICATION, LEADER
from gauntlet.harness.faults.planning.resolve_requested_fault import FEW, usual_values
from gauntlet.harness.faults.registry import TRAFFIC, group_of
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.external import endpoints_target
from gauntlet.harness.targets.local import cluster

PAGE = Path(__file__).resolve().parent.parent / "docs" / "reference" / "faults.md"
BEGIN, END = "<!-- Written by scripts/document_faults.py -->\n", "<!-- End of it -->\n"
MEMBERS = ["m1", "m2", "m3", "m4", "m5"]
LEGEND = (
    "The column *seconds* gives the range of a fault's length. The last column lists its parameters, with the"
    " values that the seed chooses from. For `members` and `circle` it shows how many of five members are"
    " affected, and an asterisk means that the fault is often aimed at the leader."
)
BY_SHELL = (
    "With [a shell](../test/break-a-deployed-cluster.md), `endpoints:...` also has `kill`, `pause`, `isolate`"
    " and `cut`."
)
SENDERS = (
    "These faults change the cluster by requests of their own, which are in the history and among a"
    " scenario's steps. Their keys are below `/gauntlet/`. Apart from those of `traffic`, the others"
    " at most read."
)
TARGETS = {
    "reference": "reference",
    "etcd:VERSION": "etcd:3.7.4",
    "etcd:OLD,...,NEW": "etcd:" + "3.6.17," * len(MEMBERS) + "3.7.4",
    "docker:IMAGE": "docker:image",
    "command:... {flags}": "command:program {flags}",
    "endpoints:...": "endpoints:a:1,b:1,c:1,d:1,e:1",
    "simulated": "simulated",
    "simulated:etcd:OLD,...,NEW": "simulated:etcd:" + "3.6.17," * len(MEMBERS) + "3.7.4",
}
REFUSED_AT_ITS_TURN = {
    ("restore", "command:... {flags}"): "needs etcdutl, and is refused only when its turn comes",
}
KINDS = {
    "recovery": "Recovery: in every group but `client`, `disaster`, `app` and `traffic`",
    "network": "Between members: `--faults peer`",
    "client": "Between clients and members: `--faults client`",
    "process": "To the members' processes: `--faults process`",
    "machine": "To the machines under them: `--faults machine`",
    "admin": "By administrators: `--faults admin`",
    "disaster": "Of the whole cluster: `--faults disaster`, not in `all`",
    APPLICATION: "To [your service](applications.md): `--faults app`, not in `all`",
    TRAFFIC: "Triggered by a command's traffic: `--faults traffic`",
}


cluster.missing_for_tracing = cluster.missing_for_clocks = lambda: None  # as on a machine that has all
cluster.missing_for_packet_loss = endpoints_target.missing_for_packet_loss = lambda: None


def parameters(fault: type[Fault]) -> str:
    """What is drawn for five members."""
    drawn = usual_values(fault, MEMBERS)
    return "; ".join(f"`{name}` {_values(values)}" for name, values in drawn.items())


def _values(values: Sequence[Any]) -> str:
    if isinstance(values[0], list):
        if isinstance(values[0][0], list):
            return "two lists of members"
        counts = " or ".join(str(count) for count in sorted({len(value) for value in values}))
        return counts + ("\\*" if any(LEADER in value for value in values) else "")
    if isinstance(values[0], str) and values[0] in MEMBERS:
        return "a member"
    different = sorted(set(values))
    if len(different) > FEW:
        return f"{different[0]:g} to {different[-1]:g}"
    return ", ".join(str(value).lower() if isinstance(value, bool) else str(value) for value in different)


def tables() -> str:
    lines = [LEGEND, ""]
    faults = sorted(known_faults().values(), key=lambda fault: [*KINDS].index(group_of(fault)))
    for kind, members in groupby(faults, group_of):
        lines += [
            f"### {KINDS[kind]}",
            "",
            "| fault | what it does | seconds | chosen by the seed |",
            "|---|---|---|---|",
        ]
        for fault in members:
            few = f" Needs at least {fault.least_members} members." if fault.least_members > 2 else ""
            seconds = "" if kind == TRAFFIC else " to ".join(f"{each:g}" for each in fault.seconds)
            lines.append(f"| `{fault.name()}` | {fault.about()}{few} | {seconds} | {parameters(fault)} |")
        lines.append("")
    lines += ["### Requests that faults send", "", SENDERS, "", *_senders(), ""]
    return "\n".join([*lines, "### Support by target", "", BY_SHELL, "", *_targets(), "", ""])


def _senders() -> list[str]:
    rows: dict[str, list[str]] = defaultdict(list)
    for name, fault in known_faults().items():
        if rpcs := declaration_of(fault).sends:
            rows[", ".join(f"`{rpc}`" for rpc in rpcs)].append(f"`{name}`")
    return [
        "| faults | may send |",
        "|---|---|",
        *(f"| {', '.join(names)} | {rpcs} |" for rpcs, names in rows.items()),
    ]


def _targets() -> list[str]:
    """Faults that fare alike on all targets share a row."""
    capabilities = {}
    for name, spec in TARGETS.items():
        toxiproxy = "IMAGE" if spec.startswith("docker:") else "embedded"  # so that none need be installed
        options = TargetOptions(Path(), nodes=len(MEMBERS), toxiproxy=toxiproxy, failpoints=True)
        capabilities[name] = create_target(spec, options).capabilities
    rows: dict[tuple[str, ...], list[str]] = defaultdict(list)
    notes: dict[str, int] = {}
    for fault in known_faults().values():
        if fault.needs == APPLICATION:
            continue
        refusals = (
            fault.refusal(capabilities[name], MEMBERS) or REFUSED_AT_ITS_TURN.get((fault.name(), name))
            for name in TARGETS
        )
        reasons = (refusal and refusal.removeprefix(fault.name()).strip() for refusal in refusals)
        row = tuple(f"no ({notes.setdefault(why, len(notes) + 1)})" if why else "yes" for why in reasons)
        rows[row].append(f"`{fault.name()}`")
    heads = "".join(f" `{name}` |" for name in TARGETS)
    return [
        f"| faults |{heads}",
        "|---" * (len(TARGETS) + 1) + "|",
        *(f"| {', '.join(names)} | {' | '.join(row)} |" for row, names in rows.items()),
        "",
        *(f"{number}. It {why}." for why, number in notes.items()),
    ]


def main() -> int:
    old = PAGE.read_text(encoding="utf-8")
    before, _, rest = old.partition(BEGIN)
    _, _, after = rest.partition(END)
    new = f"{before}{BEGIN}\n{tables()}{END}{after}"
    if sys.argv[1:] == ["--check"]:
        if new != old:
            print(f"{PAGE.name} is not current: python scripts/document_faults.py", file=sys.stderr)
        return int(new != old)
    PAGE.write_text(new, encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
