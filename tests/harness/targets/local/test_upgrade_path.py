"""From which release a target is upgraded, and what a hunt does with that."""

from types import SimpleNamespace

import pytest
from gauntlet.harness.engine.planning import prepare
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.planning.allowed_during_upgrade import suits_an_upgrade
from gauntlet.harness.hunt import upgrades
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.target_spec import NEWEST, TargetSpec
from gauntlet.harness.targets.local import previous_release as upgrade_path
from gauntlet.harness.targets.local.member_programs import programs_of
from gauntlet.harness.targets.local.previous_release import age_order, previous_release, version_of
from gauntlet.harness.targets.target_from_options import target_options
from gauntlet.harness.tools.cache import ToolError


@pytest.fixture
def machine(monkeypatch):
    """`installed` releases are there, and `obtainable` ones can be built."""
    machine = SimpleNamespace(installed=[], obtainable=[])

    def find_etcd(release, _say):
        if release not in (*machine.installed, *machine.obtainable):
            raise ToolError(f"etcd {release} is nowhere")

    monkeypatch.setattr(upgrade_path, "find_etcd", find_etcd)
    monkeypatch.setattr(
        upgrade_path, "known_programs", lambda: [SimpleNamespace(version=name) for name in machine.installed]
    )
    return machine


def checkout_of(version, folder):
    (folder / "api/version").mkdir(parents=True)
    source = f'var (\n\tMinClusterVersion = "3.0.0"\n\tVersion           = "{version}"\n)\n'
    (folder / "api/version/version.go").write_text(source)
    return str(folder)


def test_a_checkout_comes_after_the_release_whose_version_it_has(tmp_path):
    checkout = checkout_of("3.7.4", tmp_path)
    assert version_of(checkout) == "3.7.4"
    assert age_order("3.7.4") < age_order(checkout) < age_order("3.7.5")


@pytest.mark.parametrize(
    ("installed", "obtainable", "release"),
    [
        ([], ["3.6.17", NEWEST["3.6"]], NEWEST["3.6"]),
        (["3.6.17"], [NEWEST["3.6"]], "3.6.17"),
        (["3.6.8"], ["3.6.17"], "3.6.17"),
    ],
)
def test_the_previous_release_is_a_recent_one_that_can_be_had(installed, obtainable, release, machine):
    machine.installed, machine.obtainable = installed, obtainable
    assert previous_release(TargetSpec.parse("etcd:3.7.4"), print) == release


def test_the_main_branch_is_upgraded_to_from_the_last_release(machine, tmp_path):
    machine.installed = ["3.6.17", "3.7.4"]
    target = TargetSpec.parse(f"etcd:{checkout_of('3.8.0-alpha.0', tmp_path)}")
    assert previous_release(target, print) == "3.7.4"


@pytest.mark.parametrize(
    ("target", "why"), [("etcd:3.7.4", "is nowhere"), ("etcd:3.4.23", "knows no release of etcd 3.3")]
)
def test_a_hunt_says_that_it_cannot_have_the_release_and_goes_on(target, why, machine):
    said = []
    assert upgrades.release_to_begin_on({"target": target}, 600, said.append) == ""
    [line] = said
    assert line.startswith("hunting without upgrades: ")
    assert why in line


@pytest.mark.parametrize(
    ("given", "seconds", "release"),
    [
        ({}, 600, "3.6.17"),
        ({"workload": "kv"}, 600, "3.6.17"),
        ({}, 10, ""),
        ({"faults": "kill"}, 600, ""),
        ({"flags": ("--max-learners=2",)}, 600, ""),
        ({"workload": "membership"}, 600, ""),
        ({"target": "reference"}, 600, ""),
        ({"target": "proxy:etcd:3.7.4"}, 600, ""),
    ],
)
def test_a_hunt_has_upgrades_unless_the_user_has_decided_otherwise(given, seconds, release, machine):
    machine.installed = ["3.6.17"]
    assert upgrades.release_to_begin_on({"target": "etcd:3.7.4", **given}, seconds, print) == release


def test_the_runs_of_a_hunt_begin_on_the_release_and_some_go_back():
    target = "simulated:etcd:3.7.4"
    plans = [upgrades.with_an_upgrade(seed, target, {}, "3.6.17", []) for seed in range(12)]
    for plan in plans:
        assert plan.spec.programs == [*["3.6.17"] * plan.nodes, "3.7.4"]
        assert plan.spec.features.virtual_time
        others = [kind for kind in parse_faults(plan.faults) if kind.name() not in ("upgrade", "downgrade")]
        assert plan.faults.startswith("upgrade")
        assert all(map(suits_an_upgrade, others))
    assert {"downgrade" in plan.faults for plan in plans} == {True, False}


def test_the_coverage_of_an_upgrade_is_that_of_the_later_etcd():
    plan = Plan("simulated:etcd:3.6.17,3.7.4", nodes=1, coverage=True)
    prepare._check_instrumentation(plan)
    old, new = programs_of(plan.spec, target_options(plan))
    assert (old._build.coverage, new._build.coverage) == (False, True)
