"""A store's profile: its file, what its traits allow and what they do not, and entries that are outdated."""

import pytest
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.store.check import check_etcd
from gauntlet.checkers.traits import MEANINGS, Trait, apply_traits
from gauntlet.harness import cli
from gauntlet.harness.conformance.case import REGISTRY
from gauntlet.harness.conformance.case_client import Exchange
from gauntlet.harness.conformance.runner import Result, Status, as_profiled
from gauntlet.harness.run import conclude
from gauntlet.harness.settings.pyproject_table import ConfigError
from gauntlet.harness.settings.store_profile import Profile, read_profile
from gauntlet.harness.testing import Plan, Settings, run_once
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.range_stream import RangeStream
from gauntlet.reference.services.watch import WatchStream
from support.history_lines import answer, call, kv, run_of, watcher


def written(folder, profile):
    (path := folder / "store.toml").write_text(profile if isinstance(profile, str) else profile.as_toml())
    return str(path)


@pytest.fixture
def run(tmp_path):
    def run(profile=None, **changes):
        plan = Plan("simulated", faults="none", nodes=1, duration=2.0, rate=30.0, clients=3, unattended=True)
        changes["profile"] = written(tmp_path, profile or Profile())
        return run_once(Settings(plan.changed(changes)), tmp_path / "runs")

    return run


def codes(result):
    return {finding["code"] for check in result.record.checks for finding in check.findings}


def test_a_draft_is_read_as_it_was_written(tmp_path):
    profile = Profile(
        "kubernetes", tuple(map(str, Trait)), ("KV/Put",), {"a.b": 'a "b"\n\x7f\xe9'}, {"c": "d"}
    )
    assert read_profile(written(tmp_path, profile)) == profile
    assert MEANINGS.keys() == {*Trait}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('traits = ["no-key-version"]', "no-key-versions"),
        ('lacks = ["Put"]', "call 'Put'"),
        ('api = "k8s"', "API 'k8s'"),
        ("trait = []", "unknown field `trait`"),
        ('[accepted]\n"kv.x" = " "', "needs a reason"),
        ('[accepted]\nkv.x = "why"', "in quotes"),
        ('api = "kubernetes"\nlacks = ["Watch/Watch"]', "cannot lack Watch/Watch"),
        ("api =", "store.toml"),
    ],
)
def test_a_wrong_profile_is_refused(text, said, tmp_path):
    with pytest.raises(ConfigError, match=said):
        read_profile(written(tmp_path, text))


def test_a_trait_allows_its_field_and_no_other(run, monkeypatch):
    start, deliver = WatchStream._start, WatchStream._deliver

    def always(stream, request):
        request.prev_kv = True
        start(stream, request)

    def wrong(stream, watch_id, watcher, revision, events):
        events = type(events)(type(each).FromString(each.SerializeToString()) for each in events)
        for event in (each for each in events if each.HasField("prev_kv")):
            event.prev_kv.value = b"wrong"
        return deliver(stream, watch_id, watcher, revision, events)

    monkeypatch.setattr(WatchStream, "_start", always)
    profile = Profile(traits=("previous-values-always",))
    assert codes(run(workload="watch")) == {"wrong-prev-kv"}
    result = run(profile, workload="watch")
    result.check()
    (result.directory.path.parent.parent / "store.toml").unlink()
    conclude(result.directory).check()
    monkeypatch.setattr(WatchStream, "_deliver", wrong)
    assert codes(run(profile, workload="watch")) == {"wrong-prev-kv"}


def test_the_kubernetes_profile_chooses_its_workload_and_passes_the_node(run):
    result = run(Profile("kubernetes"), unattended=False, duration=4)
    result.check()
    assert result.directory.read_plan()["workload"] == "kubernetes"


def test_a_kubernetes_run_checks_streamed_lists(run, monkeypatch):
    send = RangeStream._send_last
    monkeypatch.setattr(
        RangeStream, "_send_last", lambda stream, *_: send(stream, pb.RangeResponse(), 0, False)
    )
    found = codes(run(Profile("kubernetes")))
    assert found == {"range-wrong-count", "range-missing-keys", "values-not-linearizable"}


@pytest.mark.parametrize(
    ("status", "found"), [(Code.UNIMPLEMENTED, set()), (Code.UNKNOWN, {"error-without-cause"})]
)
def test_a_streamed_list_may_be_refused_only_as_unimplemented(run, monkeypatch, status, found):
    monkeypatch.setattr(
        RangeStream, "_serve", lambda stream: stream._end(RpcError(status, "not implemented"))
    )
    assert codes(run(Profile("kubernetes"))) == found


@pytest.mark.parametrize(
    ("api", "rpc", "status"),
    [
        ("kubernetes", "KV/Txn", Status.FAIL),
        ("kubernetes", "KV/Compact", Status.NOT_OFFERED),
        ("etcd", "KV/Txn", Status.NOT_OFFERED),
    ],
)
def test_a_store_must_offer_what_its_api_needs(api, rpc, status):
    record = (Exchange("", f"/etcdserverpb.{rpc}", "", "unsupported"),)
    result = Result(REGISTRY.select(["kubernetes"])[0], Status.NOT_OFFERED, record=record)
    assert as_profiled(result, Profile(api)).status is status


@pytest.mark.parametrize(("traits", "verdict"), [([Trait.LEASES_ARE_TTLS], "valid"), ([], "invalid")])
def test_keys_of_an_earlier_epoch_expire_one_by_one_if_leases_are_ttls(traits, verdict):
    everything = {"key": "\0", "range_end": "\0"}
    inherited = [kv("a", "1", 3, 3, 1, lease=5), kv("b", "2", 4, 4, 1, lease=5)]
    expiry = answer(5, events=[{"type": "DELETE", "kv": {"key": "a", "mod_revision": 5}}])
    epoch = run_of(
        call("KV/Range", 0.0, everything, answer(4, kvs=inherited, count=2)),
        watcher({**everything, "start_revision": 5}, (0.2, answer(4, created=True)), (1.0, expiry)),
    )
    epoch.continued = True
    apply_traits(epoch, traits)
    assert check_etcd(epoch).verdict == verdict


def test_an_accepted_race_may_pass():
    (race,) = REGISTRY.select(globs=["one_of_concurrent_claims_*"])
    profile = Profile(accepted={race.name: "it fails now and then"})
    assert as_profiled(Result(race, Status.PASS), profile).status is Status.PASS


def test_a_call_that_the_store_lacks_is_not_sent(run):
    assert "delete" in run(workload="register").results["stats"]["counts"]
    assert (
        "delete"
        not in run(Profile(lacks=("KV/DeleteRange",)), workload="register").results["stats"]["counts"]
    )


def test_a_write_that_reports_another_revision_is_named_once(run, monkeypatch):
    put = KvService.put

    def one_behind(service, context, request, reply):
        def respond(response):
            response = pb.PutResponse.FromString(response) if isinstance(response, bytes) else response
            response.header.revision -= response.header.revision % 7 == 0
            reply(response)

        put(service, context, request, respond)

    monkeypatch.setattr(KvService, "put", one_behind)
    assert codes(run(workload="register", clients=1)) == {"write-reported-wrong-revision"}


@pytest.mark.integration
def test_an_entry_that_is_no_longer_needed_fails(tmp_path, capsys):
    profile = Profile("kubernetes", accepted={"kubernetes.create_and_get": "it once failed"})
    chosen = ["conformance", "--no-config", "--case", "create_and_get", "--profile"]
    assert cli.call([*chosen, written(tmp_path, profile)]) == 1
    assert "take its entry out of the profile" in capsys.readouterr().out


@pytest.mark.nightly
def test_the_node_has_no_trait_and_lacks_no_call(tmp_path, capsys):
    draft = tmp_path / "node.toml"
    assert cli.call(["conformance", "--no-config", "--case", "create_and_get", "--draft", str(draft)]) == 0
    assert read_profile(str(draft)) == Profile()
    outdated = Profile("kubernetes", ("late-compaction",), ("KV/DeleteRange",))
    assert cli.call(["conformance", "--no-config", "--profile", written(tmp_path, outdated)]) == 1
    assert "FAILED: 2 of" in capsys.readouterr().out
