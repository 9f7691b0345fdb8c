"""Checks whether other clients already use the chosen key prefix of an external cluster.

A run leaves their keys alone, but adding keys can harm too. Harm is certain in two cases:
1. A lock or an election NAME treats every key below NAME/ as a contender, and waits for the oldest.
2. An API server decodes every key below the prefix of a resource, and fails a list that has a run's key.

Both hold for a prefix further down as well. Nothing that is read here is recorded or printed.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from gauntlet.api.errors import PERMISSION_DENIED, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.harness.errors import counted
from gauntlet.harness.settings.external_limits import ALLOW_USED_PREFIX, chosen_prefix
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.external.unrecorded_client import Session
from gauntlet.harness.targets.grpc_only_member import not_offered

SAMPLE: Final = 200  # keys that are listed of a range
PAGES: Final = 20  # requests to get past the keys of runs
READ: Final = 3  # of the listed keys, those that are read whole
_CONTENDER: Final = re.compile(rb"-?[0-9a-f]{1,16}")  # the ID of its lease
_API_OBJECT: Final = re.compile(rb'k8s\0|k8s:enc:|\xd9\xd9\xf7|\{"(apiVersion|kind)":')


async def look_at_prefix(session: Session, prefix: str, allowed: bool) -> str:
    """Returns a warning if other clients have keys below the prefix that the user chose, else "".

    Raises TargetError if a run's keys would certainly harm those clients, unless `allowed`. May raise
    RpcError.
    """
    chosen = chosen_prefix(prefix)
    names = [chosen[: slash.start()] for slash in re.finditer("/", f"{chosen}/") if slash.start()]
    harm, keys, hidden = "", [], ""
    for name in names:
        try:
            keys = await _foreign_keys(session, name, name.encode() + b"/", prefix_end(name.encode() + b"/"))
        except RpcError as error:
            if error != PERMISSION_DENIED and not not_offered(error):
                raise
            keys, hidden = [], f"cannot list {name}/, so a lock or an API server there would go unnoticed"
        if keys and await _is_lock(session, name):
            harm = f"{name} is the name of a lock or an election in use, which a run's keys would block"
        elif (name == chosen or "/" in name.strip("/")) and await _any(session, keys, _is_api_object):
            harm = f"{name}/ holds the objects of a Kubernetes API server, which cannot decode a run's keys"
    if harm and not allowed:
        raise TargetError(f"{harm}; choose another --prefix, or confirm this one with {ALLOW_USED_PREFIX}")
    if harm or not keys:
        return harm or hidden
    count = counted(len(keys), "key")
    if len(keys) >= SAMPLE:
        count = f"at least {count}"
    return f"{chosen}/ holds {count} of other clients; whoever lists or watches it also sees a run's keys"


async def _foreign_keys(session: Session, name: str, start: bytes, end: bytes) -> list[bytes]:
    """Returns the first keys from `start` to `end` that belong to other clients, and not to Gauntlet's runs.

    `name` is the prefix that the user chose, below which each run has a prefix of its own.
    """
    found: list[bytes] = []
    for _ in range(PAGES):
        request = pb.RangeRequest(key=start, range_end=end, limit=SAMPLE, keys_only=True)
        response = await session.call("KV/Range", request)
        runs = [_run_of(name, kv.key) for kv in response.kvs]
        found += (kv.key for kv, run in zip(response.kvs, runs, strict=True) if not run)
        if len(found) >= SAMPLE or not (response.more and runs):
            break
        start = runs[-1] + b"0" if runs[-1] else response.kvs[-1].key + b"\0"
    return found


def _run_of(name: str, key: bytes) -> bytes:
    """Returns the key prefix of the Gauntlet run that wrote `key`, or b"" if it is another client's key.

    `name` is the prefix that the user chose, below which each run has a prefix of its own.
    """
    parts = key.split(b"/")
    for length in range(name.count("/") + 2, len(parts) + 1):
        run = b"/".join(parts[:length])
        if chosen_prefix(text := run.decode(errors="replace")) != text:
            return run
    return b""


async def _is_lock(session: Session, name: str) -> bool:
    below = name.encode() + b"/"
    keys = await _foreign_keys(session, name, below + b"-", below + b"g")
    contenders = [key for key in keys if _CONTENDER.fullmatch(key.removeprefix(below))]
    return await _any(session, contenders, lambda kv: kv.lease == int(kv.key.removeprefix(below), 16) != 0)


def _is_api_object(kv: mvccpb.KeyValue) -> bool:
    return bool(_API_OBJECT.match(kv.value))


async def _any(session: Session, keys: list[bytes], test: Callable[[mvccpb.KeyValue], bool]) -> bool:
    """Reads a few evenly spaced keys of the list, and returns whether any of them passes `test`."""
    for key in keys[:: max(1, len(keys) // READ)]:
        if any(map(test, (await session.call("KV/Range", pb.RangeRequest(key=key))).kvs)):
            return True
    return False
