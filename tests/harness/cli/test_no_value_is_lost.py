"""A value that is repeated, separated by commas or superfluous is used, or the user is told.

The cases come from the commands' own parameters, so a new option is either covered or has to be added to a
table here. Most tests replace the command's work by a function that records its values. That the options of a
plan reach the cluster is tested in settings/test_every_option.py.
"""

import json
import os
import shlex
from pathlib import Path

import click
import pytest
from gauntlet.harness import pytest_plugin
from gauntlet.harness.application.process import COPY, ENDPOINTS
from gauntlet.harness.cli import call, main, settings
from gauntlet.harness.cli.option_types import OutputPath
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.known_bugs.table import SPOILING
from gauntlet.harness.settings.options import OPTIONS
from gauntlet.harness.settings.pytest_layers import for_test
from gauntlet.harness.settings.pytest_options import PYTEST_OPTIONS, option_name, setting

pytest_plugins = ["pytester"]

# The options, other than paths, whose value is never split because a comma can be part of it.
COMMA_IN_A_VALUE = {
    "--target": "etcd:3.6.1,3.7.4 and endpoints:a:1,b:2 are one cluster each",
    "--against": "it is a target",
    "--flag": "--cipher-suites=A,B is one flag",
    "--env": "GODEBUG=a=1,b=1 is one variable",
    "--episode": "kill,at=leader is one episode",
    "--avoid": "`name above 32,768 bytes` is one bug",
    "--lock": "a key can have commas",
    "--prefix": "a key can have commas",
    "--lock-delays": "a.go:1,b.go:2 is one choice of places",
    "--releases": "3.5.1,3.6.0 is one series to search",
    "--initial": "[1, 2] is one value in EDN",
    "--since": "a git ref can have commas",
    "--install-from": "a URL can have commas",
    "--dask": "dask reads the address",
    **dict.fromkeys(("--shell", "--ready", "--writer", "--verify"), "a command can have commas"),
    **dict.fromkeys(("--plan", "--credentials", "--profile"), "the name of a file can have commas"),
    **dict.fromkeys(("--cacert", "--cert", "--key"), "the name of a file can have commas"),
    **dict.fromkeys(("--listen-cert", "--listen-key"), "the name of a file can have commas"),
}
# The other options that take one word. The command refuses two of them when it reads the value.
ONE_WORD = {
    "--mutant": "run --mutant stale-reads,lost-apply",
    "--bugs-of": "run --bugs-of 3.5.1,3.6.1",
    "--toxiproxy": "run --toxiproxy real,embedded",
    "--ui-listen": "run --ui-listen 0,0",
    "--listen": "ui --endpoints a.invalid:1 --listen 0,0",
    "--to": "bench --to leader,spread",
    "--turns": "bench --turns short,long",
    "--model": "check history --model kv,set",
    "--format": "check history --format edn,json",
    "--isolation": "check history --isolation serializable,snapshot-isolation",
    "--kernel": "check history --kernel python,native",
}
READ_PATHS = ("--show", "--baseline", "--verify-certificate", "--checkout")

# Each option that is in no plan stands in one of the next three tables.
# A command line, and the options that have no effect beside it.
SUPERFLUOUS = {
    "simulate --seed 1": "--keep-going --shrink --jobs",
    "simulate": "--verbose",
    "check history --verify-certificate proof": "--html --certificate --budget --jobs",
    "check saved-run": "--format",
    "conformance --random 5": "--area --case --json --html --jobs",
    "conformance --list": "--target --seed --against --draft --json --html --random --since --jobs",
    "bench": "--threshold",
    "bench --list": "--save --show --html --markdown --baseline",
    "bench --show saved": "--target --delay --load --beside --in-flight --rates --rates-for --connections"
    " --to --key-size --value-size --prefill --watchers --leases --processes --rounds --time-budget"
    " --seconds --turns --directory",
}
# A command line, and the options that are refused beside it.
REFUSED = {
    "simulate --seed 1": "--seeds --first",
    "simulate": "--story --dump-at",
    "conformance --list": "--for",
    "bench": "--fail-undecided",
    "bisect finding": "--fix",
    "bisect finding --checkout .": "--releases",
    "check one two": "--verify-certificate",
}
# These have an effect beside any other option, or the command refuses them once it has read its input.
ALWAYS_USED = {
    "run": "--out --ui --ui-listen --verbose",
    "up": "--out --ui --ui-listen --verbose",
    "hunt": "--for --jobs --first --fail-fast --no-shrink --dask --since --out",
    "simulate": "--out",
    "replay": "--story --dump-at --out --verbose",
    "bisect": "--checkout --jobs",
    "recheck": "--verbose",
    "check": "--model --isolation --initial --total-amount --allow-negative-balances --kernel",
    "conformance": "--list",
    "bench": "--list",
    "init": "--ci --install-from",
    "ui": "--endpoints --cacert --cert --key --listen --listen-cert --listen-key --allow-host --read-only",
}


def commands_of(group, path=()):
    for name in group.commands:
        command = group.commands[name]
        if name in ("ctl", "utl"):  # they follow etcdctl and etcdutl
            continue
        if isinstance(command, click.Group):
            yield from commands_of(command, (*path, name))
        else:
            yield " ".join((*path, name)), command


def flag_of(option):
    return next(flag for flag in option.opts if flag.startswith("--"))


COMMANDS = dict(commands_of(main))
OPTIONS_OF = {
    name: {flag_of(param): param for param in command.params if isinstance(param, click.Option)}
    for name, command in COMMANDS.items()
}
WITH_VALUES = {
    name: {flag: option for flag, option in options.items() if not option.is_flag}
    for name, options in OPTIONS_OF.items()
}


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def parse(monkeypatch, capsys):
    """Returns a function that calls a command without its work. That returns the command's values, or None if
    it refused them, and what it printed."""

    def parse(name, *words):
        received = []
        monkeypatch.setattr(COMMANDS[name], "callback", lambda **values: received.append(values))
        code = call([*name.split(), *words])
        assert (code == 0) is bool(received)
        return received[0] if received else None, capsys.readouterr().err

    return parse


def two_values(param):
    if isinstance(param.type, click.Choice):
        return param.type.choices[:2]
    if isinstance(param.type, click.Path) and param.type.exists:
        return ".", ".."
    return ("2%", "3%") if param.metavar == "SHARE" else ("2", "3")


def arguments_of(name):
    return [two_values(param)[0] for param in COMMANDS[name].params if isinstance(param, click.Argument)]


def given(name, flag):
    option = OPTIONS_OF[name][flag]
    return [flag] if option.is_flag else [flag, two_values(option)[0]]


@pytest.mark.parametrize("name", COMMANDS)
def test_a_repeated_value_is_used_or_reported(parse, name):
    for flag, option in WITH_VALUES[name].items():
        first, last = two_values(option)
        alone, _ = parse(name, *arguments_of(name), flag, last)
        both, printed = parse(name, *arguments_of(name), flag, first, f"{flag}={last}")
        assert (both[option.name] != alone[option.name]) is option.multiple, flag
        assert (f"ignored {flag} {first}: " in printed) is not option.multiple, flag


@pytest.mark.parametrize("name", COMMANDS)
def test_commas_make_a_list_or_are_part_of_the_value_or_are_refused(parse, name):
    for flag, option in WITH_VALUES[name].items():
        first, last = two_values(option)
        text = f"{first},{last}"
        values, printed = parse(name, *arguments_of(name), flag, text)
        if values is None:
            assert not option.multiple, flag
            assert flag in printed
        elif flag in COMMA_IN_A_VALUE or flag in ONE_WORD or isinstance(option.type, click.Path):
            assert values[option.name] in (text, (text,), Path(text)), flag
        else:
            assert option.multiple, f"add {flag} to COMMA_IN_A_VALUE or ONE_WORD"
            repeated, _ = parse(name, *arguments_of(name), flag, first, flag, last)
            assert values[option.name] == repeated[option.name], flag


@pytest.mark.integration
@pytest.mark.parametrize("line", ONE_WORD.values())
def test_two_words_for_one_are_refused(line, capsys):
    assert call(line.split()) == 3
    assert line.split()[-1] in capsys.readouterr().err


@pytest.mark.parametrize("name", COMMANDS)
def test_an_extra_argument_is_used_or_refused(parse, name):
    values, printed = parse(name, *arguments_of(name), "surplus")
    assert "surplus" in (printed if values is None else str(values))


@pytest.mark.parametrize("name", COMMANDS)
def test_an_output_path_is_refused_before_the_work(parse, name):
    Path("file").touch()
    for flag, option in WITH_VALUES[name].items():
        if not isinstance(option.type, click.Path) or flag in READ_PATHS:
            continue
        for path in ("file/below", "/proc/none/below", "x" * 300):
            values, printed = parse(name, *arguments_of(name), flag, path)
            assert values is None, f"{flag} needs an output type, or a place in READ_PATHS"
            assert path in printed
            assert "internal error" not in printed
        if isinstance(option.type, OutputPath):
            assert parse(name, *arguments_of(name), flag, "new")[0]
    assert os.listdir() == ["file"]


def test_an_output_file_may_exist_but_not_be_a_folder(parse):
    Path("kept").write_text("before")
    os.mkfifo("pipe")
    Path("link").symlink_to("nothing-yet")
    for path in ("kept", "pipe", "link", os.devnull):
        assert parse("bench", "--save", path)[0]
    assert Path("kept").read_text() == "before"
    assert parse("bench", "--save", ".") == (None, "gauntlet: cannot write .: Is a directory\n")


def test_an_output_path_that_is_not_used_is_not_refused(parse):
    Path("gauntlet-runs").touch()
    assert parse("simulate")[0]
    assert parse("conformance", "--random", "5", "--html", "missing/page")[0]


def rows_of(table):
    return [(line, flag) for line, flags in table.items() for flag in flags.split()]


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_is_in_a_table(name):
    listed = {"--json", "--no-config"}
    for table in (SUPERFLUOUS, REFUSED, ALWAYS_USED):
        listed |= {flag for line, flag in rows_of(table) if line.split()[0] == name}
    assert {flag for flag, option in OPTIONS_OF[name].items() if option.name not in OPTIONS} <= listed


@pytest.mark.parametrize(("line", "flag"), rows_of(SUPERFLUOUS))
def test_a_superfluous_option_is_reported(parse, line, flag):
    Path("saved-run").mkdir()
    Path("saved-run/plan.json").touch()
    name, *words = line.split()
    assert parse(name, *words)[1] == ""
    values, printed = parse(name, *words, *given(name, flag))
    assert values is not None
    assert printed.startswith(f"ignored {flag}: ")


@pytest.mark.integration
@pytest.mark.parametrize(("line", "flag"), rows_of(REFUSED))
def test_a_conflicting_option_is_refused(capsys, line, flag):
    assert call([*line.split(), *given(line.split()[0], flag)]) in (3, 128)
    assert flag in capsys.readouterr().err.splitlines()[-1]


def test_jobs_are_for_the_python_kernel(parse, kernel):
    assert ("ignored --jobs: " in parse("check", "history", "--jobs", "2")[1]) is (kernel == "native")


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("run --seed 1 --seed 1 -v -v", ""),
        ("run --seed 1 -- service --seed 2", ""),
        ("run --writer --seed --seed 2", ""),
        ("run --nodes 1 --nodes 5 --nodes 3", "ignored --nodes 1, --nodes 5: the option is repeated"),
        ("run --faults kill,cut --faults none", "ignored --faults kill,cut: --faults none comes later"),
        ("bench --rates auto --rates 10", "ignored --rates auto: --rates 10 comes later"),
        ("simulate --no-shrink --shrink", "ignored --no-shrink: the option is repeated"),
        ("conformance --json --json file", "ignored --json: the option is repeated"),
        ("run --writer 'w --password=hunter22' --writer w", "ignored --writer 'w --password=REDACTED': "),
    ],
)
def test_the_note_about_a_repeated_option(parse, line, note):
    printed = parse(*shlex.split(line))[1]
    assert printed.startswith(note)
    assert bool(printed) is bool(note)


def test_utl_takes_the_last_value_in_silence(capsys):
    assert call(["utl", "hashkv", "missing", "--rev", "1", "--rev", "2"]) != 0
    assert "ignored" not in capsys.readouterr().err


def test_a_name_that_matches_no_case_is_reported(capsys):
    assert call(["conformance", "--list", "--case", "kv.put_of_an_empty_value,typo"]) == 0
    printed = capsys.readouterr()
    assert printed.out.startswith("kv.put_of_an_empty_value: ")
    assert printed.err == "ignored --case typo: none of the chosen cases has such a name\n"


@pytest.fixture
def notes_of(monkeypatch):
    """Returns a function that stops a command before its work, and returns the notes for its summary."""
    warn, notes = settings.warn_of_cluster_settings, []

    def stop(**arguments):
        warn(**arguments)
        notes.append("\n".join(settings.notes()))
        raise HarnessError("stopped by the test")

    def notes_of(line):
        assert call(shlex.split(line)) == 3
        return notes.pop()

    monkeypatch.setattr(settings, "warn_of_cluster_settings", stop)
    return notes_of


@pytest.mark.parametrize(
    ("option", "superfluous", "useful"),
    [
        (f"--avoid '{SPOILING[0]}'", "", "--strict"),
        ("--clients 4", "-- true", "-w kv -- true"),
        ("--keys 4", "-- true", "-w kv -- true"),
        ("--fault-scale 2", "--faults none", "--faults kill"),
        ("--allow-missing-faults", "--faults none", "--faults kill"),
        ("--shell sh", "--target endpoints:a.invalid:1 --faults none", "--target endpoints:a.invalid:1"),
        ("--write-budget 9", "--target endpoints:a.invalid:1 --disposable", "--target endpoints:a.invalid:1"),
    ],
)
def test_a_superfluous_option_of_a_plan_is_reported(notes_of, option, superfluous, useful):
    assert notes_of(f"run {option} {superfluous}").startswith(f"ignored {option.split()[0]}: ")
    assert notes_of(f"run {option} {useful}") == ""


@pytest.mark.parametrize("name", ["hunt", "conformance", "bench"])
def test_a_disposable_cluster_has_no_write_budget(notes_of, name):
    line = f"{name} --target endpoints:a.invalid:1 --write-budget 9"
    assert notes_of(line) == ""
    assert notes_of(f"{line} --disposable").startswith("ignored --write-budget: ")


@pytest.mark.integration
def test_a_run_takes_the_last_target_and_says_so(capsys):
    line = "run --target etcd:/no/such/etcd --target simulated -w register --faults none --duration 2"
    assert call([*line.split(), "--rate", "30", "--clients", "3", "--seed", "1", "--json"]) == 0
    [note] = json.loads(capsys.readouterr().out)["passed_over"]
    assert note.startswith("ignored --target etcd:/no/such/etcd: ")


@pytest.mark.parametrize("name", ["run", "up", "hunt", "simulate", "conformance", "bench"])
def test_a_command_says_that_it_does_not_use_etcdctls_cluster(notes_of, monkeypatch, name):
    assert notes_of(name) == ""
    monkeypatch.setenv(ENDPOINTS, "a.invalid:1")
    assert notes_of(name).startswith(f"ignored {ENDPOINTS}: ")
    assert notes_of(f"{name} --target {'simulated' if name == 'simulate' else 'reference'}") == ""
    Path("pyproject.toml").write_text('[tool.gauntlet]\nstore = "reference"')
    assert notes_of(name) == ""
    monkeypatch.setenv(COPY, "1")
    assert notes_of(f"{name} --no-config") == ""


@pytest.mark.parametrize(
    ("line", "store", "target", "is_reported"),
    [
        ("examine", "", "endpoints:a.invalid:1,a.invalid:2", False),
        ("examine", "reference", "endpoints:a.invalid:1,a.invalid:2", False),
        ("examine", "endpoints:b.invalid:1", "endpoints:b.invalid:1", True),
        ("examine --target endpoints:b.invalid:1", "", "endpoints:b.invalid:1", False),
        ("examine --target etcd:2379,b.invalid:1", "", "endpoints:etcd:2379,b.invalid:1", False),
        ("examine --target https://b.invalid:1", "", "endpoints:https://b.invalid:1", False),
        ("examine --target etcd:3.7.4", "", None, False),
        ("cleanup", "", None, False),
    ],
)
def test_only_examine_takes_etcdctls_cluster(monkeypatch, capsys, line, store, target, is_reported):
    attached = []

    def attach(target, _terms, **_manner):
        attached.append(target)
        raise HarnessError("stopped by the test")

    monkeypatch.setattr("gauntlet.harness.targets.target_from_options.attach", attach)
    monkeypatch.setenv(ENDPOINTS, "a.invalid:1,a.invalid:2")
    if store:
        Path("pyproject.toml").write_text(f'[tool.gauntlet]\nstore = "{store}"')
    assert call(line.split()) == 3
    assert attached == ([target] if target else [])
    assert (f"ignored {ENDPOINTS}: " in capsys.readouterr().err) is is_reported


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("examine --target a.invalid:1,a.invalid:1", "a.invalid:1 is given twice"),
        ("examine --target a.invalid:1,a.invalid:99999", "'a.invalid:99999' is not HOST:PORT"),
        ("examine --target http://a.invalid:99999", "'http://a.invalid:99999' is not HOST:PORT"),
        ("examine --target etcd:3.7.4", "not for etcd:3.7.4\n"),
        ("examine", "not for reference, which is `store` in pyproject.toml"),
    ],
)
def test_examine_says_what_is_wrong_with_its_target(capsys, line, said):
    Path("pyproject.toml").write_text('[tool.gauntlet]\nstore = "reference"')
    assert call(line.split()) == 3
    assert said in capsys.readouterr().err


@pytest.mark.parametrize("name", [name for name, option in PYTEST_OPTIONS.items() if not option.is_switch])
def test_an_option_of_pytest(pytester, name):
    pytester.plugins.append(pytest_plugin)  # `-p` would search all installed packages each time

    def parse(*texts):
        words = [f"{option_name(name)}={text}" for text in texts]
        config = pytester.parseconfig("--disable-plugin-autoload", "--assert=plain", *words)
        resolved = for_test(config)
        return resolved.values.get(name, setting(config, name)), "\n".join(resolved.notes())

    option = PYTEST_OPTIONS[name]
    value, notes = parse("2", "3")
    if value != ("2", "3"):
        assert value == parse("3")[0]
        assert f"ignored {option_name(name)} 2: " in notes
    if option.commas:
        assert parse("2, 3")[0] in ("2,3", ("2", "3"))
    elif isinstance(option.default, str | tuple):
        assert f"--{option.key}" in (*COMMA_IN_A_VALUE, *ONE_WORD, "--out", "--suite")
    else:
        with pytest.raises(pytest.UsageError, match="2,3"):
            parse("2,3")


def test_a_seed_makes_the_first_seed_superfluous(pytester):
    config = pytester.parseconfig("--gauntlet-seed=1", "--gauntlet-first-seed=2")
    assert for_test(config).notes()[0].startswith("ignored --gauntlet-first-seed: ")


@pytest.mark.integration
@pytest.mark.parametrize("fixture", ["gauntlet_run", "gauntlet_cluster", "gauntlet_module_cluster"])
def test_pytest_refuses_an_output_folder_before_a_cluster_starts(pytester, fixture):
    Path("file").touch()
    pytester.makepyfile(f"def test_it({fixture}): ...")
    result = pytester.runpytest_subprocess("--gauntlet-out=file/runs", "--gauntlet-target=etcd:/no/such/etcd")
    result.assert_outcomes(errors=1)
    result.stdout.fnmatch_lines(["*cannot make */file/runs: Not a directory"])
