"""Commands of a user's own, as faults of a cluster that the harness only knows by its addresses."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from gauntlet.harness.faults import Command, FaultContext, FaultSpecError
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.targets import TargetError, TargetOptions, create_target
from gauntlet.harness.targets.base import Member

PLAN = "[[phase]]\nquiet = 0\n[[phase.fault]]\nname = 'mine'\nseconds = 0.1\n"

pytestmark = pytest.mark.usefixtures("notes")


@pytest.fixture
def commanded(run: Any, lines: Any, carried_out: Any, tmp_path: Path) -> Any:
    """Carries commands out on one member, whose process is PID, and gives the record of the fault."""

    def carry_out(**commands: str) -> dict[str, Any]:
        async def main() -> None:
            async with create_target(
                "reference", TargetOptions(tmp_path / "own", nodes=1, proxied=False)
            ) as own:
                member, file = own.members["m1"], tmp_path / "plan.toml"
                told = "".join(f"{name} = '{line}'\n" for name, line in commands.items())
                file.write_text(PLAN + told.replace("PID", str(member.pid)))
                options = TargetOptions(tmp_path / "foreign", toxiproxy="embedded")
                async with create_target(f"endpoints:{member.direct}", options) as target:
                    await carried_out(read_plan(file, ["m1"], "1", target.capabilities), target, lines)

        run(main())
        record: dict[str, Any] = lines.lines[0]
        return record

    return carry_out


@pytest.mark.integration
def test_a_member_that_stops_serving_proves_the_effect(commanded: Any) -> None:
    record = commanded(do="kill -STOP PID", undo="kill -CONT PID")
    assert (record["name"], record["words"]) == ("mine", "mine on m1")
    assert record["evidence"]["took_effect"]
    assert record["served_ns"] >= record["end_ns"]
    assert record["paused"] == ["m1"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("proves", "took_effect"), [("test -e FILE", True), ("true", False), ("false", False)]
)
def test_a_proof_has_to_fail_before(commanded: Any, tmp_path: Path, proves: str, took_effect: bool) -> None:
    file = f"{tmp_path}/{{member}}-{{host}}"
    record = commanded(
        do=f"touch {file}", undo=f"mv {file} {file}.undone", proves=proves.replace("FILE", file)
    )
    assert record["evidence"]["took_effect"] == took_effect
    assert [each.name for each in tmp_path.glob("m1-*")] == ["m1-127.0.0.1.undone"]


@pytest.mark.integration
def test_a_command_gets_the_listed_name_and_needs_no_undo(
    commanded: Any, tmp_path: Path, notes: Path
) -> None:
    record = commanded(do=f"touch {tmp_path}/pod-{{name}}", proves=f"test -e {tmp_path}/pod-{{name}}")
    assert record["evidence"]["took_effect"]
    assert [path.name for path in tmp_path.glob("pod-*")] == ["pod-m1"]
    assert not notes.exists()


@pytest.mark.integration
def test_a_name_that_is_unknown_is_refused_before_any_command(run: Any, tmp_path: Path) -> None:
    said: list[str] = []
    target = create_target("endpoints:127.0.0.1:1", TargetOptions(tmp_path, say=said.append))
    target.members = {"m1": Member("m1", "", "127.0.0.1:1", None)}
    params = {"members": ["m1"], "do": f"touch {tmp_path}/done", "undo": "echo {name} '{name}'", "proves": ""}
    with pytest.raises(Refused, match="m1 is not the address of one listed member"):
        run(Command("f1", params, FaultContext(target)).start())
    assert not (tmp_path / "done").exists()
    assert ["`undo` of command has a {name}" in line for line in said] == [True]


@pytest.mark.integration
def test_a_command_that_fails_is_undone_and_ends_the_schedule(commanded: Any, tmp_path: Path) -> None:
    with pytest.raises(TargetError, match="`do` of mine ended with 7 for m1: no such host"):
        commanded(do="echo no such host; exit 7", undo=f"touch {tmp_path}/undone")
    assert (tmp_path / "undone").exists()


@pytest.mark.integration
def test_a_proof_that_cannot_run_is_an_error(commanded: Any) -> None:
    with pytest.raises(TargetError, match="`proves` of mine ended with 127"):
        commanded(do="true", undo="true", proves="no-such-command")


@pytest.mark.integration
def test_every_member_gets_its_undo_and_one_that_is_gone_does_not_stand_still(
    run: Any, tmp_path: Path
) -> None:
    target = create_target("endpoints:127.0.0.1:1,127.0.0.1:2", TargetOptions(tmp_path))
    target.members = {f"m{port}": Member(f"m{port}", "", f"127.0.0.1:{port}", None) for port in (1, 2)}
    undo = f"test {{member}} = m2 && touch {tmp_path}/undone"
    params = {"members": ["m1", "m2"], "do": "true", "undo": undo, "proves": ""}
    fault = Command("f1", params, FaultContext(target))
    run(fault.start())
    assert fault.paused == []
    with pytest.raises(TargetError, match="`undo` of command ended with 1 for m1"):
        run(fault.heal())
    assert (tmp_path / "undone").exists()


@pytest.mark.parametrize(
    ("target", "told", "words"),
    [
        ("endpoints:a:1", "undo = 'true'", "mine needs the command do"),
        ("simulated", "do = 'true'\nundo = 'true'", "mine needs an external cluster"),
    ],
)
def test_what_cannot_be_done_is_refused_before(tmp_path: Path, target: str, told: str, words: str) -> None:
    (tmp_path / "plan.toml").write_text(PLAN + told)
    with pytest.raises(FaultSpecError, match=words):
        read_plan(
            tmp_path / "plan.toml", ["m1"], "1", create_target(target, TargetOptions(tmp_path)).capabilities
        )
