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
from gauntlet.harness.tools.build_upstream_programs import find_go, run_go

PROFILE: Final = "coverage.out"
SAVED_SECONDS: Final = 0.3  # after which a real process has saved its counters (hooks/realtime.go)
_PURPOSE: Final = "a coverage profile"
_MODE: Final = "mode: set\n"
_BLOCK: Final = re.compile(r"(\S+):(\d+)\.\d+,(\d+)\.\d+ (\d+)")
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
        """Parses the text of a Go coverage profile. Raises ValueError for a malformed line."""
        reached: dict[Block, bool] = {}
        for line in filter(None, text.splitlines()[1:]):
            description, _, count = line.strip().rpartition(" ")
            if not count.isdecimal():
                raise ValueError(f"{line[:80]!r} is not a line of a coverage profile")
            if block := _block(description):
                reached[block] = reached.get(block, False) or count != "0"
        return cls(reached)

    @classmethod
    def read(cls, folder: Path) -> Profile:
        """Reads the coverage profile in this folder, or returns an empty one if the folder has none."""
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
        """Returns the union of the two profiles' coverage, or only `later` if etcd's source has changed."""
        if later.reached.keys() != self.reached.keys():
            return later if later.reached else self
        return Profile({block: hit or later.reached[block] for block, hit in self.reached.items()})

    def summary(self) -> str:
        core = [block for block in self.reached if block.file.startswith(("server/", "raft/"))]
        hit, total = self._count(core)
        return f"{hit:,} of {total:,} statements of the server and raft reached ({hit / (total or 1):.0%})"

    def by_package(self) -> Iterator[tuple[str, int, int]]:
        """Yields each Go package's path with the number of its statements that were reached, and their
        total.
        """
        packages = defaultdict(list)
        for block in self.reached:
            packages[dirname(block.file)].append(block)
        return ((name, *self._count(blocks)) for name, blocks in sorted(packages.items()))

    def _count(self, blocks: list[Block]) -> tuple[int, int]:
        return sum(each.statements for each in blocks if self.reached[each]), sum(
            each.statements for each in blocks
        )


class Coverage:
    """Accumulates the statement coverage of several clusters, which all run the same source of etcd."""

    def __init__(self) -> None:
        self.profile = Profile({})

    def add(self, profile: Profile) -> None:
        """Merges a coverage profile into the total, even if only one of the two builds has failpoints.

        A build with failpoints has more blocks, since each failpoint splits one. The blocks of the other
        build are then kept, and each counts as reached if a block that begins at the same place was.
        """
        if not (self.profile.reached and profile.reached):
            self.profile = self.profile.merged(profile)
            return
        fewer, more = sorted((self.profile.reached, profile.reached), key=len)
        begun = {_beginning(block) for block, hit in more.items() if hit}
        self.profile = Profile({block: hit or _beginning(block) in begun for block, hit in fewer.items()})


def _beginning(block: Block) -> str:
    """Returns the file, line and column at which a coverage block begins."""
    return block.text.rpartition(",")[0]


@cache  # a hunt reads the same blocks after every run
def _block(description: str) -> Block | None:
    """Parses a block of a coverage profile, or returns None if its code is generated or not etcd's.

    Raises ValueError if the text is malformed.
    """
    if (found := _BLOCK.fullmatch(description)) is None:
        raise ValueError(f"{description[:80]!r} is not a block of a coverage profile")
    if not found[1].startswith("go.etcd.io/") or found[1].endswith(_GENERATED):
        return None
    return Block(_source_file(found[1]), int(found[2]), int(found[3]), int(found[4]), description)


def _source_file(import_path: str) -> str:
    """Converts a file's Go import path to its path in etcd's repository.

    The major version in a module's path, such as `/v3`, is usually not a folder there.
    """
    path = import_path.removeprefix("go.etcd.io/").removeprefix("etcd/")
    module = _VERSIONED_MODULE.match(path)
    if module is None or module[1] in _FOLDERS_FOR_VERSIONS:
        return path
    return f"{module[1]}/{path[module.end() :]}"


@cache
def find_covdata() -> str:
    """Returns the path of Go's `covdata`, which reads coverage counters.

    The path is cached, because `go tool` takes longer to find the program than the program takes to run.
    """
    return run_go([find_go(_PURPOSE), "tool", "-n", "covdata"], Path("/"), _PURPOSE, GOWORK="off").strip()


def collect(members: Path) -> Profile:
    """Merges the counters that processes of one binary have left in this folder, and removes them."""
    with TemporaryDirectory(dir=members) as name:
        folder = Path(name).absolute()
        for number, counters in enumerate(members.glob("*.counters"), 1):
            meta = counters.with_suffix(".counters.meta")
            digest = meta.read_bytes()[_META_HASH].hex()
            meta.replace(folder / f"covmeta.{digest}")
            counters.rename(folder / f"covcounters.{digest}.{number}.1")
        if not any(folder.iterdir()):
            return Profile({})
        if not Path(find_covdata()).exists():  # Go has cleaned its cache
            find_covdata.cache_clear()
        run_go([find_covdata(), "textfmt", "-i=.", f"-o={PROFILE}"], folder, _PURPOSE)
        return Profile.read(folder)
