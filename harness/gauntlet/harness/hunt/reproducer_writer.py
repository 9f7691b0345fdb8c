"""Writes a standalone script for a finding that a few requests show, and keeps it if it reproduces the
finding.
"""

from __future__ import annotations

import asyncio
import re
import shutil
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

from gauntlet.api.messages.plain import filled
from gauntlet.harness.errors import printable
from gauntlet.harness.hunt import reproducer_template
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.hunt.shrink_requests import INFO, Bench, Sent, Shown, fewest, requests
from gauntlet.harness.hunt.symptoms import FINDINGS
from gauntlet.harness.records.rundir import RunDirectory, write_lines
from gauntlet.harness.targets import TargetError
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.spawn import spawn, tail
from google.protobuf import text_format
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

SCRIPT: Final = "show.py"
MEMBERS: Final = "members"  # a folder that is there while a script is made
SECONDS: Final = 60.0  # for the script
_MARK: Final = "# ---- the mark ----\n"
_KINDS: Final = {
    FieldDescriptor.TYPE_BYTES: "bytes",
    FieldDescriptor.TYPE_STRING: "string",
    FieldDescriptor.TYPE_BOOL: "bool",
    FieldDescriptor.TYPE_INT64: "int64",
    FieldDescriptor.TYPE_UINT64: "uint64",
    FieldDescriptor.TYPE_INT32: "int32",
    FieldDescriptor.TYPE_UINT32: "uint32",
    FieldDescriptor.TYPE_ENUM: "int32",  # so that numbers without a name can be sent
}


def write_script(finding: Finding, folder: Path, tries: int, seconds: float) -> int:
    """Writes a script that reproduces the finding into `folder`, and returns in how many of `tries` it did
    so.

    Each try uses a fresh member. 0 means that no script was written, because requests alone do not show the
    finding or no member can be started. `seconds` is the intended time limit.
    """
    directory = finding.example.directory
    if directory is None:
        return 0
    about = finding.sign.among(RunDirectory(directory).read_results()[FINDINGS])
    sent = requests(RunDirectory(directory), about.get("at_ns") or None)
    members = folder / MEMBERS
    try:
        bench = Bench(finding.example.plan, members)
        showed = asyncio.run(_write(finding, sent, str(about["check"]), bench, tries, seconds))
        if showed:
            (members / SCRIPT).replace(folder / SCRIPT)
        return showed
    except TargetError:
        return 0
    finally:
        shutil.rmtree(members, ignore_errors=True)


async def _write(
    finding: Finding, sent: Sequence[Sent], check: str, bench: Bench, tries: int, seconds: float
) -> int:
    shows = partial(bench.shows, symptom=finding.sign, check=check)
    found = await fewest(sent, shows, seconds / 2) if sent else None
    if found is None or not _answered_wrongly(found[1]):
        return 0
    path = bench.folder / SCRIPT
    write_lines(path, script(finding, *found))
    return sum([await _shows(path, bench) for _ in range(tries)])


async def _shows(path: Path, bench: Bench) -> bool:
    """Runs the script against a fresh member, and returns whether it reproduced the finding."""
    async with bench.member() as (endpoint, _, _):
        child = spawn(python_command("-I", str(path), endpoint), log := path.with_suffix(".out"))
        try:
            code = await child.wait(SECONDS)
        except TimeoutError:
            return False
        finally:
            await child.stop(grace=0.0)
        # Python's own exit code, for a script that does not start, is 1 as well.
        return code == 1 and tail(log, 1) == [reproducer_template.SHOWN]


def _answered_wrongly(shown: Shown) -> bool:
    """Returns whether the client itself can see the violation, as a wrong response or a crash.

    It is False for a violation that shows only to an observer that watches the whole store.
    """
    told = shown.lines if "stream" in shown.lines[-1] else shown.lines[-1:]
    accused = set(shown.about.get("operations") or ()) & {line["id"] for line in told}
    return shown.ended or shown.about["check"] == "watch" or bool(accused)


def script(finding: Finding, sent: Sequence[Sent], shown: Shown) -> Iterator[str]:
    """Yields the text of the reproducer script: its constants, then the code of reproducer_template.py."""
    infos = [INFO[each.rpc] for each in sent]
    schema = "\n".join(_schema([each.request for each in sent], [info.response for info in infos]))
    known = reproducer_template.classes(schema)

    def words(message: Message) -> str:
        there = known[message.DESCRIPTOR.name].FromString(message.SerializeToString())
        return str(text_format.MessageToString(there, as_one_line=True))

    def answered(line: Mapping[str, Any]) -> str:
        if "error" in line:
            return f"{line['error']['code']}: {line['error']['message']}"
        answer = filled(INFO[line["rpc"]].response, line["response"])
        return reproducer_template.words(known[answer.DESCRIPTOR.name].FromString(answer.SerializeToString()))

    streamed = [line for line in shown.lines if "stream" in line and "response" in line]
    wrong = "\n".join(map(answered, streamed or shown.lines[-1:]))
    if shown.ended:
        wrong = reproducer_template.GONE
    source = Path(reproducer_template.__file__).read_text(encoding="utf-8")
    imports = source[source.index("from __future__") : source.index("MESSAGES = ")]
    title = _in_docstring(f"{finding.example.plan.redacted().target}, {finding.title}")
    about = "\n".join(map(_in_docstring, textwrap.wrap(str(shown.about["text"]), 100)))
    yield f'''#!/usr/bin/env python3
"""{title}

{about}

Start a single fresh member, and then:  pip install grpcio protobuf && python {SCRIPT} 127.0.0.1:2379
Exit codes: 0 not reproduced, 1 reproduced, 2 it could not be tried.
"""

'''
    yield imports
    yield f'MESSAGES = """\n{schema}\n"""\n'
    yield "REQUESTS = [\n"
    for each, info in zip(sent, infos, strict=True):
        kinds = info.request.DESCRIPTOR.name, info.response.DESCRIPTOR.name
        names = ", ".join(map(repr, (info.path, *kinds)))
        yield f"    ({names}, {_literal(words(each.request))}, {each.stream or 0}),\n"
    yield f"]\nWRONG = {_literal(wrong)}\nWHY = {str(shown.about['text'])!r}\n"
    yield f"GONE = {reproducer_template.GONE!r}\nSHOWN = {reproducer_template.SHOWN!r}\n"
    yield source.partition(_MARK)[2]


def _in_docstring(line: str) -> str:
    return printable(line).replace("\\", "\\\\").replace('"', '\\"')


def _literal(text: str) -> str:
    """Returns a Python expression for the text, in which a long run of one character is written as `'x' *
    n`.
    """
    pieces = re.split(r"((.)\2{99,})", text)
    told = [f"{many[0]!r} * {len(many)}" for many in pieces[1::3]]
    return " + ".join(each for pair in zip_longest(map(repr, pieces[::3]), told) for each in pair if each)


def _schema(requests: Iterable[Message], responses: Iterable[type[Message]]) -> Iterator[str]:
    """Yields a compact protobuf schema from which a standalone reproducer script builds its message classes.

    Each line is one message, such as `Pair key=1:bytes`. The schema covers the fields that the requests use,
    and all fields of the responses.
    """
    fields: dict[str, dict[str, FieldDescriptor]] = {}
    whole: set[str] = set()

    def use(message: Message) -> None:
        there = fields.setdefault(message.DESCRIPTOR.name, {})
        for field, value in message.ListFields():
            there[field.name] = field
            if field.message_type is not None:
                for each in value if field.is_repeated else (value,):
                    use(each)

    def allow(kind: Any) -> None:
        if kind.name in whole:
            return
        whole.add(kind.name)
        fields[kind.name] = {field.name: field for field in kind.fields}
        for field in kind.fields:
            if field.message_type is not None:
                allow(field.message_type)

    for request in requests:
        use(request)
    for response in responses:
        allow(response.DESCRIPTOR)
    for name, held in fields.items():
        words = [
            f"{field.name}={field.number}:{'*' if field.is_repeated else ''}{_kind(field)}"
            for field in held.values()
        ]
        yield " ".join((name, *words))


def _kind(field: FieldDescriptor) -> str:
    return _KINDS[field.type] if field.message_type is None else str(field.message_type.name)
