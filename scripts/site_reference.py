"""A MkDocs hook that writes the reference from the code, at every build.

A line `<!-- generated: NAME -->` in a page is replaced by the Markdown that SECTIONS[NAME] makes. Nothing
here names a command, fixture, workload, check or metric, so new ones appear by themselves.
"""

from __future__ import annotations

import asyncio
import html
import inspect
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from types import SimpleNamespace

import click
from gauntlet.ctl.usage import described
from gauntlet.harness import cli, pytest_plugin
from gauntlet.harness.settings.option import Scope
from gauntlet.harness.settings.options import OPTIONS, names_in, option_of
from gauntlet.harness.settings.pytest_options import PYTEST_OPTIONS, ini_name, option_name, pytest_help
from gauntlet.harness.testing import Settings
from gauntlet.simulation.testing import simulated_cluster
from gauntlet.workloads.registry import BUILT_IN, MIXED, find

MARK = re.compile(r"^<!-- generated: (.+) -->$", re.MULTILINE)
TYPED = re.compile(r"(`[^`]+`|(?<![\w-])--[a-z][\w=-]*)")  # code, and the names of options


def on_page_markdown(markdown: str, **_: object) -> str:
    """KeyError for a section that does not exist."""
    return MARK.sub(lambda mark: "\n\n".join(SECTIONS[mark[1]]()), markdown)


def prose(text: str) -> str:
    """A paragraph that was written for a terminal, as one line of Markdown."""
    parts = TYPED.split(" ".join(text.split()))
    parts[::2] = [re.sub(r"[*|\[\]\\]", r"\\\g<0>", html.escape(part, quote=False)) for part in parts[::2]]
    parts[1::2] = [f"`{part.strip('`')}`" for part in parts[1::2]]
    return "".join(parts)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (heads, ["---"] * len(heads), *rows))


def names(words: Iterable[str]) -> str:
    return ", ".join(f"`{word}`" for word in words)


def commands(parent: click.Context | None = None) -> Iterator[str]:
    """A table of a group's commands, then each of them; by default those of `gauntlet`."""
    parent = parent or click.Context(cli.main, info_name=cli.main.name)
    group = parent.command
    if not isinstance(group, click.Group):
        return
    found = ((name, group.get_command(parent, name)) for name in group.list_commands(parent))
    children = [click.Context(each, parent, name) for name, each in found if each and not each.hidden]
    yield table(
        ("command", "what it does"),
        (
            (
                f"[`{child.info_name}`](#{child.command_path.replace(' ', '-')})",
                prose(child.command.get_short_help_str(200)),
            )
            for child in children
        ),
    )
    for child in children:
        yield f"{'##' if parent.parent is None else '###'} {child.command_path}"
        yield from command_help(child)
        yield from commands(child)


def client_commands() -> Iterator[str]:
    context = click.Context(described(), info_name="gauntlet ctl")
    yield from command_help(context)
    yield from commands(context)


def command_help(context: click.Context) -> Iterator[str]:
    command = context.command
    yield f"```text\n{context.command_path} {' '.join(command.collect_usage_pieces(context))}\n```"
    for text in filter(None, (command.help, command.epilog)):
        for paragraph in inspect.cleandoc(text).split("\n\n"):
            verbatim = paragraph.startswith("\b")  # click's mark for lines that must not be wrapped
            yield f"```text{paragraph[1:]}\n```" if verbatim else prose(paragraph)
    groups = defaultdict(list)
    for param in command.params:
        if isinstance(param, click.Option) and (record := param.get_help_record(context)):
            groups[getattr(param, "group", "Options")].append((f"`{record[0]}`", prose(record[1])))
    for title, rows in groups.items():
        yield table((title, "meaning"), rows)


def fixtures() -> Iterator[str]:
    for name, fixture in vars(pytest_plugin).items():
        if type(fixture) is type(pytest_plugin.gauntlet_run) and not name.startswith("_"):
            function = inspect.unwrap(fixture)
            returned = function.__annotations__["return"]
            kind = re.sub(r"(?:Generator|Iterator)\[(\w+).*", r"\1", returned)
            yield f"### {name}"
            yield f"{prose(function.__doc__)} Type: [`{kind}`](python/testing.md)."


def marks() -> Iterator[str]:
    lines: list[str] = []
    pytest_plugin.pytest_configure(SimpleNamespace(addinivalue_line=lambda _, line: lines.append(line)))
    for line in lines:
        signature, _, text = line.partition(": ")
        yield f"- `@pytest.mark.{signature}`: {prose(text)}."


def mark_arguments() -> Iterator[str]:
    """The fields of a plan, each with the help of the option of `gauntlet run` that sets it."""
    rows = []
    for name, value in Settings().plan.to_json().items():
        if OPTIONS[name].usage:
            default = "drawn" if name == "seed" else f"`{value!r}`"
            rows.append((f"`{name}`", default, prose(OPTIONS[name].help)))
    yield table(("argument", "default", "meaning"), rows)


def pytest_options() -> Iterator[str]:
    rows = []
    for name, option in PYTEST_OPTIONS.items():
        usage = option_name(name) if option.is_switch else f"{option_name(name)} {option.metavar}"
        rows.append((f"`{usage}`", f"`{ini_name(name)}`", prose(pytest_help(name))))
    yield table(("option", "setting", "meaning"), rows)


def scopes() -> Iterator[str]:
    rows = []
    for scope in Scope:
        flags = (option_of(name) for name in names_in(scope) if OPTIONS[name].usage)
        rows.append((scope.name.lower(), scope.value, names(flags)))
    yield table(("scope", "an option of this scope", "options"), rows)


def workloads() -> Iterator[str]:
    yield table(
        ("workload", "what its clients do", "checks", "in `mixed`"),
        (
            (
                f"`{kind.name()}`",
                prose(kind.about()),
                names(kind.checks),
                "yes" if kind in find(MIXED) else "no",
            )
            for kind in BUILT_IN
        ),
    )


def metrics() -> Iterator[str]:
    page = asyncio.run(scrape())
    rows = []
    for name, text, kind, sample in re.findall(r"^# HELP (\S+) (.*)\n# TYPE \1 (\w+)\n(.*)", page, re.M):
        labels = [label for label in re.findall(r'[{,](\w+)="', sample) if label != "le"]
        rows.append((f"`{name}`", kind, prose(text) + (f" Labels: {names(labels)}." if labels else "")))
    if not rows:
        raise ValueError(f"/metrics shows no metric: {page[:200]!r}")
    yield table(("metric", "type", "meaning"), rows)


async def scrape() -> str:
    """The answer to GET /metrics of a simulated leader that has served a write and a read."""
    async with simulated_cluster(flags=["--metrics=extensive"]) as cluster:
        client = cluster.client(cluster.leader)
        await client.put(b"key", b"value")
        await client.get(b"key")
        host, port = cluster.endpoints[cluster.leader].split(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(f"GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
        answer = await reader.read()
        writer.close()
        return answer.decode()


SECTIONS: dict[str, Callable[[], Iterator[str]]] = {
    section.__name__: section
    for section in (
        commands,
        client_commands,
        fixtures,
        marks,
        mark_arguments,
        pytest_options,
        scopes,
        workloads,
        metrics,
    )
}
