"""Command failures, with etcdctl's exit codes and the wording of its error messages."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import IntEnum

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError

TIMED_OUT = RpcError(Code.DEADLINE_EXCEEDED, "context deadline exceeded")
_WITHOUT_CODE = {error.message for error in (*errors.KNOWN, TIMED_OUT)} - {errors.PROPOSAL_DROPPED.message}


class Exit(IntEnum):
    ERROR = 1
    BAD_CONNECTION = 2
    INVALID_INPUT = 3
    BAD_FEATURE = 4
    INTERRUPTED = 5
    BAD_ARGUMENTS = 128


class Failure(Exception):
    """An error that ends the command with the exit code `code`.

    The message is empty when the reason has been printed already.
    """

    def __init__(self, message: str = "", code: int = Exit.ERROR) -> None:
        super().__init__(message)
        self.code = code


def with_code(error: RpcError) -> str:
    name = "Canceled" if error.code is Code.CANCELLED else error.code.name.title().replace("_", "")
    return f"rpc error: code = {name} desc = {error.message}"


def describe(error: Exception) -> str:
    """Returns the message that etcd's Go client would give for `error`."""
    if isinstance(error, RpcError):
        return error.message if error.message in _WITHOUT_CODE else with_code(error)
    if isinstance(error, TimeoutError):
        return TIMED_OUT.message
    if isinstance(error, OSError) and error.filename and error.strerror:
        return f"open {error.filename}: {error.strerror.lower()}"
    return str(error)


@contextmanager
def failing(code: int, template: str = "{}") -> Iterator[None]:
    """Turns an RpcError, OSError or ValueError in the block into a Failure with the exit code `code`.

    The `{}` in `template` is replaced by the error's message.
    """
    try:
        yield
    except (RpcError, OSError, ValueError) as error:
        raise Failure(template.format(describe(error)), code) from None


def require(condition: object, message: str, code: int = Exit.BAD_ARGUMENTS) -> None:
    if not condition:
        raise Failure(message, code)
