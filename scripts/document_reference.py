"""Writes the manual's tables of commands, settings, fixtures, workloads, metrics and Python names.

python scripts/document_reference.py            write them
python scripts/document_reference.py --check    write nothing; exit 1 if a page has others

A section stands between `<!-- Generated: NAME -->` and `<!-- End -->`, where NAME is the function below that
yields its paragraphs. The text comes from help texts and docstrings, so correct it there.
"""

from __future__ import annotations

import ast
import asyncio
import html
import inspect
import re
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace

import click
from gauntlet.ctl.usage import described
from gauntlet.harness import cli, pytest_plugin
from gauntlet.harness.settings.option_declaration import HEADINGS, Scope
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.settings.project import KEYS, OUTPUT_KEYS, STORE
from gauntlet.harness.settings.pytest_options import PYTEST_OPTIONS, ini_name, option_name, pytest_help
from gauntlet.harness.testing import Settings
from gauntlet.simulation.testing import simulated_cluster
from gauntlet.workloads.registry import BUILT_IN, MIXED, find

TOP = Path(__file__).resolve().parent.parent
TYPED = re.compile(r"(`[^`]+`|(?<![\w-])--[a-z][\w=-]*)")  # code, and the names of options
NAMED_PAGE = re.compile(r'"([^"]+)" in the manual')  # by its title, as help texts name it
DOCUMENTED = re.compile(r"^::: (\S+)$", re.MULTILINE)  # what mkdocstrings expands on the site


def prose(text: str) -> str:
    """Returns a paragraph that was written for a terminal as one line of Markdown."""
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
    if isinstance(command, click.Group):  # releases of click write this in different ways
        usage = "[OPTIONS] COMMAND [ARGS]..."
    else:
        usage = " ".join(command.collect_usage_pieces(context))
    yield f"```text\n{context.command_path} {usage}\n```"
    for text in filter(None, (command.help, command.epilog)):
        for paragraph in inspect.cleandoc(text).split("\n\n"):
            verbatim = paragraph.startswith("\b")  # click's mark for lines that must not be wrapped
            yield f"```text{paragraph[1:]}\n```" if verbatim else prose(paragraph)
    groups, as_for_run = defaultdict(list), []
    for param in command.params:
        if isinstance(param, click.Option) and not param.hidden:
            if is_as_for_run(context, param):
                as_for_run.append(max(param.opts, key=len))
            else:
                groups[getattr(param, "group", "Options")].append(
                    (option_usage(param), option_meaning(param))
                )
    for title, rows in groups.items():
        yield table((title, "meaning"), rows)
    if as_for_run:
        yield f"As for [`gauntlet run`](#gauntlet-run): {names(as_for_run)}."


def is_as_for_run(context: click.Context, option: click.Option) -> bool:
    """Returns whether `gauntlet run` has this option of another command, and describes it alike."""
    if context.find_root().command is not cli.main or context.info_name == "run":
        return False
    of_run = options_of("run").get(option.opts[0])
    if of_run is None or of_run.hidden:
        return False
    return (option_usage(of_run), option_meaning(of_run)) == (option_usage(option), option_meaning(option))


def option_usage(option: click.Option) -> str:
    """Returns the flags and the placeholder. Click's own help is not used, because its releases differ."""
    flags = ", ".join([*sorted(option.opts, key=len), *option.secondary_opts])
    if option.is_flag:
        return f"`{flags}`"
    if not option.metavar and isinstance(option.type, click.Choice):
        return f"`{flags} {{{','.join(option.type.choices)}}}`"
    return f"`{flags} {option.metavar or option.type.name.upper()}`"


def option_meaning(option: click.Option) -> str:
    text = prose(option.help or "")
    if isinstance(option.show_default, str):
        text += f" Default: {option.show_default}."
    elif option.show_default and (default := shown(option.default)):
        text += f" Default: {default}."
    if option.show_envvar:
        text += f" Variable: `{option.envvar}`."
    return f"{text} Required." if option.required else text


def shown(default: object) -> str:
    """Returns a default as one would type it, or an empty text for one that means "not given"."""
    if isinstance(default, list | tuple):
        default = ",".join(map(str, default))
    if not default or not isinstance(default, str | int | float | Path):
        return ""
    return f"`{default:g}`" if isinstance(default, float) else f"`{default}`"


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


def settings() -> Iterator[str]:
    """Yields one table of all settings, under the headings of the help."""
    rows = []
    for heading in HEADINGS:
        rows.append((f"**{heading}**", "", "", ""))
        rows += [
            plan_setting(name)
            for name, option in OPTIONS.items()
            if option.usage and option.heading == heading
        ]
    for key in OUTPUT_KEYS:  # the last heading is theirs
        option = options_of("run")[f"--{key}"]
        rows.append((f"{option_usage(option)}, `{key}`", "", "run, up", option_meaning(option)))
    rows.append(("**Only in pytest**", "", "", ""))
    rows += [plugin_setting(name) for name in PYTEST_OPTIONS if name not in OPTIONS]
    yield table(("flag, key", "pytest option, setting, mark", "commands", "meaning, default, scope"), rows)


def plan_setting(name: str) -> tuple[str, str, str, str]:
    option = OPTIONS[name]
    flag = option.flags[-1]
    keys = [STORE, option.key] if name == "target" else [option.key]
    in_pytest = [option_name(name), ini_name(name)] if name in PYTEST_OPTIONS else []
    # A command that reads the project's settings also has the flag that turns them off.
    readers = [
        command for command in cli.main.commands if {flag, "--no-config"} <= options_of(command).keys()
    ]
    of_run = options_of("run")[flag]
    meaning = option_meaning(of_run)
    if (in_tests := getattr(Settings().plan, name)) != option.default:
        meaning += f" In pytest: {shown(in_tests)}."
    return (
        f"{option_usage(of_run)}, {names(keys)}",
        names([*in_pytest, f"{name}="]),
        ", ".join(readers),
        f"{meaning} Scope: {option.scope.name.lower()}.",
    )


def plugin_setting(name: str) -> tuple[str, str, str, str]:
    option = PYTEST_OPTIONS[name]
    has_key = option.key in KEYS and option.key not in OUTPUT_KEYS
    usage = option_name(name) if option.is_switch else f"{option_name(name)} {option.metavar}"
    return f"`{option.key}`" if has_key else "", names([usage, ini_name(name)]), "", prose(pytest_help(name))


def options_of(command: str) -> dict[str, click.Option]:
    """Returns a command's options by their flags."""
    params = cli.main.commands[command].params
    return {flag: param for param in params if isinstance(param, click.Option) for flag in param.opts}


def scopes() -> Iterator[str]:
    yield table(("scope", "a setting of this scope"), ((scope.name.lower(), scope.value) for scope in Scope))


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
    """Returns the response to GET /metrics of a simulated leader that has served a write and a read."""
    async with simulated_cluster(flags=["--metrics=extensive"]) as cluster:
        client = cluster.client(cluster.leader)
        await client.put(b"key", b"value")
        await client.get(b"key")
        host, port = cluster.endpoints[cluster.leader].split(":")
        reader, writer = await asyncio.open_connection(host, int(port))
        writer.write(f"GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
        response = await reader.read()
        writer.close()
        return response.decode()


def python_names(documented: Iterable[str]) -> Iterator[str]:
    """Yields a table of these dotted names, each with its first sentence and a link to its source."""
    rows = []
    for dotted in documented:
        found = inspect.unwrap(resolve_name(dotted))
        module = inspect.getmodule(found)
        [source] = TOP.glob(f"*/{module.__name__.replace('.', '/')}.py")
        # Python makes up a `__doc__` for some classes, and its releases make up different ones.
        definition = ast.parse(source.read_text(encoding="utf-8"))
        if found is not module:
            definition = [node for node in definition.body if getattr(node, "name", "") == found.__name__][-1]
        sentence = re.split(r"(?<=\.)\s|\n\n", ast.get_docstring(definition) or "")[0]
        package, _, name = dotted.rpartition(".")
        link = f"[`{name}`](../../../{source.relative_to(TOP).as_posix()})"
        rows.append((link, f"`{package}`", prose(sentence)))
    yield table(("name", "import from", "what it is"), rows)


SECTIONS: dict[str, list[Callable[[], Iterator[str]]]] = {
    "reference/cli.md": [commands],
    "reference/settings.md": [settings, scopes],
    "reference/pytest.md": [fixtures, marks],
    "reference/workloads.md": [workloads],
    "node/ctl-commands.md": [client_commands],
    "node/metrics.md": [metrics],
}


def with_links(text: str, page: str) -> str:
    """Returns a text for this page with a link in place of each page that it names by its title."""
    paths = {
        path.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# "): path.relative_to(TOP / "docs")
        for path in (TOP / "docs").rglob("*.md")
    }
    top = "../" * page.count("/")
    return NAMED_PAGE.sub(lambda named: f"[{named[1]}]({top}{paths[named[1]].as_posix()})", text)


def current(page: str, text: str) -> str:
    """Returns the text of a page below docs with its sections written anew. Exits if one has no place."""
    sections = {section.__name__: section() for section in SECTIONS.get(page, ())}
    if documented := DOCUMENTED.findall(text):
        sections["python_names"] = python_names(documented)
    for name, paragraphs in sections.items():
        before, begin, rest = text.partition(f"<!-- Generated: {name} -->")
        _, end, after = rest.partition("<!-- End -->")
        if not end:
            sys.exit(f"docs/{page} needs a section with <!-- Generated: {name} --> <!-- End -->")
        body = with_links("\n\n".join(paragraphs), page)
        text = f"{before}{begin}\n\n{body}\n\n{end}{after}"
    return text


def main(arguments: Sequence[str], docs: Path = TOP / "docs") -> str | None:
    """Returns the message to exit with, if `--check` finds a page that is not current."""
    stale = []
    for path in sorted(docs.rglob("*.md")):
        page, old = path.relative_to(docs).as_posix(), path.read_text(encoding="utf-8")
        if (new := current(page, old)) == old:
            continue
        if "--check" in arguments:
            stale.append(f"docs/{page} is not current: python scripts/document_reference.py")
        else:
            path.write_text(new, encoding="utf-8")
    return "\n".join(stale) or None


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
