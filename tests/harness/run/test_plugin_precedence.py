"""Marks against options. The inner tests look at their settings and start nothing."""

from __future__ import annotations

import gauntlet.harness.testing  # noqa: F401  # pytester would unload it after every test
import pytest
from support import ONLY_OUR_PLUGIN

pytest_plugins = ["pytester"]

OVERRIDE = "--gauntlet-override-marks"
OURS, THEIRS = "endpoints:ours.invalid:1", "endpoints:theirs.invalid:1"
GRANTS = f"target='{OURS}', disposable=True, credentials='ours.toml'"
SECTION = "gauntlet settings that did not apply"


def summary(pytester: pytest.Pytester, mark: str, options: str, holds: str) -> str:
    pytester.makepyfile(
        f"""
        import pytest
        from gauntlet.harness.pytest_plugin import _settings

        @pytest.mark.gauntlet({mark})
        def test_it(request):
            plan = _settings(request).plan
            assert {holds}
        """
    )
    result = pytester.runpytest_inprocess(*ONLY_OUR_PLUGIN, "-p", "no:cacheprovider", *options.split())
    result.assert_outcomes(passed=1)
    return result.stdout.str().partition(SECTION)[2]


@pytest.mark.integration
@pytest.mark.parametrize("workers", [0, 1])
def test_an_overridden_option_is_reported(pytester: pytest.Pytester, workers: int) -> None:
    options = f"--gauntlet-seed 0 --gauntlet-nodes 5 -p xdist -n {workers}"
    printed = summary(pytester, "seed=1, nodes=5", options, "plan.seed == 1")
    assert "::test_it: a mark overrides --gauntlet-seed" in printed
    assert "--gauntlet-nodes" not in printed


def test_only_the_command_line_overrides_marks(pytester: pytest.Pytester) -> None:
    options = f"{OVERRIDE} --gauntlet-seed 0 -o gauntlet_nodes=1"
    assert not summary(pytester, "seed=1, nodes=5", options, "(plan.seed, plan.nodes) == (0, 5)")


@pytest.mark.parametrize("options", ["", OVERRIDE, f"{OVERRIDE} --gauntlet-target {OURS}"])
def test_a_mark_grants_rights_on_its_target(pytester: pytest.Pytester, options: str) -> None:
    assert not summary(pytester, GRANTS, options, "plan.disposable and plan.credentials == 'ours.toml'")


@pytest.mark.parametrize(
    ("mark", "options"),
    [
        (GRANTS, f"{OVERRIDE} --gauntlet-target {THEIRS}"),
        ("disposable=True", f"{OVERRIDE} --gauntlet-target {THEIRS} -o gauntlet_target={OURS}"),
        (f"target='{THEIRS}'", f"--gauntlet-target {OURS} --gauntlet-disposable"),
        ("", f"--gauntlet-target {THEIRS} -o gauntlet_target={OURS} -o gauntlet_disposable=true"),
    ],
)
def test_rights_do_not_reach_another_target(pytester: pytest.Pytester, mark: str, options: str) -> None:
    holds = f"plan.target == '{THEIRS}' and plan.confined and not plan.credentials"
    assert "does not carry over" in summary(pytester, mark, options, holds)


def test_the_command_line_can_grant_them_again(pytester: pytest.Pytester) -> None:
    summary(
        pytester, GRANTS, f"{OVERRIDE} --gauntlet-target {THEIRS} --gauntlet-disposable", "plan.disposable"
    )
