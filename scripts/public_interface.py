"""Prints what a checkout offers to programs, as JSON: names, signatures, flags, fixtures and routes.

    python scripts/public_interface.py CHECKOUT      # with that checkout's packages first on PYTHONPATH

The code is imported, because aliases and commands exist only at run time. `record_node_files.py` records
the flags of the node.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import re
import sys
import tomllib
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from random import Random
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

# Their `__all__` only passes names between internal modules.
INTERNAL = ("gauntlet.reference", "gauntlet.api.wire", "gauntlet.ctl", "gauntlet.harness.cli")
# Shown in module docstrings or the text of a guide, or needed to call an exported function.
ALSO_PUBLIC = {
    "gauntlet.checkers.records": "Run load",
    "gauntlet.checkers.etcd.records": "read decode decode_call decode_answer encode_call encode_answer",
    "gauntlet.harness.plan": "Plan PlanError",
    "gauntlet.harness.records.rundir": "RunDirectory",
    "gauntlet.harness.run": "RunFailed RunResult run record conclude",
    "gauntlet.harness.testing": "ClusterUnderTest Settings SharedCluster UnmetNeedWarning run_once",
    "gauntlet.harness.transport.tls": "Tls",
    "gauntlet.workloads.workload": "Place",
}
PAGES = ("/health", "/livez", "/readyz", "/metrics", "/version", "/debug/vars")


def python_names(checkout: Path) -> Iterator[str]:
    """As `module:name`: every `__all__`, and what the manual and the examples document or import."""
    for path in (*checkout.glob("*/gauntlet/**/*.py"), *checkout.glob("*/porcupine/**/*.py")):
        module = ".".join(path.relative_to(checkout).with_suffix("").parts[1:]).removesuffix(".__init__")
        if "\n__all__ = " in path.read_text() and not module.startswith(INTERNAL):
            yield from (f"{module}:{name}" for name in import_module(module).__all__)
        for name in ALSO_PUBLIC.get(module, "").split():
            if hasattr(import_module(module), name):
                yield f"{module}:{name}"
    patterns = ("README.md", "*/README.md", "docs/**/*.md", "examples/**/*.py")
    text = "\n".join(path.read_text() for pattern in patterns for path in checkout.glob(pattern))
    for module, names in re.findall(r"^from ((?:gauntlet|porcupine)[\w.]*) import ([\w, ]+)", text, re.M):
        yield from (f"{module}:{name.split()[0]}" for name in names.split(","))
    for dotted in re.findall(r"^::: (\S+)", text, re.M):
        if inspect.ismodule(found := resolve_name(dotted)):
            own = (name for name, each in vars(found).items() if getattr(each, "__module__", "") == dotted)
            yield from (f"{dotted}:{name}" for name in own if not name.startswith("_"))
        else:
            yield ":".join(dotted.rsplit(".", 1))


def signatures(name: str) -> dict[str, str]:
    """Of `module:name` and, for a class, of its public members. Empty if it does not exist."""
    module, _, attribute = name.partition(":")
    try:
        found = getattr(__import__(module, fromlist=[attribute]), attribute)
    except ImportError, AttributeError:
        return {}
    members: set[str] = set()
    generated = hasattr(found, "DESCRIPTOR")  # protobuf adds attributes as they are used
    for base in filter(_ours, found.__mro__) if inspect.isclass(found) and not generated else ():
        members.update(vars(base), inspect.get_annotations(base))
        init = inspect.unwrap(vars(base).get("__init__", object))
        if inspect.isfunction(init) and Path(init.__code__.co_filename).is_file():
            members.update(re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(init)))
    public = (each for each in members if not each.startswith("_"))
    return {name: signature(found)} | {
        f"{name}.{each}": signature(getattr(found, each, None)) for each in public
    }


def _ours(value: object) -> bool:
    return str(getattr(value, "__module__", "")).startswith(("gauntlet", "porcupine"))


def signature(value: Any) -> str:
    """Such as `(a, b=..., *, c=...)`. Empty for data, and for a class that Python itself constructs."""
    if inspect.isclass(value):
        if not (_ours(value.__init__) or hasattr(value, "_fields")):
            return ""
    elif not (callable(value) and inspect.isroutine(value) and _ours(value)):
        return ""
    parameters = [
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else ...)
        for each in inspect.signature(value).parameters.values()
    ]
    text = str(inspect.Signature(parameters)).replace("Ellipsis", "...")
    return f"async {text}" if inspect.iscoroutinefunction(value) else text


def commands(checkout: Path) -> Iterator[str]:
    yield from tomllib.loads((checkout / "pyproject.toml").read_text())["project"]["scripts"]
    cli = import_module("gauntlet.harness.cli")
    main = import_module("typer.main").get_command(cli.app) if hasattr(cli, "app") else cli.main
    yield from _flags("gauntlet", main)
    for action in resolve_name("porcupine.__main__:parser")()._actions:
        yield from (f"python -m porcupine {flag}" for flag in action.option_strings)
    if (checkout / "tools").is_dir():
        yield from _flags("gauntlet ctl", resolve_name("gauntlet.ctl.usage:described")())
        for name, flags in resolve_name("gauntlet.proxy.flags:COMMANDS").items():
            yield from (f"gauntlet-etcd {name} --{flag}" for flag in flags)


def _flags(path: str, command: Any) -> Iterator[str]:
    yield path
    for parameter in command.params:
        yield from (f"{path} {flag}" for flag in parameter.opts + parameter.secondary_opts if flag[0] == "-")
    context = command.context_class(command)
    for name in command.list_commands(context) if hasattr(command, "list_commands") else ():
        yield from _flags(f"{path} {name}", command.get_command(context, name))


def choices() -> Iterator[str]:
    """The names that --faults and --workload take."""
    faults = import_module("gauntlet.harness.faults")
    names = [*getattr(faults, "FAULTS", ()), *getattr(faults, "known_faults", dict)()]
    groups = import_module(faults.parse_faults.__module__).GROUPS
    yield from (f"--faults {name}" for name in (*names, *groups))
    registry = import_module("gauntlet.workloads.registry")
    workloads = getattr(registry, "WORKLOADS", None) or (*registry.workloads(), registry.MIXED)
    yield from (f"--workload {name}" for name in workloads)


def pytest_names() -> list[str]:
    plugin = import_module("gauntlet.harness.pytest_plugin")
    fixtures = (name for name, each in vars(plugin).items() if type(each) is type(plugin.gauntlet_run))
    found = [f"pytest fixture {name}" for name in fixtures if not name.startswith("_")]
    recorder = SimpleNamespace(
        addoption=lambda name, **_: found.append(f"pytest {name}"),
        addini=lambda name, *_, **__: found.append(f"pytest setting {name}"),
        addinivalue_line=lambda _, line: found.append(f"pytest mark {line.partition('(')[0]}"),
    )
    recorder.getgroup = lambda *_: recorder
    plugin.pytest_addoption(recorder)
    plugin.pytest_configure(recorder)
    return found


def routes(checkout: Path) -> Iterator[str]:
    for path, rpc in resolve_name("gauntlet.reference.server.gateway.paths:PATHS").items():
        yield f"node POST {path} {rpc}"
    yield from asyncio.run(_served_pages())
    for parts, methods in resolve_name("gauntlet.harness.toxiproxy.api:Api")(Random(0))._routes:
        yield from (f"toxiproxy {method} /{'/'.join(parts)}" for method in methods)
    if (checkout / "tools").is_dir():
        yield from (f"ui POST /api/{name}" for name in resolve_name("gauntlet.ui.server:CALLS"))


async def _served_pages() -> list[str]:
    def served(endpoint: str, path: str) -> bool:
        with closing(HTTPConnection(endpoint, timeout=30)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.status != 404

    targets = import_module("gauntlet.harness.targets")
    with TemporaryDirectory() as folder:
        options = targets.TargetOptions(directory=Path(folder), nodes=1, toxiproxy="embedded")
        async with targets.create_target("reference", options) as target:
            return [f"node GET {path}" for path in PAGES if served(target.direct_endpoints["m1"], path)]


def other_names(checkout: Path) -> list[str]:
    """Everything but the Python API."""
    return sorted({*commands(checkout), *choices(), *pytest_names(), *routes(checkout)})


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    top = Path(sys.argv[1])
    python = {key: value for name in python_names(top) for key, value in signatures(name).items()}
    print(json.dumps({"python": python, "other": other_names(top)}, indent=0, sort_keys=True))
