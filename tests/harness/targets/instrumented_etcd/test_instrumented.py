"""What needs no build: refusals, coverage of a patch, and replays of our own node."""

import json
import shlex
import subprocess
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from gauntlet.harness.cli.commands.simulate import simulate
from gauntlet.harness.cli.root import call
from gauntlet.harness.hunt.draw import drawn, with_seed
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.instrumented_etcd import go_stdlib_overlay
from gauntlet.harness.targets.instrumented_etcd.build import Build, Go
from gauntlet.harness.targets.instrumented_etcd.changed_code import NO_PROOF, Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile
from gauntlet.harness.tools.cache import ToolError


@pytest.mark.integration
@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("simulate --target simulated:etcd:3.7.4", "needs Go 1.27, not go1.26.8"),
        ("hunt --target simulated:etcd:3.7.4", "needs Go 1.27"),
        ("run --target simulated:etcd:3.4.23", "needs 3.5 or later"),
        ("run --target simulated:3.7.4", "simulated:etcd:3.7.4"),
        ("run --target simulated:etcd:.", "has no server/go.mod"),
        ("run --target simulated:etcd:3.5,3.7,3.7", "cannot be in one cluster"),
        ("run --target etcd:3.7 --lock-delays 0.3", "a share from 1% to 100%"),
        ("run --lock-delays 30%", "needs a release or a checkout"),
        ("hunt --target etcd:3.6,3.7,3.7 --coverage", "measures one etcd"),
        ("hunt --target simulated:etcd:3.7 --since main", "needs a git checkout"),
        ("simulate --target reference", "cannot be simulated"),
        ("simulate --seed 1 --dump-at 3", "needs --target simulated:etcd"),
    ],
)
def test_refusals_leave_nothing_behind(command, words, tmp_path, monkeypatch, capsys):
    go = tmp_path / "go"
    go.write_text("#!/bin/sh\necho go version go1.26.8 linux/amd64\n")
    go.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("GAUNTLET_CACHE", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    assert call(command.split()) == 3
    assert words in capsys.readouterr().err
    assert not (tmp_path / "gauntlet-runs").exists()


GO = """#!/bin/sh
case "$1 $2" in
"env GOTOOLCHAIN") echo {setting} ;;
"env GOROOT") echo /nowhere ;;
*) if [ -e go.mod ]; then cat go.mod
   elif [ "$GOTOOLCHAIN" = go1.27.0+auto ]; then echo go version go1.27.0 linux/amd64
   else echo go version {installed} linux/amd64; fi ;;
esac
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("installed", "setting", "of_the_module", "selected"),
    [
        ("go1.27.5", "auto", "", "go1.27.5"),
        ("go1.28rc1", "local", "", "go1.28rc1"),
        ("go1.28.0", "path", "", "go1.28.0"),
        ("go1.100.2", "local", "", "go1.100.2"),
        ("devel go1.29-0a1b2c Mon", "local", "", "go1.29-0a1b2c"),
        ("go1.28rc1", "auto", "", "go1.27.0"),
        ("go1.26.8", "auto", "", "go1.27.0"),
        ("go1.27.5", "auto", "go1.28.1", "go1.28.1"),
    ],
)
def test_a_newer_go_is_tried_unless_a_tested_one_will_do(
    installed, setting, of_the_module, selected, tmp_path, monkeypatch
):
    (program := tmp_path / "bin/go").parent.mkdir()
    program.write_text(GO.format(installed=installed, setting=setting))
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(program.parent), prepend=":")
    monkeypatch.setattr(go_stdlib_overlay, "TESTED_GO", "1.27")
    if of_the_module:
        (tmp_path / "go.mod").write_text(f"go version {of_the_module} linux/amd64")
    go = Go(tmp_path, "etcd")
    go.select(tmp_path)
    assert go.version == selected


@pytest.mark.parametrize(("version", "is_untested"), [("go1.27.5", False), ("go1.99rc1", True)])
def test_a_build_says_that_its_go_is_untested_before_it_can_fail(version, is_untested, tmp_path, monkeypatch):
    go, said = Mock(version=version, side_effect=ToolError("it does not compile")), []
    monkeypatch.setattr(Build, "module", lambda _: nullcontext((go, [])))
    monkeypatch.setenv("GAUNTLET_CACHE", str(tmp_path))
    with pytest.raises(ToolError, match="does not compile"):
        Build("3.7.4").binary(said.append)
    assert any(f"trying {version}, which is untested" in line for line in said) == is_untested


def test_the_command_of_a_hunted_run_gives_its_plan():
    plans = [
        drawn(seed, "simulated:etcd:3.7.4", {"strict": True}, [["--pre-vote=false"]], True)
        for seed in range(20)
    ]
    assert {plan.delays_locks for plan in plans} == {True, False}
    for plan in plans:
        given = simulate.make_context("simulate", shlex.split(plan.command())[2:]).params
        assert with_seed(Plan.from_json(given), plan.seed) == plan


def test_a_replay_that_diverges_says_where(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert (
        call(["simulate", "--seed", "1", "-w", "kv", "--faults", "none", "--duration", "6", "--nodes", "1"])
        == 0
    )
    [run] = tmp_path.glob("gauntlet-runs/*")
    assert call(["replay", str(run)]) == 0
    plan = run / "plan.json"
    plan.write_text(json.dumps({**json.loads(plan.read_text()), "until": 5.0}))
    assert call(["replay", str(run)]) == 2
    said = capsys.readouterr().out
    begin, _, end, *_ = said.splitlines()[-1].removeprefix("DIVERGED: between ").split()
    assert 3 < float(begin) < float(end)
    assert "history.jsonl, line " in said


@pytest.mark.integration
def test_lines_of_a_patch_that_no_run_reached(tmp_path):
    def profile(*counts):
        blocks = zip(("1.10,3.7 2", "3.7,6.3 1", "7.2,7.7 1", "7.7,7.14 1"), counts, strict=True)
        return Profile.parse(
            "mode: set\n" + "".join(f"go.etcd.io/etcd/server/v3/a.go:{at} {n}\n" for at, n in blocks)
        )

    (source := tmp_path / "server/a.go").parent.mkdir()
    source.write_text("func f() {\n\told()\n}\n")
    for command in ("init", "add .", "-c user.name=t -c user.email=t@example.com commit -m old"):
        subprocess.run(["git", *command.split()], cwd=tmp_path, check=True, capture_output=True)
    source.write_text("func f() {\n\told()\n\tif a {\n\t\t// why\n\t\tnew()\n\t}\n\tif b { c() }\n}\n")
    for name in ("untracked.go", "a_test.go"):
        source.with_name(name).write_text("const a = 1\n")
    patch = Patch.since(tmp_path, "HEAD")
    assert [*patch.report(profile(1, 0, 1, 0))] == [
        "1 of 3 changed lines with statements reached",
        "not reached: server/a.go:5: new()",
        "not reached: server/a.go:7: if b { c() }",
        "not measured: server/untracked.go has no statement in the server's binary",
        NO_PROOF,
    ]
    merged = Profile.parse(str(profile(1, 0, 1, 1).merged(profile(1, 9, 0, 0))))
    assert next(patch.report(merged)).startswith("3 of 3")
    elsewhere = Profile.parse("mode: set\ngo.etcd.io/etcd/server/v3/a.go:1.10,2.7 1 1\n")
    uncounted = "not measured: Go's coverage counts none of the changed lines of server/a.go"
    assert uncounted in patch.report(elsewhere)
    with pytest.raises(ToolError, match="--since nowhere"):
        Patch.since(tmp_path, "nowhere")


@pytest.fixture
def checkout(tmp_path):
    """A checkout of etcd, beside a folder with a copy of its Raft library."""
    for folder in ("etcd/server", "etcd/api", "raft"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "go.mod").write_text("module m\n")
        (tmp_path / folder / "code.go").write_text("package m\n")
    return tmp_path / "etcd"


@pytest.mark.parametrize(
    ("directive", "is_used"),
    [
        ("replace go.etcd.io/raft/v3 => ../../raft", True),
        ('replace (\n\ta => ../api\n\tgo.etcd.io/raft/v3 v3.7.0 => "{raft}" // a patch\n)', True),
        ("// replace go.etcd.io/raft/v3 => ../../raft", False),
        ("replace go.etcd.io/raft/v3 => example.com/raft/v3 v3.7.1", False),
    ],
)
def test_a_change_in_a_folder_that_replaces_a_module_needs_a_new_build(directive, is_used, checkout):
    raft = checkout.parent / "raft"
    (checkout / "server/go.mod").write_text(f"module m\n\n{directive.format(raft=raft)}\n")
    before = Build(str(checkout))._key()
    (raft / "code.go").write_text("package patched\n")
    assert (Build(str(checkout))._key() != before) is is_used


@pytest.mark.parametrize(
    ("work", "of_the_server", "ignored"),
    [
        ("use (\n\t.\n\t./api\n\t./server\n)", "", ""),
        ("use (\n\t./server\n\t../raft\n)", "", "../raft"),
        ("use ../raft", "replace raft => ../../raft", ""),
        ("replace raft => example.com/raft v1.0.0", "", "raft => example.com/raft v1.0.0"),
    ],
)
def test_a_go_work_that_would_change_the_build_is_reported(
    work, of_the_server, ignored, checkout, monkeypatch
):
    (checkout / "go.work").write_text(f"go 1.27\n\n{work}\n")
    (checkout / "server/go.mod").write_text(f"module m\n\n{of_the_server}\n")
    monkeypatch.setenv("GAUNTLET_CACHE", str(checkout.parent / "cache"))
    monkeypatch.setattr(Build, "_compile", Mock(side_effect=ToolError("no Go")))
    said = []
    with pytest.raises(ToolError, match="no Go"):
        Build(str(checkout)).binary(said.append)
    assert [f"does not use {ignored};" in line for line in said] == ([True] if ignored else [])
