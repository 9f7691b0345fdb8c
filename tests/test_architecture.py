"""The import arrows of docs/project/architecture.md, and the rule that PURE code does no I/O."""

from __future__ import annotations

import ast
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import cache
from graphlib import TopologicalSorter
from importlib import import_module
from pathlib import Path

import pytest

TOP = Path(__file__).resolve().parent.parent
ROOTS = ["api", "reference", "harness", "workloads", "checkers", "simulation", "tools"]
WORLD = {"asyncio", "socket", "time", "random", "os", "threading", "subprocess", "select", "ssl"}

# Packages (or modules) that may import nothing of the world.
PURE = [
    "porcupine",
    "gauntlet.checkers",
    "gauntlet.api.wire.allowance",
    "gauntlet.api.wire.body",
    "gauntlet.api.wire.calls",
    "gauntlet.api.wire.client_connection",
    "gauntlet.api.wire.connection",
    "gauntlet.api.wire.deadlines",
    "gauntlet.api.wire.frames",
    "gauntlet.api.wire.grpc",
    "gauntlet.api.wire.hpack_cache",
    "gauntlet.api.wire.hpack_decoder",
    "gauntlet.api.wire.http1_content",
    "gauntlet.api.wire.http2_exchange",
    "gauntlet.api.wire.http_types",
    "gauntlet.api.wire.limits",
    "gauntlet.api.wire.origin",
    "gauntlet.api.wire.sender",
    "gauntlet.api.wire.status",
    "gauntlet.api.wire.stream",
    "gauntlet.api.wire.turns",
    "gauntlet.api.wire.types",
    "gauntlet.reference.raft",
    "gauntlet.reference.mvcc",
    "gauntlet.reference.formats",
    "gauntlet.reference.node",
    "gauntlet.reference.driver",
    "gauntlet.reference.proposals",
    "gauntlet.reference.leadership",
    "gauntlet.reference.lease_expirer",
    "gauntlet.reference.reads",
    "gauntlet.reference.request",
    "gauntlet.reference.quota",
    "gauntlet.reference.apply",
    "gauntlet.reference.apply_auth",
    "gauntlet.reference.auth",
    "gauntlet.reference.reconfigure",
    "gauntlet.reference.lease",
    "gauntlet.reference.cluster",
    "gauntlet.reference.membership",
    "gauntlet.reference.alarm",
    "gauntlet.reference.backend",
    "gauntlet.reference.bucket",
    "gauntlet.reference.ports",
    "gauntlet.reference.peer_messages",
    "gauntlet.reference.services",
    "gauntlet.reference.v2.layout",
    "gauntlet.reference.v2.tree",
]

# The one door of a PURE package: which module may import what of the world, and why.
DOORS = {
    "porcupine.kernel": {"os"},  # PORCUPINE_KERNEL chooses the search kernel
    "porcupine.progress": {"threading", "time"},  # only command lines use it
    "porcupine.__main__": {"time"},  # a command line, which lends the checker its clock
}

# What a member takes from its host (server/host.py) and not from Python, and the modules that may have it.
OF_THE_HOST = {
    *("time", "datetime", "threading", "queue", "concurrent", "multiprocessing", "subprocess", "signal"),
    *("random", "secrets", "uuid", "os", "fcntl", "shutil", "tempfile", "pathlib.Path", "socket", "select"),
}
SERVER = "gauntlet.reference.server"
BESIDE_THE_HOST: dict[str, set[str]] = {
    "gauntlet.reference.failpoints": {"os", "random", "socket", "threading", "time"},  # never simulated
    # The host of a process.
    f"{SERVER}.system": {"fcntl", "os", "queue", "random", "socket", "threading", "time"},
    # Types of what is given, and dates out of seconds.
    f"{SERVER}.host": {"random", "socket"},
    f"{SERVER}.listeners": {"socket"},
    f"{SERVER}.passwords": {"random"},
    f"{SERVER}.peers.endpoints": {"datetime"},
    "gauntlet.reference.v2.encode": {"datetime"},
    # A process: its flags, environment, signals, memory and numbers.
    f"{SERVER}.main": {"os", "signal"},
    f"{SERVER}.life": {"signal"},
    f"{SERVER}.announce": {"os"},
    f"{SERVER}.config_yaml": {"pathlib.Path"},
    f"{SERVER}.default_host": {"fcntl", "pathlib.Path", "socket"},
    f"{SERVER}.upkeep": {"os"},
    f"{SERVER}.metrics.process": {"os"},
    # What people read. A simulated member is given a stream to log to, and meets no file or pipe.
    f"{SERVER}.log": {"datetime", "time"},
    f"{SERVER}.log_files": {"datetime", "os", "pathlib.Path", "select", "threading", "time"},
    # TLS and keys, and how a member finds the others through DNS or another cluster.
    f"{SERVER}.tls": {"os", "pathlib.Path", "socket"},
    f"{SERVER}.front": {"os"},
    f"{SERVER}.certificates": {"datetime", "os", "pathlib.Path"},
    f"{SERVER}.signed_tokens": {"pathlib.Path"},
    f"{SERVER}.srv": {"pathlib.Path"},
    f"{SERVER}.discovery_tunnel": {"pathlib.Path", "tempfile"},
    # Offline tools: processes of their own.
    "gauntlet.reference.utl.backup": {"pathlib.Path", "secrets", "time"},
    "gauntlet.reference.utl.v2_store": {"datetime"},
    "gauntlet.reference.utl.file": {"fcntl", "os", "pathlib.Path", "time"},
    "gauntlet.reference.utl.commands": {"os", "pathlib.Path", "time"},
    "gauntlet.reference.utl.dump_database": {"pathlib.Path"},
    "gauntlet.reference.utl.dump_log": {"pathlib.Path"},
    "gauntlet.reference.utl.log_reader": {"pathlib.Path"},
    "gauntlet.reference.utl.restore": {"pathlib.Path", "time"},
    "gauntlet.reference.utl.salvage": {"pathlib.Path"},
    "gauntlet.reference.utl.source": {"pathlib.Path", "tempfile"},
    # Sockets that listen, and the clock of a server to which none is given.
    "gauntlet.api.wire.listening": {"os", "socket"},
    "gauntlet.api.wire.either": {"socket"},
    "gauntlet.api.wire.server": {"os", "socket", "time"},
    "gauntlet.api.wire.http1_response": {"time"},
}
MAY_ASK_THE_TIME = {f"{SERVER}.log_files", f"{SERVER}.certificates"}

# Who may import whom among our own packages; everything not listed is forbidden.
ALLOWED: dict[str, tuple[str, ...]] = {
    "porcupine": ("porcupine",),
    "gauntlet.checkers": ("gauntlet.checkers", "porcupine"),
    "gauntlet.api": ("gauntlet.api",),
    "gauntlet.workloads": ("gauntlet.workloads", "gauntlet.checkers", "porcupine", "gauntlet.api"),
    "gauntlet.harness": (
        "gauntlet.harness",
        "gauntlet.workloads",
        "gauntlet.checkers",
        "porcupine",
        "gauntlet.api",
    ),
    # The simulator runs the node under the harness, which finds it by name and never imports it.
    "gauntlet.simulation": (
        "gauntlet.simulation",
        "gauntlet.harness",
        "gauntlet.reference",
        "gauntlet.api",
    ),
    # Programs that talk to any etcd. The commands find them by name, and nothing imports them.
    "gauntlet.ctl": ("gauntlet.ctl", "gauntlet.api"),
    # The gateway and the gRPC proxy. As commands of gauntlet-etcd they share its flags, log, TLS and DNS.
    "gauntlet.proxy": (
        "gauntlet.proxy",
        "gauntlet.api",
        *(f"{SERVER}.{name}" for name in ("flags", "settings", "log", "tls", "certificates", "srv")),
    ),
    # The web page.
    "gauntlet.ui": ("gauntlet.ui", "gauntlet.api"),
    # The node.
    "gauntlet.reference.formats": (
        "gauntlet.reference.formats",
        "gauntlet.reference.raft.types",
        "gauntlet.api",
    ),
    "gauntlet.reference.raft": ("gauntlet.reference.raft",),
    "gauntlet.reference.services": ("gauntlet.reference", "gauntlet.api"),
    "gauntlet.reference.server": ("gauntlet.reference", "gauntlet.api"),
    "gauntlet.reference": ("gauntlet.reference", "gauntlet.api"),
}

# Inside the node, the lower floors never look up.
FORBIDDEN: dict[str, tuple[str, ...]] = {
    "gauntlet.reference.mvcc": (
        "gauntlet.reference.node",
        "gauntlet.reference.apply",
        "gauntlet.reference.services",
        "gauntlet.reference.server",
    ),
    "gauntlet.reference.apply": (
        "gauntlet.reference.node",
        "gauntlet.reference.services",
        "gauntlet.reference.server",
    ),
    "gauntlet.reference.node": ("gauntlet.reference.services", "gauntlet.reference.server"),
    "gauntlet.reference.services": ("gauntlet.reference.server", "gauntlet.api.wire.server", "grpc"),
    "gauntlet.checkers": ("grpc",),
}


def modules() -> Iterator[tuple[str, Path]]:
    for root in ROOTS:
        for path in sorted((TOP / root).rglob("*.py")):
            relative = path.relative_to(TOP / root).with_suffix("")
            parts = [part for part in relative.parts if part != "__init__"]
            if parts and parts[0] in ("gauntlet", "porcupine"):
                yield ".".join(parts), path


MODULES = list(modules())


def syntax(path: Path) -> ast.Module:
    """Not cached: every later collection of garbage would go through all the trees."""
    return ast.parse(path.read_text(encoding="utf-8"))


def statements(node: ast.AST) -> Iterator[ast.AST]:
    """Like `ast.walk`, but leaves out expressions, which are most of a tree."""
    yield node
    for field in ("body", "orelse", "finalbody", "handlers", "cases"):
        for child in getattr(node, field, ()):
            yield from statements(child)


@cache
def imports(name: str, path: Path) -> frozenset[str]:
    package = name.split(".") if path.name == "__init__.py" else name.split(".")[:-1]
    found: set[str] = set()
    for node in statements(syntax(path)):
        if isinstance(node, ast.Import):
            found.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = node.module or ""
            if node.level:
                base = ".".join(package[: len(package) - node.level + 1] + ([base] if base else []))
            found.update(f"{base}.{alias.name}" for alias in node.names)
            found.add(base)
    return frozenset(found)


def within(name: str, package: str) -> bool:
    return name == package or name.startswith(package + ".")


def longest(name: str, table: dict[str, tuple[str, ...]]) -> str:
    return max((key for key in table if within(name, key)), key=len, default="no root")


def test_there_is_something_to_check() -> None:
    names = {name for name, _ in MODULES}
    assert len(names) > 30
    assert {"gauntlet.reference.node", "porcupine.search", "gauntlet.harness.run"} <= names


def test_import_arrows() -> None:
    wrong = []
    for name, path in MODULES:
        allowed = ALLOWED.get(longest(name, ALLOWED), ())
        forbidden = [bad for key, bads in FORBIDDEN.items() if within(name, key) for bad in bads]
        for found in sorted(imports(name, path) - {"gauntlet"}):
            ours = within(found, "gauntlet") or within(found, "porcupine")
            if (ours and not any(within(found, each) for each in allowed)) or any(
                within(found, bad) for bad in forbidden
            ):
                wrong.append(f"{name} must not import {found}")
    assert not wrong


def imports_within(package):
    """Deferred and typing imports count. Names are relative to the package."""
    ours = {name: path for name, path in MODULES if name.startswith(f"gauntlet.{package}.")}
    found = {}
    for name, path in ours.items():
        every = imports(name, path)
        # `from package import module` imports the module, and takes nothing from the package.
        leaves = every - {each.rpartition(".")[0] for each in every}
        used = {each if each in ours else each.rpartition(".")[0] for each in leaves}
        found[name.split(".", 2)[2]] = {each.split(".", 2)[2] for each in used & ours.keys() - {name}}
    return found


@pytest.mark.parametrize("package", ["harness", "checkers"])
def test_a_package_has_the_layers_of_the_manual(package):
    text = (TOP / "docs" / "project" / "architecture.md").read_text(encoding="utf-8")
    rows = re.findall(r"(?m)^\| (`.*?) \|", text.partition(f"## The {package}")[2].partition("\n#")[0])
    depth = {name: number for number, row in enumerate(rows) for name in re.findall(r"`(.+?)`", row)}
    assert package != "harness" or not [name for name in depth if "." in name], "a folder is in one layer"
    wrong = []
    for name, used in imports_within(package).items():
        own = longest(name, depth)
        assert own in depth, f"{name} is in no layer"
        others = {longest(each, depth) for each in used} - {own}
        wrong += [f"{name} must not import {each}" for each in others if depth[each] <= depth[own]]
    assert not wrong


def imports_between_parts():
    """For each folder of the harness, which of its modules and subfolders import which others."""
    graphs = defaultdict(lambda: defaultdict(set))
    for name, used in imports_within("harness").items():
        for other in used:
            own, theirs = [*name.split("."), "__init__"], [*other.split("."), "__init__"]
            depth = next(number for number, part in enumerate(own) if part != theirs[number])
            graphs[".".join(own[:depth])][own[depth]].add(theirs[depth])
    return graphs


def test_no_folders_of_the_harness_form_a_cycle():
    graphs = imports_between_parts()
    assert {"", "cli", "conformance", "targets.external.examination"} <= graphs.keys()
    for graph in graphs.values():
        TopologicalSorter(graph).prepare()  # raises CycleError, with the names


@pytest.mark.parametrize("package", ["engine", "faults", "targets"])
def test_a_package_has_the_layers_of_its_docstring(package):
    folder = TOP / "harness/gauntlet/harness" / package
    layers = ast.get_docstring(syntax(folder / "__init__.py")).partition("\nLayers, ")[2]
    rows = ["__init__", *re.findall(r"(?m)^- ([\w, ]+): ", layers)]
    depth = {name: number for number, row in enumerate(rows) for name in row.split(", ")}
    parts = {path.relative_to(folder).parts[0].removesuffix(".py") for path in folder.rglob("*.py")}
    assert depth.keys() == parts
    assert not [
        f"{name} must not import {other}"
        for name, used in imports_between_parts()[package].items()
        for other in used
        if depth[other] <= depth[name]
    ]


def test_the_harness_has_no_import_cycle():
    order = list(TopologicalSorter(imports_within("harness")).static_order())
    assert order.index("settings.target_spec") < order.index("plan") < order.index("run")


def harness_lines(pattern, outside):
    """The lines of the harness that match, outside these folders."""
    found, search = [], re.compile(pattern).search
    for name, path in MODULES:
        if within(name, "gauntlet.harness") and not any(
            within(name, f"gauntlet.harness.{folder}") for folder in outside
        ):
            lines = path.read_text().splitlines()
            found += [f"{name}: {line.strip()}" for line in lines if search(line)]
    return found


def test_few_lines_ask_for_the_kind_of_a_target():
    """The others ask for a feature, a fact or a capability, which a user's own target has too."""
    asks = (
        r"\bKind\.(REFERENCE|SIMULATED|ETCD|COMMAND|DOCKER|ENDPOINTS)"
        r"|(?<!targets)\.foreign\b|isinstance\(\w+, \w+(Cluster|Target|Member)\)"
        r"|(spec|TargetSpec\.parse\(.*\))\.(kind|simulated|simulated_etcd|external|local|proxy|own_class|takes_flags)\b"
    )
    found = harness_lines(asks, outside=("targets", "settings"))
    assert len(found) <= 30, "\n".join(found)


def test_the_engine_asks_for_the_kind_of_run_in_one_place_and_knows_no_fault_by_its_class():
    found = harness_lines(
        r"plan\.(scripted|episodes)\b|issubclass\(", outside=("engine.planning.nemesis_choice",)
    )
    assert not [line for line in found if line.startswith("gauntlet.harness.engine.")]


def test_one_place_provides_clusters():
    assert not harness_lines(r"\b(TargetOptions|create_target)\(", outside=("targets",))


def test_the_root_of_the_harness_has_only_entry_points_and_public_modules():
    assert {path.stem for path in (TOP / "harness/gauntlet/harness").glob("*.py")} == {
        *("__init__", "__main__", "pytest_plugin"),
        *("client", "errors", "judge", "plan", "run", "rundir", "testing"),
    }


def test_a_moved_module_keeps_its_earlier_name():
    for earlier, present in import_module("gauntlet.harness")._MOVED.items():
        assert import_module(earlier) is import_module(present)


def test_only_entry_points_import_the_adapters_for_earlier_releases():
    compat = "gauntlet.checkers.compat"
    users = {name for name, path in MODULES if any(within(found, compat) for found in imports(name, path))}
    assert {name for name in users if not within(name, compat)} == {
        *("gauntlet.checkers.history", "gauntlet.checkers.registry", "gauntlet.checkers.certificates"),
        "gauntlet.harness.analysis.saved_histories",
    }


def test_only_the_environment_reads_faults_and_flags():
    """A rule passes the faults on only for the words of a finding."""
    root = TOP / "checkers/gauntlet/checkers"
    for path in (*root.glob("*/*.py"), TOP / "harness/gauntlet/harness/analysis/liveness.py"):
        if path.parent.name not in ("environment", "compat"):
            assert not re.search(
                r"run\.(flags|limit)\b| in (\w+\.)?(run\.)faults\b|\*run\.faults", path.read_text()
            ), path


def test_no_rule_names_the_circumstances_of_a_known_bug():
    root = TOP / "checkers/gauntlet/checkers"
    bugs = "".join(map(Path.read_text, root.glob("known_bugs/*.py")))
    circumstances = set(re.findall(r"return Code\.(\w+)", bugs))
    assert len(circumstances) > 20
    for path in root.glob("*/*.py"):
        if path.parent.name not in ("known_bugs", "compat"):
            assert not set(re.findall(r"\.(\w+)", path.read_text())) & {*circumstances, "variant"}, path


def test_only_one_module_takes_a_target_apart():
    parses = re.compile(
        r"""(startswith|removeprefix|partition|split)\(\(?"(etcd|docker|command|endpoints|proxy):"""
        r"""|\btarget\.(startswith|r?partition|split)\("""
        r"""|\b(target|spec) (==|!=|in|not in) \(?("sim|"ref|SIM)"""
    )
    ours = [(name, path) for name, path in MODULES if within(name, "gauntlet.harness")]
    assert not [name for name, path in ours if parses.search(path.read_text()) and path.stem != "target_spec"]


def test_pure_code_touches_nothing_of_the_world() -> None:
    wrong = []
    for name, path in MODULES:
        if any(within(name, pure) for pure in PURE):
            roots = {found.split(".")[0] for found in imports(name, path)} - DOORS.get(name, set())
            wrong += [f"{name} is PURE and must not import {found}" for found in sorted(roots & WORLD)]
    assert not wrong


def test_pure_code_imports_only_the_pure_part_of_the_wire() -> None:
    impure = {name for name, _ in MODULES if name.startswith("gauntlet.api.wire.")} - set(PURE)
    assert "gauntlet.api.wire.server" in impure
    for name, path in MODULES:
        if any(within(name, pure) for pure in PURE):
            assert not imports(name, path) & impure, name


def test_a_member_has_the_world_from_its_host() -> None:
    """Else a simulated member would do something else each time, or wait for what never comes."""
    clocks, threads = ("now", "utcnow", "today"), ("run_in_executor", "to_thread")
    suspect = re.compile(rf"\.\s*({'|'.join(clocks + threads)})\b")
    reached = {}
    for name, path in MODULES:
        if within(name, "gauntlet.reference") or within(name, "gauntlet.api.wire"):
            found = imports(name, path)
            if things := {thing for thing in OF_THE_HOST if any(within(each, thing) for each in found)}:
                reached[name] = things
            if not suspect.search(path.read_text(encoding="utf-8")):
                continue
            for node in ast.walk(syntax(path)):
                if isinstance(node, ast.Attribute):
                    if node.attr in clocks and name not in MAY_ASK_THE_TIME:
                        assert ast.unparse(node.value) != "datetime", name
                    if name != f"{SERVER}.system":
                        assert node.attr not in threads, name
    assert reached == BESIDE_THE_HOST, "see server/host.py"


def test_what_happens_where() -> None:
    """The table for readers who know etcd names methods that are there."""
    text = (TOP / "docs" / "node" / "design.md").read_text(encoding="utf-8")
    named = re.findall(r"`([\w/]+\.py)`: `(\w+)\.(\w+)`", text)
    assert len(named) > 10
    for path, owner, method in named:
        tree = syntax(TOP / "reference" / "gauntlet" / "reference" / path)
        (found,) = [node for node in tree.body if isinstance(node, ast.ClassDef) and node.name == owner]
        assert method in {node.name for node in found.body if isinstance(node, ast.FunctionDef)}, path


def test_the_namespace_has_no_init() -> None:
    assert not [root for root in ROOTS if (TOP / root / "gauntlet" / "__init__.py").exists()]
