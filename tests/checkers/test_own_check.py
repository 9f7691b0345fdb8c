"""The check of the how-to page, and broken ones beside it: found by their module, no end of the others."""

from __future__ import annotations

from importlib.metadata import EntryPoint, EntryPoints
from pathlib import Path

import pytest
from gauntlet.checkers import registry
from gauntlet.checkers.registry import UnknownCheck, find, judge
from porcupine.search import Verdict
from support.history_lines import answer, call, kv, run_of

PAGE = Path(__file__).resolve().parents[2] / "docs" / "extend" / "write-a-check.md"
SAMPLE = PAGE.read_text(encoding="utf-8").partition('title="sizes.py"\n')[2].partition("```")[0]
BROKEN = """

class Broken(Sizes):
    def judge(self, run, tally):
        run.history[99]


class Misspelt(Sizes):
    def judge(self, run, tally):
        tally.accuse("sise", "long value", "It is too long.")


class Returns(Sizes):
    def judge(self, run, tally):
        tally.saw("size")
        return False
"""


@pytest.fixture(autouse=True)
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sizes_of_values.py").write_text(SAMPLE + BROKEN, encoding="utf-8")
    (tmp_path / "half_written.py").write_text("class Half(", encoding="utf-8")
    monkeypatch.syspath_prepend(str(tmp_path))


def read(value: str) -> dict[str, object]:
    return call("KV/Range", 1, {"key": "a"}, answer(2, kvs=[kv("a", value, 2, 2, 1)], count=1))


def test_it_judges_beside_the_others() -> None:
    short, long = run_of(read("abc")), run_of(read("x" * 1025))
    assert judge(short, ["sizes_of_values:Sizes"])[0] is Verdict.VALID
    verdict, (found, stats) = judge(long, ["sizes_of_values:Sizes"])
    assert (verdict, stats.verdict) == (Verdict.INVALID, Verdict.VALID)
    assert found.details["labels"] == {"long value": 1}
    assert found.explanation is not None
    assert found.explanation["operations"] == [0]
    assert found.explanation["headline"] == "b'a' is too long"
    assert find("sizes_of_values:Sizes").about == "No value that is read is longer than a kilobyte."


@pytest.mark.parametrize(("name", "said"), [("Broken", "IndexError"), ("Misspelt", "'sise' is none of its")])
def test_an_error_in_it_is_its_own_result(name: str, said: str) -> None:
    verdict, (broken, stats) = judge(run_of(read("abc")), [f"sizes_of_values:{name}"])
    assert (verdict, stats.verdict) == (Verdict.UNKNOWN, Verdict.VALID)
    assert said in broken.summary
    assert "sizes_of_values.py, line" in broken.summary
    assert "\n" not in broken.summary


def test_it_cannot_say_no_by_what_it_returns() -> None:
    verdict, (broken, _) = judge(run_of(read("abc")), ["sizes_of_values:Returns"])
    assert verdict is Verdict.UNKNOWN
    assert "tally.accuse" in broken.summary


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("sizes_of_values:Size", "no check 'sizes_of_values:Size': module"),
        ("half_written:Half", "no check 'half_written:Half': SyntaxError"),
        ("no_such_module:Thing", "No module named 'no_such_module'"),
        ("json:JSONDecoder", "is no Check"),
        ("wach", "did you mean watch"),
    ],
)
def test_what_is_no_check_is_told_in_a_line(name: str, said: str) -> None:
    with pytest.raises(UnknownCheck, match=said) as raised:
        find(name)
    assert "\n" not in str(raised.value)


def test_packages_offer_theirs_under_a_name(monkeypatch: pytest.MonkeyPatch) -> None:
    points = EntryPoints([EntryPoint("small", "sizes_of_values:Sizes", registry.GROUP)])
    monkeypatch.setattr(registry, "entry_points", lambda group: points.select(group=group))
    assert find("small").about == registry.installed()["small"].about
    assert judge(run_of(read("abc")), ["small"])[1][0].name == "small"
