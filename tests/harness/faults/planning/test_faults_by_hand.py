"""--plan FILE: phases that somebody writes by hand."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from gauntlet.harness.faults import FaultSpecError
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.targets import NETWORK, PEER_NETWORK, PROCESS

MEMBERS = ["m1", "m2", "m3"]
ALL = [NETWORK, PEER_NETWORK, PROCESS]
PAGE = Path(__file__).parents[4] / "docs" / "reference" / "faults.md"


def test_the_plan_of_the_page(tmp_path: Path) -> None:
    [example] = re.findall(r"```toml\n(.*?)```", PAGE.read_text(), re.DOTALL)
    file = tmp_path / "plan.toml"
    file.write_text(example)
    plan = read_plan(file, MEMBERS, "1", ALL)
    assert [phase.quiet for phase in plan.phases] == [2.0, 1.0, 1.0]
    isolate, latency, recovery = plan.faults
    assert (isolate.fault.name(), isolate.start, isolate.end) == ("isolate", 0.0, 3.0)
    assert isolate.params == {"members": ["leader"]}
    assert (latency.start, latency.end, latency.params["latency_ms"]) == (0.5, 4.5, 100)
    assert latency.params["members"]
    assert (recovery.params["by"], recovery.params["compact"]) == ("pause", "newest")
    assert read_plan(file, MEMBERS, "1", ALL) == plan


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("phase = 1", "write [[phase]], with two brackets"),
        ("[[phase", "plan.toml: "),
        ("", "there is no [[phase]] in it"),
        ("[[phase]]\nquite = 1", "unknown word 'quite': did you mean quiet?"),
        ("[[phase]]\nquiet = -1", "quiet is -1, not a number of seconds"),
        ("[[phase]]\n[[phase.fault]]\nseconds = 1", "a fault has no name"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kil'", "did you mean kill?"),
        ("[[phase]]\n[[phase.fault]]\nname = 'all'", "all is not one fault"),
        ("[[phase]]\n[[phase.fault]]\nname = 'power'", "power needs a target that supports power faults"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kill'\nmember = 'm1'", "did you mean members?"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kill'\nmembers = ['m4']", "['m4'], not some of ['m1', 'm2',"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kill'\nmembers = 'm1'", "members of kill is 'm1', not like ["),
        ("[[phase]]", "there is no [[phase.fault]] in it"),
        ("[[phase]]\n[[phase.fault]]\nname = 'cut'\nmembers = ['m1']", "members of cut is ['m1'], not like"),
        ("[[phase]]\n[[phase.fault]]\nname = 'ring'\ncircle = ['m1', 'm2', 'm9']", "not some of"),
        ("[[phase]]\n[[phase.fault]]\nname = 'client-mute'\nlost = 'request'", "one of answers, requests"),
        ("[[phase]]\n[[phase.fault]]\nname = 'latency'\nlatency_ms = -5", "is -5, not a number above 0"),
        ("[[phase]]\n[[phase.fault]]\nname = 'latency'\nlatency_ms = true", "is True, not like"),
        ("[[phase]]\n[[phase.fault]]\nname = 'latency'\nlatency_ms = 0.5", "is 0.5, not a whole number"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kill'\nmembers = [['m1'], ['m2']]", "not like"),
        ("[[phase]]\n[[phase.fault]]\nname = 'kill'\nmembers = ['leader', 'm1', 'm2', 'm3']", "at most 3"),
        ("[[phase]]\n[[phase.fault]]\nname = 'bandwidth'\npercent = 500", "is 500, not at most 100"),
    ],
)
def test_what_is_wrong_is_said_in_a_line(tmp_path: Path, text: str, words: str) -> None:
    file = tmp_path / "plan.toml"
    file.write_text(text)
    with pytest.raises(FaultSpecError) as caught:
        read_plan(file, MEMBERS, "1", ALL)
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(FaultSpecError, match="cannot read"):
        read_plan(tmp_path / "none", MEMBERS, "1", ALL)


def test_a_bridge_is_on_neither_side(tmp_path: Path) -> None:
    file, five = tmp_path / "plan.toml", [*MEMBERS, "m4", "m5"]
    file.write_text(
        "[[phase]]\n[[phase.fault]]\nname = 'bridge'\nbridge = 'm1'\nsides = [['m1', 'm2'], ['m4', 'm5']]"
    )
    with pytest.raises(FaultSpecError, match="bridge would have m1 in two places"):
        read_plan(file, five, "1", ALL)
