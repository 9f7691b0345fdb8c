"""Builds an instrumented etcd, from a release or a checkout, into the cache."""

from __future__ import annotations

import json
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Final

from gauntlet.harness.targets.instrumented_etcd import go_stdlib_overlay
from gauntlet.harness.tools.build_upstream_programs import (
    SERVER,
    Say,
    check_version,
    enable_failpoints,
    find_go,
    has_module,
    needed_tags,
    run_go,
)
from gauntlet.harness.tools.cache import ToolError, ask, building, cache_folder, one_at_a_time
from gauntlet.harness.tools.find import etcd_version_in

TOOL: Final = "etcd-instrumented"
ETCDUTL: Final = "go.etcd.io/etcd/etcdutl/v3"
MODULE: Final = "gauntlet.invalid/etcd"
_ABOUT: Final = "build.json"
_PROGRESS_SECONDS: Final = 15.0


@dataclass(frozen=True, slots=True)
class Binary:
    """An instrumented etcd binary in the cache, with the versions of etcd and Go that it was built from.

    `digest` distinguishes binaries that may behave differently. `help` is the binary's output for --help.
    """

    path: Path
    version: str
    go: str
    digest: str
    help: str = field(default="", repr=False)


def is_checkout(word: str) -> bool:
    return "/" in word and Path(word).expanduser().is_dir()


def can_build(word: str) -> bool:
    return is_checkout(word) if "/" in word else has_module(word)


@dataclass(frozen=True, slots=True)
class Build:
    """A configuration for building an instrumented etcd. `source` is a version, or the path of a checkout."""

    source: str
    simulated: bool = False
    coverage: bool = False
    failpoints: bool = False

    def __str__(self) -> str:
        kind = "for the simulator" if self.simulated else "with lock hooks"
        if self.failpoints:
            kind += " and failpoints"
        if self.coverage:
            kind += ", counting coverage"
        return f"etcd {self.source} {kind}"

    def binary(self, say: Say) -> Binary:
        """Returns the instrumented binary from the cache, building it first if needed. Raises ToolError."""
        key = self._key()
        if (root := self.checkout) and (ignored := _used_only_by_go_work(root)):
            say(
                f"warning: {root / 'go.work'} is ignored, so the build does not use {', '.join(ignored)};"
                " put a `replace` into server/go.mod instead"
            )
        path = cache_folder() / TOOL / key / "etcd"
        if not path.exists():
            with one_at_a_time(TOOL, key):
                if not path.exists():
                    with building(TOOL, key) as folder:
                        self._compile(folder, say)
        return Binary(path, **json.loads(path.with_name(_ABOUT).read_text()))

    @property
    def checkout(self) -> Path | None:
        if "/" not in self.source:
            return None
        root = Path(self.source).expanduser().resolve()
        if not root.exists():
            raise ToolError(f"{self.source} does not exist")
        if not (root / "server" / "go.mod").is_file():
            advice = "Only a version or a checkout can be instrumented"
            if (root / "etcd").is_file():
                advice = f"To run the program in that folder, write etcd:{self.source.rstrip('/')}/etcd"
            raise ToolError(
                f"{self.source} is not a checkout of etcd 3.5 or later: it has no server/go.mod. {advice}"
            )
        return root

    def _key(self) -> str:
        if self.simulated and sys.platform != "linux":
            raise ToolError("real etcd in the simulator needs Linux")
        files = [Path(go_stdlib_overlay.__file__), *sorted(go_stdlib_overlay.SOURCES.rglob("*.go"))]
        if root := self.checkout:
            for folder in (root, *folders_outside(root)):
                files += sorted(
                    path for name in ("*.go", "go.mod") for path in folder.rglob(name) if path.is_file()
                )
        elif not has_module(check_version(self.source)):
            raise ToolError(f"etcd {self.source} cannot be instrumented: that needs 3.5 or later")
        options = {"-simulated": self.simulated, "-coverage": self.coverage, "-failpoints": self.failpoints}
        kinds = "".join(suffix for suffix, is_on in options.items() if is_on)
        return f"{'checkout' if root else self.source}{kinds}-{_digest(files)}"

    def _compile(self, folder: Path, say: Say) -> None:
        say(f"{self}: fetching the modules")
        path, began = folder / "etcd", time.monotonic()
        with self.module() as (go, flags), ThreadPoolExecutor(1) as pool:
            if not go_stdlib_overlay.fits(go.version):
                tested = go_stdlib_overlay.TESTED_GO
                say(f"{self}: trying {go.version}, which is untested; the tested Go is {tested}")
            say(f"{self}: building it once, which takes a minute or two")
            if self.coverage:
                covered = f"-coverpkg={MODULE},go.etcd.io/etcd/...,go.etcd.io/raft/..."
                flags += ["-cover", "-covermode=atomic", covered]
            compiling = pool.submit(go, "build", *flags, "-ldflags=-w", "-o", str(path), ".")
            while not wait([compiling], _PROGRESS_SECONDS).done:
                say(f"{self}: building, {time.monotonic() - began:.0f} s")
            compiling.result()
            if not (self.simulated or self.failpoints):
                self._compile_etcdutl(go, flags, folder, say)
        version = etcd_version_in(ask([str(path), "--version"]))
        about = {"version": version, "go": go.version, "digest": _digest([path])}
        about["help"] = ask([str(path), "--help"])
        (folder / _ABOUT).write_text(json.dumps(about))

    def _compile_etcdutl(self, go: Go, flags: list[str], folder: Path, say: Say) -> None:
        """Builds a checkout's etcdutl, which the fault `restore` needs. With the server's flags, Go has most
        of it compiled already."""
        root = self.checkout
        if root is None or not (root / "etcdutl" / "go.mod").is_file():
            return
        try:
            go("mod", "edit", f"-require={ETCDUTL}@v3.0.0", f"-replace={ETCDUTL}={root / 'etcdutl'}")
            go("build", *flags, "-ldflags=-w", "-o", str(folder / "etcdutl"), ETCDUTL)
        except ToolError as error:
            say(f"{self}: there will be no restore from a snapshot, because etcdutl does not build: {error}")

    @contextmanager
    def module(self) -> Iterator[tuple[Go, list[str]]]:
        """Creates a temporary Go module that has Gauntlet's hooks and requires etcd.

        Yields a runner of the `go` command in that module, and the flags for building it.
        """
        with tempfile.TemporaryDirectory(prefix="gauntlet-build-") as name:
            work = Path(name).resolve()
            go = Go(work, str(self))
            for path in go_stdlib_overlay.SOURCES.rglob("*.go"):  # without their modes: they may be read-only
                copy = go.module / path.relative_to(go_stdlib_overlay.SOURCES)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(path, copy)
            go("mod", "init", MODULE)
            if root := self.checkout:
                go.select(root / "server")
                go("mod", "edit", f"-require={SERVER}@v3.0.0", *_replacements(go, root / "server"))
            else:
                go("get", f"{SERVER}@v{self.source}")
                go.select(go.module)
            if self.failpoints:
                enable_failpoints(go, go.module, self.source)
            server = Path(go("list", "-m", "-f", "{{.Dir}}", SERVER).strip())
            ours = {"faketime": self.simulated, "etcd35": (server / "wal/wal.go").exists()}
            tags = "-tags=" + ",".join([*(tag for tag, applies in ours.items() if applies), *needed_tags(go)])
            listed = go(
                "list", tags, "-f", '{{.ImportPath}} {{join .GoFiles " "}}', *go_stdlib_overlay.PACKAGES
            )
            files = {
                package: [go.root / "src" / package / name for name in names]
                for package, *names in map(str.split, listed.splitlines())
            }
            index = go_stdlib_overlay.write_overlay(files, self.simulated, work / "overlay")
            yield go, ["-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false", tags, f"-overlay={index}"]


class Go:
    """Runs the `go` command: the installed one, or after `select` the toolchain that Go has chosen.

    That toolchain is linked to another path, because Go refuses overlays for one in its module cache.

    A Go that may download toolchains starts from the tested one. A newer toolchain is tried if GOTOOLCHAIN
    leaves no choice, or if etcd asks for it. An older one is refused.
    """

    def __init__(self, work: Path, purpose: str) -> None:
        self.root, self.module, self._purpose = work / "go", work / "module", purpose
        self.version = ""
        self._program, self._settings = find_go(purpose), {"GOWORK": "off"}
        installed = self._version_in(Path("/"))
        if go_stdlib_overlay.fits(installed):
            return
        if self._in(Path("/"), "env", "GOTOOLCHAIN").strip().endswith("auto"):
            self._settings["GOTOOLCHAIN"] = f"go{go_stdlib_overlay.TESTED_GO}.0+auto"
        elif _series(installed) < _series(go_stdlib_overlay.TESTED_GO):
            raise go_stdlib_overlay.unsupported(installed)

    def __call__(self, *arguments: str) -> str:
        return self._in(self.module, *arguments)

    def _in(self, folder: Path, *arguments: str) -> str:
        return run_go([self._program, *arguments], folder, self._purpose, **self._settings)

    def _version_in(self, folder: Path) -> str:
        """Returns the version that Go selects in the folder, such as `go1.27.5` or `go1.28rc1`."""
        printed = self._in(folder, "version").removeprefix("go version ").removeprefix("devel ")
        return printed.partition(" ")[0]

    def select(self, module: Path) -> None:
        """Switches to the toolchain that Go would choose for building this module."""
        self.version = self._version_in(module)
        self.root.symlink_to(self._in(module, "env", "GOROOT").strip())
        self._program = str(self.root / "bin" / "go")
        self._settings |= {"GOROOT": str(self.root), "GOTOOLCHAIN": "local"}


def _series(go_version: str) -> list[int]:
    """Returns the major and the minor number of a version of Go."""
    return [int(number) for number in re.findall(r"\d+", go_version)[:2]]


def _replacements(go: Go, server: Path) -> Iterator[str]:
    """Yields `-replace` flags for `go mod edit`: for etcd's server module, and each `replace` in its go.mod.

    Go ignores the replacements of a required module, so Gauntlet's module has to repeat them.
    """
    yield f"-replace={SERVER}={server}"
    for each in json.loads(go("mod", "edit", "-json", str(server / "go.mod"))).get("Replace") or ():
        old, new = ("@".join(each[side].values()) for side in ("Old", "New"))
        yield f"-replace={old}={new if 'Version' in each['New'] else (server / new).resolve()}"


def _directives(file: Path, verb: str) -> Iterator[str]:
    """Yields the arguments of each `verb` directive of a go.mod or go.work, also of those in a block.

    The file is not parsed with Go, so that a build that is in the cache needs no Go installation.
    """
    text = re.sub(r"(^|\s)//.*", "", file.read_text(encoding="utf-8", errors="replace"))
    for block, line in re.findall(rf"^\s*{verb}\b\s*(?:\((.*?)^\s*\)|([^\n]*))", text, re.M | re.S):
        yield from filter(None, map(str.strip, (block or line).splitlines()))


def _folder_in(directive: str, file: Path) -> Path | None:
    """Returns the folder that a `replace` of this file names; None if it names a module."""
    path = directive.rpartition("=>")[2].strip().strip('"`')
    return (file.parent / path).resolve() if path.startswith((".", "/")) else None


def folders_outside(root: Path) -> list[Path]:
    """Returns the folders outside the checkout that replace modules of its server."""
    file = root / "server" / "go.mod"
    folders = filter(None, (_folder_in(directive, file) for directive in _directives(file, "replace")))
    return [folder for folder in folders if not folder.is_relative_to(root)]


def _used_only_by_go_work(root: Path) -> list[str]:
    """Returns what the checkout's go.work would add to a build. etcd's own go.work adds nothing."""
    file = root / "go.work"
    if not file.is_file():
        return []
    replaced = folders_outside(root)
    ignored = [
        directive for directive in _directives(file, "replace") if _folder_in(directive, file) not in replaced
    ]
    for directive in _directives(file, "use"):
        folder = (root / directive.strip('"`')).resolve()
        if not folder.is_relative_to(root) and folder not in replaced:
            ignored.append(directive)
    return ignored


def _digest(files: Iterable[Path]) -> str:
    digest = sha256()
    for path in files:
        digest.update(path.name.encode() + path.read_bytes())
    return digest.hexdigest()[:12]
