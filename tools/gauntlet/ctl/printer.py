"""Prints a command's result in the format that --write-out names.

Each command supplies its own text for the `simple` format. The other formats are derived from the response,
in as_json.py and as_fields.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

from gauntlet.api.go_text import go_json, table
from gauntlet.api.messages import mvccpb
from gauntlet.ctl.as_fields import Fields
from gauntlet.ctl.as_json import HEADER_INLINE, as_json
from gauntlet.ctl.console import Console, text
from gauntlet.ctl.failure import Exit, Failure, require
from gauntlet.ctl.root import FORMATS
from google.protobuf.message import Message


class Table(NamedTuple):
    header: Sequence[str]
    rows: Sequence[Sequence[str]]

    def simple(self) -> Iterator[str]:
        return map(", ".join, self.rows)


class Printer:
    def __init__(self, console: Console, form: str, in_hex: bool) -> None:
        require(form in FORMATS, "unsupported output format", Exit.BAD_FEATURE)
        self.form = form
        self._console = console
        self._hex = in_hex

    def show(self, result: Any, simple: str | Iterable[str], tabular: Table | None = None) -> None:
        """Prints `result`, a response or a list with a dict for each endpoint, in the chosen output format.

        `simple` is the line or lines to print in the `simple` format. Raises Failure if etcdctl does not
        support the format for this kind of result.
        """
        console = self._console
        if self.form == "simple":
            console.print(*([simple] if isinstance(simple, str) else simple))
        elif self.form == "json":
            console.write(go_json(as_json(result, self._hex)) + b"\n")
        elif self.form == "fields":
            console.print(*Fields(self._hex).of(result))
        elif self.form == "table" and tabular:
            console.print(table(tabular.header, *tabular.rows))
        elif self.form == "protobuf" and isinstance(result, Message):
            console.write(
                (result.header if isinstance(result, HEADER_INLINE) else result).SerializeToString()
            )
        else:
            raise Failure(f"{self.form} not supported as output format", Exit.BAD_FEATURE)

    def pairs(self, pairs: Iterable[mvccpb.KeyValue], *, keys: bool = True) -> Iterator[str]:
        """Yields the keys and values of `pairs` as lines of the `simple` output format."""
        for pair in pairs:
            for data in (pair.key, pair.value) if keys else (pair.value,):
                yield "".join(f"\\x{byte:02x}" for byte in data) if self._hex else text(data)
