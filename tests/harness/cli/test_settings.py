"""The project's store at every entry point, and settings that could be ignored."""

import html
import json
import tomllib
from pathlib import Path

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.cli.commands import run as run_command
from gauntlet.harness.cli.settings import notes
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.plan import Plan, describe_target
from gauntlet.harness.settings.project import KEYS, target_from
from gauntlet.harness.settings.pyproject_table import read_config
from gauntlet.harness.transport.load_credentials import Credentials

GONE = "etcd:./gone/etcd"
PLAN = '[[phase]]\n[[phase.fault]]\nname = "pause"\nseconds = "500ms"\n'
QUICK = "--workload register --faults none --duration 2 --clients 2 --rate 50 --seed 1"


@pytest.fixture(autouse=True)
def _in_a_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def table(text):
    Path("pyproject.toml").write_text(f"[tool.gauntlet]\n{text}\n")


@pytest.fixture
def planned(monkeypatch):
    """The plan of `gauntlet run OPTIONS`, and what it says that it has ignored."""
    found = []
    monkeypatch.setattr(run_command, "execute", lambda plan, *_: found.append((plan, "\n".join(notes()))))

    def planned(options=""):
        assert call(["run", *options.split()]) == 0
        return found.pop()

    return planned


@pytest.mark.parametrize(
    ("settings", "options", "expected", "passed_over"),
    [
        ('plan = "f.toml"', "--faults none", {"phases": "", "faults": "none"}, "plan"),
        ('faults = "kill"', "--plan f.toml", {"phases": "f.toml", "faults": "all"}, "faults"),
        ('faults = "kill"\nplan = "f.toml"', "", {"phases": "f.toml"}, "faults"),
        ('epoch = "5s"', "--until 3", {"epoch": 0, "until": 3}, "epoch"),
        ('epoch = "5s"', "-- true", {"epoch": 0}, "epoch"),
        ("tls = true\nkeys = 2", "--target simulated", {"tls": False, "keys": 2}, "tls"),
        ("auth = true", "--target endpoints:a:1", {"auth": False}, "auth"),
        (
            'store = "endpoints:a:1"\ncredentials = "c"',
            "--target reference",
            {"credentials": ""},
            "credentials",
        ),
        ('store = "etcd:3.7.4"', "--mutant stale-reads", {"target": "reference"}, "store"),
        ('store = "etcd:3.7.4"\ntarget = "etcd:3.6"', "", {"target": "etcd:3.6"}, "store"),
        ("copies = 2", "", {"copies": 1}, "copies"),
        ("", "--target endpoints:a:1 --nodes 5", {}, "--nodes:"),
        ("", "--plan f.toml --left-out kill", {}, "--left-out:"),
    ],
)
def test_the_command_line_beats_the_file_and_says_so(planned, settings, options, expected, passed_over):
    table(settings)
    plan, said = planned(options)
    assert {name: getattr(plan, name) for name in expected} == expected
    assert said.startswith(f"ignored {passed_over}")
    assert "\n" not in said
    assert not ("--plan" in plan.command() and "--faults" in plan.command())


def test_a_file_that_contradicts_itself_is_an_error(capsys):
    table('target = "simulated"\ntls = true')
    assert call(["run", "--keys", "2"]) == 3
    assert "--tls is for members that are processes" in capsys.readouterr().err


def test_faults_replace_a_plan_in_python_too():
    assert Plan(phases="f.toml").changed({"faults": "none"}).phases == ""


@pytest.mark.parametrize(
    "line",
    [
        *("nodes = true", "nodes = 3.7", "rate = true", "duration = true", "seed = [1]", "tls = 2"),
        *('env = {A = "b"}', "flag = [1]", "target = 3.7", "store = true", "prefix = 2026-01-01"),
        *('prefix = ["a", "b"]', "fail-unseen = 3", "strict-tests = 3"),
    ],
)
def test_a_value_of_the_wrong_type_is_an_error_that_names_its_key(line, capsys):
    table(line)
    assert call(["run"]) == 3
    assert f"pyproject.toml: {line.split()[0]} takes " in capsys.readouterr().err


def test_values_as_on_the_command_line_still_work(planned):
    table('nodes = "5"\nkeys = 2.0\nrate = 7\nbugs-of = 3.7\nknown = "a,b"')
    plan, _ = planned()
    assert (plan.nodes, plan.keys, plan.rate, plan.bugs_of, plan.known) == (5, 2, 7, "3.7", ("a", "b"))


def test_units_in_the_project_file(planned):
    table('duration = "1m30s"\ntimeout = 2')
    plan, _ = planned()
    assert (plan.duration, plan.timeout) == (90, 2)


def test_paths_are_relative_to_their_file(planned, tmp_path, monkeypatch):
    for name in ("bin/etcd", "bin/stop", "keys/ca.pem", "sub/only-here.toml"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(name)
    Path("keys/login.toml").write_text('cacert = "ca.pem"')
    Path("f.toml").write_text('[[phase]]\n[[phase.fault]]\nname = "x"\ndo = "bin/stop a/b"\nundo = "true"')
    table('store = "etcd:bin/etcd"\nplan = "f.toml"\nflag = "--trusted-ca-file=./keys/ca.pem"')
    monkeypatch.chdir("sub")
    plan, _ = planned()
    assert (plan.target, plan.phases) == ("etcd:../bin/etcd", "../f.toml")
    assert plan.flags == ("--trusted-ca-file=../keys/ca.pem",)
    (fault,) = read_plan(Path(plan.phases), ["m1"], "1", ["commands"]).faults
    assert fault.params["do"] == "../bin/stop a/b"
    assert Credentials.read("../keys/login.toml", {}).tls.ca == b"keys/ca.pem"
    (tmp_path / "pyproject.toml").write_text('[tool.gauntlet]\nplan = "only-here.toml"')
    assert planned()[0].phases == "only-here.toml"  # as earlier releases read it
    for form in ("simulated:etcd:{}", "etcd:3.6,{}", "proxy:grpc@{}:reference", "command:{} {{port}}"):
        assert target_from(tmp_path, form.format("./bin/etcd")) == form.format("../bin/etcd")
    for same in ("docker:quay.io/coreos/etcd", "etcd:/usr/bin/etcd", "endpoints:http://a:1", "simulated"):
        assert target_from(tmp_path, same) == same


@pytest.mark.parametrize("text", ["a" + ".a" * 30_000 + " = 1", "a = " + "[" * 200 + "]" * 200], ids=len)
def test_every_toml_reader_has_the_same_limit(text):
    (path := Path("pyproject.toml")).write_text(text)
    for read in (read_config, lambda: Credentials.read(str(path)), lambda: read_plan(path, [], "", [])):
        with pytest.raises(HarnessError, match="100 levels"):
            read()


def test_a_plan_file_takes_times_with_units():
    (path := Path("f.toml")).write_text(PLAN)
    (fault,) = read_plan(path, ["m1", "m2", "m3"], "1", ["process"]).faults
    assert fault.end - fault.start == 0.5


@pytest.mark.integration
@pytest.mark.parametrize(
    "command", ["run", "up", "hunt", "simulate", "conformance --area health", "bench --load put"]
)
def test_no_command_passes_on_a_store_that_does_not_exist(command, capsys):
    table(f'store = "{GONE}"')
    assert call(command.split()) == 3
    assert "gone/etcd" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["run", "hunt", "simulate", "conformance", "bench"])
def test_a_misspelt_store_is_an_error_everywhere(command, capsys):
    table('stoer = "simulated"')
    assert call([command]) == 3
    assert "did you mean store?" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["run", "hunt", "simulate", "conformance", "bench", "init"])
def test_an_empty_store_is_not_the_default_one(command, capsys):
    table('store = ""')
    assert call([command]) == 3
    assert "store is empty" in capsys.readouterr().err


def test_the_keys_are_the_options_of_a_run():
    options = {param.opts[-1][2:] for param in run_command.run.params if param.expose_value}
    assert {*KEYS} == {*options, "store", "fail-unseen", "strict-tests"}


def test_a_folder_with_defaults_of_its_own_keeps_the_store(planned, monkeypatch):
    table('store = "etcd:./etcd"')
    Path("sub").mkdir()
    monkeypatch.chdir("sub")
    table("keys = 2")
    assert planned()[0].target == "etcd:../etcd"


def test_init_does_not_put_its_default_beside_a_target_of_the_project(capsys):
    (path := Path("pyproject.toml")).write_text(f'[tool.pytest.ini_options]\ngauntlet_target = "{GONE}"')
    assert call(["init", "--install-from", "."]) == 0
    assert "ignored gauntlet_target in pyproject.toml" in capsys.readouterr().out
    assert "store" not in path.read_text()


def test_a_store_that_cannot_be_simulated_is_not_replaced_by_the_node(capsys):
    table('store = "docker:mine"')
    assert call(["simulate"]) == 3
    assert "docker:mine, cannot be simulated" in capsys.readouterr().err


@pytest.mark.integration
@pytest.mark.parametrize(
    ("command", "target"),
    [
        ("conformance --area health --jobs 1", "reference (3.7.4)"),
        (f"simulate {QUICK} --mutant stale-reads", "Gauntlet's Python node (simulated), mutant stale-reads"),
        (
            f"simulate {QUICK.replace('--seed 1', '--seeds 1 --first 1')}",
            "Gauntlet's Python node (simulated)",
        ),
        (f"hunt {QUICK.replace('--seed', '--first')} --nodes 1 --for 1s --jobs 1", "Gauntlet's Python node"),
    ],
)
def test_a_result_names_its_target_and_the_setting_that_was_passed_over(command, target, capfd):
    table(f'target = "{GONE}"\ntimeout = 1')
    call(command.split())
    *lines, timeout, passed_over, _verdict = capfd.readouterr().out.splitlines()
    [named] = [line.split(None, 1)[1] for line in lines if line.startswith(("target", "tested"))]
    assert named.partition(" (a planted bug)")[0] == target
    assert timeout.startswith("ignored timeout in pyproject.toml")
    assert passed_over.startswith("ignored target in pyproject.toml: `store` in")
    assert all(target in html.unescape(page.read_text()) for page in Path().rglob("*.html"))


def test_a_run_says_that_it_passes_over_the_target_of_pytest(capsys):
    Path("chaos").mkdir()
    Path("chaos/pytest.ini").write_text(f"[pytest]\ngauntlet_target = {GONE}\n")
    table('store = "simulated"')
    assert call(["run", *QUICK.split(), "--mutant", "lost-apply", "--json"]) in (0, 1)
    result = json.loads(capsys.readouterr().out)
    assert result["tested"] == "simulated (3.7.4), mutant lost-apply"
    assert result["passed_over"][0].startswith("ignored gauntlet_target in chaos/pytest.ini")
    assert "--no-config" in result["command"]
    assert call(["runs"]) == 0
    assert "Gauntlet's Python node (simulated), mutant lost-apply" in capsys.readouterr().out
    assert "Python node (simulated), mutant lost-apply" in Path("gauntlet-runs/index.html").read_text()


def test_a_version_is_said_once():
    assert describe_target("etcd:3.7.4", ["3.7.4"] * 3) == "etcd:3.7.4"
    assert describe_target("etcd:3.7", ["3.7.4"]) == "etcd:3.7 (3.7.4)"
    assert describe_target("command:kine", [""]) == "command:kine"


@pytest.mark.parametrize(
    "before", ["", "[project]\r\nname = 'a'  # mine", "[tool.gauntlet]  # ours\nkeys = 2\n\n[tool.ruff]\n"]
)
def test_init_adds_the_store_and_keeps_the_rest_of_the_file(before):
    (path := Path("pyproject.toml")).write_bytes(before.encode())
    target = 'command:sh -c "x \\y {port}"'
    for _ in range(2):
        assert call(["init", "--target", target, "--install-from", "."]) == 0
    after = path.read_bytes().decode()
    assert [line for line in after.splitlines() if line in before.splitlines() and line] == [
        line for line in before.splitlines() if line
    ]
    assert tomllib.loads(after)["tool"]["gauntlet"].items() >= {"store": target, "strict-tests": True}.items()


@pytest.mark.parametrize(
    "before", ['[tool.gauntlet]\nstore = "etcd:3.6"\n', "[tool]\ngauntlet = {keys = 2}\n"]
)
def test_init_writes_nothing_where_it_cannot_name_the_store(before):
    (path := Path("pyproject.toml")).write_text(before)
    assert call(["init", "--target", "etcd:3.7.4"]) == 3
    assert (list(Path().iterdir()), path.read_text()) == ([path], before)
