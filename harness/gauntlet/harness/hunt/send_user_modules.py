"""Takes the user's own Python modules to a machine that does not share their folder.

Sent are the modules that a plan names as `module:Class`, and whatever their `import` statements find in the
same folder. A package is sent with all of its `.py` files. Other files are never sent, since credentials may
be among them; nor are Gauntlet, the standard library and the contents of `site-packages`.

python -m gauntlet.harness.hunt.send_user_modules FOLDER PLAN DIRECTORY

runs `attempt` with the modules in FOLDER.
"""

from __future__ import annotations

import ast
import io
import runpy
import sys
from collections.abc import Iterable, Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Final
from zipfile import ZIP_DEFLATED, ZipFile

from gauntlet.harness.plan import Plan

_ON_EVERY_WORKER: Final = frozenset({"gauntlet", "porcupine", *sys.stdlib_module_names})
_INSTALLED: Final = frozenset({"site-packages", "dist-packages"})


def named_modules(plan: Plan) -> frozenset[str]:
    """Returns the modules of the workloads, faults, checks and target that are named as `module:Class`."""
    names = ",".join((plan.workload, plan.faults, *plan.checks, plan.spec.own_class)).split(",")
    modules = (name.partition(":")[0].strip() for name in names if ":" in name)
    return frozenset(module for module in modules if all(map(str.isidentifier, module.split("."))))


def pack(modules: Iterable[str]) -> bytes:
    """Returns a zip archive with those of the modules that are the user's own, and with their local
    imports. Nothing is imported."""
    sources: dict[Path, bytes] = {}
    waiting = [(folder, module) for module in modules for folder in _folders_of(module)]
    while waiting:
        folder, module = waiting.pop()
        if not _is_own(folder, module):
            continue
        for path in _files_of(folder, module):
            if (name := path.relative_to(folder)) not in sources:
                sources[name] = path.read_bytes()
                waiting += [(folder, imported) for imported in _imports(name, sources[name])]
    packed = io.BytesIO()
    with ZipFile(packed, "w", ZIP_DEFLATED) as archive:
        for name, source in sorted(sources.items()):
            archive.writestr(name.as_posix(), source)
    return packed.getvalue()


def use(unpacked: Path) -> None:
    """Makes this process import the user's modules from the folder `unpacked`.

    If this machine already has identical sources, those are used instead, because they may read files beside
    them.
    """
    for sent in unpacked.rglob("*.py"):
        name = sent.relative_to(unpacked)
        copies = (folder / name for folder in _folders_of(name.parts[0]))
        if not any(copy.is_file() and copy.read_bytes() == sent.read_bytes() for copy in copies):
            sys.path.insert(0, str(unpacked))
            return


def _folders_of(module: str) -> list[Path]:
    """Returns the folders from which Python would import the module's top-level package or file.

    A namespace package has several. The working directory is searched last, as for every `module:Class`.
    """
    if "" not in sys.path:
        sys.path.append("")
    try:
        spec = find_spec(module.partition(".")[0])
    except ValueError:  # `__main__`
        return []
    if spec is None:
        return []
    places = spec.submodule_search_locations or ([spec.origin] if spec.has_location and spec.origin else [])
    return [Path(place).absolute().parent for place in places]


def _is_own(folder: Path, module: str) -> bool:
    """Returns whether the module is the user's own code in `folder`, as opposed to an installed package,
    Gauntlet or the standard library.
    """
    if module.partition(".")[0] in _ON_EVERY_WORKER or not _INSTALLED.isdisjoint(folder.parts):
        return False
    return folder in _folders_of(module)


def _files_of(folder: Path, module: str) -> list[Path]:
    """Returns the module's file, or all sources of its package. A folder without `__init__.py` may hold
    anything, so only the named module is taken from it."""
    path = folder
    for part in module.split("."):
        path /= part
        if (path / "__init__.py").is_file():
            return [source for source in path.rglob("*.py") if source.is_file()]
        if path.with_suffix(".py").is_file():
            return [path.with_suffix(".py")]
    return []


def _imports(name: Path, source: bytes) -> Iterator[str]:
    """Yields the absolute names that a Python source file imports, including inside functions.

    `name` is the file's path relative to the folder that it is imported from.
    """
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError:  # whoever imports the file reports that
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            package = name.parts[: -node.level] if node.level else ()
            for alias in node.names:
                yield ".".join(filter(None, (*package, node.module, alias.name)))


if __name__ == "__main__":
    use(Path(sys.argv.pop(1)))
    runpy.run_module("gauntlet.harness.hunt.attempt", run_name="__main__", alter_sys=True)
