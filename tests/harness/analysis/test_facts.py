"""Checks learn about the cluster from its saved facts, and the result says what those leave open."""

import ast
import html
import re
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.checkers.facts import DEFAULTS, UNLIMITED, Facts, MemberFacts
from gauntlet.checkers.run import Run
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.analysis.run_checks import find_check
from gauntlet.harness.analysis.unknown_settings_advice import advice_on_settings
from gauntlet.harness.cli.terminal.result import body
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.rundir import RunDirectoryError
from gauntlet.harness.records.schema import facts_of
from gauntlet.harness.settings.etcd_settings_parser import read_settings
from gauntlet.harness.settings.facts_for_checks import cluster_facts, member_facts, visibility_of
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.testing import Settings, run_once
from gauntlet.workloads import Workload, step
from gauntlet.workloads.client import put
from support.needs import need

TOP = Path(__file__).parents[3]
SMALL = {"seed": 1, "nodes": 1, "faults": "none", "duration": 1, "rate": 20, "clients": 2}


class ThreePuts(Workload):
    """Puts single keys, and several in one txn."""

    checks = ("etcd",)
    size = 3

    @step(1)
    async def write(self):
        for _ in range(3):
            await self.etcd.put(self.a_key(), self.fresh())
        await self.etcd.txn([], [put(f"{self.prefix}/{key}", self.fresh()) for key in range(self.size)])


class ManyPuts(ThreePuts):
    """Sends more operations than etcd takes by default."""

    size = 129


class LargeValues(Workload):
    """Fills a small quota. Most of its calls are reads, which a full store still serves."""

    checks = ("etcd",)

    @step(1)
    async def read_and_write(self):
        for _ in range(5):
            await self.etcd.range(self.a_key())
        await self.etcd.put(self.a_key(), self.fresh().ljust(10_000))


class ListsLeasedKeys(Workload):
    """Meets etcd#22209."""

    checks = ("etcd",)

    @step(1)
    async def write_and_list(self):
        lease, key = await self.etcd.grant(60), self.a_key()
        await self.etcd.put(key, self.fresh(), lease=lease)
        await self.etcd.range(key, keys_only=True)


def run(folder, target="simulated", workload=ThreePuts, **values):
    return run_once(Settings.of(SMALL | {"target": target, "workload": workload} | values), folder)


def script(folder, variables="", flags=""):
    path = folder / "store"
    path.write_text(f'#!/bin/sh\n{variables} exec {need("etcd")} "$@" {flags}\n')
    path.chmod(0o755)
    return f"etcd:{path}"


def assert_shown_everywhere(words, result):
    assert words in "\n".join(body(result, None))
    assert words in result.describe()
    assert words in html.unescape(result.report.read_text())


@pytest.mark.parametrize(
    ("target", "flags", "operations", "election_ms"),
    [
        ("etcd:3.7.4", [], (128, 128), 1000),
        ("etcd:3.7.4", ["--max-txn-ops=many"], (0, UNLIMITED), 1000),
        ("etcd:./script", [], (128, UNLIMITED), 1000),
        ("etcd:./script", ["--max-txn-ops=128"], (128, 128), 1000),
        ("docker:image", ["--election-timeout=500"], (128, UNLIMITED), 500),
        ("docker:image", ["--config-file=/etc/etcd.yml"], (0, UNLIMITED), None),
        ("command:store {flags}", [], (0, UNLIMITED), 1000),
        ("command:store {port}", [], (0, UNLIMITED), None),
        ("endpoints:127.0.0.1:1", [], (0, UNLIMITED), None),
        ("my_targets:Own", ["--max-txn-ops=5"], (5, 5), None),
    ],
)
def test_settings_are_hidden_one_at_a_time(target, flags, operations, election_ms):
    visibility = visibility_of(TargetSpec.parse(target), scripted="script" in target)
    facts = Facts({"m1": member_facts(read_settings(flags), visibility, tls=False)})
    assert (facts.bounds("max_txn_ops"), facts.election_ms) == (operations, election_ms)


@pytest.mark.parametrize(
    ("target", "identified", "unidentified"),
    [
        ("reference", [], ()),
        ("simulated", [], ()),
        ("etcd:reference,./store", [], ("3.6.1",)),
        ("docker:image", ["3.6.1", "3.7.4"], ()),
        ("docker:image", [], ("3.6.1", "3.7.4")),
    ],
)
def test_our_node_is_never_suspected_of_being_etcd(target, identified, unidentified):
    facts = cluster_facts(TargetSpec.parse(target), {"m1": "3.7.4", "m2": "3.6.1"}, identified)
    assert facts.unidentified_versions == unidentified


@pytest.mark.parametrize(
    ("stored", "operations"),
    [
        ({}, (0, UNLIMITED)),
        ({"member_flags": [], "env": ["TZ=UTC", "ETCD_VERIFY=all"]}, (128, 128)),
        ({"member_flags": [], "env": ["m2:ETCD_MAX_TXN_OPS=5"]}, (5, 128)),
        ({"member_flags": ["--max-txn-ops=200", "--max-txn-ops=5"]}, (5, 200)),
        ({"member_flags": [], "target": "etcd:./store", "etcd_versions": []}, (128, 128)),
        ({"member_flags": [], "target": "etcd:./script", "etcd_versions": ["3.7.4"]}, (128, UNLIMITED)),
        ({"member_flags": [], "target": "command:etcd {flags}"}, (0, UNLIMITED)),
    ],
)
def test_runs_of_releases_get_facts(stored, operations):
    assert earlier_releases.facts(stored).bounds("max_txn_ops") == operations


def test_a_run_saves_the_settings_of_each_member(tmp_path):
    env = ["TZ=UTC", "ETCD_VERIFY=all", "ETCD_ROOT_PASSWORD=80417362", "m2:ETCD_MAX_TXN_OPS=2"]
    result = run(tmp_path, nodes=2, env=env)
    result.check()
    assert not result.record.weakened
    assert "80417362" not in result.directory.plan_file.read_text()
    checked = read_run(result.directory)
    visible = replace(DEFAULTS, token_seconds=300, max_learners=1, strict_reconfig_check=True)
    assert checked.facts.members == {"m1": visible, "m2": replace(visible, max_txn_ops=2)}
    assert "--max-txn-ops=2" in checked.flags
    assert checked.limit("max-txn-ops", 128) == (2, 128)
    assert replace(checked, flags=["--max-txn-ops=7"]).limit("max-txn-ops", 128) == (7, 128)


def test_only_the_saved_facts_decide(tmp_path):
    directory = run(tmp_path, flags=["--max-txn-ops=2"]).directory
    directory.update_plan(flags=[], member_flags=[])
    assert judge(directory)["verdict"] == "valid"
    directory.update_plan(facts={"members": {"m1": {}}}, env=["ETCD_MAX_TXN_OPS=2"])
    results = judge(directory)
    assert (results["verdict"], results["hints"]) == ("invalid", [])

    directory.update_plan(facts={"members": {}})
    results = judge(directory)
    assert results["verdict"] == "valid"
    assert [rule["setting"] for rule in results["weakened"] if rule["mattered"]] == ["max-txn-ops"]
    for rule in results["weakened"]:
        check, guarantee = rule["guarantee"].split(".")
        assert guarantee in find_check(check).guarantees

    directory.update_plan(facts={"members": 3})
    with pytest.raises(RunDirectoryError, match="is damaged"):
        judge(directory)


def test_epochs_have_the_facts(tmp_path):
    result = run(tmp_path, workload="register", duration=2, epoch=1, env=["ETCD_MAX_TXN_OPS=99"])
    assert [facts_of(epoch).bounds("max_txn_ops") for epoch in result.directory.epochs()] == [(99, 99)] * 2


@pytest.mark.integration
def test_a_script_may_raise_a_limit(tmp_path):
    result = run(tmp_path, script(tmp_path, "ETCD_MAX_TXN_OPS=1024"), ManyPuts, rate=4)
    result.check()
    assert (result.record.hints, sum(rule.mattered for rule in result.record.weakened)) == ([], 1)
    assert_shown_everywhere("--max-txn-ops", result)


def nightly(*values):
    return pytest.param(*values, marks=pytest.mark.nightly)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("hidden", "values"),
    [
        ("--max-txn-ops=2", {}),
        nightly("ETCD_MAX_TXN_OPS=2", {}),
        nightly("--max-request-bytes=1000", {"workload": "sizes", "duration": 4}),
        nightly(
            "--quota-backend-bytes=100000",
            {"workload": LargeValues, "duration": 3},
        ),
        nightly("ETCD_AUTO_COMPACTION_RETENTION=1s", {"workload": "watch", "duration": 7, "rate": 150}),
    ],
)
def test_a_hidden_setting_is_a_finding_until_it_is_declared_as_advised(tmp_path, hidden, values):
    name = hidden.partition("=")[0]
    if hidden.startswith("--"):
        target, advice, declared = script(tmp_path, flags=hidden), f"--flag={name}=", {"flags": [hidden]}
    else:
        target, advice, declared = script(tmp_path, hidden), f"--env {name}=", {"env": [hidden]}
    result = run(tmp_path, target, env=["TZ=UTC"], **values)
    assert result.verdict == "invalid"
    assert len(result.record.hints) == 1
    assert_shown_everywhere(advice, result)
    run(tmp_path, target, **declared, **values).check()


@pytest.mark.integration
@pytest.mark.parametrize("enabled", [False, nightly(True)])
def test_a_script_may_turn_the_gateway_off(tmp_path, enabled):
    target = script(tmp_path, f"ETCD_ENABLE_GRPC_GATEWAY={enabled}")
    result = run(tmp_path, target, "api", seed=7, rate=150, clients=8, duration=2)
    result.check()
    assert facts_of(result.directory).members["m1"].gateway is enabled
    assert any(operation.tags.get("gateway") for operation in read_run(result.directory).history) is enabled


@pytest.mark.integration
def test_a_finding_names_the_bug_of_the_reported_version(tmp_path):
    result = run(tmp_path, f"command:{need('etcd')} {{flags}}", ListsLeasedKeys)
    (version,) = facts_of(result.directory).unidentified_versions
    assert result.verdict == "invalid"
    assert_shown_everywhere("etcd#22209", result)
    assert_shown_everywhere(f"--bugs-of {version}", result)
    result.directory.update_plan(bugs_of=version)
    results = judge(result.directory)
    assert (results["verdict"], results["hints"]) == ("valid", [])


SETUP = {
    *("spec", "target", "foreign", "shared", "tls", "flags", "env", "member_flags", "etcd_versions"),
    *("configured_elsewhere", "election_ms", "others_write", "others_compact"),
}


def reads_of_the_setup(path):
    """Yields where a file takes the setup from a plan, from plan.json, or from the flags of a run."""
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Attribute(value=owner, attr=name, ctx=ast.Load()) if name in SETUP:
                source = ast.unparse(owner)
                if source.endswith("plan") or (name == "flags" and not source.endswith("facts")):
                    yield f"{source}.{name}"
            case (
                ast.Subscript(value=owner, slice=ast.Constant(name))
                | ast.Call(func=ast.Attribute(value=owner, attr="get"), args=[ast.Constant(name), *_])
            ) if name in SETUP and ast.unparse(owner).endswith(("stored", "plan", "plan()")):
                yield name


def test_checks_and_analysis_read_the_setup_only_through_the_facts():
    folders = (
        "checkers/gauntlet",
        "harness/gauntlet/harness/analysis",
        "harness/gauntlet/harness/known_bugs",
    )
    paths = [path for folder in folders for path in (TOP / folder).rglob("*.py")]
    paths = [path for path in paths if re.search("plan|stored|flags", path.read_text())]  # parsing is slow
    found = {(path.name, read) for path in paths for read in reads_of_the_setup(path)}
    # A run that is made by hand has only its flags.
    assert found == {("run.py", "self.flags"), ("run.py", "run.flags"), ("description.py", "run.flags")}


def test_a_lowered_limit_that_a_script_may_override_gets_a_hint():
    members, findings = {"m1": MemberFacts(max_request_bytes=32768)}, [{"code": "missing-error"}]
    [hint] = advice_on_settings(Facts(members, hidden_by="the script"), Run(), findings)
    assert "--flag=--max-request-bytes=N" in hint
    assert not advice_on_settings(Facts(members), Run(), findings)
