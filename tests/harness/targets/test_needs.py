"""What workloads and faults declare is provided, or named before the load."""

import logging
import warnings
from pathlib import Path

import pytest
import support
from gauntlet.harness.cli import call
from gauntlet.harness.engine.planning.cluster_needs import needs_of_fault, needs_of_workload
from gauntlet.harness.engine.planning.prepare import prepare, standing_target
from gauntlet.harness.faults import known_faults
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.options import Options
from gauntlet.harness.targets.needs import Needs
from gauntlet.harness.targets.target_from_options import lacks, provide
from gauntlet.harness.testing import ClusterUnderTest, Settings, SharedCluster, UnmetNeedWarning, run_once
from gauntlet.workloads.register import Register
from gauntlet.workloads.registry import BUILT_IN
from support.bystander import Bystander, real_etcd

QUOTA = "--quota-backend-bytes=30000000"
SMALL = {"target": "simulated", "seed": 1, "nodes": 1, "duration": 2, "rate": 20, "clients": 2}
SMALL |= {"workload": "register", "faults": "none"}
DECLARED = {needs_of_fault(fault) for fault in known_faults().values()}
DECLARED |= {needs_of_workload(workload, seed) for workload in BUILT_IN for seed in range(10)}


class SmallQuota(Register):
    @classmethod
    def flags(cls, swarm):
        return [QUOTA]


@pytest.mark.parametrize(
    "target", ["reference", "simulated", "etcd:3.7.4", "proxy:reference", "command:x {flags}"]
)
def test_every_declared_need_is_met_by_a_new_cluster_and_named_by_a_plain_one(target):
    plain = provide(Options(target))
    for needs in DECLARED:
        assert lacks(provide(Options(target), needs), needs) is None
        if needs != Needs(links=needs.links):
            assert lacks(plain, needs).endswith("the cluster was started without that")


@pytest.mark.parametrize(
    ("options", "needs", "reason"),
    [
        (Options("endpoints:a.invalid:1"), Needs((QUOTA,)), "Gauntlet does not start these members"),
        (Options("endpoints:a.invalid:1"), Needs(spares=1), "Gauntlet does not start these members"),
        (Options("command:x {port}"), Needs((QUOTA,)), "the command has no {flags}"),
        (Options("docker:x", toxiproxy="y"), Needs(spares=1), "docker:x cannot start further members"),
        (Options(flags=("m2:-quota-backend-bytes=5",)), Needs((QUOTA,)), "m2 has the value 5"),
        (Options(env=("ETCD_QUOTA_BACKEND_BYTES=5",)), Needs((QUOTA,)), "m1 has the value 5"),
        (Options("command:x {flags} --quota-backend-bytes 5"), Needs((QUOTA,)), "m1 has the value 5"),
    ],
)
def test_an_unmet_need_has_the_targets_own_reason(options, needs, reason):
    assert lacks(provide(options, needs), needs).endswith(f": {reason}")


def test_a_needed_flag_does_not_collide_with_the_users_variable():
    needs = Needs((QUOTA, "--bcrypt-cost=4"))
    target = provide(Options(env=("ETCD_QUOTA_BACKEND_BYTES=30000000",)), needs)
    assert target.options.flags == ("--bcrypt-cost=4",)
    assert lacks(target, needs) is None


@pytest.mark.parametrize("changes", [{"faults": "grow,kill"}, {"workload": "membership"}])
def test_a_running_cluster_always_has_spares(changes):
    plan = Plan("simulated", workload="register", faults="none", duration=30)
    unmet = prepare(plan.changed(changes), standing_target(plan, Path())).unmet
    assert not [need for need in unmet if "spare" in need.sentence]


def test_a_users_flags_on_a_running_cluster_give_a_warning(tmp_path):
    with ClusterUnderTest(Settings.of(SMALL), tmp_path) as cluster, pytest.warns(UserWarning, match=QUOTA):
        result = cluster.run(workload=SmallQuota)
    result.check()
    assert QUOTA in result.describe()


@pytest.mark.parametrize("category", [Warning, UserWarning])
def test_that_warning_fails_no_suite_in_which_warnings_are_errors(category, tmp_path):
    with (
        ClusterUnderTest(Settings.of(SMALL), tmp_path) as cluster,
        warnings.catch_warnings(record=True) as shown,
    ):
        warnings.simplefilter("error", category)
        cluster.run(workload=SmallQuota).check()
    assert [warning.category for warning in shown if QUOTA in str(warning.message)] == [UnmetNeedWarning]


@pytest.mark.filterwarnings("error::gauntlet.harness.testing.UnmetNeedWarning")
def test_a_filter_that_names_that_warning_makes_it_an_error(tmp_path):
    with ClusterUnderTest(Settings.of(SMALL), tmp_path) as cluster, pytest.raises(UnmetNeedWarning):
        cluster.run(workload=SmallQuota)


def test_that_warning_has_the_attributes_of_every_error_of_the_harness():
    warning = UnmetNeedWarning("it needs a flag")
    assert (str(warning), warning.detail, warning.telling) == ("it needs a flag", "", "")


def test_the_flags_of_a_built_in_workload_are_only_logged(tmp_path, caplog):
    [watch] = Plan(workload="watch").workloads()
    seed = next(seed for seed in range(100) if needs_of_workload(watch, seed).flags)
    with ClusterUnderTest(Settings.of(SMALL), tmp_path) as cluster, caplog.at_level(logging.WARNING):
        cluster.run(workload="watch", seed=seed).check()
    assert "the workload watch needs --watch-progress-notify-interval" in caplog.text


@pytest.mark.integration
@pytest.mark.parametrize("target", ["simulated", pytest.param("etcd:3.7.4", marks=pytest.mark.nightly)])
@pytest.mark.parametrize(
    ("start", "later"),
    [({"auth": True}, {}), ({"workload": "auth"}, {"workload": "kv"}), ({"workload": "auth"}, {})],
)
def test_a_run_follows_one_with_authentication(tmp_path, target, start, later):
    values = SMALL | {"target": target, "duration": 5, "flags": ["--bcrypt-cost=4"]} | start
    with ClusterUnderTest(Settings.of(values), tmp_path) as cluster:
        cluster.run().check()
        cluster.run(**later).check()


def test_a_shared_simulated_run_repeats(tmp_path):
    with SharedCluster(tmp_path / "members") as shared:
        for seed in (1, 2):
            result = shared.run(Settings.of(SMALL | {"seed": seed}), tmp_path)
    again = run_once(Settings.of(SMALL | {"seed": 2}), tmp_path)
    assert result.directory.history_file.read_text() == again.directory.history_file.read_text()


def test_the_users_config_file_wins_over_a_needed_flag(tmp_path):
    (file := tmp_path / "etcd.yml").write_text("quota-backend-bytes: 5")
    for options in (Options(flags=(f"--config-file={file}",)), Options(env=(f"ETCD_CONFIG_FILE={file}",))):
        target = provide(options, Needs((QUOTA, "--bcrypt-cost=4")))
        assert QUOTA not in target.options.flags
        assert lacks(target, Needs((QUOTA,))).endswith("m1 has the value 5")
        assert lacks(target, Needs(("--bcrypt-cost=4",))) is None


class NeedsSpares(Register):
    spares = 5
    needs = ("Cluster/MemberAdd",)


def test_an_inconclusive_run_points_to_what_the_cluster_lacked(tmp_path):
    with ClusterUnderTest(Settings.of(SMALL), tmp_path) as cluster, pytest.warns(UserWarning, match="spare"):
        result = cluster.run(workload=NeedsSpares)
    assert result.verdict == "unknown"
    assert "needs 5 spare members" in result.record.undecided.advice[0]


@pytest.mark.integration
@pytest.mark.parametrize(
    "flag", ["--enable-grpc-gateway=false", "--listen-client-http-urls=http://127.0.0.1:0"]
)
def test_a_case_names_the_setting_that_it_cannot_run_with(capsys, flag):
    target = f"command:{support.etcd()} {{flags}} {flag}"
    assert call(["conformance", "--target", target, "--case", "auth.the_gateway_*", "--json"]) == 2
    assert f"the command has {flag.partition('=')[0]}" in capsys.readouterr().out


@pytest.mark.integration
def test_a_proxy_gets_its_links_although_no_case_needs_any(tmp_path):
    with Bystander(real_etcd(), tmp_path) as cluster:
        target = f"proxy:gateway:{cluster.target}"
        assert call(["conformance", "--target", target, "--case", "kv.put_of_an_empty_value"]) == 0


@pytest.mark.parametrize("member", ["", "m1:"])
def test_a_needed_flag_gives_way_to_its_experimental_name(member):
    needed, given = "--compaction-batch-limit=5", "--experimental-compaction-batch-limit=7"
    options = provide(Options("etcd:3.6.17", flags=(member + given,)), Needs((needed, QUOTA))).options
    assert options.flags_of("m1") == [QUOTA, given]
    assert options.flags_of("m2") == ([needed, QUOTA] if member else [QUOTA, given])


def test_both_names_reach_etcd_if_the_user_gives_both():
    both = ("--compaction-batch-limit=5", "--experimental-compaction-batch-limit=7")
    assert provide(Options("etcd:3.6.17", flags=both), Needs()).options.flags_of("m1") == [*both]
