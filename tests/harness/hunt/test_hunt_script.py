"""The script that shows a finding without Gauntlet, against a server that answers wrongly and one that does
not; and the search for the fewest requests."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.api.messages.plain import plain
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.reproducer_writer import script
from gauntlet.harness.hunt.shrink_requests import Sent, Shown, fewest, requests
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory

PUT = Sent("KV/Put", pb.PutRequest(key=b"a\xff", value=b"1", lease=7))
READ = Sent("KV/Range", pb.RangeRequest(key=b"a\xff", keys_only=True, limit=3))
FINDING = Finding(Symptom("etcd", "wrong lease", "reads", "KV/Range"), Outcome(Plan(target="etcd:3.7.4")))


def answer(lease: int) -> pb.RangeResponse:
    header = pb.ResponseHeader(cluster_id=lease + 1, revision=2)  # another one for each cluster
    return pb.RangeResponse(header=header, kvs=[mvccpb.KeyValue(key=b"a\xff", lease=lease)], count=1)


@contextmanager
def server(lease: int) -> Iterator[str]:
    """Answers every put, and ranges with that lease."""
    answers = {"Put": pb.PutResponse(), "Range": answer(lease)}
    handlers = {
        name: grpc.unary_unary_rpc_method_handler(
            lambda _request, _context, said=said: said.SerializeToString()
        )
        for name, said in answers.items()
    }
    piece = pb.RangeStreamResponse(range_response=answer(lease))
    piece.range_response.header.member_id = 99
    handlers["RangeStream"] = grpc.stream_stream_rpc_method_handler(
        lambda requests, _context: iter([piece.SerializeToString() for _ in requests])
    )
    with ThreadPoolExecutor(2) as threads:
        served = grpc.server(threads)
        served.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("etcdserverpb.KV", handlers),))
        port = served.add_insecure_port("127.0.0.1:0")
        served.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            served.stop(None).wait()


@pytest.mark.integration
@pytest.mark.parametrize(("lease", "code"), [(0, 1), (7, 0)])
def test_a_script_tells_the_wrong_answer_from_the_right_one(lease: int, code: int, tmp_path: Path) -> None:
    about = {"text": 'The range said "lease 0"; it is 7.'}
    shown = Shown(about, [{"rpc": "KV/Range", "response": plain(answer(0))}], ended=False)
    path = tmp_path / "show.py"
    path.write_text("".join(script(FINDING, [PUT, READ], shown)))
    assert "gauntlet" not in path.read_text()
    with server(lease) as endpoint:
        command = [sys.executable, "-I", str(path), endpoint]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (code, ""), done.stdout
    assert ("The range said" in done.stdout) == bool(code)


@pytest.mark.integration
def test_a_script_shows_a_wrong_range_stream(tmp_path):
    piece = plain(pb.RangeStreamResponse(range_response=answer(0)))
    shown = Shown(
        {"text": "Wrong."}, [{"rpc": "KV/RangeStream", "stream": 1, "response": piece}], ended=False
    )
    path = tmp_path / "show.py"
    path.write_text("".join(script(FINDING, [Sent("KV/RangeStream", READ.request, 1)], shown)))
    with server(0) as endpoint:
        command = [sys.executable, "-I", str(path), endpoint]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (1, ""), done.stdout


def test_the_fewest_and_simplest_requests_are_left() -> None:
    noise = [Sent("KV/Put", pb.PutRequest(key=b"b", value=bytes([number]))) for number in range(20)]
    shown = Shown({}, [], ended=False)

    async def shows(sent: Sequence[Sent]) -> Shown | None:
        """It takes a lease on the key, and a later read of its keys only."""
        rpcs = [each.rpc for each in sent]
        put = next((each.request for each in sent if getattr(each.request, "lease", 0)), None)
        read = "KV/Range" in rpcs and getattr(sent[rpcs.index("KV/Range")].request, "keys_only", False)
        return shown if put is not None and read else None

    found = asyncio.run(fewest([*noise[:9], PUT, *noise[9:], READ], shows))
    assert found is not None
    assert [plain(each.request) for each in found[0]] == [{"lease": 7}, {"keys_only": True}]
    assert asyncio.run(fewest(noise, shows)) is None


def test_requests_are_sent_again_without_authentication(tmp_path: Path) -> None:
    """Whoever sends them again has no token."""
    directory = RunDirectory(tmp_path)
    lines = (
        {"id": number, "rpc": rpc, "request": {}, "call_ns": number, "outcome": "ok"}
        for number, rpc in enumerate(("Auth/AuthEnable", "KV/Put"))
    )
    directory.history_file.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    assert [each.rpc for each in requests(directory, None)] == ["KV/Put"]
