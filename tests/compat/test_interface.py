"""Nothing that a release offered is removed, and nothing is added by accident.

scripts/record_release.py writes the snapshots. new_names.txt lists what has been added since.
"""

from __future__ import annotations

import ast
import json
import re
import runpy
from functools import cache
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parents[2]
RELEASES = sorted(Path(__file__).with_name("releases").iterdir())
interface = runpy.run_path(str(TOP / "scripts" / "public_interface.py"))
signatures = cache(interface["signatures"])
NEW_NAMES = Path(__file__).with_name("new_names.txt")


def listed_in(path: Path) -> set[str]:
    """The lines of a file, without comments."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {line for line in lines if line and not line.startswith("#")}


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
            now |= signatures(name)
    broken = {name for name, old in recorded.items() if not accepts(now.get(name), old)}
    listed = release / "differences.txt"
    known = listed_in(listed)
    assert not broken - known, "\n".join(
        f"{name} {recorded[name]} is now {now.get(name, 'gone')}" for name in sorted(broken - known)
    )
    assert not known - broken, f"compatible again: remove them from {listed}"


def new_python_names(now: dict[str, str]) -> set[str]:
    """The names that no release has, and as `name(parameter)` the new parameters of the other names."""
    released: dict[str, set[str]] = {}
    for release in RELEASES:
        for name, signature in json.loads((release / "interface.json").read_text())["python"].items():
            released.setdefault(name, set()).add(signature)
    new = now.keys() - released.keys()
    for name in now.keys() & released.keys():
        if now[name] and now[name] not in released[name]:
            before = (parameters(signature)[1] for signature in released[name] if signature)
            new |= {f"{name}({added})" for added in parameters(now[name])[1].difference(*before)}
    return new


def assert_listed(new: set[str], listed: set[str]) -> None:
    unlisted = "\n".join(sorted(new - listed))
    assert not unlisted, f"make these private, or list them in {NEW_NAMES.name} to keep for good:\n{unlisted}"
    assert not listed - new, f"released or gone: remove them from {NEW_NAMES.name}"


def is_python_name(name: str) -> bool:
    return re.match(r"[\w.]+:", name) is not None


def test_a_new_python_name_is_listed_on_purpose() -> None:
    now: dict[str, str] = {}
    for name in interface["python_names"](TOP):
        now |= signatures(name)
    assert_listed(new_python_names(now), set(filter(is_python_name, listed_in(NEW_NAMES))))


def test_a_new_name_or_parameter_is_noticed() -> None:
    now = {"porcupine:check": "(history, model, *, luck=...)", "porcupine:guess": "()", "porcupine:Model": ""}
    assert new_python_names(now) == {"porcupine:check(luck)", "porcupine:guess"}
    with pytest.raises(AssertionError, match=r"porcupine:check\(luck\)"):
        assert_listed(new_python_names(now), {"porcupine:guess"})


@pytest.mark.integration
def test_flags_fixtures_and_routes() -> None:
    now = set(interface["other_names"](TOP))
    new = set(now)
    for release in RELEASES:
        recorded = json.loads((release / "interface.json").read_text())["other"]
        assert sorted(set(recorded) - now) == [], release.name
        new -= set(recorded)
    assert_listed(new, {name for name in listed_in(NEW_NAMES) if not is_python_name(name)})


@pytest.mark.parametrize(
    "new",
    [None, "", "(a)", "(a, b)", "(a, c=..., b=...)", "(a, *, b=...)", "(a, /, b=...)", "async (a, b=...)"],
)
def test_a_break_is_noticed(new: str | None) -> None:
    assert not accepts(new, "(a, b=...)")


def test_only_optional_parameters_may_be_added() -> None:
    assert accepts("(a=..., b=..., c=..., *, d=...)", "(a, b=...)")
    assert not accepts("(a, b=..., *, d)", "(a, b=...)")
