"""The options that commands share: defaults, times with units, repeated lists."""

from dataclasses import fields

import pytest
from gauntlet.harness import cli
from gauntlet.harness.plan import DEFAULT, SIMULATED, Plan
from gauntlet.harness.settings.pyproject_table import seconds


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def parsed(line):
    name, *words = line.split()
    return cli.main.commands[name].make_context(name, words).params


def test_defaults_are_those_of_the_plan():
    names = {field.name for field in fields(Plan)} - {"seed"}
    without_a_flag = {"standing", "default_duration", "scripted"}
    assert Plan(**{name: parsed("run")[name] for name in names - without_a_flag}) == DEFAULT
    simulated = {name: value for name, value in parsed("simulate").items() if name in names}
    assert Plan(**simulated) == SIMULATED
    assert not any(parsed("hunt").values())


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        *((f"{each} --duration 2m", "duration", 120) for each in ("run", "simulate", "hunt")),
        ("run --timeout 9ms", "timeout", 0.009),
        ("run --until 1e1", "until", 10),
        ("hunt --for 1h30m", "seconds", 5400),
        ("hunt --for 90", "seconds", 90),
        ("check file --budget 1m", "budget", 60),
        ("bench --seconds 500ms", "seconds", 0.5),
        ("bench --delay 20", "delay", 0.02),
        ("bench --delay 1s", "delay", 1),
        ("run --faults kill,cut --faults cut,pause", "faults", "kill,cut,pause"),
        ("run --faults kill --faults none", "faults", "none"),
        ("run --faults none --faults kill", "faults", "kill"),
        ("hunt -w kv -w lease", "workload", "kv,lease"),
        ("hunt --check a --check b", "checks", ("a", "b")),
        ("simulate --only f1 --only f4", "only", "f1,f4"),
        ("simulate --calls KV/Put --calls KV/Txn", "calls", "KV/Put,KV/Txn"),
        ("bench --load put --workload watch", "loads", "put,watch"),
        ("bench --nodes 1,3 --nodes 5", "nodes", (1, 3, 5)),
        ("bench --rates 10 --rates 20", "rates", "10,20"),
        ("ui --endpoints a:1 --endpoints b:2", "endpoints", "a:1,b:2"),
    ],
)
def test_values(line, name, value):
    assert parsed(line)[name] == value


def test_a_list_from_the_environment(monkeypatch):
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "a:1, b:2")
    assert parsed("ui")["endpoints"] == "a:1,b:2"


@pytest.mark.parametrize("value", ["", "s", "2 m", "1d", "1m30", "1..2s", "-1s", True, None, [1]])
def test_what_is_no_time(value):
    with pytest.raises(ValueError, match="is no time"):
        seconds(value)


@pytest.mark.parametrize(
    "line",
    [
        *("run --duration 2x", "run --duration 100ms", "simulate --timeout 0s"),
        *("hunt --for 0s", "hunt --for inf", "hunt --for nan", "bench --delay 500us", "bench --delay inf"),
    ],
)
def test_a_wrong_time_names_its_option(line, capsys, tmp_path):
    assert cli.call(line.split()) == 3
    assert line.split()[1] in capsys.readouterr().err
    assert not list(tmp_path.iterdir())
