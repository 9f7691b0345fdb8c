"""The commands get, put, del and compaction. The txn command builds its requests with the same functions."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from os import fsencode

from gauntlet.api.go_text import quoted
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.failure import Exit, failing, require
from gauntlet.ctl.grammar import Flag, Line, integer
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.printer import Printer
from gauntlet.ctl.root import ROOT
from google.protobuf.message import Message

_ORDERS = {"ASCEND": pb.RangeRequest.ASCEND, "DESCEND": pb.RangeRequest.DESCEND}
_TARGETS = {
    "KEY": pb.RangeRequest.KEY,
    "VALUE": pb.RangeRequest.VALUE,
    "VERSION": pb.RangeRequest.VERSION,
    "CREATE": pb.RangeRequest.CREATE,
    "MODIFY": pb.RangeRequest.MOD,
}
_NEEDS_KEY = "command needs one argument as key and an optional argument as range_end"
_GRACE_SECONDS = 2

PREFIX = Flag("prefix", False, "All keys that begin with KEY.")
FROM_KEY = Flag("from-key", False, "KEY and all keys that sort after it.")
PREVIOUS = Flag("prev-kv", False, "Also print keys and values as they were before the change.")
CONSISTENCY = Flag(
    "consistency", "l", "l is linearizable; s needs no quorum but may be stale.", "l|s", offers=("l", "s")
)


def serializable(line: Line) -> bool:
    level: str = line["consistency"]
    require(level in CONSISTENCY.offers, f"unknown consistency flag {quoted(level)}", Exit.BAD_FEATURE)
    return level == "s"


def exclusive(line: Line, one: str, other: str) -> None:
    require(
        not (line[one] and line[other]),
        f"`--{one}` and `--{other}` cannot be set at the same time, choose one",
    )


def key_range(words: Sequence[str], *, prefix: bool, from_key: bool = False) -> tuple[bytes, bytes]:
    """Returns the key and range end for the arguments KEY [RANGE_END].

    With `prefix` or `from_key`, the empty key means all keys.
    """
    key = fsencode(words[0])
    if prefix or from_key:
        return key or b"\0", prefix_end(key) if prefix else b"\0"
    return key, fsencode(words[1]) if words[1:] else b""


def _range_of(line: Line) -> tuple[bytes, bytes]:
    exclusive(line, "prefix", "from-key")
    require(
        len(line.words) == 1 or not (line["prefix"] or line["from-key"]),
        "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
    )
    return key_range(line.words, prefix=line["prefix"], from_key=line["from-key"])


def range_request(line: Line) -> pb.RangeRequest:
    require(line.words, f"get {_NEEDS_KEY}")
    key, end = _range_of(line)
    exclusive(line, "keys-only", "count-only")
    order, target = line["order"].upper(), line["sort-by"].upper() or "KEY"
    require(not order or order in _ORDERS, f"bad sort order {line['order']}", Exit.BAD_FEATURE)
    require(target in _TARGETS, f"bad sort target {line['sort-by']}", Exit.BAD_FEATURE)
    request = pb.RangeRequest(
        key=key,
        range_end=end,
        limit=line["limit"],
        revision=max(0, line["rev"]),
        sort_target=_TARGETS[target],
        serializable=serializable(line),
        keys_only=line["keys-only"],
        count_only=line["count-only"],
    )
    if order and (target, order) != ("KEY", "ASCEND"):  # which a member does for free
        request.sort_order = _ORDERS[order]
    for kind in ("create", "mod"):
        least, most = line[f"min-{kind}-rev"], line[f"max-{kind}-rev"]
        complaint = f"getMin{kind.title()}Rev(={least}) > getMax{kind.title()}Rev(={most})"
        require(not 0 < most < least, complaint, Exit.BAD_FEATURE)
        setattr(request, f"min_{kind}_revision", max(0, least))
        setattr(request, f"max_{kind}_revision", max(0, most))
    return request


def put_request(line: Line, read_value: Callable[[], bytes]) -> pb.PutRequest:
    """Builds the request for a `put` command line. `read_value` supplies the value if the line has none."""
    complaint = "put command needs 1 argument and input from stdin or 2 arguments"
    require(line.words, complaint)
    if line["ignore-value"]:
        require(len(line.words) == 1, "put command needs only 1 argument when 'ignore-value' is set")
        value = b""
    elif line.words[1:]:
        value = fsencode(line.words[1])
    else:
        value = read_value()
        require(value, complaint)
    with failing(Exit.BAD_ARGUMENTS, "bad lease ID ({}), expecting ID in Hex"):
        lease = integer(line["lease"], 16)
    return pb.PutRequest(
        key=fsencode(line.words[0]),
        value=value,
        lease=lease,
        prev_kv=line["prev-kv"],
        ignore_value=line["ignore-value"],
        ignore_lease=line["ignore-lease"],
    )


async def delete_request(line: Line, ctl: Invocation) -> pb.DeleteRangeRequest:
    """Builds the request for a `del` command line.

    With two arguments and no --range, it first warns and pauses for Ctrl-C, in case two keys were meant.
    """
    require(len(line.words) in (1, 2), f"del {_NEEDS_KEY}")
    key, end = _range_of(line)
    if line.words[1:] and not line["range"]:
        ctl.console.complain(
            f"Warning: Keys between {quoted(key)} and {quoted(end)} will be deleted. "
            f"Please interrupt the command within next {_GRACE_SECONDS} seconds to cancel. "
            "You can provide `--range` flag to avoid the delay."
        )
        await ctl.runtime.sleep(_GRACE_SECONDS)
    return pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=line["prev-kv"])


def simple(response: Message, printer: Printer) -> Iterator[str]:
    """Yields the lines of a range, put, delete or txn response in etcdctl's `simple` output format."""
    match response:
        case pb.RangeResponse():
            yield from printer.pairs(response.kvs)
        case pb.PutResponse():
            yield "OK"
            if response.HasField("prev_kv"):
                yield from printer.pairs([response.prev_kv])
        case pb.DeleteRangeResponse():
            yield str(response.deleted)
            yield from printer.pairs(response.prev_kvs)
        case pb.TxnResponse():
            yield "SUCCESS" if response.succeeded else "FAILURE"
            for operation in response.responses:
                for _, inner in operation.ListFields():
                    yield ""
                    yield from simple(inner, printer)


@ROOT.command(
    "get KEY [RANGE_END]",
    PREFIX,
    FROM_KEY,
    CONSISTENCY,
    Flag("rev", 0, "Read the store as it was at this revision."),
    Flag("limit", 0, "Print at most this many keys."),
    Flag("sort-by", "", f"One of {', '.join(_TARGETS)}.", "FIELD", offers=tuple(_TARGETS)),
    Flag("order", "", "ASCEND or DESCEND.", "ORDER", offers=tuple(_ORDERS)),
    Flag("keys-only", False, "Leave out the values."),
    Flag("print-value-only", False, "Leave out the keys; needs the simple format."),
    Flag("count-only", False, "Only count the keys; needs --write-out=fields."),
    Flag("min-create-rev", 0, "Skip keys created before this revision."),
    Flag("max-create-rev", 0, "Skip keys created after this revision."),
    Flag("min-mod-rev", 0, "Skip keys last changed before this revision."),
    Flag("max-mod-rev", 0, "Skip keys last changed after this revision."),
    Flag("stream", False, "Fetch the result in pieces; needs etcd 3.7."),
)
async def get(ctl: Invocation) -> None:
    """Read a key or a range of keys.

    A range does not include RANGE_END.
    """
    line, printer = ctl.line, ctl.printer
    request, keys = range_request(line), not line["print-value-only"]
    require(
        printer.form == "fields" or not line["count-only"], "--count-only is only for `--write-out=fields`"
    )
    require(printer.form == "simple" or keys, "print-value-only is only for `--write-out=simple`")
    client = ctl.client
    if line["stream"]:
        response = pb.RangeResponse()
        async with (
            ctl.runtime.timeout(line["command-timeout"]),
            client.stream("RangeStream", request) as pieces,
        ):
            async for piece in pieces:
                response.MergeFrom(piece.range_response)
    else:
        response = await client.call("Range", request)
    printer.show(response, printer.pairs(response.kvs, keys=keys))


@ROOT.command(
    "put KEY [VALUE]",
    Flag("lease", "0", "Attach the key to this lease, given in hexadecimal.", "ID"),
    PREVIOUS,
    Flag("ignore-value", False, "Keep the key's value."),
    Flag("ignore-lease", False, "Keep the key's lease."),
)
async def put(ctl: Invocation) -> None:
    """Write a key.

    Without VALUE, all of stdin is the value. Write `--` before a key or value that begins with a dash.
    """
    request = put_request(ctl.line, ctl.console.stdin.read)
    response = await ctl.client.call("Put", request)
    ctl.printer.show(response, simple(response, ctl.printer))


@ROOT.command(
    "del KEY [RANGE_END]",
    PREFIX,
    FROM_KEY,
    PREVIOUS,
    Flag("range", False, "Delete up to RANGE_END without a warning and a pause."),
)
async def delete(ctl: Invocation) -> None:
    """Delete keys and print how many there were."""
    request = await delete_request(ctl.line, ctl)
    response = await ctl.client.call("DeleteRange", request)
    ctl.printer.show(response, simple(response, ctl.printer))


@ROOT.command("compaction REVISION", Flag("physical", False, "Wait until the database no longer holds it."))
async def compaction(ctl: Invocation) -> None:
    """Discard the history before a revision."""
    revision = integer(ctl.arguments(1, "compaction command needs 1 argument")[0])
    await ctl.client.call("Compact", pb.CompactionRequest(revision=revision, physical=ctl.line["physical"]))
    ctl.console.print(f"compacted revision {revision}")
