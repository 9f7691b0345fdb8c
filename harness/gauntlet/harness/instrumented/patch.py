"""The lines of a checkout of etcd that have changed since a git ref, and which of them were not reached."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from gauntlet.harness.instrumented.coverage import Profile
from gauntlet.harness.tools.cache import ToolError, ask

_HUNK: Final = re.compile(r"@@ \S+ \+(\d+)(?:,(\d+))? @@")
_NO_CODE: Final = re.compile(r"[\s(){},]*(//.*)?")
_SOURCE: Final = ("--", "*.go", ":!*_test.go", ":!*.pb.go", ":!*.pb.gw.go")


@dataclass(frozen=True, slots=True)
class Patch:
    """`lines`: the text by file and number."""

    lines: dict[str, dict[int, str]]

    @classmethod
    def since(cls, checkout: Path, ref: str) -> Patch:
        """From where the checkout branched off the ref, with uncommitted and untracked files. ToolError."""
        git = ["git", "-C", str(checkout), "-c", "core.quotePath=false"]
        try:
            base = ask([*git, "merge-base", "--end-of-options", ref, "HEAD"]).split()[0]
        except ToolError as error:
            raise ToolError(
                f"--since {ref}: git cannot compare {checkout} with that", error.detail
            ) from error
        plain = ("-U0", "--inter-hunk-context=0", "--no-prefix", "--no-color", "--no-ext-diff", "--relative")
        changed: dict[str, list[int]] = defaultdict(list)
        file = ""
        for line in ask([*git, "diff", *plain, base, *_SOURCE]).split("\n"):
            if line.startswith("+++ "):
                file = line[4:].rstrip("\t")
            elif (hunk := _HUNK.match(line)) and hunk[2] != "0":
                changed[file] += range(int(hunk[1]), int(hunk[1]) + int(hunk[2] or 1))
        lines = {}
        for file in (
            *changed,
            *ask([*git, "ls-files", "--others", "--exclude-standard", *_SOURCE]).splitlines(),
        ):
            text = dict(
                enumerate((checkout / file).read_text(encoding="utf-8", errors="replace").split("\n"), 1)
            )
            lines[file] = {
                at: text[at].strip() for at in changed.get(file, text) if not _NO_CODE.fullmatch(text[at])
            }
        return cls(lines)

    def report(self, profile: Profile) -> Iterator[str]:
        """A summary, then the lines that were missed. An `if` is reached even if its body is not, unless
        that stands on the same line."""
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
        for file in sorted(self.lines.keys() - {block.file for block in profile.reached}):
            yield f"not measured: {file} has no statement in the server's binary"
