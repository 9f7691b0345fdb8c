"""A command's access to its process: the standard streams, the environment and child processes."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import BinaryIO

from gauntlet.api.go_text import quoted
from gauntlet.ctl.failure import Failure


def text(data: bytes) -> str:
    """Decodes `data` to a string that `Console.print` writes as exactly the same bytes."""
    return data.decode("utf-8", "surrogateescape")


def _encoded(lines: Iterable[str]) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode("utf-8", "surrogateescape")


class Console:
    def __init__(self, stdin: BinaryIO, stdout: int, stderr: int, environment: Mapping[str, str]) -> None:
        """Takes `stdout` and `stderr` as file descriptors.

        Output is unbuffered, since child processes share them.
        """
        self.stdin = stdin
        self.environment = environment
        self._stdout = stdout
        self._stderr = stderr

    @classmethod
    def of_process(cls) -> Console:
        # A socket must not get the number of a standard stream that was closed.
        while (spare := os.open(os.devnull, os.O_RDONLY)) <= 2:
            pass
        os.close(spare)
        return cls(open(0, "rb", closefd=False), 1, 2, os.environ)

    def write(self, data: bytes) -> None:
        rest = memoryview(data)
        try:
            while rest:
                rest = rest[os.write(self._stdout, rest) :]
        except BrokenPipeError:
            raise Failure(code=128 + signal.SIGPIPE) from None
        except OSError as error:
            raise Failure(f"cannot write to stdout: {error.strerror}") from None

    def print(self, *lines: str) -> None:
        self.write(_encoded(lines))

    def complain(self, *lines: str) -> None:
        with suppress(OSError):
            os.write(self._stderr, _encoded(lines))

    def ask_password(self, prompt: str) -> str:
        """Reads a password from the terminal without echo. If stdin is no terminal, reads its next line."""
        if not self.stdin.isatty():
            self.print(prompt)
            return text(self.stdin.readline()).rstrip("\r\n")
        from getpass import getpass

        # Ctrl-C has to be an exception here, so that the terminal gets its echo back.
        before = signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            return getpass(prompt)
        except EOFError, KeyboardInterrupt:
            raise Failure("no password was typed") from None
        finally:
            signal.signal(signal.SIGINT, before)

    async def run(self, command: Sequence[str], variables: Mapping[str, str]) -> None:
        """Runs a program until it exits, even if the task is cancelled.

        Raises Failure with the program's exit code unless that is 0.
        """
        import asyncio  # see runtime.py

        try:
            child = await asyncio.create_subprocess_exec(
                *command,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=self._stdout,
                stderr=self._stderr,
                env={**self.environment, **variables},
            )
        except OSError as error:
            if isinstance(error, FileNotFoundError) and "/" not in command[0]:
                raise Failure(f"exec: {quoted(command[0])}: executable file not found in $PATH") from None
            raise Failure(f"fork/exec {command[0]}: {str(error.strerror).lower()}") from None
        while child.returncode is None:
            with suppress(asyncio.CancelledError):
                await child.wait()
        if child.returncode < 0:
            raise Failure(f"signal: {str(signal.strsignal(-child.returncode)).lower()}", 255)
        if child.returncode:
            raise Failure(f"exit status {child.returncode}", child.returncode)
