"""An error that nobody expected never ends a command with the exit code of a violation."""

from __future__ import annotations

import asyncio
import errno
import io
import sys
import tempfile
from pathlib import Path

import click
import pytest
from gauntlet.harness import __main__ as entry
from gauntlet.harness.cli import call, main
from gauntlet.harness.conformance import runner
from gauntlet.harness.text.redaction import remember
from gauntlet.harness.tools import interrupt
from porcupine import __main__ as porcupine

ERRORS = [KeyError("k"), asyncio.CancelledError(), SystemExit(1), BaseExceptionGroup("g", [GeneratorExit()])]


def fail_with(error: BaseException):
    def fail(*_arguments: object, **_options: object) -> None:
        raise error.with_traceback(None)  # or it grows from test to test

    return fail


@pytest.fixture(params=["a temporary folder", "a read-only machine"])
def traceback_folder(request, tmp_path: Path, monkeypatch) -> Path:
    if request.param == "a temporary folder":
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    else:
        monkeypatch.setattr(tempfile, "mkstemp", fail_with(OSError(errno.EROFS, "Read-only file system")))
    return tmp_path


@pytest.fixture
def signals_left_alone(monkeypatch) -> None:
    monkeypatch.setattr(interrupt, "answer", lambda _act: {})
    monkeypatch.setattr(interrupt, "ignore", lambda: None)


def exit_code(monkeypatch, *arguments: str) -> object:
    monkeypatch.setattr(sys, "argv", ["gauntlet", *arguments])
    with pytest.raises(SystemExit) as end:
        entry.main()
    return end.value.code


@pytest.mark.usefixtures("traceback_folder")
@pytest.mark.parametrize("name", list(main.commands))
def test_every_command_exits_with_3(name: str, monkeypatch) -> None:
    for error in ERRORS:
        monkeypatch.setattr(main.commands[name], "make_context", fail_with(error))
        assert call([name]) == 3


def test_the_traceback_is_kept_without_credentials(traceback_folder: Path, monkeypatch, capsys) -> None:
    remember(password := "a-password-in-a-traceback")
    monkeypatch.setattr(click.Command, "invoke", fail_with(KeyError(password)))
    assert call(["runs"]) == 3
    printed = capsys.readouterr().err
    kept = printed + "".join(path.read_text() for path in traceback_folder.iterdir())
    assert "gauntlet: internal error: KeyError" in printed
    assert "Traceback (most recent call last)" in kept
    assert password not in kept


@pytest.mark.usefixtures("signals_left_alone")
@pytest.mark.parametrize(
    ("arguments", "code"), [(["examine"], 3), (["ctl", "version"], 3), (["bisect", "x", "--checkout=."], 128)]
)
def test_a_broken_installation(arguments: list[str], code: int, monkeypatch, capsys) -> None:
    for module in ("gauntlet.harness.cli", "gauntlet.ctl.__main__"):
        monkeypatch.setitem(sys.modules, module, None)
    assert exit_code(monkeypatch, *arguments) == code
    assert "ModuleNotFoundError" in capsys.readouterr().err


@pytest.mark.usefixtures("signals_left_alone")
def test_an_error_that_cannot_be_printed(monkeypatch) -> None:
    (closed := io.StringIO()).close()
    monkeypatch.setattr(sys, "stderr", closed)
    assert exit_code(monkeypatch, "no-such-command") == 3


@pytest.mark.parametrize("error", ERRORS, ids=repr)
def test_the_checker_alone(error: BaseException, monkeypatch) -> None:
    monkeypatch.setattr(porcupine, "_run", fail_with(error))
    assert porcupine.main(["history.edn"]) == 3


@pytest.mark.integration
@pytest.mark.usefixtures("traceback_folder")
@pytest.mark.parametrize(("number", "code"), [(errno.ENOSPC, 3), (errno.ECONNRESET, 1)])
def test_conformance_blames_no_store_for_this_machine(number: int, code: int, monkeypatch) -> None:
    monkeypatch.setattr(runner.Talk, "http", fail_with(OSError(number, "failed")))
    assert call(["conformance", "--area", "health"]) == code
