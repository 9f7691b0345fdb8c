"""What holds for all tests."""

from __future__ import annotations

import fcntl
import gc
import os
import pickle
import signal
import tempfile
from importlib.util import find_spec

import pytest
from gauntlet.harness.text import redaction
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from porcupine.kernel import MODULE, VARIABLE

pytest_plugins = ["support.tiers"]

# How long one example takes says more about the machine than about the code.
settings.register_profile(
    "thorough", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.register_profile("any machine", settings.get_profile("thorough"), max_examples=30)
settings.load_profile("any machine")

# Tests build with Go. Those of downloads name a server of their own.
os.environ["GAUNTLET_MIRROR"] = "off"

# `gauntlet examine` would connect to the developer's own cluster, and other commands would mention it.
os.environ.pop("ETCDCTL_ENDPOINTS", None)

# A shell starts what runs in its background with SIGINT ignored, and so would be every process of a test.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# A fork that collects a gRPC channel of an earlier test waits for ever for a thread that it does not have.
os.register_at_fork(after_in_child=gc.freeze)

gc.set_threshold(20_000)  # as `gauntlet run` does


def pytest_configure(config) -> None:
    patch, state = pytest.MonkeyPatch(), tempfile.TemporaryDirectory(prefix="gauntlet-state-")
    config.add_cleanup(patch.undo)
    config.add_cleanup(state.cleanup)
    # Fault commands leave their undo notes in this folder, and do not begin while it has one.
    patch.setenv("XDG_STATE_HOME", state.name)
    # Hypothesis also draws constants from the project's modules that happen to be imported. A test would get
    # other examples alone than in its tier, and parsing the modules takes seconds.
    if config.getoption("--hypothesis-profile") != "thorough":
        patch.setattr(providers, "is_local_module_file", lambda _path: False)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """A test does not know the secrets of the tests before it."""
    redaction._known = frozenset()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    """The processes of pytest-xdist take turns at each module. In a new clone the first one compiles it and
    its imports, which takes four times as long as collecting, and the others find that done."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable():
    """pytest-xdist sends each report value by value, in Python. One string takes a fifth of the time."""
    fields = yield
    return fields and {"pickled": pickle.dumps(fields)}


@pytest.hookimpl(wrapper=True)
def pytest_report_from_serializable(data):
    if "pickled" in data:
        data |= pickle.loads(data.pop("pickled"))
    return (yield)


def pytest_collection_finish() -> None:
    """Else every full collection of garbage goes through all tests and modules."""
    gc.freeze()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item, nextitem):
    """What a module leaves behind, such as imports and caches, would slow down later collections too."""
    result = yield
    if nextitem is not None and nextitem.path != item.path:
        gc.collect()
        gc.freeze()
    return result


@pytest.fixture(params=["python", "native"] if find_spec(MODULE) else ["python"])
def kernel(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Modules that use it run once with each kernel that is installed."""
    name: str = request.param
    monkeypatch.setenv(VARIABLE, name)
    return name
