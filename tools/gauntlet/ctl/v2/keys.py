"""The v2 commands for keys and directories."""

from __future__ import annotations

import asyncio
import os
import posixpath
import shutil
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing, suppress
from typing import Any
from urllib.parse import quote, urlencode

from gauntlet.api.go_text import go_json
from gauntlet.ctl.console import text
from gauntlet.ctl.failure import Failure, require
from gauntlet.ctl.grammar import Flag
from gauntlet.ctl.inputs import cancelled_by_signals
from gauntlet.ctl.v2.root import BAD_ARGUMENTS, ROOT
from gauntlet.ctl.v2.session import Session, error, json_of

Json = dict[str, Any]

_TTL = Flag("ttl", 0, "Expire after so many seconds.", "SECONDS")
_SORT = Flag("sort", False, "Sort by key.")
_QUORUM = Flag("quorum", False, "Read linearizably.", short="q")
_RECURSIVE = Flag("recursive", False, "Include everything below the key.", short="r")
_AFTER = Flag("after-index", 0, "Begin with the first event after this index.")
_REWATCH_SECONDS = 0.05


def clean_path(key: str) -> str:
    path = posixpath.normpath("/" + key.lstrip("/"))
    return path + "/" if key.endswith("/") and path != "/" else path


def _key(ctl: Session) -> str:
    if not ctl.line.words:
        raise error("key required", BAD_ARGUMENTS)
    return ctl.line.words[0]


def _value(ctl: Session) -> str:
    _key(ctl)
    if len(ctl.line.words) > 1:
        return ctl.line.words[1]
    if value := ctl.console.stdin.read():
        return text(value)
    raise error("value required", BAD_ARGUMENTS)


async def _ask(ctl: Session, method: str, key: str, **fields: Any) -> Json:
    """Sends a v2 keys request and returns the response's event, with the store's index added as `index`.

    If a watch ends without an event, the result has only `index`. Fields that are zero or empty are not sent.
    """
    given = {name: "true" if value is True else value for name, value in fields.items() if value}
    path, form = "keys" + quote(os.fsencode(clean_path(key))), urlencode(given, errors="surrogateescape")
    if method in ("PUT", "POST"):
        response = await ctl.request(method, path, form)
    else:
        response = await ctl.request(method, f"{path}?{form}", waits="wait" in fields)
    body = json_of(response) if response.body else {}
    if "errorCode" in body:
        raise error(f"{body['errorCode']}: {body['message']} ({body.get('cause', '')}) [{body['index']}]")
    if response.status >= 300:
        raise error(body.get("message") or f"unexpected status code {response.status}")
    return body | {"index": int(response.headers["x-etcd-index"])}


def _in_full(node: Json) -> Json:
    """Returns a v2 node with its default fields filled in, as etcd's Go client serializes it."""
    return {
        "key": node.get("key", ""),
        **({"dir": True} if node.get("dir") else {}),
        "value": node.get("value", ""),
        "nodes": [_in_full(child) for child in node.get("nodes", ())] or None,
        **{name: node.get(name, 0) for name in ("createdIndex", "modifiedIndex")},
        **{name: node[name] for name in ("expiration", "ttl") if name in node},
    }


def _print(ctl: Session, event: Json) -> None:
    node, old = _in_full(event["node"]), _in_full(event["prevNode"]) if "prevNode" in event else None
    previous, deleted = [f"PrevNode.Value: {old['value']}"] if old else [], event["action"] == "delete"
    if ctl.line["output"] == "json":
        ctl.console.write(go_json({"action": event["action"], "node": node, "prevNode": old}) + b"\n")
    elif ctl.line["output"] == "extended":
        ctl.console.print(
            f"Key: {node['key']}",
            f"Created-Index: {node['createdIndex']}",
            f"Modified-Index: {node['modifiedIndex']}",
            *previous,
            f"TTL: {node.get('ttl', 0)}",
            f"Index: {event['index']}",
            *(() if deleted else ("", node["value"])),
        )
    elif "dir" not in node:
        ctl.console.print(*(previous if deleted else [node["value"]]))


async def _write(ctl: Session, method: str = "PUT", **fields: Any) -> None:
    _print(ctl, await _ask(ctl, method, _key(ctl), ttl=max(0, ctl.line["ttl"]), **fields))


@ROOT.command("get KEY", _SORT, _QUORUM)
async def get(ctl: Session) -> None:
    """Print the value of a key."""
    event = await _ask(ctl, "GET", _key(ctl), sorted=ctl.line["sort"], quorum=ctl.line["quorum"])
    require("dir" not in event["node"], f"{event['node'].get('key', '')}: is a directory", BAD_ARGUMENTS)
    _print(ctl, event)


@ROOT.command("ls [KEY]", _SORT, _RECURSIVE, _QUORUM, Flag("p", False, "End directories in /.", short="p"))
async def ls(ctl: Session) -> None:
    """List a directory."""
    line = ctl.line

    def below(node: Json) -> Iterator[str]:
        for child in node.get("nodes", ()):
            yield child["key"] + ("/" if line["p"] and "dir" in child else "")
            yield from below(child)

    key = line.words[0] if line.words else "/"
    event = await _ask(
        ctl, "GET", key, sorted=line["sort"], recursive=line["recursive"], quorum=line["quorum"]
    )
    if line["output"] == "simple":
        ctl.console.print(*(below(event["node"]) if "dir" in event["node"] else [event["node"]["key"]]))
    else:
        _print(ctl, event)


@ROOT.command(
    "set KEY [VALUE]",
    _TTL,
    Flag("swap-with-value", "", "Only if the key has this value.", "VALUE"),
    Flag("swap-with-index", 0, "Only if the key was last changed at this index."),
)
async def set_key(ctl: Session) -> None:
    """Write a key. Without VALUE, read it from stdin."""
    line = ctl.line
    await _write(ctl, value=_value(ctl), prevValue=line["swap-with-value"], prevIndex=line["swap-with-index"])


@ROOT.command("mk KEY [VALUE]", _TTL, Flag("in-order", False, "Add a numbered key to the directory KEY."))
async def mk(ctl: Session) -> None:
    """Write a key that does not exist yet."""
    await _write(ctl, "POST" if ctl.line["in-order"] else "PUT", value=_value(ctl), prevExist="false")


@ROOT.command("update KEY [VALUE]", _TTL)
async def update(ctl: Session) -> None:
    """Write a key that exists."""
    await _write(ctl, value=_value(ctl), prevExist=True)


@ROOT.command("mkdir KEY", _TTL)
async def mkdir(ctl: Session) -> None:
    """Create a directory."""
    await _write(ctl, dir=True, prevExist="false")


@ROOT.command("setdir KEY", _TTL)
async def setdir(ctl: Session) -> None:
    """Create a directory, also in the place of a key."""
    await _write(ctl, dir=True)


@ROOT.command("updatedir KEY", _TTL)
async def updatedir(ctl: Session) -> None:
    """Change or remove the TTL of a directory."""
    await _write(ctl, dir=True, prevExist=True)


@ROOT.command(
    "rm KEY",
    _RECURSIVE,
    Flag("dir", False, "Also if it is an empty directory."),
    Flag("with-value", "", "Only if the key has this value.", "VALUE"),
    Flag("with-index", 0, "Only if the key was last changed at this index."),
)
async def rm(ctl: Session) -> None:
    """Delete a key, or with an option a directory."""
    line = ctl.line
    conditions = {"prevValue": line["with-value"], "prevIndex": line["with-index"]}
    _print(
        ctl, await _ask(ctl, "DELETE", _key(ctl), dir=line["dir"], recursive=line["recursive"], **conditions)
    )


@ROOT.command("rmdir KEY")
async def rmdir(ctl: Session) -> None:
    """Delete an empty directory, or a key."""
    _print(ctl, await _ask(ctl, "DELETE", _key(ctl), dir=True))


async def _events(ctl: Session, key: str) -> AsyncGenerator[Json]:
    after, recursive = ctl.line["after-index"], ctl.line["recursive"]
    while True:
        event = await _ask(ctl, "GET", key, wait=True, waitIndex=after and after + 1, recursive=recursive)
        if "node" in event:
            after = event["node"]["modifiedIndex"]
            yield event
        else:
            after = after or event["index"]
            await asyncio.sleep(_REWATCH_SECONDS)


@ROOT.command("watch KEY", _RECURSIVE, _AFTER, Flag("forever", False, "Go on until Ctrl-C.", short="f"))
async def watch(ctl: Session) -> None:
    """Wait for a key to change, and print it."""
    with cancelled_by_signals(), suppress(asyncio.CancelledError):
        async with aclosing(_events(ctl, _key(ctl))) as events:
            async for event in events:
                if "dir" in event["node"]:
                    continue
                if ctl.line["recursive"]:
                    ctl.console.print(f"[{event['action']}] {event['node']['key']}")
                _print(ctl, event)
                if not ctl.line["forever"]:
                    return


@ROOT.command("exec-watch KEY -- COMMAND...", _RECURSIVE, _AFTER)
async def exec_watch(ctl: Session) -> None:
    """Run a command for each change of a key, one at a time.

    It gets ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and ETCD_WATCH_MODIFIED_INDEX.
    """
    words, task = ctl.line.words, asyncio.current_task()
    if len(words) < 2:
        raise error("key and command to exec required", BAD_ARGUMENTS)
    key, command = (words[0], words[1:]) if ctl.line.dash else (words[-1], words[:-1])
    require(shutil.which(command[0]), f"exec: {command[0]}: executable file not found", BAD_ARGUMENTS)
    with cancelled_by_signals(), suppress(asyncio.CancelledError):
        async with aclosing(_events(ctl, key)) as events:
            async for event in events:
                node = event["node"]
                if "dir" in node:
                    ctl.console.complain(f"Ignored dir {node['key']} change")
                    continue
                variables = {
                    "ETCD_WATCH_ACTION": event["action"],
                    "ETCD_WATCH_MODIFIED_INDEX": str(node["modifiedIndex"]),
                    "ETCD_WATCH_KEY": node["key"],
                    "ETCD_WATCH_VALUE": node.get("value", ""),
                }
                try:
                    await ctl.console.run(command, variables)
                except Failure as failure:
                    ctl.console.complain(f"{command[0]}: {failure}")
                if task and task.cancelling():  # a signal came while the command ran
                    return
