"""Histories of a store that kept every promise are valid; with one thing altered they are not.

What no judge can find, because a correct etcd could have done it, is left alone:
- the end of what a watcher was told: it may be that more was still to come;
- an answered write that is made to be of unknown outcome, and any time that is made less exact;
- what was before the recording began, as far as nobody tells of it again.
"""

from __future__ import annotations

import copy
import json
import random
from collections import Counter
from collections.abc import Callable, Iterator

from gauntlet.checkers.history import Run, decoded
from gauntlet.checkers.registry import by_name
from gauntlet.checkers.verdict import CheckResult, overall
from porcupine.search import Verdict
from support.simulated_clients import simulated
from support.simulated_etcd import SEEDS, Message


def judged(lines: list[Message]) -> tuple[Verdict, list[CheckResult]]:
    run: Run = decoded(enumerate(lines, 1))
    results = [by_name(name)(run) for name in ("etcd", "watch")]
    return overall(results), results


def told(results: list[CheckResult]) -> str:
    return "\n".join(f"{each.name}: {each.verdict} {each.summary} {each.explanation}" for each in results)


def test_what_a_correct_store_did_is_valid() -> None:
    for seed in SEEDS:
        _, results = judged(simulated(seed).lines)
        assert results[0].exercised
        for each in results:  # now and then nothing changes, and watchers are told nothing
            assert each.verdict is Verdict.VALID or not each.exercised, f"seed {seed}\n{told(results)}"


# ---- one thing altered ----

Alteration = Callable[[random.Random, list[Message]], bool]
"""Makes the history one that no correct etcd gave. False where it has nothing to alter."""


def _answered(lines: list[Message], *rpcs: str) -> list[Message]:
    """Answers about what was since the recording began."""
    first, *rest = (line for line in lines if line.get("outcome") == "ok")
    begun = first["response"]["header"]["revision"]
    return [
        line
        for line in rest
        if line["rpc"] in rpcs
        and (line["request"].get("revision") or line["response"]["header"]["revision"]) >= begun
    ]


def _shown(lines: list[Message]) -> list[Message]:
    """Answers to reads with pairs in them."""
    return [line for line in _answered(lines, "KV/Range") if line["response"].get("kvs")]


def another_value(rng: random.Random, lines: list[Message]) -> bool:
    shown = [line for line in _shown(lines) if not line["request"].get("keys_only")]
    if shown:
        rng.choice(rng.choice(shown)["response"]["kvs"])["value"] = "nobody wrote this"
    return bool(shown)


def another_number(rng: random.Random, lines: list[Message]) -> bool:
    shown = _shown(lines)
    if shown:
        name = rng.choice(["mod_revision", "create_revision", "version"])
        rng.choice(rng.choice(shown)["response"]["kvs"])[name] += rng.choice([-1, 1])
    return bool(shown)


def a_pair_left_out(rng: random.Random, lines: list[Message]) -> bool:
    shown = _shown(lines)
    if shown:
        response = rng.choice(shown)["response"]
        response["kvs"].pop(rng.randrange(len(response["kvs"])))
        response["count"] -= 1
    return bool(shown)


def another_count(rng: random.Random, lines: list[Message]) -> bool:
    response = rng.choice(_answered(lines, "KV/Range"))["response"]
    response["count"] = response.get("count", 0) + 1
    return True


def a_wrong_previous_pair(rng: random.Random, lines: list[Message]) -> bool:
    told = [line for line in _answered(lines, "KV/Put") if "prev_kv" in line["response"]]
    if told:
        rng.choice(told)["response"]["prev_kv"]["version"] += 1
    return bool(told)


def deleted_more(rng: random.Random, lines: list[Message]) -> bool:
    """One that found nothing right after a lease had taken the key may as well have deleted it."""
    told = (event for line in _events(lines) for event in line["response"]["events"])
    gone = {event["kv"]["mod_revision"] for event in told if "type" in event}
    deletes = [
        line
        for line in _answered(lines, "KV/DeleteRange")
        if "deleted" in line["response"] or line["response"]["header"]["revision"] not in gone
    ]
    if deletes:
        response = rng.choice(deletes)["response"]
        response["deleted"] = response.get("deleted", 0) + 1
    return bool(deletes)


def _by_time(lines: list[Message]) -> Iterator[tuple[Message, int]]:
    """Each answer that real time binds, and the newest revision that was shown before its call."""
    calls = _answered(lines, "KV/Range", "KV/Put", "KV/DeleteRange")
    for line in calls:
        shown = [
            each["response"]["header"]["revision"] for each in calls if each["return_ns"] < line["call_ns"]
        ]
        if shown and not line["request"].get("serializable"):
            yield line, max(shown)


def a_stale_answer(rng: random.Random, lines: list[Message]) -> bool:
    late = [(line, newest) for line, newest in _by_time(lines) if newest > 2]
    if late:
        line, newest = rng.choice(late)
        line["response"]["header"]["revision"] = rng.randint(max(1, newest - 3), newest - 1)
    return bool(late)


def _of_new_values(lines: list[Message]) -> list[Message]:
    """What a put does that keeps the value, another one without an answer may have done."""
    return [line for line in _answered(lines, "KV/Put") if "value" in line["request"]]


def a_write_forgotten(rng: random.Random, lines: list[Message]) -> bool:
    """Its client never asked for it, and still it is there."""
    puts = _of_new_values(lines)
    if puts:
        lines.remove(rng.choice(puts))
    return bool(puts)


def a_write_refused(rng: random.Random, lines: list[Message]) -> bool:
    puts = _of_new_values(lines)
    if puts:
        line = rng.choice(puts)
        del line["response"]
        line |= {"outcome": "failed", "error": {"code": "X", "message": "etcdserver: too many requests"}}
    return bool(puts)


def two_writes_at_one_revision(rng: random.Random, lines: list[Message]) -> bool:
    puts = _answered(lines, "KV/Put")
    if len(puts) < 2:
        return False
    one, other = rng.sample(puts, 2)
    one["response"]["header"] = other["response"]["header"]
    return True


def _events(lines: list[Message], last: bool = True) -> list[Message]:
    """Answers with events since the recording began; not the last thing of a watcher that told of a
    revision."""
    begun = lines[0]["response"]["header"]["revision"]
    told = [
        line for line in lines if line.get("response", {}).get("events") and min(_revisions(line)) > begun
    ]
    if last:
        return told
    ends = {line["stream"]: line for line in told}
    return [line for line in told if line is not ends[line["stream"]]]


def an_event_lost(rng: random.Random, lines: list[Message]) -> bool:
    told = _events(lines, last=False)
    if told:
        line = rng.choice(told)
        line["response"]["events"].pop(rng.randrange(len(line["response"]["events"])))
    return bool(told)


def an_event_twice(rng: random.Random, lines: list[Message]) -> bool:
    told = _events(lines)
    if told:
        line = rng.choice(told)
        lines.insert(lines.index(line) + 1, copy.deepcopy(line))
    return bool(told)


def events_swapped(rng: random.Random, lines: list[Message]) -> bool:
    told = [line for line in _events(lines) if len(_revisions(line)) > 1]
    if told:
        rng.choice(told)["response"]["events"].reverse()
    return bool(told)


def _revisions(line: Message) -> set[int]:
    return {event["kv"]["mod_revision"] for event in line["response"]["events"]}


def a_revision_split(rng: random.Random, lines: list[Message]) -> bool:
    """Into two answers that are no fragments."""
    told = [line for line in _events(lines) if len(line["response"]["events"]) > len(_revisions(line)) == 1]
    if told:
        line = rng.choice(told)
        rest = copy.deepcopy(line)
        line["response"]["events"], rest["response"]["events"] = (
            line["response"]["events"][:1],
            line["response"]["events"][1:],
        )
        line["response"].pop("fragment", None)
        lines.insert(lines.index(line) + 1, rest)
    return bool(told)


def another_event(rng: random.Random, lines: list[Message]) -> bool:
    """Two other watchers of the whole store were told what is true."""
    puts = [event for line in _events(lines) for event in line["response"]["events"] if "type" not in event]
    if puts:
        event = rng.choice(puts)
        event["kv"] = event["kv"] | {"value": "nobody wrote this"}
    return bool(puts)


ALTERATIONS: list[Alteration] = [
    another_value,
    another_number,
    a_pair_left_out,
    another_count,
    a_wrong_previous_pair,
    deleted_more,
    a_stale_answer,
    a_write_forgotten,
    a_write_refused,
    two_writes_at_one_revision,
    an_event_lost,
    an_event_twice,
    events_swapped,
    a_revision_split,
    another_event,
]


def test_with_one_thing_altered_it_is_not() -> None:
    done: Counter[str] = Counter()
    undecided = 0
    for seed in SEEDS:
        rng = random.Random(f"{seed}:altered")
        alter = ALTERATIONS[seed % len(ALTERATIONS)]
        # Where values are written again, another write may have done what is asked about.
        lines = json.loads(json.dumps(simulated(seed, repeats=False).lines))
        if alter(rng, lines):
            verdict, results = judged(lines)
            assert verdict is not Verdict.VALID, f"seed {seed}, {alter.__name__}\n{told(results)}"
            done[alter.__name__] += 1
            undecided += verdict is Verdict.UNKNOWN
    assert len(done) == len(ALTERATIONS), done
    assert undecided <= done.total() / 50
