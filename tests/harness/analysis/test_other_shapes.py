"""Stores that differ from etcd in a harmless way are linearizable, and no such difference hides a stale read.

The shapes are those of real stores. Each is given to the history of a simulated run afterwards.
"""

import json
import shutil

import pytest
from gauntlet.checkers.history import read
from gauntlet.checkers.registry import judge_one
from gauntlet.checkers.traits import apply_traits
from gauntlet.harness.analysis.property_verdicts import derive
from gauntlet.harness.cli.terminal.result import headline
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.run import conclude
from gauntlet.harness.testing import Settings, run_once

REVISIONS = ("revision", "start_revision", "create_revision", "mod_revision", "compact_revision")


def messages(value):
    if isinstance(value, dict):
        yield value
        value = list(value.values())
    for inner in value if isinstance(value, list) else ():
        yield from messages(inner)


def from_zero(line):
    for message in messages(line):
        for name in REVISIONS:
            if message.get(name, 0) > 0 and not (name == "start_revision" and message[name] == 1):
                message[name] -= 1


def no_counts(line):
    for message in messages(line.get("response")):
        for name in ("count", "deleted"):
            if message.get(name) == 1:
                del message[name]


def past_header(line):
    if line["rpc"] == "KV/Range" and line["request"].get("revision", 0) > 0 and "response" in line:
        line["response"]["header"]["revision"] = line["request"]["revision"]


def bare_conflict(line):
    if line["rpc"] == "KV/Txn" and "response" in line and not line["response"].get("succeeded"):
        del line["response"]["header"]["revision"]


# With the codes that a user had to accept for each in earlier releases, and the words for its mistake.
SHAPES = {
    from_zero: (
        "acknowledged-write-missing,incomplete-header",
        "got revision 1, which is that of the empty store",
    ),
    no_counts: ("range-wrong-count,write-applied-twice,delete-wrong-count", "0 in the field"),
    past_header: ("stale-response,revision-went-back", "has that revision in its header"),
    bare_conflict: ("stale-response,incomplete-header", "no revision in its header"),
}


def record(folder, **changes):
    usual = {"workload": "kv,txn", "faults": "isolate", "duration": 2, "rate": 20, "seed": 1}
    result = run_once(Settings(SIMULATED.changed(usual | changes)), folder)
    assert result.verdict == ("invalid" if "mutant" in changes else "valid")
    return result.directory.path


@pytest.fixture(scope="module")
def sound(tmp_path_factory):
    """By shape. A store that begins at 0 cannot be asked for its empty past, so that run does not."""
    folder = tmp_path_factory.mktemp("sound")
    plain = record(folder, workload="register", faults="none", duration=2, unattended=True)
    return dict.fromkeys(SHAPES, record(folder)) | {from_zero: plain}


@pytest.fixture(scope="module")
def stale(tmp_path_factory):
    return record(tmp_path_factory.mktemp("stale"), mutant="stale-reads", workload="register")


def reshaped(original, folder, shape, **plan):
    run = RunDirectory(shutil.copytree(original, folder / "run", dirs_exist_ok=True))
    lines = [json.loads(line) for line in (original / run.history_file.name).read_text().splitlines()]
    for line in lines:
        if "rpc" in line:
            shape(line)
    run.history_file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    run.update_plan(facts=run.read_plan()["facts"] | {"any_program": True}, **plan)
    return conclude(run)


@pytest.mark.parametrize("shape", SHAPES)
def test_a_harmless_shape_is_worded_as_what_it_is(sound, tmp_path, shape):
    result = reshaped(sound[shape], tmp_path, shape)
    assert result.exit_code == 1
    assert SHAPES[shape][1] in headline(result)
    assert headline(result).endswith("; the values alone are linearizable")
    violated = {name for name, found in result.properties.items() if found.state == "violated"}
    assert violated <= ({"exactness", "revisions"} if shape in (from_zero, past_header) else {"exactness"})
    assert reshaped(sound[shape], tmp_path, shape, known=SHAPES[shape][0].split(",")).exit_code == 0


@pytest.mark.parametrize("shape", SHAPES)
def test_a_harmless_shape_passes_if_only_linearizability_decides(sound, tmp_path, shape):
    result = reshaped(sound[shape], tmp_path, shape, require=["linearizability"])
    assert headline(result).startswith("VALID: the values are linearizable, but ")
    assert not result.properties["linearizability"].held


@pytest.mark.parametrize("shape", SHAPES)
def test_no_shape_hides_a_stale_read(stale, tmp_path, shape):
    result = reshaped(stale, tmp_path, shape, require=["linearizability"])
    assert (result.exit_code, result.properties["linearizability"].state) == (1, "violated")
    assert result.record.explanation["code"] == "values-not-linearizable"
    result = reshaped(stale, tmp_path, shape, require=[])
    assert result.record.explanation["code"] in ("stale-response", "values-not-linearizable")
    assert "header" not in headline(result)


def test_accepted_codes_pass_as_before_and_the_run_says_what_they_hide(stale, tmp_path):
    known = ["stale-response", "revision-went-back", "false-future-revision"]
    result = reshaped(stale, tmp_path, past_header, known=known)
    assert result.properties["linearizability"].state == "accepted"
    assert headline(result).startswith("VALID: the values are not linearizable, and --known accepts that: ")


def test_an_accepted_code_explains_only_the_responses_that_have_it(stale, tmp_path):
    result = reshaped(stale, tmp_path, no_counts, known=SHAPES[no_counts][0].split(","))
    assert (result.exit_code, result.properties["linearizability"].state) == (1, "violated")


def conflict_between_two_moments(stale_read):
    """A create fails because the key exists, and reads it after a concurrent delete."""
    create = {
        "compare": [{"key": "k", "target": "MOD"}],
        "success": [{"request_put": {"key": "k", "value": "2"}}],
        "failure": [{"request_range": {"key": "k"}}],
    }
    pair = {"key": "k", "value": "1", "create_revision": 2, "mod_revision": 2, "version": 1}
    calls = [
        ("KV/Put", 0, 5, {"key": "k", "value": "1"}, {"header": {"revision": 2}}),
        ("KV/Txn", 10, 30, create, {"header": {"revision": 3}, "responses": [{"response_range": {}}]}),
        ("KV/DeleteRange", 15, 20, {"key": "k"}, {"header": {"revision": 3}, "deleted": 1}),
    ]
    if stale_read:
        calls.append(
            ("KV/Range", 40, 45, {"key": "k"}, {"header": {"revision": 2}, "kvs": [pair], "count": 1})
        )
    fields = ("rpc", "call_ns", "return_ns", "request", "response")
    return read(
        json.dumps(
            {"id": number, "client": number, "member": "m1", "outcome": "ok"}
            | dict(zip(fields, call, strict=True))
        )
        for number, call in enumerate(calls)
    )


@pytest.mark.parametrize(
    ("traits", "stale_read", "state"),
    [
        ([], False, "violated"),
        (["inexact-conflicts"], False, "accepted"),
        (["inexact-conflicts"], True, "violated"),
    ],
)
def test_the_trait_of_inexact_conflicts_accepts_only_those(traits, stale_read, state):
    run = conflict_between_two_moments(stale_read)
    apply_traits(run, traits)
    found = derive([judge_one("by-values", run)])["linearizability"]
    assert found.state == state
    assert found.summary.startswith("the values are not linearizable")
