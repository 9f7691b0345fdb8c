"""Exports the source of an etcd checkout at the base commit of a patch into Gauntlet's cache."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from gauntlet.harness.targets.instrumented_etcd.build import folders_outside
from gauntlet.harness.tools.cache import ToolError, ask, building, cache_folder

TOOL: Final = "etcd-source"
_SECONDS: Final = 120.0


def export_base(checkout: Path, commit: str) -> Path:
    """Returns a folder with the checkout's files at this commit. Nothing is written to the repository.

    ToolError if git fails, or if that etcd would use a folder outside the checkout. Git cannot give an
    earlier state of that folder, and its present state may hold a part of the patch.
    """
    tree = ask(["git", "-C", str(checkout), "rev-parse", f"{commit}:./"]).split()[0]
    root = (cache_folder() / TOOL / tree).resolve()
    if not root.exists():
        with building(TOOL, tree) as folder, TemporaryDirectory(prefix="gauntlet-base-") as work:
            archive = f"{work}/base.tar"
            ask(["git", "-C", str(checkout), "archive", "--format=tar", "-o", archive, commit], _SECONDS)
            ask(["tar", "-xf", archive, "-C", str(folder)], _SECONDS)
    if not (root / "server" / "go.mod").is_file():
        raise ToolError("it has no server/go.mod")
    if outside := folders_outside(root):
        raise ToolError(
            f"its server/go.mod replaces a module with the folder `{outside[0].name}` outside the checkout,"
            " which may hold a part of the patch; leave that `replace` out of the base"
        )
    return root
