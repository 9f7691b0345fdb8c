"""A folder of a report is read as a whole, with its watches: `gauntlet check FOLDER`."""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from gauntlet.checkers.robustness import HASHED_FROM, fnv1a
from gauntlet.harness.analysis import saved_histories
from porcupine.search import Verdict
from support.simulated_etcd import ALL, Message, Process, Simulation, message

CLIENTS = 3


def client(simulation: Simulation, number: int, long: str) -> Process:
    """What the clients of etcd's tests do: puts, reads, optimistic writes and deletes."""
    rng, seen = simulation.rng, 0
    for turn in range(12):
        key, value = f"key/{rng.randrange(3)}", f"{number}.{turn}{long}"
        match rng.randrange(6):
            case 0 | 1:
                answer = yield from simulation.call(number, "KV/Range", {"key": key})
                seen = answer["kvs"][0]["mod_revision"] if answer.get("kvs") else 0
            case 2:
                yield from simulation.call(number, "KV/DeleteRange", {"key": key})
            case 3:
                compare = message(key=key, target="MOD", mod_revision=seen)
                if turn % 2:  # as Kubernetes' compactor does
                    compare = message(key=key, target="VERSION", version=rng.randint(1, 3))
                put = {"request_put": {"key": key, "value": value}}
                yield from simulation.call(number, "KV/Txn", {"compare": [compare], "success": [put]})
            case _:
                yield from simulation.call(number, "KV/Put", {"key": key, "value": value})
        yield simulation.pause()


def lines_of(seed: int) -> list[Message]:
    rng = random.Random(f"{seed}:report")
    simulation = Simulation(seed, unknown=rng.choice([0, 0.2]))
    left = CLIENTS

    def one(number: int) -> Process:
        nonlocal left
        yield from client(simulation, number, rng.choice(["", "x" * 40]))
        left -= 1
        if not left:
            yield 10_000_000
            simulation.over = True

    for number in range(CLIENTS):
        simulation.start(one(number))
        everything = {"key": "\0", "range_end": ALL, "start_revision": 2, "prev_kv": True}
        simulation.start(simulation.watch(CLIENTS + number, f"m{number + 1}", everything, cuts=0))
    simulation.run()
    return simulation.lines


# ---- as upstream writes it ----


def shown(value: str) -> Message:
    return {"Hash": fnv1a(value.encode())} if len(value) >= HASHED_FROM else message(Value=value)


def put(request: Message) -> Message:
    body = {"Key": request["key"], "Value": {"Value": request["value"]}, "LeaseID": 0}
    return {"Type": "put-operation", "Put": body}


def operation(line: Message) -> Message:
    request, response = line["request"], line.get("response", {})
    revision = response.get("header", {}).get("revision", 0)
    output: Message = {"Revision": revision, "Error": line.get("error", {}).get("message", "")}
    txn: Message = {"Conditions": [], "OperationsOnSuccess": [], "OperationsOnFailure": []}
    result: Message = {"Failure": False, "Results": [{}]}
    match line["rpc"]:
        case "KV/Range":
            asked = {"Type": "range", "Range": {"Start": request["key"]}}
            kvs = [
                {"Key": kv["key"], "Value": shown(kv["value"])}
                | {"ModRevision": kv["mod_revision"], "Version": kv["version"]}
                for kv in response.get("kvs", ())
            ]
            output["Range"] = {"KVs": kvs, "Count": len(kvs)}
            return recorded(line, asked, output)
        case "KV/Put":
            txn["OperationsOnSuccess"] = [put(request)]
        case "KV/DeleteRange":
            txn["OperationsOnSuccess"] = [{"Type": "delete-operation", "Delete": {"Key": request["key"]}}]
            result["Results"] = [{"Deleted": response.get("deleted", 0)}]
        case "KV/Txn":
            compare = request["compare"][0]
            txn["Conditions"] = [{"Key": compare["key"], "ExpectedRevision": compare.get("mod_revision", 0)}]
            txn["Conditions"][0]["ExpectedVersion"] = compare.get("version", 0)
            txn["OperationsOnSuccess"] = [put(request["success"][0]["request_put"])]
            if not response.get("succeeded"):
                result = {"Failure": True, "Results": []}
    return recorded(line, {"Type": "txn", "Txn": txn}, {**output, "Txn": result})


def recorded(line: Message, asked: Message, output: Message) -> Message:
    times = {"Call": line["call_ns"], "Return": line["return_ns"]}
    return {"ClientId": line["client"], "Input": asked, "Output": output, **times}


def responses(lines: list[Message]) -> Iterator[Message]:
    for line in lines:
        events = []
        for event in line["response"].get("events", ()):
            kv, before = event["kv"], event.get("prev_kv")
            kind = "delete" if "type" in event else "put"
            told = {"Type": f"{kind}-operation", "Key": kv["key"], "Revision": kv["mod_revision"]}
            told |= {"Value": shown(kv["value"]) if kind == "put" else {}}
            told |= message(IsCreate=kind == "put" and kv["create_revision"] == kv["mod_revision"])
            if before:
                told["PrevValue"] = {"Value": shown(before["value"]), "ModRevision": before["mod_revision"]}
                told["PrevValue"]["Version"] = before["version"]
            events.append(told)
        yield {"Events": events, "Revision": line["response"]["header"]["revision"], "Time": line["at_ns"]}


def write(folder: Path, lines: list[Message]) -> None:
    request = {"Key": "", "Revision": 2, "WithPrefix": True, "WithProgressNotify": True, "WithPrevKV": True}
    for number in range(2 * CLIENTS):
        own = [line for line in lines if line["client"] == number]
        if number < CLIENTS:
            name, content = "operations.json", list(map(operation, own))
        else:
            events = [line for line in own if line.get("response", {}).get("events")]
            name, content = "watch.json", [{"Request": request, "Responses": list(responses(events))}]
        path = folder / f"client-{number + 1}"
        path.mkdir(parents=True, exist_ok=True)
        (path / name).write_text("".join(json.dumps(each, indent=2) + "\n" for each in content))


def judged(folder: Path, model: str | None = None) -> saved_histories.Judged:
    return saved_histories.judge(saved_histories.read(folder, model=model), None, None, None)


def a_value(rng: random.Random, lines: list[Message]) -> None:
    shown = [line for line in lines if line["rpc"] == "KV/Range" and line["response"].get("kvs")]
    rng.choice(shown)["response"]["kvs"][0]["value"] = "nobody wrote this"


def an_event(rng: random.Random, lines: list[Message]) -> None:
    """Lost by one of three."""
    client = rng.randrange(CLIENTS, 2 * CLIENTS)
    told = (line for line in lines if line["client"] == client and line.get("response", {}).get("events"))
    next(told)["response"]["events"].pop(0)


def test_what_one_client_asked_is_not_judged_without_the_others(tmp_path: Path) -> None:
    write(tmp_path, lines_of(1))
    with pytest.raises(saved_histories.SavedError, match=f"gauntlet check {tmp_path}"):
        saved_histories.read(tmp_path / "client-1" / "operations.json", model="etcd")


@pytest.mark.parametrize("alter", [a_value, an_event])
@pytest.mark.parametrize("seeds", [3, pytest.param(12, marks=pytest.mark.nightly)])
def test_a_report_is_judged_with_its_watches(
    alter: Callable[[random.Random, list[Message]], None], tmp_path: Path, seeds: int
) -> None:
    for seed in range(seeds):
        lines: list[Any] = json.loads(json.dumps(lines_of(seed)))
        write(tmp_path / f"{seed}", lines)
        result = judged(tmp_path / f"{seed}")
        told = "\n".join(f"{each.name}: {each.summary} {each.explanation}" for each in result.checks)
        assert result.verdict is not Verdict.INVALID, f"seed {seed}\n{told}"
        assert result.checks[0].verdict is Verdict.VALID, f"seed {seed}\n{told}"
        alter(random.Random(f"{seed}:altered"), lines)
        write(tmp_path / f"{seed}", lines)
        model = "watch" if alter is an_event else "etcd"
        for asked in (None, model):
            assert judged(tmp_path / f"{seed}", asked).verdict is Verdict.INVALID, f"seed {seed}"
