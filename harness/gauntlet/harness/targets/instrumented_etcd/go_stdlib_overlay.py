"""The overlay for `go build`: edited copies of some files of Go's library.

In real time only the locks change. For the simulator the runtime also gets one thread, seeded scheduling and
clocks that are set from outside; whatever would reveal the real machine gets a constant; and sockets, files
and signals get hooks. Heap addresses decide the order of maps, so even allocations have to repeat.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from gauntlet.harness.tools.cache import ToolError

SOURCES: Final = Path(__file__).with_name("go")
TESTED_GO: Final = "1.27"
_RANDOM, _UNIX = "crypto/internal/sysrand", "internal/syscall/unix"
PACKAGES: Final = ("sync", "runtime", "syscall", "os", "os/signal", "net", "flag", _RANDOM, _UNIX)

# Package -> function -> the code that runs instead.
_REPLACED: Final = {
    "runtime": {
        "lockOSThread": "return",  # it would start a second thread
        "unlockOSThread": "return",
        "getCPUCount": "return 1",
        "scavengerState.wake": "return",
        "time_now": "return gauntletNow()",
        "write": "return write1(fd, p, n)",  # without the playground's headers
    },
    _RANDOM: {"Read": "gauntletFill(b); return"},
    "syscall": {"socket": "return -1, EAFNOSUPPORT", "Getpid": "return 1"},
    _UNIX: {
        "Openat": "return syscall.Openat(dirfd, path, flags, perm)",
        "Unlinkat": "return syscall.HookUnlinkat(dirfd, path, flags)",
    },
    "os": {
        "hostname": 'return "simulated", nil',
        "executable": 'return "etcd", nil',
        "Getwd": 'return ".", nil',
        "File.readFrom": "return",  # copies within the kernel would bypass the hooks
        "File.writeTo": "return",
    },
    "net": {
        **{f"netFD.{name}": f"return fd.gauntlet.{name}(p)" for name in ("Read", "Write")},
        **{
            f"netFD.{name}": f"return fd.gauntlet.{name}(t)"
            for name in ("SetDeadline", "SetReadDeadline", "SetWriteDeadline")
        },
        "netFD.Close": "return fd.gauntlet.Close()",
        "netFD.writeBuffers": "return v.WriteTo(fd.gauntlet)",
        "TCPConn.readFrom": "return genericReadFrom(c, r)",
        "TCPConn.writeTo": "return genericWriteTo(c, w)",
    },
}
_HOOKED: Final = {
    "syscall": (
        *("openat", "Close", "Write", "pwrite", "Ftruncate", "Fallocate", "Fsync", "Fdatasync"),
        *("Mkdirat", "unlinkat", "Renameat", "ReadDirent"),
    ),
    "os": ("Exit",),
    "flag": ("FlagSet.Parse",),
    "os/signal": ("Notify",),
    "net": ("Dialer.DialContext", "ListenConfig.Listen"),
}


def fits(version: str) -> bool:
    """Returns whether the overlay supports this version of Go, which is spelled like `go1.27.5`."""
    return ".".join(re.findall(r"\d+", version)[:2]) == TESTED_GO


def unsupported(version: str) -> ToolError:
    return ToolError(f"instrumenting etcd needs Go {TESTED_GO}, not {version}")


def write_overlay(files: Mapping[str, Sequence[Path]], simulated: bool, folder: Path) -> Path:
    """Writes the patched files of Go's library into `folder`, and returns the file for `go build -overlay`.

    `files` has the source files that Go compiles for each of PACKAGES.
    """
    library = _Library(files)
    library.add("sync")
    for kind in ("Mutex", "RWMutex"):
        library.edit(
            "sync", rf"^package sync$(?=[\s\S]*^type {kind} struct)", r'\g<0>; import "internal/runtime/sys"'
        )
    for function in ("Mutex.Lock", "RWMutex.Lock", "RWMutex.RLock"):
        library.begin("sync", function, "GauntletLock != nil", "GauntletLock(sys.GetCallerPC())")
    if simulated:
        _simulate(library)
    folder.mkdir()
    copies = {path: folder / f"{number}.go" for number, path in enumerate(library.changed)}
    for path, copy in copies.items():
        copy.write_text(library.changed[path], encoding="utf-8")
    index = folder / "overlay.json"
    index.write_text(json.dumps({"Replace": {str(path): str(copy) for path, copy in copies.items()}}))
    return index


def _simulate(library: _Library) -> None:
    for package in ("runtime", "syscall", "net", _RANDOM):
        library.add(package)
    library.edit("runtime", r"if haveSysmon \{", "if false {")
    library.edit("runtime", r"(?<=^const randomizeScheduler = )\w+", "true")
    library.edit("runtime", r"(?<=globalRand\.state\.Init\()\*seed", "[32]byte{}")
    # Stack traces fill this cache. If that drew random numbers, a dump would change the run.
    library.edit("runtime", r"cheaprandn(?=\(uint32\(len\(cache\.entries)", "uint32(targetpc >> 4) % ")
    library.begin("runtime", "selectgo", "GauntletTick != nil", "GauntletTick()")
    library.begin("syscall", "openat", "gauntletHidden(path)", "return -1, ENOENT")
    library.edit("net", r"^type netFD struct \{", r"\g<0> gauntlet GauntletSocket")
    for option in ("SO_KEEPALIVE", "TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT"):
        library.edit("net", rf"pfd(?=\.SetsockoptInt\(syscall\.\w+, syscall\.{option},)", "gauntlet")
    for package, functions in _REPLACED.items():
        for function, code in functions.items():
            library.begin(package, function, "true", code)
    for package, names in _HOOKED.items():
        for function in names:
            library.hook(package, function)


class _Library:
    """Patches the source files of Go's standard library in memory.

    Edits keep the line numbers, so stack traces match the installed source.
    """

    def __init__(self, files: Mapping[str, Sequence[Path]]) -> None:
        self._files = files
        self.changed: dict[Path, str] = {}

    def add(self, package: str) -> None:
        ours = SOURCES / "_library" / f"{Path(package).name}.go"
        self.changed[self._files[package][0].with_name("gauntlet.go")] = ours.read_text(encoding="utf-8")

    def _find(self, package: str, pattern: str) -> tuple[Path, re.Match[str]]:
        for path in self._files[package]:
            text = self.changed.get(path) or path.read_text(encoding="utf-8")
            if found := re.search(pattern, text, re.MULTILINE):
                return path, found
        raise unsupported(f"this one, whose package {package} has nothing like {pattern}")

    def edit(self, package: str, pattern: str, template: str) -> None:
        path, found = self._find(package, pattern)
        text = found.string
        self.changed[path] = text[: found.start()] + found.expand(template) + text[found.end() :]

    def begin(self, package: str, function: str, condition: str, code: str) -> None:
        self.edit(package, _head(function), rf"\g<0> if {condition} {{ {code} }};")

    def hook(self, package: str, function: str) -> None:
        """Patches a Go function `Name` to call the variable `HookName` if that is set.

        The function's original body becomes `RealName`.
        """
        receiver, name, parameters, results = self._find(package, _head(function))[1].groups()
        name, parameters = name[0].upper() + name[1:], ", ".join(filter(None, (receiver, parameters)))
        arguments = ", ".join(
            each.split()[0] + ("..." if "..." in each else "") for each in parameters.split(",")
        )
        prefix = "return " if results else ""
        hook, real = (f"{prefix}{kind}{name}({arguments})" for kind in ("Hook", "Real"))
        self.edit(
            package,
            _head(function),
            rf"\g<0> if Hook{name} != nil {{ {hook} }} else {{ {real} }} }};"
            f" var Hook{name} func({parameters}){results}; func Real{name}({parameters}){results} {{",
        )


def _head(function: str) -> str:
    """Returns a regular expression that matches this Go function's declaration, up to the opening brace.

    Its groups are the receiver, name, parameters and results.
    """
    kind, _, name = function.rpartition(".")
    receiver = rf"\((\w+ \*{kind})\) " if kind else "()"
    return rf"^func {receiver}({name})\(([^)]*)\)([^{{\n]*) \{{"
