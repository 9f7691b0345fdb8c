"""Proof that a run can fail: each mutant lacks one safeguard, and the node passes the plan that it fails.

`MUTANTS` break what holds the cluster together and need faults. Those of `one_rule.py` break one rule of a
service each, and the check of that rule has to find it, whatever the others say. So it is with those of
`one_member.py` and the checks that look at members.

test_saved_runs.py checks a saved run of each. The tier integration tries one rule of each check and some
mutants in simulated time, and one on real processes, for longer where the machine is too slow for a short run
to show anything. The tier nightly tries all of them in both ways, and the control. On real processes a
seed does not decide whether a mutant shows, so it gets TRIES runs, and the summary lists each but the first.
"""

from __future__ import annotations

import inspect
import json
import re
import runpy
import shutil
import stat
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from gauntlet.checkers.registry import CHECKERS
from gauntlet.harness import plan
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.testing import Settings, run_once
from gauntlet.reference import mutants
from support import tiers

HERE = Path(__file__).resolve().parent
EPOCHS = (1.5, 2.5, 4.0)  # seconds
# `auth` starts on a new cluster in each epoch, and needs some seconds to hand out rights and leases.
AUTH_TIMES = 3
LIMIT = 60 * 10**9  # ns of a run within which a mutant shows
TRIES = 3

# Each mutant with the faults that expose it, and for how many seconds.
MUTANTS = {
    "stale-reads": ("isolate", 8),
    "early-acknowledgement": ("kill", 8),
    "short-log-vote": ("stale-candidate", 24),
    "lost-apply": ("none", 4),
    "reused-revisions": ("kill", 8),
}

# Check -> its mutants, with the workload that shows them. The first of each is tried in the short form.
RULES = {
    "etcd": {"compares_ignored": "mixed", "write_lost": "mixed", "last_key_missing": "kv"},
    "by-values": {"write_lost": "register", "values_mixed_up": "append", "reads_of_the_past": "counter"},
    "watch": {"event_lost": "watch", "event_sent_twice": "watch", "progress_too_early": "watch"},
    "lease": {"lease_ends_early": "lease", "lease_leaves_keys": "lease", "lease_never_ends": "lease"},
    "lock": {"lock_without_waiting": "mixed", "lock_out_of_turn": "lock", "lock_without_key": "lock"},
    "election": {
        "elected_without_waiting": "election",
        "newest_candidate_leads": "election",
        "resign_does_nothing": "election",
    },
    "auth": {
        "inner_txn_unchecked": "auth",
        "reads_unchecked": "auth",
        "deletes_unchecked": "auth",
        "watches_unchecked": "auth",
        "leases_unchecked": "auth",
        "password_kept": "auth",
    },
    "cluster": {
        "hash_of_something_else": "register",
        "newcomers_left_out": "membership",
        "term_goes_back": "api",
    },
    "responses": {"writes_denied": "kv", "watch_dropped": "watch", "watch_turned_down": "watch"},
    "txn": {"write_lost": "append", "compares_ignored": "append", "values_mixed_up": "append"},
    "set": {"write_lost": "set", "last_key_missing": "set", "reads_of_the_past": "set"},
    "counter": {"write_lost": "counter", "compares_ignored": "counter", "reads_of_the_past": "counter"},
    "queue": {"sort_ignored": "queue", "compares_ignored": "queue", "write_lost": "queue"},
}
# Check -> its verdict, and its mutants with what it says of each. `stats` and `faults` accuse nobody: they
# refuse to let a run pass.
OF_MEMBERS = {
    "logs": (
        "invalid",
        {
            "handler_raises": "ZeroDivisionError",
            "callback_raises": "IndexError",
            "leads_without_election": "two leaders in a term",
        },
    ),
    "members": (
        "invalid",
        dict.fromkeys(("ends_without_a_word", "killed_by_a_signal", "cannot_start_again"), "died with"),
    ),
    "hashes": (
        "invalid",
        dict.fromkeys(("values_differ", "keys_differ", "deletes_differ"), "members differ"),
    ),
    "stats": ("unknown", dict.fromkeys(("too_busy", "times_out", "says_nothing"), "outside faults")),
    "faults": (
        "unknown",
        dict.fromkeys(
            ("hangs_at_restart", "unread_after_a_snapshot", "read_index_of_one_term"), "does not serve"
        ),
    ),
}
AT_RESTART = ("cannot_start_again", "hangs_at_restart")  # a default schedule need not restart a member
RACES = ("joined-read-index", "reused-read-index")  # which need a sharp phase; see test_races.py
# What only a loss of power shows, which no real cluster has.
DURABILITY = (
    "missing-sync",
    "unsynced-database",
    "unsynced-directory",
    "rename-before-sync",
    "state-before-entries",
)
# What the simulator's first finding must say. Locks and elections are built on the store, and show its bugs.
WRONG_DATA = r"(etcd|lock|election): [^;]*; broken: |hashes: members differ"
LOST_DATA = rf"CorruptDataError|{WRONG_DATA}"
REASONS = {
    **{name: rf"{check}: [^;]*; broken: " for check in RULES for name in RULES[check]},
    **{name: WRONG_DATA for check in ("etcd", "by-values", "txn", "set", "queue") for name in RULES[check]},
    **dict.fromkeys(("lost-apply", "reused-revisions"), WRONG_DATA),
    "short-log-vote": rf"voted for a candidate whose log is behind|{WRONG_DATA}",
    **dict.fromkeys(("early-acknowledgement", "missing-sync", "rename-before-sync"), LOST_DATA),
    "stale-reads": "broken: [^;]*real_time",
    **dict.fromkeys(RACES, "etcd: [^;]*; broken: [^;]*(real_time|refusals)"),
    "unsynced-database": "CorruptDataError: [^;]*database",
    "unsynced-directory": "CorruptDataError|has already been bootstrapped",
    "state-before-entries": "are committed, and the log ends at",
    "snapshot_without_leases": rf"key outlived its lease|{WRONG_DATA}",
    "catch_up_misses_one": "lost watch event",
    "watch_skips_a_compaction": "watch: [^;]*; broken: ",
    "compaction_takes_too_much": rf"lost watch event|{WRONG_DATA}",
    "compacted_past_is_read": rf"{WRONG_DATA}|response contradicts its request",  # HashKV reads the past too
    "progress_too_early": "watch: [^;]*; broken: |revision went back",  # the notification's header is early
    **dict.fromkeys(("reads_without_quorum", "follower_reads_too_early"), "broken: [^;]*real_time"),
    "commit_without_majority": rf"{WRONG_DATA}|committed",
    "learner_promoted_unready": "promoted a learner that never started",
    "event_lost": "watch: [^;]*; broken: |observer missed a value",  # an observer has a watch of one key
    "event_sent_twice": "watch: [^;]*; broken: |observation went back",
    "lease_ends_early": "lease ended early|TTL too short|two holders at once|holder lost its key",
    "lease_never_ends": "lease outlived its TTL",
    "lease_leaves_keys": "key outlived its lease",
}
QUICK = [name for name in MUTANTS if name != "short-log-vote"]  # it takes a minute with default options
STALE_PATCH = re.compile("TypeError|AttributeError|NameError")
SEEDS = [11, 12, 13, 14, 15]
TRIED_SEEDS = SEEDS[: tiers.count(1, 5)]
CONTROL_SEEDS = range(101, 101 + tiers.count(3, 20))


def launcher(directory: Path, script: Path, name: str) -> Path:
    """An executable that stands in for `etcd` and starts the mutant with this interpreter."""
    path = directory / name
    path.write_text(f'#!/bin/sh\nexec "{sys.executable}" "{script}" {name} "$@"\n')
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    return path


def gauntlet_run(
    mutant: str, faults: str, seconds: int, seed: int, out: Path
) -> tuple[int, dict[str, object]]:
    """Exit code and results."""
    command = [
        *(sys.executable, "-m", "gauntlet.harness", "run"),
        *("--mutant", mutant, "--faults", faults, "--seed", str(seed), "--out", str(out)),
        *("--toxiproxy", "embedded", "--duration", str(seconds), "--rate", "250"),
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    print(done.stdout[-4000:], done.stderr[-2000:], sep="\n")
    results = out / "results.json"
    found = json.loads(results.read_text()) if results.exists() else {}
    return done.returncode, found


def check_mutant(name: str, seed: int, directory: Path, tries: int = TRIES) -> None:
    """The mutant is caught; each further try lasts twice as long."""
    faults, seconds = MUTANTS[name]
    for number in tiers.tries(tries):
        out = directory / f"run{number}"
        status, results = gauntlet_run(name, faults, seconds << number, seed, out)
        if status == 1:
            break
    assert status == 1, f"{name} with seed {seed} was not caught: exit {status}"
    assert results["verdict"] == "invalid"
    explanation = results["explanation"]
    if explanation is None:  # a member that lost acknowledged entries may notice before any client does
        assert name == "early-acknowledgement"
        assert "and the database stands at" in json.dumps(results["checks"])
    else:
        assert 1 <= len(explanation["operations"]) <= 5, explanation  # one, if a watch showed the other side
        assert explanation.get("at_ns", 0) < LIMIT
    assert (out / "report.html").stat().st_size > 10_000
    shutil.rmtree(out)


def said_by(check: str, command: list[str | Path], out: Path) -> dict[str, Any]:
    """The result of this check in that run."""
    done = subprocess.run([*command, "--out", out], capture_output=True, text=True, timeout=180, check=False)
    print(done.stdout[-4000:], done.stderr[-2000:], sep="\n")
    assert done.returncode in (0, 1, 2)
    assert not STALE_PATCH.search(done.stdout + done.stderr)
    checks = json.loads((out / "results.json").read_text())["checks"]
    shutil.rmtree(out)
    return next((each for each in checks if each["name"] == check), {})


def said_within_a_minute(check: str, script: str, name: str, workload: str, folder: Path) -> dict[str, Any]:
    """On real processes, with the options of everybody who names the workload. If the check misses the
    mutant, the next seed is tried."""
    target = f"etcd:{launcher(folder, HERE / script, name)}"
    command = [sys.executable, "-m", "gauntlet.harness", "run", "--target", target, "--workload", workload]
    faults = ("--faults", "kill") if name in AT_RESTART else ()
    wanted = OF_MEMBERS[check][0] if check in OF_MEMBERS else "invalid"
    for number in tiers.tries(TRIES):
        said = said_by(check, [*command, "--seed", str(SEEDS[1 + number]), *faults], folder / "run")
        if said["verdict"] == wanted:
            break
    assert (said.get("explanation") or {}).get("at_ns", 0) < LIMIT
    return said


def check_control(faults: str, seconds: int, seed: int, directory: Path) -> None:
    status, results = gauntlet_run("", faults, seconds, seed, directory / "run")
    assert status == 0, f"the control failed with seed {seed}: {results.get('verdict')}"
    shutil.rmtree(directory / "run")


def test_the_harness_offers_every_mutant_and_each_is_tested() -> None:
    assert plan.MUTANTS == tuple(mutants.MUTANTS) == (*MUTANTS, *RACES, *DURABILITY)


def test_every_rule_has_a_reason_and_fits_what_it_replaces() -> None:
    """A patch with an outdated signature crashes the member, which would pass for being found."""
    module = runpy.run_path(str(HERE / "one_rule.py"))
    assert REASONS.keys() == {*plan.MUTANTS, *module["NAMES"]}
    owners = [each for each in module.values() if inspect.isclass(each) or inspect.ismodule(each)]
    before = [(owner, *item) for owner in owners for item in vars(owner).items()]
    for name, patch in module["NAMES"].items():
        patch()
        changed = [
            (owner, key, old, new) for owner, key, old in before if (new := vars(owner)[key]) is not old
        ]
        for owner, key, old, _ in changed:
            setattr(owner, key, old)
        assert changed, f"{name} replaces nothing"
        for _, _, old, new in changed:
            if inspect.isfunction(old):
                inspect.signature(new).bind(*range(old.__code__.co_argcount))


def test_a_mutant_has_a_known_name_and_needs_our_node() -> None:
    with pytest.raises(plan.PlanError, match="stale-reads"):
        plan.Plan(mutant="stale-read")
    with pytest.raises(plan.PlanError, match="own node"):
        plan.Plan(mutant="stale-reads", target="etcd:3.7.4")


def test_a_simulated_mutant_ends_with_its_cluster(tmp_path: Path) -> None:
    sound = plan.SIMULATED.changed(
        {"workload": "register", "faults": "none", "duration": 2, "rate": 50, "seed": 1}
    )
    assert run_once(Settings(sound.changed({"mutant": "lost-apply"})), tmp_path / "a").verdict == "invalid"
    run_once(Settings(sound), tmp_path / "b").check()


@pytest.mark.integration
@pytest.mark.parametrize("name", ["stale-reads", pytest.param("lost-apply", marks=pytest.mark.nightly)])
def test_a_mutant_is_caught(name: str, tmp_path: Path) -> None:
    check_mutant(name, SEEDS[0], tmp_path, tries=4)


@pytest.mark.integration
@pytest.mark.parametrize("check", RULES)
def test_a_check_finds_a_broken_rule(check: str, tmp_path: Path) -> None:
    """In simulated time, for some seconds."""
    name = next(iter(RULES[check]))
    command = [sys.executable, HERE / "simulated.py", name, "run", "--target", "simulated"]
    command += ["--workload", RULES[check][name], "--faults", "none", "--duration", "6", "--rate", "50"]
    said = (said_by(check, [*command, "--seed", str(seed)], tmp_path / "run") for seed in SEEDS)
    assert any(each.get("verdict") == "invalid" for each in said)


def test_every_check_of_a_run_has_three_mutants() -> None:
    mutants_of = RULES | {check: names for check, (_, names) in OF_MEMBERS.items()}
    of_the_store = {*CHECKERS, *MEMBER_CHECKS} - {"application", "guard", "liveness"}  # see test_liveness.py
    assert {check for check, names in mutants_of.items() if len(names) >= 3} == of_the_store


@pytest.mark.nightly
@pytest.mark.parametrize(("check", "name"), [(check, name) for check in RULES for name in RULES[check]])
def test_every_check_finds_all_its_broken_rules(check: str, name: str, tmp_path: Path) -> None:
    assert (
        said_within_a_minute(check, "one_rule.py", name, RULES[check][name], tmp_path)["verdict"] == "invalid"
    )


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("check", "name"), [(check, name) for check, (_, names) in OF_MEMBERS.items() for name in names]
)
def test_every_check_of_members_finds_its_mutants(check: str, name: str, tmp_path: Path) -> None:
    verdict, reasons = OF_MEMBERS[check]
    said = said_within_a_minute(check, "one_member.py", name, "register", tmp_path)
    assert said["verdict"] == verdict
    assert reasons[name] in json.dumps(said)


@pytest.mark.parametrize(
    ("name", "options"),
    [
        *(pytest.param(name, (), id=name, marks=pytest.mark.integration) for name in QUICK),
        pytest.param(
            "short-log-vote", ("--faults=stale-candidate",), id="told", marks=pytest.mark.integration
        ),
        *(
            pytest.param(name, (), id=name, marks=pytest.mark.nightly)
            for name in REASONS
            if name not in QUICK
        ),
    ],
)
def test_the_simulator_finds_a_mutant(name: str, options: tuple[str, ...], tmp_path: Path) -> None:
    """By trying one seed after the other."""
    shipped = ("-m", "gauntlet.harness", "simulate", "--mutant", name)
    command = [
        sys.executable,
        *(shipped if name in plan.MUTANTS else (str(HERE / "simulated.py"), name, "simulate")),
        *("--first", "1", "--seeds", "200", "--no-shrink", "--out", str(tmp_path), *options),
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=1800, check=False)
    assert done.returncode == 1, f"{name} was not found\n{done.stdout}\n{done.stderr[-2000:]}"
    assert re.search(REASONS[name], done.stdout), done.stdout
    assert not STALE_PATCH.search(done.stdout), done.stdout


@pytest.mark.nightly
@pytest.mark.parametrize("seed", TRIED_SEEDS)
@pytest.mark.parametrize("name", MUTANTS)
def test_every_mutant_is_caught_with_every_seed(name: str, seed: int, tmp_path: Path) -> None:
    check_mutant(name, seed, tmp_path)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", TRIED_SEEDS)
@pytest.mark.parametrize("name", MUTANTS)
def test_the_node_passes_what_the_mutants_fail(name: str, seed: int, tmp_path: Path) -> None:
    check_control(*MUTANTS[name], seed, tmp_path)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", CONTROL_SEEDS)
def test_the_control_passes_every_seed(seed: int, tmp_path: Path) -> None:
    check_control("all", 15, seed, tmp_path)


def with_options():
    """Each mutant, with those that show it in simulated time."""
    for name, (faults, seconds) in MUTANTS.items():
        yield name, ("--mutant", name, "-w", "register", "--faults", faults, "--duration", str(2 * seconds))
    rules = {name: workload for check in reversed(RULES.values()) for name, workload in check.items()}
    for name, workload in rules.items():
        clients = "26" if workload == "mixed" else "6"
        seconds = 16 * (AUTH_TIMES if workload == "auth" else 1)
        yield name, ("-w", workload, "--clients", clients, "--faults", "pause", "--duration", str(seconds))


@pytest.mark.parametrize(
    ("name", "options"),
    [
        pytest.param(
            *each,
            id=each[0],
            marks=pytest.mark.integration if each[0] == "lost-apply" else pytest.mark.nightly,
        )
        for each in with_options()
    ],
)
def test_a_mutant_has_the_same_verdict_with_and_without_epochs(name, options, tmp_path):
    """A border is a few requests more, so the runs part ways there. Then chance may hide a mutant from one
    of them, but not from all."""
    program = ("-m", "gauntlet.harness") if name in MUTANTS else (HERE / "simulated.py", name)

    def verdict(seed, epoch):
        out = tmp_path / f"{seed}-{epoch}"
        more = ("--target", "simulated", "--rate", "60", "--seed", str(seed), "--epoch", str(epoch))
        command = [sys.executable, *program, "run", *options, *more, "--out", out]
        subprocess.run(command, capture_output=True, timeout=600, check=False)
        return json.loads((out / "results.json").read_text())["verdict"]

    epochs = [each * (AUTH_TIMES if "auth" in options else 1) for each in EPOCHS]
    verdicts = (
        [verdict(seed, epoch) for epoch in epochs] for seed in range(1, 9) if verdict(seed, 60) == "invalid"
    )
    assert ["invalid"] * len(EPOCHS) in verdicts
