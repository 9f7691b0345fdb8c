"""Builds upstream programs through Go's module proxy into the cache, unless releases.py downloads them.

`go install module@version` refuses modules with replace directives, and etcd has them; so etcd is built from
a wrapper module of our own that requires it. Toxiproxy and h2spec install directly.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from gauntlet.harness.errors import unknown
from gauntlet.harness.settings.target_spec import NEWEST
from gauntlet.harness.tools.cache import ToolError, building, cached
from gauntlet.harness.tools.releases import built_or_downloaded, download, should_download

Say = Callable[[str], None]

WITH_FAILPOINTS = "etcd-failpoints"
TOOLS = ("etcd", WITH_FAILPOINTS, "toxiproxy", "h2spec", "benchmark", "bbolt", "dumps")
TOXIPROXY_VERSION = "2.12.0"
H2SPEC_VERSION = "2.2.1"
BENCHMARK_VERSION = "3.7.4"
BBOLT_VERSION = "1.5.0"
DUMPS_VERSION = "3.7.4"
GOFAIL = "go.etcd.io/gofail@v0.2.0"
SERVER = "go.etcd.io/etcd/server/v3"

_VERSION = re.compile(r"[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.]+)?")
_ETCD_PARTS = {"etcd": "server", "etcdctl": "etcdctl", "etcdutl": "etcdutl"}
_BUILD_SECONDS = 1200.0
# What Go, or the proxy behind it, says of a version that does not exist.
_NO_SUCH_VERSION = ("unknown revision", "no matching versions", "not available", "404 Not Found", "410 Gone")


def install(spec: str, say: Say) -> Path:
    """Installs `etcd@VERSION`, or another of TOOLS with or without a version, and returns its binary's
    path.
    """
    tool, _, version = spec.partition("@")
    if tool in ("etcd", WITH_FAILPOINTS):
        if not version:
            raise ToolError(f"which etcd? Say {tool}@VERSION, e.g. {tool}@3.7.4")
        return (install_etcd if tool == "etcd" else install_with_failpoints)(
            NEWEST.get(version, version), say
        )
    if tool == "toxiproxy":
        return install_toxiproxy(version or TOXIPROXY_VERSION, say)
    if tool == "h2spec":
        return install_h2spec(version or H2SPEC_VERSION, say)
    if tool == "benchmark":
        return install_benchmark(version or BENCHMARK_VERSION, say)
    if tool == "bbolt":
        return install_bbolt(version or BBOLT_VERSION, say)
    if tool == "dumps":
        return install_dumps(version or DUMPS_VERSION, say)
    raise ToolError(unknown("tool", tool, TOOLS))


def install_etcd(version: str, say: Say) -> Path:
    version = check_version(version)
    if (found := cached("etcd", version, "etcd")) is not None:
        say(f"etcd {version} is there already: {found}")
        return found
    if should_download(has_module(version)):
        return download("etcd", version, say)
    if not has_module(version):
        raise ToolError(
            f"etcd {version} cannot be built: no module of it is served before 3.5. "
            "Give a binary with etcd:/path/to/etcd (Debian's package etcd-server is 3.4.23)"
        )
    queries = [f"go.etcd.io/etcd/{part}/v3@v{version}" for part in _ETCD_PARTS.values()]
    packages = {program: f"go.etcd.io/etcd/{part}/v3" for program, part in _ETCD_PARTS.items()}
    build = partial(_build_in_wrapper, "etcd", version, queries, packages, say)
    return built_or_downloaded("etcd", version, build, say)


def has_module(version: str) -> bool:
    """Returns whether this etcd version can be built from Go modules, which holds from 3.5 on."""
    return not version.startswith(("2.", "3.0.", "3.1.", "3.2.", "3.3.", "3.4."))


def install_with_failpoints(version: str, say: Say) -> Path:
    """Builds etcd with gofail failpoints, as etcd's own tests do, unless it is cached. Returns its path."""
    version = check_version(version)
    purpose = f"etcd {version} with failpoints"
    if (found := cached(WITH_FAILPOINTS, version, "etcd")) is not None:
        say(f"{purpose} is there already: {found}")
        return found
    go = find_go(purpose)
    with (
        building(WITH_FAILPOINTS, version) as folder,
        _wrapper(go, [f"{SERVER}@v{version}"], purpose, say) as module,
    ):
        say(f"{purpose}: building")
        enable_failpoints(lambda *arguments: run_go([go, *arguments], module, purpose), module, version)
        _compile(go, module, SERVER, folder / "etcd", purpose)
    return _built(WITH_FAILPOINTS, version, "etcd", say)


def enable_failpoints(go: Callable[..., str], module: Path, name: str) -> None:
    """Makes a Go module that requires etcd's server use a copy of the server with failpoints enabled.

    gofail turns comments into code there, and every line keeps its number. `go` runs Go in the module, and
    `name` names this etcd in a ToolError.
    """
    copy, source = module / "server", go("list", "-m", "-f", "{{.Dir}}", SERVER).strip()
    shutil.copytree(source, copy, copy_function=shutil.copyfile, ignore_dangling_symlinks=True)
    for folder in (copy, *copy.rglob("*/")):
        folder.chmod(0o700)  # Go keeps its modules read-only
    marked = [str(file) for file in copy.rglob("*.go") if b"// gofail: var " in file.read_bytes()]
    if marked:
        go("run", GOFAIL, "enable", *marked)
    elif not any(copy.rglob("*.fail.go")):  # as after `make gofail-enable`
        raise ToolError(f"etcd {name} has no failpoints")
    go("mod", "edit", f"-require={GOFAIL}", f"-replace={SERVER}={copy}")


def install_benchmark(version: str, say: Say) -> Path:
    """Builds etcd's own load generator with the client of the release `version`, and returns its path."""
    return _install_tools("benchmark", version, ["benchmark"], "client", say)


def install_dumps(version: str, say: Say) -> Path:
    """Builds etcd-dump-db and etcd-dump-logs with the storage code of the release `version`, and returns the
    path of the first.
    """
    return _install_tools("dumps", version, ["etcd-dump-db", "etcd-dump-logs"], "server", say)


def _install_tools(tool: str, version: str, programs: list[str], part: str, say: Say) -> Path:
    """Builds programs from `tools/` of etcd's root module, and returns the path of the first.

    Module proxies do not serve every release of the root module, unlike those of server and client. So its
    newest release up to `version` is built, with the module `part` of `version` itself.
    """
    version = check_version(version)
    if (found := cached(tool, version, programs[0])) is not None:
        say(f"{tool} {version} is there already: {found}")
        return found
    queries = [f"go.etcd.io/etcd/v3@<=v{version}", f"go.etcd.io/etcd/{part}/v3@v{version}"]
    packages = {program: f"go.etcd.io/etcd/v3/tools/{program}" for program in programs}
    return _build_in_wrapper(tool, version, queries, packages, say)


def _build_in_wrapper(
    tool: str, version: str, queries: list[str], packages: dict[str, str], say: Say
) -> Path:
    """Builds Go programs that `go install` refuses, in a temporary module that requires their modules.

    `queries` are the arguments of `go get` for those modules, and `packages` maps each program's name to its
    Go package. Returns the path of the first program.
    """
    purpose = f"{tool} {version}"
    go = find_go(purpose)
    with building(tool, version) as folder, _wrapper(go, queries, purpose, say) as module:
        for program, package in packages.items():
            say(f"{purpose}: building {program}")
            _compile(go, module, package, folder / program, purpose)
    return _built(tool, version, next(iter(packages)), say)


def _compile(go: str, module: Path, package: str, program: Path, purpose: str) -> None:
    def in_module(*arguments: str) -> str:
        return run_go([go, *arguments], module, purpose)

    tags = [f"-tags={tag}" for tag in needed_tags(in_module)]
    in_module("build", "-trimpath", "-o", str(program), *tags, package)


def needed_tags(go: Callable[..., str]) -> list[str]:
    """Returns the build tags without which a module's dependencies do not compile. `go` runs Go in it.

    From Go 1.27 on, golang.org/x/net v0.54.0 lacks a constant that gRPC uses, unless a tag selects the HTTP/2
    code that it has for an older Go. etcd 3.6.13 and 3.8.0-alpha.0 require that version.
    """
    version = go("list", "-m", "-e", "-f", "{{.Version}}", "golang.org/x/net").strip()
    return ["http2legacy"] if version == "v0.54.0" else []


@contextmanager
def _wrapper(go: str, queries: list[str], purpose: str, say: Say) -> Iterator[Path]:
    """Yields the folder of a temporary Go module that requires `queries`, which are arguments for `go
    get`.
    """
    with tempfile.TemporaryDirectory(prefix="gauntlet-build-") as work:
        say(f"{purpose}: fetching the modules")
        run_go([go, "mod", "init", "gauntlet.invalid/build"], Path(work), purpose)
        run_go([go, "get", *queries], Path(work), purpose)
        yield Path(work)


def install_toxiproxy(version: str, say: Say) -> Path:
    version = check_version(version)
    if should_download() and cached("toxiproxy", version, "toxiproxy-server") is None:
        return download("toxiproxy", version, say)
    module = "github.com/Shopify/toxiproxy/v2/cmd/server"
    build = partial(_install_program, "toxiproxy", version, module, "server", "toxiproxy-server", say)
    return built_or_downloaded("toxiproxy", version, build, say)


def install_h2spec(version: str, say: Say) -> Path:
    module = "github.com/summerwind/h2spec/cmd/h2spec"
    # Version 2 without a module of its own: Go asks for the suffix.
    return _install_program(
        "h2spec", check_version(version), module, "h2spec", "h2spec", say, "+incompatible"
    )


def install_bbolt(version: str, say: Say) -> Path:
    """Builds the `bbolt` command, which checks etcd's database files, and returns its path."""
    module = "go.etcd.io/bbolt/cmd/bbolt"
    return _install_program("bbolt", check_version(version), module, "bbolt", "bbolt", say)


def check_version(version: str) -> str:
    version = version.removeprefix("v")
    if not _VERSION.fullmatch(version):
        raise ToolError(f"{version!r} is not a version; it looks like 3.7.4")
    return version


def find_go(purpose: str) -> str:
    found = shutil.which("go")
    if found is None:
        raise ToolError(f"building {purpose} needs Go, and there is no `go` on PATH")
    return found


def _install_program(
    tool: str, version: str, module: str, built: str, program: str, say: Say, suffix: str = ""
) -> Path:
    if (found := cached(tool, version, program)) is not None:
        say(f"{tool} {version} is there already: {found}")
        return found
    go = find_go(f"{tool} {version}")
    with building(tool, version) as folder, tempfile.TemporaryDirectory(prefix="gauntlet-build-") as work:
        say(f"{tool} {version}: building {program}")
        run_go(
            [go, "install", "-trimpath", f"{module}@v{version}{suffix}"],
            Path(work),
            f"{tool} {version}",
            GOBIN=work,
        )
        shutil.move(Path(work) / built, folder / program)
    return _built(tool, version, program, say)


def _built(tool: str, version: str, program: str, say: Say) -> Path:
    found = cached(tool, version, program)
    if found is None:
        raise ToolError(f"{tool} {version} was built but {program} is not there")
    say(f"{tool} {version}: {found}")
    return found


def run_go(command: list[str], folder: Path, purpose: str, **more: str) -> str:
    environment = {**os.environ, "CGO_ENABLED": "0", "GOFLAGS": "-mod=mod", **more}
    try:
        result = subprocess.run(
            command,
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=_BUILD_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise ToolError(f"building {purpose} took longer than {_BUILD_SECONDS:.0f} s") from error
    except OSError as error:
        raise ToolError(f"cannot run {command[0]}: {error.strerror}") from error
    if result.returncode == 0:
        return result.stdout
    text = result.stderr + result.stdout
    if "toolchain not available" not in text and any(words in text for words in _NO_SUCH_VERSION):
        raise ToolError(f"there is no {purpose}: the Go modules know no such version")
    lines = [line for line in text.splitlines() if line.strip()]
    words = " ".join([Path(command[0]).name, *command[1:3]])
    raise ToolError(
        f"building {purpose} failed: {words}: {lines[-1] if lines else 'no output'}", "\n".join(lines[-20:-1])
    )
