"""On an imitation of Windows, Gauntlet refuses to run and disturbs nothing else."""

import re
import xml.etree.ElementTree as ElementTree

import pytest
from support.platforms import WINDOWS, python_on

pytestmark = pytest.mark.integration

REFUSAL = "Gauntlet needs Linux or macOS; on Windows, run it in WSL 2 or a container"
SUITE = """
import importlib, pkgutil
import pytest

@pytest.mark.parametrize("package", ["harness", "workloads", "simulation"])
def test_unrelated_imports(package):
    path = importlib.import_module(f"gauntlet.{package}").__path__
    for module in pkgutil.walk_packages(path, f"gauntlet.{package}."):
        importlib.import_module(module.name)

@pytest.mark.gauntlet(faults="kill,network", workload="auth")
def test_run(gauntlet_run): ...

@pytest.mark.gauntlet(target="simulated")
def test_simulated(gauntlet_run): ...

@pytest.mark.gauntlet(target="reference")
def test_cluster(gauntlet_cluster): ...

def test_shared(gauntlet_shared_run): ...

@pytest.mark.gauntlet_seeds(1)
def test_campaign(gauntlet_campaign): ...

@pytest.mark.gauntlet(target="etcd:3.7.4", faults="all")
def test_unrelated_with_a_mark(): ...
"""


def test_only_tests_that_need_a_cluster_fail(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    options = "--junitxml=junit.xml", "--basetemp=temporary", "--assert=plain"
    output = python_on(WINDOWS, tmp_path, "-m", "pytest", *options, status=1)
    assert re.search("4 passed, .*5 errors", output), output
    errors = [error.text for error in ElementTree.parse(tmp_path / "junit.xml").iter("error")]
    before_the_plugins_section = [re.split("\n-+ gauntlet -+\n", error)[0] for error in errors]
    assert before_the_plugins_section == [REFUSAL] * 5


def test_the_command_refuses_in_one_line(tmp_path):
    *_, error = python_on(WINDOWS, tmp_path, "-m", "gauntlet.harness", "run", status=3).splitlines()
    assert error == f"gauntlet: {REFUSAL}"
    assert not list(tmp_path.iterdir())
