"""`gauntlet bisect`, on a pretended history of releases. tests/simulation/test_traps.py has a real one."""

import asyncio
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from gauntlet.harness.cli.commands.bisect import _conclusion
from gauntlet.harness.cli.root import call
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt import try_other_etcd
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bisect import bisect, releases_in
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.try_other_etcd import Has, Repeatable, TooRare, Tried, measured, tried_on
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.run_listing import RunSummary
from gauntlet.harness.records.schema import Played
from gauntlet.harness.targets.local.member_programs import flags_in, respelled

RELEASES = [f"3.5.{patch}" for patch in range(12)]
SITE, WRONG = "lock:mvcc.store.Write+3", Symptom("etcd", "wrong")
PLAN = Plan("simulated:etcd:3.5.2", episodes=(f"sizes.put,trap={SITE},do=kill",))


def test_it_agrees_with_trying_every_release():
    for seed in range(200):
        assert_agrees_with_trying_every_release(seed)


def assert_agrees_with_trying_every_release(seed):
    random = Random(seed)
    first, last = sorted(random.choices(range(len(RELEASES)), k=2))
    found_on = RELEASES[random.randint(first, last)]
    has = {release: Has.SHOWS if first <= at <= last else Has.LACKS for at, release in enumerate(RELEASES)}
    has |= dict.fromkeys({*random.sample(RELEASES, seed % 4)} - {found_on}, Has.UNKNOWN)

    async def attempt(release):
        return Tried(release, has[release], "")

    result = asyncio.run(bisect(RELEASES, found_on, attempt))
    showing = [at for at, release in enumerate(RELEASES) if has[release] is Has.SHOWS]
    lacking = [at for at, release in enumerate(RELEASES) if has[release] is Has.LACKS]
    later, earlier = [at for at in lacking if at > last], [at for at in lacking if at < first]
    assert result.fixed == (RELEASES[showing[-1] + 1 : later[0] + 1] if later else [])
    assert result.introduced == (RELEASES[earlier[-1] + 1 : showing[0] + 1] if earlier else [])
    assert len(result.tried) <= 8 + seed % 4


@pytest.mark.parametrize(
    ("text", "found_on", "first", "last"),
    [
        ("", "3.5.30", "3.5.30", "3.5.37"),
        ("", "3.7.5", "3.7.0", "3.7.5"),
        ("v3.5.10..3.5.9", "", "3.5.9", "3.5.10"),
        ("3.7.4, 3.5.36", "", "3.5.36", "3.7.4"),
    ],
)
def test_releases(text, found_on, first, last):
    releases = releases_in(text, found_on)
    assert (releases[0], releases[-1]) == (first, last)


@pytest.mark.parametrize(
    ("text", "releases"),
    [
        ("3.8.0-alpha.0,3.7.0,3.7.0-rc.0", ["3.7.0-rc.0", "3.7.0", "3.8.0-alpha.0"]),
        ("3.7.0-rc.0..3.7.2", ["3.7.0-rc.0", "3.7.0", "3.7.1", "3.7.2"]),
        ("3.7.0-rc.0..3.7.0-beta.0", ["3.7.0-beta.0", "3.7.0-rc.0"]),
    ],
)
def test_pre_releases_come_before_their_release(text, releases):
    assert releases_in(text, "") == releases


def test_the_default_range_of_a_pre_release():
    assert releases_in("", "3.7.0-rc.0")[:3] == ["3.7.0-rc.0", "3.7.0", "3.7.1"]
    with pytest.raises(HarnessError, match=r"no other release of 3\.99 than 3\.99\.0-alpha\.0 is known"):
        releases_in("", "3.99.0-alpha.0")


@pytest.mark.parametrize(
    "text", ["3.5.1", "3.5..3.6", "3.5.1..3.6.1", "a..b", "3.5.1..", "3.5.1..3.5.2..3.5.3", "3.5.1x,3.5.2"]
)
def test_what_is_no_range_is_refused(text):
    with pytest.raises(HarnessError, match="--releases"):
        releases_in(text, "3.5.2")


@pytest.mark.parametrize(
    ("releases", "lines"),
    [
        ("3.5.1,3.5.2,3.5.3", ["introduced in 3.5.2", "fixed in 3.5.3"]),
        ("3.5.0,3.5.2,3.5.12", ["introduced after 3.5.0, by 3.5.2", "fixed after 3.5.2, by 3.5.12"]),
        ("3.5.1-rc.0,3.5.2", ["introduced after 3.5.1-rc.0, by 3.5.2", "still in 3.5.2"]),
        ("3.5.2,3.6.3", ["already in 3.5.2", "fixed after 3.5.2, by 3.6.3"]),
    ],
)
def test_a_release_is_named_only_if_the_one_before_was_tried(releases, lines):
    async def attempt(release):
        return Tried(release, Has.LACKS, "")

    result = asyncio.run(bisect(releases.split(","), "3.5.2", attempt))
    assert _conclusion(result, releases.split(","), "3.5.2") == (lines, 0)


class Etcd:
    """Workers whose etcd has these sites, and shows the finding at one of them in a share of the runs."""

    size = 2

    def __init__(self, sites, buggy="", share=0.0):
        self.sites, self.buggy, self.share = sites, buggy, share

    async def run(self, plan):
        trap = Episode.parse(plan.episodes[0]).trap
        played = Played(
            plan.episodes[0], 0, sprung=trap in self.sites, visits={"leader": dict.fromkeys(self.sites, 1)}
        )
        shows = trap == self.buggy and Random(plan.interleaving).random() < self.share
        summary = RunSummary(Path(), "", "", "", "", "", "", 1, operations=1)
        return Outcome(plan, symptoms=(WRONG,) * shows, episodes=(played,), summary=summary)


@pytest.mark.parametrize(
    ("etcd", "has"),
    [
        (Etcd([SITE], SITE, 0.3), Has.SHOWS),
        (Etcd([SITE]), Has.LACKS),
        (
            Etcd(["lock:mvcc.store.Write+4", "lock:mvcc.store.Write+9"], "lock:mvcc.store.Write+9", 0.5),
            Has.SHOWS,
        ),
        (Etcd(["lock:storage.kvstore.write+1"], "lock:storage.kvstore.write+1", 0.5), Has.SHOWS),
        (Etcd(["lock:mvcc.store.Read+3"]), Has.UNKNOWN),
    ],
)
def test_a_miss_counts_only_where_the_trap_was_reached(etcd, has, monkeypatch):
    monkeypatch.setattr(try_other_etcd, "_carried", lambda plan, *_: plan)
    finding = asyncio.run(measured(Outcome(PLAN), WRONG, Etcd([SITE], SITE, 0.5), shrunk=True))
    assert finding.traps == (0,)
    assert asyncio.run(tried_on("3.5.3", finding, etcd, print)).has is has


def test_a_rare_finding_takes_more_misses_or_is_refused():
    often = Repeatable(WRONG, PLAN, 6, 6)
    assert (often.misses, replace(often, runs=59).misses) == (9, 90)
    with pytest.raises(TooRare, match="in 0 of 60 runs"):
        asyncio.run(measured(Outcome(PLAN), WRONG, Etcd([SITE]), shrunk=True))


def test_flags_are_spelled_as_the_help_has_them():
    known = flags_in(
        "  --snapshot-count '5'\n    Use --gone instead.\n  --experimental-limit 1\n  --gates ''"
    )
    flags = ("--snapshot-count=1", "--limit=2", "--experimental-gates=a=b", "--gone")
    assert [respelled(flag, known) for flag in flags] == [
        "--snapshot-count=1",
        "--experimental-limit=2",
        "--gates=a=b",
        None,
    ]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("options", "code", "words"),
    [
        ("", 3, "neither a hunt's findings/NAME nor a run"),
        ("--fix", 3, "--fix goes with --checkout"),
        ("--checkout .", 128, "not a checkout of etcd"),
        ("--checkout . --releases 3.5.0..3.5.2", 128, "--releases without"),
        ("--jobs 0 --checkout=.", 128, "--jobs"),
        ("--checkout . --fixed", 128, "--fix"),
        ("--checkout", 128, "--checkout"),
        ("--jobs 0", 3, "--jobs"),
    ],
)
def test_bad_input(options, code, words, tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert call(["bisect", ".", *options.split()]) == code
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    ("found_on", "carried"),
    [
        ("simulated:etcd:3.7.1", "simulated:etcd:3.7.2"),
        ("etcd:3.6.2,3.7.1", "etcd:3.6.2,3.7.2"),
        ("simulated:etcd:3.6.2,3.6.2,3.6.2,3.7.1", "simulated:etcd:3.6.2,3.6.2,3.6.2,3.7.2"),
    ],
)
def test_only_the_release_that_is_upgraded_to_is_exchanged(found_on, carried, monkeypatch):
    program = SimpleNamespace(binary=SimpleNamespace(help=""))
    monkeypatch.setattr(try_other_etcd, "found_programs", lambda *_arguments: [program])
    plan = try_other_etcd._carried(Plan(found_on), "3.7.2", print)
    assert (plan.target, plan.bugs_of) == (carried, "3.7.1")
