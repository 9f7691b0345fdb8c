"""Computes the report's timeline around the first violation, with a row for each client and a bar for each
operation.

A bar lasts from call to return. The clients of the contradicting operations come first.

The timeline opens on the shortest window that holds the contradicting operations. Operations around it are
drawn individually as long as the page can hold them, and those further away are only counted in bins of time.
If the window itself has too many operations, those on other keys and far from the contradicting ones are left
out first, and the page notes this.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping

from gauntlet.harness.report.chart_data import COUNTED_NS, Log, Record, RunFiles

MOST_BARS = 2_500
MOST_ROWS = 60
MOST_NAMED = 60
LONGEST_TEXT = 160
MARGIN = 0.12
LEAST_MARGIN_NS = 2_000_000
NEAR_NS = 60_000_000


def contradicting(run: RunFiles) -> list[Record]:
    """Returns the records of the operations that the explanation of the violation names, in the order of
    their calls.
    """
    return [run.history.record(index) for index in named(run)]


def named(run: RunFiles) -> list[int]:
    """Returns the history indices of the operations that the explanation of the violation names, at most
    `MOST_NAMED`.
    """
    explanation = run.explanation()
    return run.history.indices((explanation or {}).get("operations") or [])[:MOST_NAMED]


def timeline(run: RunFiles) -> Record | None:
    """Returns the data for the report's timeline, or None if there is no contradiction to show.

    Times are microseconds. `from` and `to` are the initial window, and the rows are the clients that had an
    operation pending in it. Between `drawn_from` and `drawn_to` operations are drawn individually, and
    elsewhere they are only counted (`density`).
    """
    marked = named(run)
    if not marked:
        return None
    log, last = run.history, run.end_ns
    start = min(log.call[index] for index in marked)
    end = max(log.until(index, last) for index in marked)
    margin = max(LEAST_MARGIN_NS if not run.unit else 3 * COUNTED_NS, int(MARGIN * (end - start)))
    start, end = start - margin, end + margin
    inside = _inside(log, start, end, last)
    drawn_from, drawn_to, around = start, end, inside
    if len(inside) < MOST_BARS:
        spare = (MOST_BARS - len(inside)) // 2
        first, behind = bisect_left(log.call, start), bisect_right(log.call, end)
        # The first call that is left out, on either side, ends what is drawn one by one.
        drawn_from = log.call[first - spare] if first - spare > 0 else min(start, 0)
        drawn_to = log.call[behind + spare] - 1 if behind + spare < len(log) else max(end, last)
        around = _inside(log, drawn_from, drawn_to, last)
    own = _own_clients(run) - {log.client[index] for index in marked}
    folded = sum(log.client[index] in own for index in inside)
    there = {log.client[index] for index in inside} - own
    shown, rows = _most_telling([index for index in around if log.client[index] in there], marked, run)
    explanation = run.explanation() or {}
    shrunk, keys = set(explanation.get("shrunk") or []), {log.key[index] for index in marked}
    numbers = {index: position for position, index in enumerate(marked, 1)}
    last_of = {log.client[index]: index for index in shown}
    bars = [_bar(run, index, rows, numbers.get(index, 0), shrunk, keys) for index in shown]
    drawn = set(shown)
    return {
        "from": start // 1000,
        "to": end // 1000,
        "drawn_from": drawn_from // 1000,
        "drawn_to": drawn_to // 1000,
        "rows": [_row_name(log, last_of[client]) for client in rows],
        "bars": bars,
        "inside": len(inside),
        "left_out": sum(1 for index in inside if index not in drawn) - folded,
        "own": folded,
        "elsewhere": len(log) - len(drawn.union(inside)),
    }


def _own_clients(run: RunFiles) -> set[int]:
    """Returns the indices of Gauntlet's own clients: probes, administrators and final reads.

    The set is empty if the run did not record which clients belong to the workload.
    """
    if run.members.workload is None:
        return set()
    load = set(map(str, (*run.members.workload.clients, *run.history.processes)))
    names = run.history.clients.listed()
    return {number for number, name in enumerate(names) if str(name).partition("/")[0] not in load}


def _row_name(log: Log, index: int) -> str:
    record = log.record(index)
    process = log.processes.get(record["client"])
    who = process.name if process else f"client {record['client']}"
    return f"{who} · {record['member']}" if record.get("member") else who


def _bar(
    run: RunFiles, index: int, rows: Mapping[int, int], number: int, shrunk: set[int], keys: set[int]
) -> Record:
    log, record = run.history, run.history.record(index)
    start = log.call[index] // 1000
    return {
        "row": rows[log.client[index]],
        "from": start,
        "to": max(start + 1, log.until(index, run.end_ns) // 1000),
        "outcome": record["outcome"],
        "member": str(record.get("member") or ""),
        "key": "" if record.get("key") is None else str(record["key"])[:LONGEST_TEXT],
        "text": said if len(said := record["text"]) <= LONGEST_TEXT else f"{said[: LONGEST_TEXT - 3]}...",
        "same": log.key[index] in keys,
        "number": number,
        "small": log.id[index] in shrunk,
        "id": log.id[index],
    }


def _inside(log: Log, start: int, end: int, last: int) -> list[int]:
    """Returns the indices of the operations that are pending at any time between `start` and `end`."""
    behind = bisect_right(log.call, end)
    return [index for index in range(behind) if log.until(index, last) >= start]


def _most_telling(inside: list[int], named: list[int], run: RunFiles) -> tuple[list[int], dict[int, int]]:
    """Chooses the operations most relevant to the violation that fit on the timeline.

    Returns their indices, and the row number of each client.
    """
    log, last = run.history, run.end_ns
    wanted, keys = set(named), {log.key[index] for index in named}
    centres = [(log.call[index], log.until(index, last)) for index in named]

    def far(index: int) -> tuple[int, int]:
        if index in wanted:
            return (0, 0)
        begun, over = log.call[index], log.until(index, last)
        away = min(max(call - over, begun - end, 0) for call, end in centres)
        near = log.key[index] in keys or away < NEAR_NS
        return (1 if near else 2, away)

    chosen = sorted(inside, key=far)[:MOST_BARS] if len(inside) > MOST_BARS else sorted(inside, key=far)
    clients = list(dict.fromkeys(log.client[index] for index in chosen))[:MOST_ROWS]
    names = log.clients.listed()
    involved = {log.client[index] for index in named}
    clients.sort(key=lambda client: (client not in involved, _client_order(names[client])))
    rows = {client: row for row, client in enumerate(clients)}
    return sorted(index for index in chosen if log.client[index] in rows), rows


def _client_order(client: object) -> tuple[int, int, str]:
    return (0, client, "") if isinstance(client, int) else (1, 0, str(client))
