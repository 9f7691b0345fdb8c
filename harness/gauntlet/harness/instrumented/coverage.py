"""Which statements of etcd were reached, kept as a profile that `go tool cover` reads."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from posixpath import dirname
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.rundir import write_lines
from gauntlet.harness.tools.build import find_go, run_go

PROFILE: Final = "coverage.out"
_MODE: Final = "mode: set\n"
_LINE: Final = re.compile(r"((\S+):(\d+)\.\d+,(\d+)\.\d+ (\d+)) (\d+)")
_GENERATED: Final = (".pb.go", ".pb.gw.go")
_VERSIONED_MODULE: Final = re.compile(r"(.+?)/v\d+/")
_FOLDERS_FOR_VERSIONS: Final = ("client",)  # modules that have a folder for each major version
_META_HASH: Final = slice(24, 40)  # of a metadata file; Go wants it in the names of the files


class Block(NamedTuple):
    file: str  # as in etcd's repository, or raft/...
    first: int
    last: int
    statements: int
    text: str


@dataclass(frozen=True, slots=True)
class Profile:
    reached: dict[Block, bool]

    @classmethod
    def parse(cls, text: str) -> Profile:
        """ValueError."""
        reached: dict[Block, bool] = {}
        for line in filter(None, text.splitlines()[1:]):
            if (found := _LINE.fullmatch(line.strip())) is None:
                raise ValueError(f"{line[:80]!r} is not a line of a coverage profile")
            if found[2].startswith("go.etcd.io/") and not found[2].endswith(_GENERATED):
                block = Block(_source_file(found[2]), int(found[3]), int(found[4]), int(found[5]), found[1])
                reached[block] = reached.get(block, False) or found[6] != "0"
        return cls(reached)

    @classmethod
    def read(cls, folder: Path) -> Profile:
        """Empty if the folder has none."""
        path = folder / PROFILE
        try:
            return cls.parse(path.read_text(encoding="utf-8") if path.exists() else "")
        except ValueError as error:
            raise HarnessError(f"{path} is damaged: {error}") from error

    def __str__(self) -> str:
        return _MODE + "".join(f"{block.text} {hit:d}\n" for block, hit in self.reached.items())

    def write(self, folder: Path) -> None:
        write_lines(folder / PROFILE, [str(self)])

    def merged(self, later: Profile) -> Profile:
        """If the source has changed, only the later one holds."""
        if later.reached.keys() != self.reached.keys():
            return later if later.reached else self
        return Profile({block: hit or later.reached[block] for block, hit in self.reached.items()})

    def summary(self) -> str:
        core = [block for block in self.reached if block.file.startswith(("server/", "raft/"))]
        hit, total = self._count(core)
        return f"{hit:,} of {total:,} statements of the server and raft reached ({hit / (total or 1):.0%})"

    def by_package(self) -> Iterator[tuple[str, int, int]]:
        """Each with its statements: those reached, and all."""
        packages = defaultdict(list)
        for block in self.reached:
            packages[dirname(block.file)].append(block)
        return ((name, *self._count(blocks)) for name, blocks in sorted(packages.items()))

    def _count(self, blocks: list[Block]) -> tuple[int, int]:
        return sum(each.statements for each in blocks if self.reached[each]), sum(
            each.statements for each in blocks
        )


@cache
def _source_file(import_path: str) -> str:
    """Returns the path in the repository. The major version in a module's path is usually no folder."""
    path = import_path.removeprefix("go.etcd.io/").removeprefix("etcd/")
    module = _VERSIONED_MODULE.match(path)
    if module is None or module[1] in _FOLDERS_FOR_VERSIONS:
        return path
    return f"{module[1]}/{path[module.end() :]}"


def collect(members: Path) -> Profile:
    """Merges the counters that processes of one binary have left in this folder, and removes them."""
    purpose = "a coverage profile"
    with TemporaryDirectory(dir=members) as name:
        folder = Path(name).absolute()
        for number, counters in enumerate(members.glob("*.counters"), 1):
            meta = counters.with_suffix(".counters.meta")
            digest = meta.read_bytes()[_META_HASH].hex()
            meta.replace(folder / f"covmeta.{digest}")
            counters.rename(folder / f"covcounters.{digest}.{number}.1")
        if not any(folder.iterdir()):
            return Profile({})
        run_go(
            [find_go(purpose), "tool", "covdata", "textfmt", "-i=.", f"-o={PROFILE}"],
            folder,
            purpose,
            GOWORK="off",
        )
        return Profile.read(folder)
