"""Members that keep little of their log, and what is known of them."""

from __future__ import annotations

import pytest
from gauntlet.harness.settings.etcd_settings_parser import read_settings
from gauntlet.harness.targets.local.short_raft_log import short_log

COUNT, KEPT = "ETCD_SNAPSHOT_COUNT", "ETCD_SNAPSHOT_CATCHUP_ENTRIES"


@pytest.mark.parametrize(
    ("version", "kept"),
    [("3.5.14", "ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES"), ("3.6.0", KEPT), ("", KEPT)],
)
def test_the_seed_draws_what_no_flag_sets(version: str, kept: str) -> None:
    """Each setting by one name: etcd 3.6 knows two for the second, and does not start with both."""
    environment, entries = short_log(7, read_settings([]), version)
    assert short_log(7, read_settings([]), version) == (environment, entries)
    assert environment.keys() == {COUNT, kept}
    assert entries == sum(map(int, environment.values()))
    assert len({short_log(seed, read_settings([]), version)[1] for seed in range(30)}) > 3


def test_flags_win_and_are_not_set_twice() -> None:
    """An etcd refuses to start when a flag and a variable say the same thing."""
    flags = ["--snapshot-count=5", "--snapshot-count=7", "--experimental-snapshot-catchup-entries=3"]
    assert short_log(1, read_settings(flags), "3.6.0") == ({}, 10)
    environment, entries = short_log(1, read_settings(["--snapshot-count=many"]), "3.6.0")
    assert entries is None
    assert environment.keys() == {KEPT}


def test_an_older_etcd_keeps_5000_entries_whatever_it_is_told() -> None:
    environment, entries = short_log(1, read_settings([]), "3.5.13")
    assert environment.keys() == {COUNT}
    assert entries == int(environment[COUNT]) + 5000
