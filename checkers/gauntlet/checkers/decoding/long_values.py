"""Replaces long values in a history of format 3 with their digests, and restores them when it is read.

A long `value` is written as ``{"sha256": the first 32 digits, "bytes": length}``. Its first occurrence also
has the content, as ``"text"`` or ``"base85"``. If the history's first line has ``"digests": true``, only the
values that Gauntlet's own workloads wrote have their content, because their checks parse it, and the content
may come with a later occurrence. A value without content is read as a short stand-in, which preserves
equality, but not order or size.

A snapshot message has `blob_bytes` in place of a long `blob`. A message with a short blob, such as the final
digest, has `sha256_before`: the hash of all blobs before it. The message with the digest also has a summary
of the file, `contents`, unless the file is too large to read (`backups`).

If the first line states format 3, any line may be packed like this. Otherwise only the lines that state
format 3 are packed.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from gauntlet.checkers.decoding import backups
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import inside
from porcupine.history import HistoryError
from porcupine.jsonl import VERSION_FIELD

FORMAT: Final = 3
LONG: Final = 64  # bytes; no stand-in is longer
SNAPSHOT: Final = "Maintenance/Snapshot"
Fields = Mapping[str, Any]
Records = Iterable[tuple[int, Fields]]


def _replaced(message: Any, value_of: Callable[[Fields], Any]) -> Any:
    """Returns a copy of the message in which every `value` field, at any depth, is replaced by the result of
    `value_of` for the message that holds it.
    """
    if type(message) is list:
        return [_replaced(each, value_of) for each in message]
    if type(message) is not dict:
        return message
    copy = message.copy()
    for name, held in message.items():
        if name == "value":
            copy[name] = value_of(message)
        elif type(held) in (dict, list):
            copy[name] = _replaced(held, value_of)
    return copy


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:32]


class Packer:
    """Replaces long values and snapshot data in history lines with digests, for format 3. It must get the
    lines of calls and streams in the order in which they are written.
    """

    def __init__(self, digests: bool, long: int = LONG) -> None:
        """Prepares to replace the values in a history that are longer than `long` bytes with their digests.

        A long value's content is stored once. With `digests`, that is done only for the values that
        Gauntlet's own workloads wrote.
        """
        self._digests, self._long = digests, long
        self._settled: set[str] = set()  # stored, or never to be
        self._snapshots: dict[object, Any] = {}  # by stream: the hash so far
        self._files: dict[object, bytearray] = {}  # by stream: the file so far, while it is small enough

    def pack(self, line: Fields) -> Fields:
        packed = dict(line)
        if line["rpc"] == SNAPSHOT and "response" in line:
            return packed | {"response": self._piece(line["stream"], line["response"])}
        if line["rpc"] == SNAPSHOT and "request" in line:
            self._files[line["stream"]] = bytearray()
        elif line["rpc"] == SNAPSHOT:
            self._files.pop(line["stream"], None)
        if "request" in line:
            store = not (self._digests and "process" in line)
            packed["request"] = _replaced(line["request"], lambda each: self._value(each["value"], store))
        if "response" in line:
            shown = None if self._digests else True
            packed["response"] = _replaced(line["response"], lambda each: self._value(each["value"], shown))
        return packed

    def _piece(self, stream: object, response: Fields) -> Fields:
        blob, so_far = c.data(response.get("blob", "")), self._snapshots.setdefault(stream, hashlib.sha256())
        if len(blob) <= LONG:
            piece = {**response, "sha256_before": so_far.hexdigest()}
        else:
            piece = {name: held for name, held in response.items() if name != "blob"}
            piece["blob_bytes"] = len(blob)
        if (file := self._files.get(stream)) is not None:
            if blob == so_far.digest() and (contents := backups.contents(bytes(file))):
                piece["contents"] = contents
            file += blob
            if len(file) > backups.LARGEST:
                del self._files[stream]
        so_far.update(blob)
        return piece

    def _value(self, value: Any, store: bool | None) -> Any:
        """Returns a value as the history file stores it: a short one unchanged, a long one as digest and
        length.

        `store` says whether to add the long value's content. Only the first call for that value with True or
        False counts, so the content is stored at most once. None leaves the decision to the request that
        wrote the value.
        """
        if len(data := c.data(value)) <= self._long:
            return value
        mention = {"sha256": (digest := _digest(data)), "bytes": len(data)}
        if store is not None and digest not in self._settled:
            self._settled.add(digest)
            if store and isinstance(value, str) and len(json.dumps(value)) <= 1.25 * len(data) + LONG:
                mention["text"] = value
            elif store:
                mention["base85"] = base64.b85encode(data).decode()
        return mention


class Unpacker:
    """Restores the long values that `Packer` replaced with digests in a history's lines.

    `omitted` maps a line's ID to the total bytes of its request's values of which only a digest was stored.
    """

    def __init__(self, digests: bool) -> None:
        self.omitted: dict[int, int] = {}
        self._digests = digests
        self._contents: dict[str, Any] = {}
        self._stand_ins: set[bytes] = set()
        self._keys: set[bytes] = set()  # that ever had a stand-in
        self._missing = 0

    def unpack(self, records: Records) -> Iterator[tuple[int, Fields]]:
        """Yields the numbered lines with their long values restored, as in format 2. Raises HistoryError for
        a value that is damaged or missing.
        """
        if self._digests:
            records = list(self._each(records, self._learn))
        return self._each(records, self._value)

    def _each(self, records: Records, value_of: Callable[[Fields], Any]) -> Iterator[tuple[int, Fields]]:
        everywhere = None
        for number, record in records:
            packed = record.get(VERSION_FIELD) == FORMAT
            everywhere = packed if everywhere is None else everywhere
            if not (packed or everywhere):
                yield number, record
                continue
            line = dict(record)
            try:
                for part in ("request", "response") if "rpc" in line else ():
                    if part in line:
                        self._missing = 0
                        line[part] = _replaced(line[part], value_of)
                        if self._missing and part == "request":
                            self.omitted[line["id"]] = self._missing
            except (AttributeError, KeyError, TypeError, ValueError, RecursionError) as error:
                raise HistoryError(f"a long value cannot be read: {error}", number) from error
            yield number, line

    def _learn(self, message: Fields) -> Any:
        value = message["value"]
        if type(value) is not dict or not ("text" in value or "base85" in value):
            return value
        data = value["text"].encode() if "text" in value else base64.b85decode(value["base85"])
        if _digest(data) != (digest := value["sha256"]):
            raise ValueError("its content does not match its digest")
        try:
            self._contents[digest] = data.decode()
        except UnicodeDecodeError:
            self._contents[digest] = {"base64": base64.b64encode(data).decode()}
        return {"sha256": digest}

    def _value(self, message: Fields) -> Any:
        value = self._learn(message)
        if type(value) is not dict or "sha256" not in value:
            return value
        if (digest := value["sha256"]) in self._contents:
            return self._contents[digest]
        if not self._digests:
            raise ValueError("no earlier line has its content")
        self._missing += value["bytes"]
        self._keys.add(c.data(message.get("key", "")))
        self._stand_ins.add((stand_in := f"sha256:{digest}").encode())
        return stand_in

    def needs_order(self, call: Any) -> bool:
        """Returns whether the call's result may depend on the sort order of a value of which only a digest
        was stored. Call it after all lines are unpacked.
        """
        if not self._keys:
            return False
        if isinstance(call, c.Txn):
            return any(map(self.needs_order, (*call.compare, *call.success, *call.failure)))
        if isinstance(call, c.Compare) and call.target == "value" and call.result in "<>" and call.value:
            return call.value in self._stand_ins or self._covers(call.key, call.end)
        sorts = isinstance(call, c.Range) and call.sort_target == "value" and bool(call.end)
        return sorts and self._covers(call.key, call.end)

    def _covers(self, key: bytes, end: bytes) -> bool:
        return any(inside(sorted(self._keys), key, end)) if end else key in self._keys
