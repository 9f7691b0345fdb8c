"""Builds the dependency graphs of a history of transactions, one from the values read and one from etcd's
revisions.

It also collects the anomalies found while building them, but does not search for cycles.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from gauntlet.checkers.txn.analysis import Analysis, Findings
from gauntlet.checkers.txn.graph import Graph, add_process, add_time
from gauntlet.checkers.txn.lists import Lists
from gauntlet.checkers.txn.records import Txns
from gauntlet.checkers.txn.registers import Registers
from gauntlet.checkers.txn.revisions import RevisionOrder
from gauntlet.checkers.txn.stories import Source

BY_VALUE, BY_REVISION = "by_value", "by_revision"


@dataclass(slots=True)
class Reading:
    graph: Graph
    findings: list[Findings]
    sources: Sequence[Source]


def read(txns: Txns) -> dict[str, Reading]:
    """Builds the dependency graphs of a history of transactions, in which cycles are later searched for.

    One is inferred from the values read (key BY_VALUE), and one from etcd's revisions if they are recorded
    (key BY_REVISION). Raises Unsuitable if the history breaks a rule of the workload, so that nothing can be
    inferred.
    """
    analyses: list[Analysis] = []
    if txns.lists:
        analyses.append(Lists(txns))
    if txns.registers:
        analyses.append(Registers(txns))
    found = {BY_VALUE: _reading(txns, analyses, [each.findings for each in analyses])}
    if txns.has_revisions:
        order = RevisionOrder(analyses, txns.real)
        found[BY_REVISION] = _reading(txns, [order], [order.findings])
    return found


def _reading(
    txns: Txns, sources: Sequence[Analysis] | Sequence[RevisionOrder], findings: list[Findings]
) -> Reading:
    graph = Graph(len(txns.real))
    for source in sources:
        source.add_edges(graph)
    add_process(graph, txns.real)
    if txns.timed:
        add_time(graph, txns.real)
    return Reading(graph, findings, sources)
