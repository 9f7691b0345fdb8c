"""Writes log lines in etcd's formats: one JSON object per line, or human-readable columns.

Every line has a level, time, caller and message. After `relay` is called, records of Python's `logging` and
Python's warnings are written in the same way.
"""

from __future__ import annotations

import json
import logging
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from types import FrameType
from typing import TextIO

from gauntlet.reference.server.log_files import Output, RotatingFile, appending, standard
from gauntlet.reference.server.settings import LogRotation

LEVELS = {"debug": 0, "info": 1, "warn": 2, "error": 3, "dpanic": 4, "panic": 5, "fatal": 6}


class Logger:
    """A member's logger. It writes to stderr, stdout or files, as in `--log-outputs`, or to given streams."""

    def __init__(
        self,
        level: str = "info",
        outputs: Sequence[str | TextIO] = ("default",),
        log_format: str = "json",
        rotation: LogRotation | None = None,
        wall: Callable[[], float] = time.time,
    ) -> None:
        """Opens the log's outputs. `wall` returns the seconds since 1970.

        Raises ValueError for an unknown level or format, and OSError if a file cannot be opened.
        """
        if level not in LEVELS:
            raise ValueError(f"--log-level: {level!r} is none of {', '.join(LEVELS)}")
        if log_format not in ("json", "console"):
            raise ValueError(f"--log-format: {log_format!r} is neither json nor console")
        self._threshold = LEVELS[level]
        self._json = log_format == "json"
        self._files = [_open(output, rotation) for output in outputs]
        self._wall = wall

    def enabled(self, level: str) -> bool:
        return LEVELS[level] >= self._threshold

    def debug(self, message: str, **fields: object) -> None:
        self._write("debug", sys._getframe(1), message, fields)

    def info(self, message: str, **fields: object) -> None:
        self._write("info", sys._getframe(1), message, fields)

    def warn(self, message: str, **fields: object) -> None:
        self._write("warn", sys._getframe(1), message, fields)

    def error(self, message: str, **fields: object) -> None:
        self._write("error", sys._getframe(1), message, fields)

    def log(self, level: str, message: str, **fields: object) -> None:
        """Writes one log line. Underscores in field names become dashes, as etcd writes them."""
        self._write(level, sys._getframe(1), message, fields)

    def relay(self) -> None:
        """Routes this process's `logging` records and Python warnings to this logger."""
        logging.captureWarnings(True)
        root = logging.getLogger()
        root.addHandler(_Relay(self))
        root.setLevel(logging.DEBUG if self.enabled("debug") else logging.INFO)

    def take(self, record: logging.LogRecord) -> None:
        level = "error" if record.levelno >= logging.ERROR else _PYTHON_LEVELS.get(record.levelno, "info")
        fields = {"error": logging.Formatter().formatException(record.exc_info)} if record.exc_info else {}
        self._write(level, f"{_short(record.pathname)}:{record.lineno}", record.getMessage().strip(), fields)

    def _write(self, level: str, caller: FrameType | str, message: str, fields: Mapping[str, object]) -> None:
        if LEVELS[level] < self._threshold:
            return
        if not isinstance(caller, str):
            caller = f"{_short(caller.f_code.co_filename)}:{caller.f_lineno}"
        stamp = datetime.fromtimestamp(self._wall(), UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        named = {name.replace("_", "-"): value for name, value in fields.items()}
        if self._json:
            entry = {"level": level, "ts": stamp, "caller": caller, "msg": message, **named}
            line = json.dumps(entry, default=str, separators=(",", ":"))
        else:
            extra = f"\t{json.dumps(named, default=str)}" if named else ""
            line = f"{stamp}\t{level}\t{caller}\t{message}{extra}"
        for file in self._files:
            file.write(line + "\n")
            file.flush()

    def close(self) -> None:
        """Closes the files; stderr and stdout stay open."""
        for file in self._files:
            if file not in (sys.stderr, sys.stdout):
                file.close()


_PYTHON_LEVELS = {logging.DEBUG: "debug", logging.INFO: "info", logging.WARNING: "warn"}


class _Relay(logging.Handler):
    def __init__(self, log: Logger) -> None:
        super().__init__()
        self._log = log

    def emit(self, record: logging.LogRecord) -> None:
        self._log.take(record)


def _short(path: str) -> str:
    """Returns the last two components of `path`: the folder and the file name."""
    return "/".join(path.rsplit("/", 2)[-2:])


def header_log(environment: Mapping[str, str], wall: Callable[[], float]) -> Callable[[str], None] | None:
    """Returns a function that logs HTTP/2 header fields to stderr, as Go does under GODEBUG=http2debug=2.

    Returns None if the environment lacks that setting.
    """
    if "http2debug=2" not in environment.get("GODEBUG", ""):
        return None

    stderr = standard(sys.stderr)

    def write(line: str) -> None:
        stderr.write(f"{datetime.fromtimestamp(wall()):%Y/%m/%d %H:%M:%S} {line}\n")

    return write


def _open(output: str | TextIO, rotation: LogRotation | None) -> TextIO | Output:
    if not isinstance(output, str):
        return output
    if output in ("default", "stderr"):
        return standard(sys.stderr)
    if output == "stdout":
        return standard(sys.stdout)
    return (
        Output(appending(output)) if rotation is None else RotatingFile(appending(output), output, rotation)
    )
