"""The `watch` command, which prints changes of keys as they happen and can run a program for each."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import aclosing

from gauntlet.api.go_text import quoted
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.ctl import typed
from gauntlet.ctl.commands import kv
from gauntlet.ctl.console import Console
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import Exit, Failure, failing, require
from gauntlet.ctl.grammar import Flag, Line, UsageError
from gauntlet.ctl.inputs import read_line
from gauntlet.ctl.invocation import Invocation
from gauntlet.ctl.printer import Printer
from gauntlet.ctl.root import ROOT
from gauntlet.ctl.streams import Watch, cancel_reason

_BAD_NUMBER = "bad number of arguments"
_FLAGS = (
    kv.PREFIX,
    kv.PREVIOUS,
    Flag("rev", 0, "Begin with the changes of this revision."),
    Flag("progress-notify", False, "Print the current revision now and then while nothing changes."),
    Flag("interactive", False, "Read `watch` and `progress` commands from stdin.", short="i"),
)


@ROOT.command("watch [KEY [RANGE_END]] [-- PROGRAM [ARGUMENTS]]", *_FLAGS)
async def watch(ctl: Invocation) -> None:
    """Print changes of keys as they happen.

    PROGRAM runs once for each change, with ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and
    ETCD_WATCH_REVISION set. ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can replace the arguments.
    """
    key, end = (ctl.console.environment.get(f"ETCDCTL_WATCH_{name}", "") for name in ("KEY", "RANGE_END"))
    require(key or not end, f"ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={quoted(end)}")
    preset = [word for word in (key, end) if word]
    if ctl.line["interactive"]:
        try:
            async with asyncio.TaskGroup() as tasks:
                await _converse(ctl, preset, tasks)
        except ExceptionGroup as group:
            raise group.exceptions[0] from None
    with failing(Exit.BAD_ARGUMENTS):
        asked, program = _asked_for(ctl, ctl.line, preset)
    await _follow(ctl, asked, program)
    raise Failure("watch is canceled by the server", Exit.INTERRUPTED)


def _asked_for(ctl: Invocation, line: Line, preset: list[str]) -> tuple[Watch, list[str]]:
    """Returns the watch that a command line requests, and the program to run for each event.

    `preset` has the key and range end from environment variables, if set. Raises ValueError for a mistake
    that does not end an interactive session (`watch -i`).
    """
    words = line.words[: line.dash]
    program = line.words[len(words) :]
    require(line.dash is None or program, f"{_BAD_NUMBER} (found separator --, but no commands)")
    require(not (words and preset), f"{_BAD_NUMBER} (found conflicting environment key)")
    words = words or preset
    require(len(words) in (1, 2), _BAD_NUMBER)
    if words[1:] and line["prefix"]:
        raise ValueError("`range_end` and `--prefix` are mutually exclusive")
    key, end = kv.key_range(words, prefix=line["prefix"])
    request = pb.WatchCreateRequest(
        key=key,
        range_end=end,
        start_revision=line["rev"],
        prev_kv=line["prev-kv"],
        progress_notify=line["progress-notify"],
    )
    return Watch(ctl.client, request, needs_leader=True), program


async def _converse(ctl: Invocation, preset: list[str], tasks: asyncio.TaskGroup) -> None:
    watches: list[Watch] = []
    _ = ctl.client  # a password is asked for first
    while (source := await read_line(ctl.console.stdin)).endswith("\n"):
        source = source[:-1]
        with failing(Exit.INVALID_INPUT):
            words = typed.split(source)
        try:
            match words:
                case []:
                    ctl.console.complain(f"Invalid command: {source} (watch and progress supported)")
                case ["watch"] if not preset:
                    raise ValueError("command type or key is not provided")
                case ["watch", *rest]:
                    asked, program = _asked_for(ctl, Line(rest, _FLAGS), preset)
                    watches.append(asked)
                    tasks.create_task(_follow(ctl, asked, program))
                    await asked.answered.wait()
                case ["progress", *_]:
                    for each in watches:
                        each.request_progress()
                case _:
                    raise ValueError("only support watch")
        except ValueError as error:
            ctl.console.complain(f"Invalid command {source} ({error})")
        except UsageError as error:
            raise Failure(str(error), Exit.BAD_ARGUMENTS) from None
    raise Failure("error reading watch request line: EOF", Exit.INVALID_INPUT)


async def _follow(ctl: Invocation, asked: Watch, program: list[str]) -> None:
    async with aclosing(asked.responses()) as responses:
        async for response in responses:
            if response.canceled:
                ctl.console.complain(f"watch was canceled ({cancel_reason(response)})")
                if not response.compact_revision:
                    response = pb.WatchResponse(header=pb.ResponseHeader(), canceled=True)
            elif not response.events:
                ctl.console.print(f"progress notify: {response.header.revision}")
            response.watch_id = 0
            ctl.printer.show(response, _simple(response, ctl.printer))
            if program:
                for event in response.events:
                    await _run(ctl.console, program, event, response.header.revision)


def _simple(response: pb.WatchResponse, printer: Printer) -> Iterator[str]:
    for event in response.events:
        yield mvccpb.Event.EventType.Name(event.type)
        yield from printer.pairs([event.prev_kv, event.kv] if event.HasField("prev_kv") else [event.kv])


async def _run(console: Console, program: list[str], event: mvccpb.Event, revision: int) -> None:
    variables = {
        "ETCD_WATCH_REVISION": str(revision),
        "ETCD_WATCH_EVENT_TYPE": quoted(mvccpb.Event.EventType.Name(event.type)),
        "ETCD_WATCH_KEY": quoted(event.kv.key),
        "ETCD_WATCH_VALUE": quoted(event.kv.value),
    }
    try:
        await console.run(program, variables)
    except Failure as failure:
        console.complain(f"command [{' '.join(map(quoted, program))}] error ({failure})")
        raise Failure from None
    if (task := asyncio.current_task()) and task.cancelling():  # while the program ran
        raise asyncio.CancelledError
