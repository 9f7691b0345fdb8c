"""The reader of regular lines gives what the general one gives, and fails where and as it fails."""

import random

import pytest
from porcupine import HistoryError
from porcupine.formats import jepsen_events, regular

ATOMS = ["nil", "true", "false", "0", "7", "-3", "007", ":a", ":w", ":a-b", '"s"', '""', '"a] ,:b"']
ODD = [
    *("1.5", "1N", "0x1F", "1/2", "1e3", "-", ":", "::a", "a", "nil2", "1a", "\u0663", "é", ":é", "9" * 21),
    *(
        "9" * 5000,
        r'"\n"',
        r'"\""',
        '"',
        '"\n"',
        "\\a",
        "\\]",
        ";",
        "; ]\n",
        "#_",
        "#_1",
        "#inst",
        "#<a]",
        ">",
    ),
    *(
        "[",
        "]",
        "{",
        "}",
        "#{",
        "(1)",
        "{:a 1}",
        "{:a}",
        "##NaN",
        "\t",
        "\n",
        ",",
        "\x1c",
        ":value",
        ":nemesis",
    ),
    *("[" * depth + "]" * depth for depth in (97, 98, 99, 100, 101)),
]


def value(rng, depth=0):
    if depth > 2 or rng.random() < 0.6:
        return rng.choice(ODD if rng.random() < 0.03 else ATOMS)
    opening, closing = rng.choice([("[", "]"), ("[", "]"), ("#{", "}")])
    items = (value(rng, depth + 1) for _ in range(rng.randrange(4)))
    return opening + rng.choice([" ", " ", ", ", ""]).join(items) + closing


def lines_of(rng):
    names = [
        "process",
        "type",
        "f",
        *rng.sample(["value", "key", "time", "error", "index"], rng.randrange(6)),
    ]
    rng.shuffle(names)
    tag, comma = rng.choice(["", "", " ", "#jepsen.history.Op"]), rng.choice([" ", ", "])
    lines = []
    for _ in range(rng.randint(2, 5)):
        plain = {"process": "1", "type": ":ok", "f": ":read", "time": "12", "index": "3"}
        kept = [name for name in names if rng.random() < 0.97]
        texts = (plain[name] if name in plain and rng.random() < 0.97 else value(rng) for name in kept)
        line = tag + "{" + comma.join(f":{name} {text}" for name, text in zip(kept, texts, strict=True)) + "}"
        if rng.random() < 0.1:
            at = rng.randint(0, len(line))
            line = line[:at] + rng.choice(ODD) + line[at + rng.randrange(2) :]
        lines.append(line)
    text = "\n".join(lines)
    return [f"{line}\n" for line in (f"[{text}]" if rng.random() < 0.2 else text).split("\n")]


def typed(value):
    if isinstance(value, dict):
        return type(value), typed(tuple(value.items()))
    if isinstance(value, tuple | frozenset):
        items = list(map(typed, value))
        return type(value), items if isinstance(value, tuple) else sorted(map(repr, items))
    return type(value), repr(value)


def outcome(read, lines):
    events = []
    try:
        events.extend(map(typed, read(lines)))
    except HistoryError as error:
        events.append(str(error))
    return events


def irregular(_text):
    raise regular.Irregular


@pytest.mark.parametrize("notation", ["edn", "log"])
@pytest.mark.parametrize("count", [600, pytest.param(3000, marks=pytest.mark.nightly)])
def test_both_readers_agree(monkeypatch, notation, count):
    rng, read = random.Random(notation), jepsen_events.from_edn if notation == "edn" else jepsen_events.logged
    monkeypatch.setattr(jepsen_events, "_SHORT", 0)
    histories = [
        lines_of(rng) if notation == "edn" else [f"0\t:ok\t:read\t{value(rng)}{rng.choice(['', *ODD[:9]])}\n"]
        for _ in range(count)
    ]
    taken, value_of = [], regular.value_of
    monkeypatch.setattr(regular, "value_of", lambda text: taken.append(found := value_of(text)) or found)
    fast = [outcome(read, lines) for lines in histories]
    monkeypatch.setattr(regular, "value_of", irregular)
    monkeypatch.setattr(regular.Shapes, "learn", lambda *_: None)
    for lines, events in zip(histories, fast, strict=True):
        assert outcome(read, lines) == events, lines
    assert len(taken) > count / 6
    assert sum(isinstance(events[-1], str) for events in fast if events) > count / 150
