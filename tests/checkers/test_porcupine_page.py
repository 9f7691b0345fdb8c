"""`Result.to_html`: a page for any model; and what a user's own model is told when it is wrong."""

from __future__ import annotations

import json
import re
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.cli import call as gauntlet
from porcupine import HistoryError, Model, Operation, Outcome, Rejected, check
from porcupine import __main__ as command
from porcupine.models import Kv, Register, Set


class Bank(Model[tuple[int, ...]]):
    """Two accounts. `forgets` to return the state after a transfer."""

    name = "bank"
    forgets = False

    def init(self) -> tuple[int, ...]:
        return (10, 10)

    def step(self, state: tuple[int, ...], operation: Operation) -> tuple[int, ...] | Rejected:
        match operation.call:
            case ("transfer", int(amount)):
                after = (state[0] - amount, state[1] + amount)
                return None if self.forgets else after  # type: ignore[return-value]  # on purpose
            case ("read",):
                if operation.is_unknown or operation.response == state:
                    return state
                return Rejected("the accounts hold <other> sums", state, operation.response)
        raise ValueError(operation.call)


def history(seen: Any) -> list[Operation]:
    return [
        Operation("a", ("transfer", 3), 0, 10),
        Operation("b", ("transfer", 4), 5, None, Outcome.UNKNOWN),
        Operation("a", ("read",), 20, 30, response=seen),
    ]


class Page(HTMLParser):
    def __init__(self, text: str) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))

    def bars(self) -> list[dict[str, str | None]]:
        return [about for _, about in self.tags if (about.get("class") or "").startswith("bar")]


def test_every_operation_the_order_and_the_states_are_on_the_page() -> None:
    result = check(history((3, 17)), Bank())
    text = result.to_html()
    assert re.search(r"\bVALID\b", text)
    assert "INVALID" not in text
    bars = Page(text).bars()
    assert [re.findall(r"then: (.*)", bar["title"] or "") for bar in bars] == [
        ["(7, 13)"],
        ["(3, 17)"],
        ["(3, 17)"],
    ]
    for operation, bar in zip(result.parts[0].operations, bars, strict=True):
        width = float(re.findall(r"width:([\d.]+)ch", bar["style"] or "")[0])
        assert width > len(result.model.describe(operation)), "its text fits into the bar"
    links = [about.get("href") or about.get("src") or "#" for _, about in Page(text).tags]
    assert all(link.startswith("#") for link in links), "nothing is fetched"


def test_a_contradiction_is_marked_and_linked() -> None:
    result = check(history((0, 20)), Bank())
    text = result.to_html("a <title>")
    assert "<title>a &lt;title&gt;</title>" in text
    assert "&lt;other&gt;" in text
    assert "<other>" not in text
    page = Page(text)
    named = {bar["id"] for bar in page.bars() if "named" in (bar["class"] or "")}
    linked = {
        (about.get("href") or "#")[1:] for tag, about in page.tags if tag == "a" and "class" not in about
    }
    assert named == linked
    assert result.explanation is not None
    assert len(named) == len(result.explanation.operations)


def test_long_histories_and_many_partitions_stay_small() -> None:
    operations = [
        Operation(number % 50, ("put", f"k{number % 40}", str(number)), 100 * number, 100 * number + 90)
        for number in range(4000)
    ]
    operations.append(Operation(99, ("get", "k1"), 400_000, 400_001, response="77"))
    text = check(operations, Kv()).to_html()
    assert "20 more partitions are not drawn" in text
    long = [Operation(number % 50, ("write", number), number, number + 9) for number in range(0, 100_000, 10)]
    shown = check([*long, Operation(99, ("read",), 200_000, 200_001, response=5)], Register()).to_html()
    assert "400 of them drawn" in shown
    assert "read() -&gt; 5" in shown
    assert len(text) + len(shown) < 2_000_000


def test_a_model_that_forgets_to_return_is_told_at_which_operation() -> None:
    model = Bank()
    model.forgets = True
    with pytest.raises(TypeError, match=r"Bank.step for transfer\(3\) gave None .* forget to return"):
        check(history((7, 13)), model)


def test_an_answer_that_cannot_be_hashed_is_named() -> None:
    with pytest.raises(HistoryError, match=r"\('read',\).* returned \[7, 13\].*give tuples"):
        check(history([7, 13]), Bank())


def test_a_model_of_ones_own_from_the_command_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "my_bank.py").write_text(
        "from porcupine import Model\nclass Bank(Model):\n    name = 'bank'\n    def init(self): return 0\n"
        "    def step(self, state, operation): return state + operation.call[1]\n"
    )
    line = {"client": 1, "call": ["pay", 1], "call_ns": 0, "return_ns": 9, "outcome": "ok"}
    (tmp_path / "h.jsonl").write_text(json.dumps(line) + "\n")
    monkeypatch.chdir(tmp_path)
    assert command.main(["h.jsonl", "--model", "my_bank:Bank", "--html", "page.html"]) == 0
    assert "pay(1)" in (tmp_path / "page.html").read_text(encoding="utf-8")
    assert command.main(["h.jsonl", "--model", "my_bank:Shop"]) == 3
    assert "no model 'my_bank:Shop'" in capsys.readouterr().err
    assert gauntlet(["check", "h.jsonl", "--model", "my_bank:Bank"]) == 0
    assert "bank         valid" in capsys.readouterr().out


class Forgetful(Model[object]):
    """Returns nothing for a wrong read, on purpose: mypy and ruff would find that."""

    def init(self) -> object:
        return None

    def step(self, state: object, operation: Operation) -> object:  # type: ignore[return]  # noqa: RET503
        if operation.call != ("read",):
            return 1
        if operation.response == state:
            return state


def test_mistakes_of_a_model_never_pass_for_valid() -> None:
    wrong = [Operation(1, ("write", 1), 0, 1), Operation(1, ("read",), 2, 3, response=99)]
    with pytest.raises(TypeError, match=r"read\(\) -> 99 gave None"):
        check(wrong, Forgetful())
    for no in (False, Rejected):
        model: Any = Bank()
        model.step = lambda _state, _operation, no=no: no
        with pytest.raises(TypeError, match="says no by `return Rejected"):
            check(wrong, model)
    assert not check(wrong, Register())
    assert check(wrong[:1], Register())


def test_a_set_may_be_read_as_a_tuple() -> None:
    for shown, valid in (((1,), True), ((1, 1), False), ((), False)):
        operations = [Operation(1, ("add", 1), 0, 1), Operation(1, ("read",), 2, 3, response=shown)]
        assert bool(check(operations, Set())) is valid
