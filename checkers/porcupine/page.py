"""Renders a check's result, for any model, as a self-contained HTML page.

The page shows each client's operations as labelled bars, the order that was found as a line through them, and
the state after each step. Time is not drawn to scale: between two calls or returns there is as much room as
the labels need.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from html import escape
from pathlib import Path
from string import Template
from typing import TYPE_CHECKING, Any, Final

from porcupine.history import Operation
from porcupine.model import Model, OneOf, Rejected
from porcupine.search import Verdict
from porcupine.words import clock

if TYPE_CHECKING:
    from porcupine.checking import Part, Result

PARTS: Final = 20  # that are drawn, those that failed first
MOST: Final = 400  # operations that are drawn of each: those around the contradiction, else the first
LONGEST: Final = 60  # characters in a bar
LONGEST_STATE: Final = 200
ROWS: Final = 30  # clients; more share rows
HEIGHT: Final = 28  # px of a row
NAMES: Final = 12  # characters before the first bar
_RANK: Final = {Verdict.INVALID: 0, Verdict.UNKNOWN: 1, Verdict.VALID: 2}


def draw(result: Result, title: str = "") -> str:
    """Returns a self-contained HTML page that shows the result's operations and the order that was found."""
    first, *more = str(result).splitlines()
    word, _, said = first.partition(": ")
    parts = sorted(result.parts, key=lambda part: _RANK[part.verdict])
    sections = [_section(result, part, number) for number, part in enumerate(parts[:PARTS])]
    if len(parts) > PARTS:
        sections.append(f"<p class=soft>{len(parts) - PARTS:,} more partitions are not drawn.</p>")
    template = Path(__file__).with_name("page.html").read_text(encoding="utf-8")
    return Template(template).substitute(
        title=escape(title or first),
        verdict=result.verdict.value,
        word=word,
        said=escape(said),
        text=f"<p>{escape(more[0])}</p>" if more else "",
        names=NAMES,
        parts="\n".join(sections),
    )


def _section(result: Result, part: Part, number: int) -> str:
    named = part.explanation.operations if part.explanation is not None else []
    shown = _around(part.operations, named)
    steps = list(_steps(part.order, result.model.plain(part.operations)))
    place = {id(operation): step for step, (operation, _) in enumerate(steps, 1)}
    about = f"{len(part.operations):,} operations"
    if len(shown) < len(part.operations):
        about += f", {len(shown):,} of them drawn"
    name = "The history" if part.key is None else f"Partition {part.key!r}"
    names = [(_anchor(number, each), escape(_short(part.model.describe(each)))) for each in named]
    links = (f'<a href="#{anchor}">{text}</a>' for anchor, text in names)
    jump = f" The contradiction: {', '.join(links)}." if named else ""
    # That of the first part stands above all.
    told = part.explanation.text if part.explanation is not None and number else part.found.reason
    drawn = _Drawing(shown, named, place, steps, part, number).html()
    return (
        f'<section><h2>{escape(name)}: <span class="{part.verdict.value}">{part.verdict.value}</span></h2>'
        f"<p class=soft>{about}.{jump}</p>{f'<p>{escape(told)}</p>' if told else ''}{drawn}"
        f"{_table(shown, steps, part, number)}{_stuck(part)}</section>"
    )


def _around(operations: Sequence[Operation], named: Sequence[Operation]) -> Sequence[Operation]:
    if len(operations) <= MOST:
        return operations
    last = max((index for index, each in enumerate(operations) if each in named), default=0)
    begin = max(0, min(last - MOST // 2, len(operations) - MOST))
    return operations[begin : begin + MOST]


def _steps(order: Sequence[Operation], model: Model[Any]) -> Iterator[tuple[Operation, str]]:
    """Replays `order` on the model, and yields each operation with the state after it as text."""
    states: list[Any] = [model.init()]
    for operation in order:
        following: dict[Any, None] = {}
        for state in states:
            answer = model.step(state, operation)
            if not isinstance(answer, Rejected):
                following.update(dict.fromkeys(answer.states if isinstance(answer, OneOf) else (answer,)))
        states = list(following)
        text = " or ".join(map(repr, states[:4]))
        yield operation, text if len(text) <= LONGEST_STATE else text[: LONGEST_STATE - 3] + "..."


class _Drawing:
    """The HTML timeline of one partition's operations.

    Horizontal positions are in characters from the left, and vertical positions in rows.
    """

    def __init__(
        self,
        operations: Sequence[Operation],
        named: Sequence[Operation],
        place: dict[int, int],
        steps: Sequence[tuple[Operation, str]],
        part: Part,
        number: int,
    ) -> None:
        self.operations, self.named, self.place, self.steps = operations, named, place, steps
        self.number = number
        self.texts = {id(each): _short(part.model.describe(each)) for each in operations}
        self.when = clock(operations, min((each.call_time_ns for each in part.operations), default=0))
        self.begin: dict[int, int] = {}
        self.end: dict[int, int] = {}
        self.width = self._lay()
        self.names, self.rows = self._rows()

    def _lay(self) -> int:
        """Sets the start and end column of each operation's bar, and returns the total width.

        Bars follow the order of their times, with room for their labels.
        """
        events = [(each.call_time_ns, 0, at) for at, each in enumerate(self.operations)]
        events += [
            (each.return_time_ns, 1, at)
            for at, each in enumerate(self.operations)
            if each.is_ok and each.return_time_ns is not None
        ]
        column = NAMES
        for _, returns, at in sorted(events):
            column += 1
            each = id(self.operations[at])
            if returns:
                column = self.end[each] = max(column, self.begin[each] + self._room(each))
            else:
                self.begin[each] = column
        last = max((self.begin[id(each)] + self._room(id(each)) for each in self.operations), default=column)
        return max(last, column) + 2

    def _room(self, operation: int) -> int:
        return len(self.texts[operation]) + len(str(self.place.get(operation, ""))) + 4

    def _rows(self) -> tuple[list[str], dict[int, int]]:
        """Assigns operations to rows. Returns the row labels, and the row of each operation by its `id()`.

        Each client has its own row. If there are too many, they share rows where there is room.
        """
        clients = dict.fromkeys(each.client for each in self.operations)
        if len(clients) <= ROWS:
            numbers = {client: row for row, client in enumerate(clients)}
            return [str(client)[: NAMES - 2] for client in clients], {
                id(each): numbers[each.client] for each in self.operations
            }
        ends: list[int] = []
        rows = {}
        for each in sorted(self.operations, key=lambda each: self.begin[id(each)]):
            begin = self.begin[id(each)]
            row = next((row for row, end in enumerate(ends) if end < begin), len(ends))
            if row == len(ends):
                ends.append(0)
            ends[row] = self.end.get(id(each), begin + self._room(id(each)))
            rows[id(each)] = row
        return [""] * len(ends), rows

    def html(self) -> str:
        height = HEIGHT * len(self.names)
        lanes = [
            f'<div class=row style="top:{HEIGHT * row}px;width:{self.width}ch"><b>{escape(name)}</b></div>'
            for row, name in enumerate(self.names)
        ]
        bars = (self._bar(each) for each in self.operations)
        line, dots = self._line()
        return (
            f'<div class=frame tabindex=0><div class=time style="width:{self.width}ch;height:{height}px">'
            f"{''.join(lanes)}"
            f'<svg style="width:{self.width}ch;height:{height}px" viewBox="0 0 {self.width} {height}" '
            f'preserveAspectRatio="none"><polyline points="{line}"/></svg>{"".join(bars)}{dots}</div></div>'
        )

    def _bar(self, operation: Operation) -> str:
        each = id(operation)
        step = self.place.get(each)
        kinds = ["bar"]
        if operation in self.named:
            kinds.append("named")
        begin, end = self.begin[each], self.end.get(each)
        if end is None:
            kinds.append("lost")
            end = begin + self._room(each)
        about = f"{self.texts[each]}\nclient {operation.client}, {self.when(operation)}"
        about += "\nnot in the order" if step is None else f"\nstep {step}; then: {self.steps[step - 1][1]}"
        anchor = f' id="{_anchor(self.number, operation)}"' if operation in self.named else ""
        data = "" if step is None else f' data-step="{self.number}.{step}" href="#s{self.number}.{step}"'
        return (
            f'<a class="{" ".join(kinds)}"{anchor}{data} title="{escape(about)}" '
            f'style="left:{begin}ch;top:{HEIGHT * self.rows[each] + 3}px;width:{end - begin - 0.5}ch">'
            f"{f'<u>{step}</u> ' if step else ''}{escape(self.texts[each])}</a>"
        )

    def _line(self) -> tuple[str, str]:
        """Returns the SVG points and the HTML dots of the line that connects the bars in linearization order.

        The line meets each bar at a moment when its operation was running. It touches their lower edges and
        passes behind them, so that it crosses no text.
        """
        at, points, dots = 0, [], []
        for operation, _ in self.steps:
            if id(operation) not in self.begin:
                continue
            at = max(at, self.begin[id(operation)])
            y = HEIGHT * self.rows[id(operation)] + 3 + 22
            points.append(f"{at},{y}")
            dots.append(f'<i style="left:{at}ch;top:{y}px"></i>')
        return " ".join(points), "".join(dots)


def _anchor(number: int, operation: Operation) -> str:
    return f"o{number}.{operation.id}"


def _short(text: str) -> str:
    text = " ".join(text.split())
    return text if len(text) <= LONGEST else text[: LONGEST - 3] + "..."


def _table(
    shown: Sequence[Operation], steps: Sequence[tuple[Operation, str]], part: Part, number: int
) -> str:
    drawn = set(map(id, shown))
    rows = "".join(
        f'<tr data-step="{number}.{step}"><td id="s{number}.{step}">{step}</td>'
        f"<td>{escape(_short(part.model.describe(operation)))}</td>"
        f"<td>{escape(str(operation.client))}</td><td>{escape(state)}</td></tr>"
        for step, (operation, state) in enumerate(steps, 1)
        if id(operation) in drawn
    )
    what = "An order that explains all of it" if part.verdict is Verdict.VALID else "The longest order found"
    return (
        f"<details open class=wide><summary>{what}: {len(steps):,} steps</summary><table>"
        f"<tr><th></th><th>operation</th><th>client</th><th>state after it</th></tr>{rows}</table></details>"
    )


def _stuck(part: Part) -> str:
    """Returns an HTML table of the operations that could have come next and why each was rejected, or ""."""
    expectations = part.explanation.expectations if part.explanation is not None else []
    if not expectations:
        return ""
    rows = "".join(
        f"<tr><td></td><td>{escape(_short(each.description))}</td><td>{escape(each.reason)}</td>"
        f"<td>{escape(each.expected)}</td><td>{escape(each.got)}</td></tr>"
        for each in expectations
    )
    return (
        "<p>What could have come next, and why it could not:</p><div class=wide><table>"
        f"<tr><th></th><th>operation</th><th>reason</th><th>expected</th><th>got</th></tr>{rows}</table></div>"
    )
