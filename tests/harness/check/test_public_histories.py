"""The histories that porcupine, Knossos, Elle, elle-cli and etcd publish get their known verdicts."""

import csv

import pytest
from gauntlet.harness import cli
from porcupine.__main__ import main
from support import PUBLIC, public

CODES = {"valid": 0, "invalid": 1, "refused": 3}


def rows():
    with public("expected.tsv").open() as file:
        table = list(csv.DictReader(file, delimiter="\t"))
    return [(PUBLIC / row["file"], row["model"], CODES[row["expected"]]) for row in table]


def inferred(path, model):
    """The public counters have no reads, and adds alone also fit a set."""
    return cli.call(["check", str(path), *(["--model", model] if model == "counter" else [])])


def test_a_sample_with_the_model_inferred():
    small = [row for row in rows() if row[0].is_file() and row[0].stat().st_size < 100_000]
    sample = [row for n, row in enumerate(small) if row[1] != "cas-register" or n % 10 == 0]
    assert len(sample) > 30
    assert [path for path, model, code in sample if inferred(path, model) != code] == []


@pytest.mark.nightly
def test_all_of_them_with_both_commands():
    wrong = []
    for path, model, code in rows():
        named = [str(path), "--model", model] if model else [str(path)]
        codes = [cli.call(["check", *named]), inferred(path, model)]
        if model not in ("", "txn"):
            codes.append(main(named))
        if set(codes) != {code}:
            wrong.append((path, codes))
    assert not wrong
