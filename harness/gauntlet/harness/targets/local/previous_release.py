"""Orders a target's programs by age, and picks the etcd release from which to upgrade to a target."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from gauntlet.harness.settings.target_spec import FORMERLY_NEWEST, NEWEST, TargetSpec, Version, release_order
from gauntlet.harness.targets.instrumented_etcd.build import Build, is_checkout
from gauntlet.harness.targets.local.member_programs import FOLLOWS, REFERENCE
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.find import etcd_version, find_etcd, is_etcd, known_programs

_VERSION_FILE: Final = "api/version/version.go"  # in a checkout
_VERSION_IN_SOURCE: Final = re.compile(r'^\s*Version\s*=\s*"([^"]+)"', re.MULTILINE)


def version_of(program: str) -> str:
    """Returns the version of a release, a binary or a checkout, without building it. Empty if it has none."""
    if "/" not in program:
        return program if Version.find(program) else ""
    path = Path(program).expanduser()
    if not is_checkout(program):
        return etcd_version(path.absolute()) or ""
    source = path / _VERSION_FILE
    found = _VERSION_IN_SOURCE.search(source.read_text(encoding="utf-8")) if source.is_file() else None
    return found[1] if found else ""


def age_order(program: str) -> tuple[int, ...]:
    """Returns a key that sorts older programs first, and begins with their major and minor version. It is
    empty for a program without a version.

    A path sorts after the release whose version it reports. Gauntlet's own node sorts after all releases of
    the minor series that it imitates.
    """
    if program == REFERENCE:
        return (*FOLLOWS, sys.maxsize)
    version = version_of(program)
    if not Version.find(version):
        return ()
    return (*release_order(version), 1 if "/" in program else 0)


def is_upgradable(spec: TargetSpec) -> bool:
    """Returns whether all members of the target run one release, checkout or binary of etcd itself."""
    if len(spec.programs) != 1 or not spec.etcds or spec.features.behind_proxy:
        return False
    [program] = spec.etcds
    return "/" not in program or is_checkout(program) or is_etcd(Path(program).expanduser())


def previous_release(spec: TargetSpec, say: Callable[[str], None]) -> str:
    """Returns a release of the minor series before the target's, after installing or building it.

    The target must be upgradable. Prefers an installed release. Raises ToolError if none is available.
    """
    version = Version.find(version_of(spec.etcds[0]))
    if version is None:
        raise ToolError(f"the version of {spec.etcds[0]} is not known")
    series = f"{version.major}.{version.minor - 1}"
    error = ToolError(f"Gauntlet knows no release of etcd {series}")
    for release in _releases_of(series):
        try:
            if spec.features.virtual_time:
                Build(release, simulated=True).binary(say)
            else:
                find_etcd(release, say)
        except ToolError as failure:
            error = failure
        else:
            return release
    raise error


def _releases_of(series: str) -> list[str]:
    """Returns the recent releases of a series, installed ones first. Early releases are omitted, because etcd
    requires an upgrade to start from the latest patch release.
    """
    if series not in NEWEST:
        return []
    newest = NEWEST[series]
    releases = [newest, FORMERLY_NEWEST[newest]] if newest in FORMERLY_NEWEST else [newest]
    installed = {program.version for program in known_programs()}
    return sorted(releases, key=lambda release: release not in installed)
