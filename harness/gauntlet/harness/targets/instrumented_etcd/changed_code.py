"""Finds the changes in an etcd checkout since a git ref, the code near them, and their missing coverage."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum
from pathlib import Path
from posixpath import dirname
from typing import Final

from gauntlet.harness.targets.instrumented_etcd.call_graph import (
    CallGraph,
    Function,
    functions_in,
    identifiers_in,
)
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile
from gauntlet.harness.tools.cache import ToolError, ask

NO_PROOF: Final = "a reached line is no proof: it may go wrong only in a state or an order that no run had"
_HUNK: Final = re.compile(r"@@ \S+ \+(\d+)(?:,(\d+))? @@")
_NO_CODE: Final = re.compile(r"[\s(){},]*(//.*)?")
_DECLARED: Final = re.compile(r'(?:const |var |type )?(?!(?:package|import|const|var|type)\b)(\w+)\b(?! ")')
_SOURCE: Final = ("--", "*.go", ":!*_test.go", ":!*.pb.go", ":!*.pb.gw.go")
_PLAIN_DIFF: Final = (
    *("-U0", "--inter-hunk-context=0", "--no-prefix"),
    *("--no-color", "--no-ext-diff", "--relative"),
)


class Distance(IntEnum):
    """How closely a Go function is related to a patch, from changed by it to merely in the same package."""

    CHANGED = 0
    ONE_CALL = 1  # it calls a changed function, or one calls it or did so before the patch
    SAME_FILE = 2
    SAME_PACKAGE = 3


@dataclass(slots=True)
class _Hunk:
    file: str
    start: int  # the first new line; where there is none, the line that follows the deleted ones
    count: int  # of new lines
    deleted: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Patch:
    lines: dict[str, dict[int, str]]
    """The text of the changed lines, by file and number. A line next to deleted code stands for that code."""
    base: str = ""
    """The commit that the checkout was compared with."""
    functions: Sequence[Function] = ()
    """The functions that have a changed line, or use a constant, variable or type that has one."""
    distances: Mapping[str, Distance] = field(default_factory=dict)
    """Each function's distance from the patch, by its name. A function that is missing is far from it."""

    @classmethod
    def since(cls, checkout: Path, ref: str) -> Patch:
        """Returns the checkout's changes since it branched off `ref`, with uncommitted and untracked files.

        Raises ToolError if git fails.
        """
        git = ["git", "-C", str(checkout), "-c", "core.quotePath=false"]
        try:
            base = ask([*git, "merge-base", "--end-of-options", ref, "HEAD"]).split()[0]
        except ToolError as error:
            hint = "" if "/" in ref else f" (a clone may have that branch only as origin/{ref})"
            raise ToolError(
                f"--since {ref}: git cannot compare {checkout} with that{hint}", error.detail
            ) from error
        untracked = ask([*git, "ls-files", "--others", "--exclude-standard", *_SOURCE]).splitlines()
        sources = {
            file: (checkout / file).read_text(encoding="utf-8", errors="replace")
            for file in (*ask([*git, "ls-files", *_SOURCE]).splitlines(), *untracked)
            if (checkout / file).is_file()
        }
        functions = {file: list(functions_in(file, source)) for file, source in sources.items()}
        hunks = _hunks(ask([*git, "diff", *_PLAIN_DIFF, base, *_SOURCE]))
        hunks += [_Hunk(file, 1, sources[file].count("\n") + 1) for file in untracked if file in sources]
        lines: defaultdict[str, dict[int, str]] = defaultdict(dict)
        for hunk in hunks:
            if hunk.file in sources:
                lines[hunk.file] |= _changed_lines(hunk, sources[hunk.file], functions[hunk.file])
        everything = [function for in_file in functions.values() for function in in_file]
        graph = CallGraph(everything)
        changed = [
            _with_deleted_calls(function, hunks)
            for function in dict.fromkeys(_changed_functions(lines, functions, graph))
        ]
        return cls(dict(lines), base, changed, _distances(changed, everything, graph))

    def report(self, profile: Profile) -> Iterator[str]:
        """Yields the lines of a coverage report for the patch: a summary, then the changed lines not reached.

        An `if` counts as reached even if its body is not, unless the body is on the same line.
        """
        reached: dict[tuple[str, int], bool] = {}
        for block in sorted(profile.reached, key=lambda each: each.first == each.last):
            for at in range(block.first, block.last + 1):
                if block.statements and at in self.lines.get(block.file, ()):
                    hit, before = profile.reached[block], reached.get((block.file, at), False)
                    whole = block.first == block.last and self.lines[block.file][at].endswith("}")
                    reached[block.file, at] = (
                        hit and reached.get((block.file, at), True) if whole else hit or before
                    )
        yield f"{sum(reached.values())} of {len(reached)} changed lines with statements reached"
        for (file, at), hit in sorted(reached.items()):
            if not hit:
                yield f"not reached: {file}:{at}: {self.lines[file][at]}"
        in_binary = {block.file for block in profile.reached}
        for file in sorted(self.lines.keys() - {file for file, _ in reached}):
            if file not in in_binary:
                yield f"not measured: {file} has no statement in the server's binary"
            elif self.lines[file]:
                yield f"not measured: Go's coverage counts none of the changed lines of {file}"
        if any(reached.values()):
            yield NO_PROOF


def _hunks(diff: str) -> list[_Hunk]:
    hunks: list[_Hunk] = []
    file, in_header = "", True
    for line in diff.split("\n"):
        if line.startswith("diff "):
            in_header = True
        elif in_header and line.startswith("+++ "):
            file = line[4:].rstrip("\t")
        elif found := _HUNK.match(line):
            start, count, in_header = int(found[1]), int(found[2] or 1), False
            hunks.append(_Hunk(file, start if count else start + 1, count))
        elif not in_header and line.startswith("-"):
            hunks[-1].deleted.append(line[1:])
    return hunks


def _is_code(line: str) -> bool:
    return not _NO_CODE.fullmatch(line)


def _depth(line: str) -> int:
    return len(line) - len(line.lstrip("\t"))


def _changed_lines(hunk: _Hunk, source: str, functions: Iterable[Function]) -> dict[int, str]:
    """Returns the hunk's new code. If it only deletes code or comments it out, returns a line next to it."""
    text = dict(enumerate(source.split("\n"), 1))
    numbers = [at for at in range(hunk.start, hunk.start + hunk.count) if _is_code(text[at])]
    if not numbers and (deleted := next(filter(_is_code, hunk.deleted), None)):
        around = (function for function in functions if function.first < hunk.start <= function.last)
        numbers = [_next_to_deletion(text, hunk.start, _depth(deleted), function) for function in around]
    return {at: text[at].strip() for at in numbers}


def _next_to_deletion(text: Mapping[int, str], start: int, depth: int, function: Function) -> int:
    """Returns the line that best shows whether the deleted code would have run: the next statement of its
    block, else the one before it, else the line that opens the block."""
    for at in range(start, function.last):
        if text[at].strip() and _depth(text[at]) < depth:
            break
        if _is_code(text[at]) and _depth(text[at]) == depth:
            return at
    before = range(start - 1, function.first, -1)
    return next((at for at in before if _is_code(text[at]) and _depth(text[at]) <= depth), function.first)


def _changed_functions(
    lines: Mapping[str, Mapping[int, str]], functions: Mapping[str, Sequence[Function]], graph: CallGraph
) -> Iterator[Function]:
    for file, changed in lines.items():
        for at, line in changed.items():
            if around := [function for function in functions[file] if function.first <= at <= function.last]:
                yield from around
            elif declared := _DECLARED.match(line):
                yield from graph.users(declared[1], file)


def _with_deleted_calls(function: Function, hunks: Iterable[_Hunk]) -> Function:
    lines = range(function.first, function.last + 1)
    inside = (hunk for hunk in hunks if hunk.file == function.file and hunk.start in lines)
    deleted = identifiers_in("\n".join(line for hunk in inside for line in hunk.deleted))
    return replace(function, identifiers=function.identifiers | deleted)


def _distances(
    changed: Sequence[Function], everything: Sequence[Function], graph: CallGraph
) -> dict[str, Distance]:
    files = {function.file for function in changed}
    folders = set(map(dirname, files))
    nearest_last = {
        Distance.SAME_PACKAGE: [function for function in everything if dirname(function.file) in folders],
        Distance.SAME_FILE: [function for function in everything if function.file in files],
        Distance.ONE_CALL: [neighbor for function in changed for neighbor in graph.neighbors(function)],
        Distance.CHANGED: changed,
    }
    return {function.name: distance for distance, found in nearest_last.items() for function in found}
