"""What `gauntlet init` writes and prints.

The tests go into the folder chaos. It has pytest settings of its own, so that the job needs neither the
repository's conftest.py nor its plugins. The store is named in pyproject.toml, where every entry point looks.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from gauntlet.harness.cli.init import wheel
from gauntlet.harness.cli.init.edit_pyproject import with_settings
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.project import (
    FAIL_UNSEEN,
    STORE,
    STRICT_TESTS,
    SUITE,
    project_layers,
    store_of,
    unread_pytest_targets,
)
from gauntlet.harness.settings.pyproject_table import FILE, Config, read_config
from gauntlet.harness.settings.resolve import Resolved
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.targets.instrumented_etcd.go_stdlib_overlay import TESTED_GO
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.text.redaction import redact

TEMPLATES = Path(__file__).with_name("templates")
JOBS = {"github": ".github/workflows/gauntlet.yml", "gitlab": ".gitlab/gauntlet.yml"}
INSTALL = b"pip install -r chaos/requirements.txt"  # a step of both jobs
PIPELINE = ".gitlab-ci.yml"
REQUIREMENTS = "chaos/requirements.txt"
XDIST = "pytest-xdist"
SIDE_BY_SIDE = re.compile(rb" -n 3|(?m:^ *# These tests mostly wait.*\n)")  # what both jobs say of that
LIGHT_RATE = (
    "# In simulated time calls cost CPU, and waiting does not. For a real store, remove this.",
    "gauntlet_rate = 100",
)

# What a runner must have, for each kind of target that Gauntlet does not bring with it.
NEEDS: dict[Kind | None, str] = {
    Kind.ETCD: "that etcd: add a step that builds it",
    Kind.COMMAND: "that program: add a step that builds or installs it",
    Kind.DOCKER: "that image, and a Docker daemon on the runner itself (not a dind service)",
    Kind.ENDPOINTS: "a route to that cluster, and its credentials in etcdctl's variables",
}
SIMULATED_ETCD = "Go, which builds that etcd: the job installs it"
# A line of each job, and what goes before it for Go. GitHub's action forbids Go to fetch another toolchain,
# so that job names a tested one. In GitLab's job, any recent Go fetches one.
GO = {
    "github": (
        b"      - name: Install Gauntlet",
        b"      - uses: actions/setup-go@v7\n        with:\n"
        b'          go-version: "%b"\n          cache: false\n' % TESTED_GO.encode(),
    ),
    "gitlab": (
        b"    - " + INSTALL,
        b"    - command -v go || { apt-get update && apt-get install -y golang-go; }\n"
        b"    - export GOTOOLCHAIN=auto\n",
    ),
}


def init(repository: Path, given: str | None, ci: str | None, source: str | None) -> int:
    """Writes the test files, CI job and settings that the repository lacks, and returns the exit code.

    `given` is the target, if one was named. `ci` is a key of JOBS, or None to detect it from the repository.
    `source` is what pip installs Gauntlet from, or None for a wheel that is written too.

    Raises HarnessError for a file that cannot be written and, before writing any, for a malformed target.
    """
    config = read_config(repository)
    if config.path and config.folder != repository.absolute():  # the job will not have that file
        print(f"{config.path} is outside this repository, and will no longer count in it")
        config = Config()
    store = config.get(STORE, str)
    if store is not None:
        store_of(config)  # refuses what the other entry points would
    if given and store not in (None, given):
        raise HarnessError(f"{config.path} names the {STORE} {store}: change it there, or leave --target out")
    target = given or store or Options().target
    if redact(target) != target and not store:
        raise HarnessError("--target holds a secret, which would be committed: use an environment variable")
    # This machine need not have one.
    toxiproxy = "IMAGE" if TargetSpec.parse(target).kind is Kind.DOCKER else "auto"
    provide(Options(target, toxiproxy=toxiproxy))
    ci = ci or ("gitlab" if (repository / PIPELINE).exists() else "github")
    others = _other_targets(config, repository, target)
    wanted = {STORE: target} if given or not others else {}  # the default must not pass for a choice
    settings = with_settings(config, repository, wanted | {_strictness(config, repository): True})
    spec = TargetSpec.parse(target)
    for name, content in dict(_files(repository, spec, ci, source)).items():
        path = repository / name
        print(f"wrote  {path}" if _create(path, content) else f"kept   {path} (it exists)")
    if settings:
        print(f"{'added ' if settings.path.exists() else 'wrote '} {settings.path}: {settings.added}")
        settings.write()
    print("\nRun `pytest chaos` at the top of the repository, then commit these files.")
    if _has_separate_clusters(spec):
        print(f"With {XDIST}, `pytest chaos -n 3` runs the tests side by side.")
    if ci == "gitlab" and JOBS[ci].encode() not in (repository / PIPELINE).read_bytes():
        print(f"Add `- local: {JOBS[ci]}` under `include:` in {PIPELINE}.")
    if spec.kind is Kind.ETCD and spec.etcds == spec.releases:
        print(f"The job installs {target} by itself.")
    elif needs := SIMULATED_ETCD if spec.simulated_etcd else NEEDS.get(spec.kind):
        print(f"For {target}, the job needs {needs}.")
    elif spec.own_class:
        print(f"For {target}, the job needs {spec.own_class} and whatever that starts.")
    else:
        print(f"The target {target} is Gauntlet's own node. Name yours as `{STORE}` in {FILE}.")
    for note in others:
        print(note)
    return 0


def _strictness(config: Config, repository: Path) -> str:
    """Returns the name of the setting that `gauntlet init` turns on so that tests cannot pass despite a bad
    verdict.

    That is `strict-tests`, but an existing suite gets the milder `fail-unseen`, which fails only for verdicts
    that a test never saw. The strict one could fail tests that were written for an earlier release.
    """
    has_a_suite = FAIL_UNSEEN in config.values or any((repository / SUITE).glob("*.py"))
    return FAIL_UNSEEN if has_a_suite and STRICT_TESTS not in config.values else STRICT_TESTS


def _other_targets(config: Config, repository: Path, target: str) -> list[str]:
    """Returns a warning for each setting in the repository, such as pytest's `gauntlet_target`, that also
    names a store to test but that the generated CI job will not read. `target` is the store that the job
    tests.
    """
    others = [setting for setting in unread_pytest_targets(repository) if setting.value != target]
    if STORE not in config.values:
        others += [setting for setting in project_layers(config)[-1] if setting.name == "target"]
    return Resolved(passed_over=[(setting, setting.unread) for setting in others]).notes()


def _has_separate_clusters(spec: TargetSpec) -> bool:
    """Returns whether tests can run at the same time. A user's own command or class may use fixed ports."""
    return spec.features.managed and not spec.features.any_program


def _files(repository: Path, spec: TargetSpec, ci: str, source: str | None) -> Iterator[tuple[str, bytes]]:
    """Yields the path in the repository and the content of each file that `gauntlet init` writes."""
    tests = (TEMPLATES / "test_faults.py.txt").read_bytes()
    if spec.own_class or not spec.features.takes_flags:  # which may have no members to isolate
        tests = tests.replace(b"isolate,", b"client-cut,")
        scenario = (TEMPLATES / "scenario_of_clients.py.txt").read_bytes()
    else:
        scenario = (TEMPLATES / "scenario_of_members.py.txt").read_bytes()
    yield "chaos/test_scenario.py", scenario
    yield "chaos/test_faults.py", tests
    rate = LIGHT_RATE if spec.features.virtual_time else ()
    yield "chaos/pytest.ini", _lines("[pytest]", "gauntlet_out = runs", *rate)
    yield "chaos/.gitignore", _lines("/runs/", "!*.whl")
    if source is None:
        name, content = wheel.pack()
        yield f"chaos/{name}", content
        source = f"./chaos/{name}"
    containers = ["testcontainers"] if spec.kind is Kind.DOCKER else []
    xdist = [XDIST] if _has_separate_clusters(spec) and _may_install_xdist(repository) else []
    yield REQUIREMENTS, _lines(source, "pytest>=8", *xdist, *containers)
    job = (TEMPLATES / f"{ci}.yml").read_bytes()
    if not xdist:
        job = SIDE_BY_SIDE.sub(b"", job)
    if containers:
        job = job.replace(INSTALL, INSTALL + b" && gauntlet tools install toxiproxy")
    if spec.simulated_etcd:
        job = job.replace(GO[ci][0], GO[ci][1] + GO[ci][0])
    if ci == "gitlab" and _lacks_test_stage(repository):
        job = job.replace(b"  image:", b"  stage: .post # which every pipeline has\n  needs: []\n  image:")
    yield JOBS[ci], job
    if ci == "gitlab":
        yield PIPELINE, _lines("include:", f"  - local: {JOBS[ci]}")


def _may_install_xdist(repository: Path) -> bool:
    """Returns whether the CI job will have pytest-xdist: its requirements file is new, or lists it.

    An existing file is kept, and one written by an earlier release lacks pytest-xdist.
    """
    path = repository / REQUIREMENTS
    return not path.is_file() or XDIST in path.read_text(errors="replace")


def _lacks_test_stage(repository: Path) -> bool:
    """Returns whether the GitLab pipeline lists its stages without `test`, the default stage of a job.

    GitLab rejects a whole pipeline for one job in a stage that it does not list.
    """
    text = (repository / PIPELINE).read_text(errors="replace") if (repository / PIPELINE).is_file() else ""
    stages = re.search(r"^stages:.*(\n[-\s\]].*)*", re.sub("#.*", "", text), re.MULTILINE)
    return stages is not None and "test" not in re.findall(r"[\w.-]{2,}", stages[0])


def _lines(*lines: str) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode()


def _create(path: Path, content: bytes) -> bool:
    """Writes a new file and returns True, or returns False if the path exists already."""
    if path.exists() or path.is_symlink():
        return False
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("xb") as file:
            file.write(content)
    except OSError as error:
        raise HarnessError(f"cannot write {error.filename or path}: {error.strerror}") from error
    return True
