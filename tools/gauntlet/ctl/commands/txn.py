"""The txn command, which reads a transaction from stdin."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from os import fsencode

from gauntlet.api.go_text import quoted
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl import typed
from gauntlet.ctl.commands import kv
from gauntlet.ctl.failure import Exit, failing
from gauntlet.ctl.grammar import Flag, Line, UsageError, integer
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.root import ROOT

_STRING = rf"({typed.STRING}|`[^`]*`)"
# Each part is optional, because the error message says how far a comparison could be read.
_COMPARISON = rf"(?:\s*{_STRING}(?:\)\s+(\S+)(?:\s+{_STRING})?)?)?"
_RESULTS = {"=": pb.Compare.EQUAL, "!=": pb.Compare.NOT_EQUAL, "<": pb.Compare.LESS, ">": pb.Compare.GREATER}
_SHORT = {"ver": "version", "c": "create", "m": "mod", "val": "value"}
_TARGETS = {
    "version": (pb.Compare.VERSION, "version"),
    "create": (pb.Compare.CREATE, "create_revision"),
    "mod": (pb.Compare.MOD, "mod_revision"),
    "value": (pb.Compare.VALUE, "value"),
    "lease": (pb.Compare.LEASE, "lease"),
}


@ROOT.command("txn", Flag("interactive", False, "Prompt for each list.", short="i"))
async def txn(ctl: Invocation) -> None:
    """Run a transaction that is read from stdin.

    The input is three lists, each ended by an empty line: comparisons, requests to run if all of them hold,
    and requests to run otherwise. A request is a get, put or del command. A comparison looks like
    `value("key") = "text"`, with value, version, create, mod or lease, and with =, !=, < or >.
    """
    ctl.arguments(0, "txn command does not accept argument")
    client, request = ctl.client, pb.TxnRequest()  # a password is asked for first
    with failing(Exit.INVALID_INPUT):
        request.compare.extend([_comparison(line) for line in _read_list(ctl, "compares:")])
        for name, branch in (("success", request.success), ("failure", request.failure)):
            for line in _read_list(ctl, f"{name} requests (get, put, del):"):
                branch.append(await _operation(line, ctl))
    response = await client.call("Txn", request)
    ctl.printer.show(response, kv.simple(response, ctl.printer))


def _read_list(ctl: Invocation, prompt: str) -> Iterator[str]:
    if ctl.line["interactive"]:
        ctl.console.print(prompt)
    while (line := ctl.console.stdin.readline()).endswith(b"\n"):
        if not line.strip():
            return
        yield os.fsdecode(line.strip())
    raise ValueError("EOF")


def _comparison(line: str) -> pb.Compare:
    malformed = f"malformed comparison: {line}"
    name, parenthesis, rest = line.partition("(")
    found = re.match(_COMPARISON, rest)
    if not (parenthesis and found):
        raise ValueError(malformed)
    key, operator, value = typed.unquoted(found[1] or '""'), found[2] or "", typed.unquoted(found[3] or '""')
    if not found[3]:
        raise ValueError(f'{malformed}; got {name}({quoted(key)}) {operator} ""')
    if (name := _SHORT.get(name, name)) not in _TARGETS:
        raise ValueError(f"{malformed} (unknown target {name})")
    if operator not in _RESULTS:
        raise ValueError(f"{malformed} (unknown operator {operator})")
    try:
        operand = fsencode(value) if name == "value" else integer(value, 16 if name == "lease" else 10)
    except ValueError:
        raise ValueError(f"invalid txn compare request: {line}") from None
    target, field = _TARGETS[name]
    comparison = pb.Compare(key=fsencode(key), target=target, result=_RESULTS[operator])
    setattr(comparison, field, operand)
    return comparison


async def _operation(source: str, ctl: Invocation) -> pb.RequestOp:
    words = typed.split(source)
    if len(words) < 2:
        raise ValueError(f"invalid txn compare request: {source}")
    name = next((name for name in ("get", "put", "del") if words[0] and name.startswith(words[0])), "")
    try:
        line = Line(words[1:], ROOT.commands[name].flags)
    except KeyError, UsageError:
        raise ValueError(f"invalid txn request: {source}") from None
    if name == "get":
        return pb.RequestOp(request_range=kv.range_request(line))
    if name == "put":
        return pb.RequestOp(request_put=kv.put_request(line, lambda: b""))
    return pb.RequestOp(request_delete_range=await kv.delete_request(line, ctl))
