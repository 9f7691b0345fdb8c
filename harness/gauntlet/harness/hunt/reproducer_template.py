"""The template of the standalone scripts that reproduce a finding. It needs only grpcio and protobuf.

`reproducer_writer.py` fills in the constants, copies the code below the mark, and also calls `classes`
itself.
"""

from __future__ import annotations

import contextlib
import queue
import socket
import sys
import threading
import time
import traceback
from typing import Any

try:
    import grpc
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
except ImportError as missing:
    print(f"{missing}: pip install grpcio protobuf", file=sys.stderr)
    sys.exit(2)

MESSAGES = ""
REQUESTS: list[tuple[str, str, str, str, int]] = []
WRONG = ""
WHY = ""
GONE = "the member is gone"
SHOWN = "reproduced"

# ---- the mark ----


def classes(messages: str) -> dict[str, Any]:
    """Builds protobuf message classes from a compact schema, and returns them by name.

    A line such as `Pair key=1:bytes items=2:*Item` gives each field's name, number and type. `*` means
    repeated.
    """
    file = descriptor_pb2.FileDescriptorProto(name="etcd.proto", package="etcd", syntax="proto2")
    for line in messages.strip().splitlines():
        name, *fields = line.split()
        message = file.message_type.add(name=name)
        for field in fields:
            word, number, kind = field.replace("=", ":").split(":")
            added = message.field.add(name=word, number=int(number), label=3 if kind[0] == "*" else 1)
            kind = kind.lstrip("*")
            if hasattr(added, f"TYPE_{kind.upper()}"):
                added.type = getattr(added, f"TYPE_{kind.upper()}")
            else:
                added.type, added.type_name = added.TYPE_MESSAGE, f".etcd.{kind}"
    pool = descriptor_pool.DescriptorPool()
    pool.AddSerializedFile(file.SerializeToString())
    there = pool.FindFileByName(file.name).message_types_by_name
    return {name: message_factory.GetMessageClass(each) for name, each in there.items()}


def words(answer: Any) -> str:
    """Returns a response as one line of text, after clearing its header, which differs from run to run."""
    headed = answer.range_response if hasattr(answer, "range_response") else answer
    if hasattr(headed, "header"):
        headed.ClearField("header")
    return str(text_format.MessageToString(answer, as_one_line=True))


def listen(channel: Any, path: str, response: Any, told: list[str]) -> Any:
    """Opens a gRPC stream, and returns a queue for its requests. Responses are appended to `told` as text."""
    asked: queue.SimpleQueue[Any] = queue.SimpleQueue()
    call = channel.stream_stream(path, lambda each: each.SerializeToString(), response.FromString)

    def read() -> None:
        with contextlib.suppress(grpc.RpcError):
            for answer in call(iter(asked.get, None)):
                told.append(words(answer))

    threading.Thread(target=read, daemon=True).start()
    return asked


def listens(endpoint: str, seconds: float = 10) -> bool:
    host, _, port = endpoint.rpartition(":")
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError), socket.create_connection((host.strip("[]"), int(port)), 5):
            return True
        time.sleep(0.1)  # a member that was just started may not listen yet
    return False


def main(endpoint: str) -> int:
    """Tries to reproduce a bug by sending this script's requests to a fresh member. Returns the exit code.

    1 means that the last response, or the stream's output, was the wrong one; 0 that it was not; 2 that no
    member listens.
    """
    if not listens(endpoint):
        print(f"no member at {endpoint}: nothing was tried")
        return 2
    known, said, streams = classes(MESSAGES), "", {}
    told: list[str] = []
    with grpc.insecure_channel(endpoint) as channel:
        for path, request, response, text, stream in REQUESTS:
            print(path, text[:1000])
            asked = text_format.Parse(text, known[request]())
            if stream:
                if stream not in streams:
                    streams[stream] = listen(channel, path, known[response], told)
                streams[stream].put(asked)
                if not path.endswith(("/Watch", "/LeaseKeepAlive")):
                    streams[stream].put(None)  # the others take one request, and wait for the half-close
                time.sleep(0.5)
                continue
            call = channel.unary_unary(path, known[request].SerializeToString, known[response].FromString)
            try:
                said = words(call(asked, timeout=5, wait_for_ready=True))
            except grpc.RpcError as error:
                said = f"{error.code().name}: {error.details()}"
            print(f"    {said or 'done'}")
        if streams:
            time.sleep(1)
            said = "\n".join(told)
            print(f"on the stream:\n{said}")
        try:
            grpc.channel_ready_future(channel).result(timeout=5)
        except grpc.FutureTimeoutError:
            said = GONE
            print(said)
    print(f"wrong: {WHY}\n{SHOWN}" if said == WRONG else "not shown: it said something else")
    return int(said == WRONG)


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1]))
    except Exception:  # Python would exit with 1, which means that it was reproduced
        traceback.print_exc()
        sys.exit(2)
