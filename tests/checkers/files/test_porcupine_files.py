"""The limits on a user's file, and properties of the parsers."""

import gzip
import json
from fractions import Fraction

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from porcupine import HistoryError, files
from porcupine.escape import printable
from porcupine.formats import edn
from porcupine.jsonl import frozen, read_records

# The characters of a plain `st.text()`, which finds them by encoding each one: that takes seconds.
TEXTS = st.text(st.characters(exclude_categories=["Cs"]))
VALUES = st.recursive(st.booleans() | st.integers() | st.floats(-1e30, 1e30) | TEXTS, st.lists, max_leaves=8)
seeded = settings(derandomize=True, max_examples=60)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (gzip.compress(b" " * 2 * files.MIB), "limit of 1 MiB"),
        (gzip.compress(b"[1, 2]")[:-5], "cut off"),
        (b"[" * 101 + b"]" * 101, "100 levels"),
        (b"[" * 9000 + b"]" * 9000, "100 levels"),
        ("[1]".encode("utf-16-le"), "without a byte order mark"),
        ("[1]".encode("utf-16")[:-1], "not UTF-16"),
        (b'\n"\xe9"', "line 2: not UTF-8"),
        (b"PK\x03\x04", "zip"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_a_refusal_names_its_cause(tmp_path, content, cause):
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(HistoryError, match=cause):
        files.read_document(tmp_path / "file", json.loads, files.MIB)


def test_a_line_has_a_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "MAX_LINE", files.MIB)
    (tmp_path / "file").write_text("\n" + "x" * 2 * files.MIB)
    with pytest.raises(HistoryError, match="line 2: the line is longer"):
        list(files.read_lines(tmp_path / "file"))


def test_an_open_string_is_not_read_again_for_each_line():
    with pytest.raises(edn.LineError, match="never closed") as error:
        list(edn.read_lines(["{}\n", '{:a "\n', *["{:type :ok}\n"] * 200_000]))
    assert error.value.line == 2


def test_what_clojure_prints():
    text = r'[-1/8 #object[a.B 0xff "x"] #{{:a 1}} #_ [1] \" ##Inf #"a+" #:n{:b 2N} #<Thing 1:2>]'
    assert edn.read(text) == (
        *(Fraction(-1, 8), ("a.B", 255, "x"), {edn.Map(a=1)}, '"', float("inf"), "a+", {"b": 2}),
        "#<Thing 1:2>",
    )


@seeded
@given(VALUES, st.booleans())
def test_edn_agrees_with_json_on_what_they_share(value, ascii):
    assert edn.read(json.dumps(value, ensure_ascii=ascii)) == frozen(value)


@seeded
@given(st.lists(st.fixed_dictionaries({"a": VALUES}), min_size=1), st.sampled_from([None, 2]))
def test_records_survive_reformatting(records, indent):
    apart = "\n".join(json.dumps(each, indent=indent) for each in records)
    for text in (apart, json.dumps(records, indent=indent)):
        assert [record for _, record in read_records(text.splitlines(keepends=True))] == records


@seeded
@given(TEXTS)
def test_escaped_text_is_printable(text):
    assert printable(text).isprintable()
    assert (printable(text) == text) == text.isprintable()
