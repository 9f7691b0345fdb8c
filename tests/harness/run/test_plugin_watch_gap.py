"""A test whose clients have no names, and miss a change between two watches, never passes in silence."""

import pytest
from support.needs import need

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.integration

TESTS = """
import grpc
import pytest
from gauntlet.api.messages import etcdserverpb as pb

pytestmark = pytest.mark.gauntlet(nodes=1)

def watch_twice(cluster, resumes):
    revision = 0
    for _ in range(2):
        with grpc.insecure_channel(cluster.endpoints["m1"]) as channel:
            watch = channel.stream_stream(
                "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
            )
            request = pb.WatchCreateRequest(key=b"k", start_revision=revision)
            responses = watch(iter([pb.WatchRequest(create_request=request)]))
            next(responses)
            seen = cluster.client().put("k", "seen")
            while next(responses).events[-1].kv.mod_revision < seen:
                pass
            with cluster.fault("client-cut", "m1"), pytest.raises(grpc.RpcError):
                next(responses)
        cluster.client().put("k", "while nobody watches")
        revision = seen + 1 if resumes else 0

def test_gap(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        watch_twice(cluster, resumes=False)

@pytest.mark.gauntlet_expect("invalid")
def test_declared(gauntlet_cluster):
    test_gap(gauntlet_cluster)

@pytest.mark.gauntlet(known=["watch-resumed-with-gap"])
def test_accepted(gauntlet_cluster):
    test_gap(gauntlet_cluster)

def test_resumed(gauntlet_cluster):
    with gauntlet_cluster.scenario() as cluster:
        watch_twice(cluster, resumes=True)
"""
GAP = "a watch gap was not judged: * resumed a watch at revision * and missed 1 change*endpoints_of*"


@pytest.fixture(scope="module")
def etcd():
    """Is found before pytester replaces the home folder."""
    return need("etcd")


def run(pytester, etcd, *options):
    pytester.makepyfile(TESTS)
    target = f"--gauntlet-target=etcd:{etcd}"
    return pytester.runpytest_subprocess(target, "-p", "no:hypothesispytest", "-W", "error", *options)


def test_the_verdict_names_the_gap_and_the_test_gets_a_warning(pytester, etcd):
    result = run(pytester, etcd, "-k", "test_gap")
    result.assert_outcomes(passed=1, warnings=1, deselected=3)
    result.stdout.fnmatch_lines([f"*SilentPassWarning: {GAP}"])
    result.stdout.fnmatch_lines([f"*warning: {GAP}"])


def test_a_strict_test_fails_unless_it_declares_the_gap(pytester, etcd):
    result = run(pytester, etcd, "--gauntlet-strict-tests")
    result.assert_outcomes(passed=3, failed=1, warnings=0)
    result.stdout.fnmatch_lines(["*_ test_gap _*", f"*{GAP}"])
