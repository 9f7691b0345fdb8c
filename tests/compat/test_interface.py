"""Nothing that a release offered is removed. scripts/record_release.py writes the snapshots."""

from __future__ import annotations

import ast
import json
import runpy
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[2]
RELEASES = sorted(Path(__file__).with_name("releases").iterdir())
interface = runpy.run_path(str(TOP / "scripts" / "public_interface.py"))


def parameters(signature: str) -> tuple[list[str], set[str], set[str]]:
    """Those that can be passed by position, those that can be passed by name, and the required ones."""
    found = ast.parse(f"def f{signature.removeprefix('async ')}: ...").body[0].args
    positional = [each.arg for each in found.posonlyargs + found.args]
    required = positional[: len(positional) - len(found.defaults)]
    required += [
        each.arg for each, value in zip(found.kwonlyargs, found.kw_defaults, strict=True) if not value
    ]
    named = [each.arg for each in found.args + found.kwonlyargs] + ["**"] * bool(found.kwarg)
    return positional + ["*"] * bool(found.vararg), set(named), set(required)


def accepts(new: str | None, old: str) -> bool:
    """Does every use of the old signature fit the new one? None: the name is gone."""
    if not (new and old):
        return new is not None and not old
    (positional, named, required), before = parameters(new), parameters(old)
    return (
        new.startswith("async") == old.startswith("async")
        and positional[: len(before[0])] == before[0]
        and named >= before[1]
        and required <= before[2]
    )


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_python_names_and_signatures(release: Path) -> None:
    recorded = json.loads((release / "interface.json").read_text())["python"]
    now: dict[str, str] = {}
    for name in recorded:
        if "." not in name.partition(":")[2]:
            now |= interface["signatures"](name)
    broken = {name for name, old in recorded.items() if not accepts(now.get(name), old)}
    listed = release / "differences.txt"
    lines = listed.read_text().splitlines() if listed.exists() else []
    known = {line for line in lines if line and not line.startswith("#")}
    assert not broken - known, "\n".join(
        f"{name} {recorded[name]} is now {now.get(name, 'gone')}" for name in sorted(broken - known)
    )
    assert not known - broken, f"compatible again: remove them from {listed}"


@pytest.mark.integration
def test_flags_fixtures_and_routes() -> None:
    now = set(interface["other_names"](TOP))
    for release in RELEASES:
        recorded = json.loads((release / "interface.json").read_text())["other"]
        assert sorted(set(recorded) - now) == [], release.name


@pytest.mark.parametrize(
    "new",
    [None, "", "(a)", "(a, b)", "(a, c=..., b=...)", "(a, *, b=...)", "(a, /, b=...)", "async (a, b=...)"],
)
def test_a_break_is_noticed(new: str | None) -> None:
    assert not accepts(new, "(a, b=...)")


def test_only_optional_parameters_may_be_added() -> None:
    assert accepts("(a=..., b=..., c=..., *, d=...)", "(a, b=...)")
    assert not accepts("(a, b=..., *, d)", "(a, b=...)")
