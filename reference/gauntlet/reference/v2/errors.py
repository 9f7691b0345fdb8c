"""The two forms of a v2 error: numbered below /v2/keys, and a status with a message everywhere else."""

from __future__ import annotations

from enum import Enum


class Code(Enum):
    """The error code, the HTTP status and the message."""

    NOT_FOUND = 100, 404, "Key not found"
    COMPARE_FAILED = 101, 412, "Compare failed"
    NOT_A_FILE = 102, 403, "Not a file"
    NOT_A_DIRECTORY = 104, 400, "Not a directory"
    EXISTS = 105, 412, "Key already exists"
    ROOT_READ_ONLY = 107, 400, "Root is read only"
    NOT_EMPTY = 108, 403, "Directory not empty"
    UNAUTHORIZED = 110, 401, "The request requires user authentication"
    PREV_VALUE_REQUIRED = 201, 400, "PrevValue is Required in POST form"
    BAD_TTL = 202, 400, "The given TTL in POST form is not a number"
    BAD_INDEX = 203, 400, "The given index in POST form is not a number"
    BAD_FIELD = 209, 400, "Invalid field"
    BAD_FORM = 210, 400, "Invalid POST form"
    REFRESH_WITH_VALUE = 211, 400, "Value provided on refresh"
    REFRESH_WITHOUT_TTL = 212, 400, "A TTL must be provided on refresh"
    RAFT = 300, 500, "Raft Internal Error"  # the only indefinite one
    INDEX_CLEARED = 401, 400, "The event in requested index is outdated and cleared"


class KeysError(Exception):
    """`index` is the store's when the request failed, 0 if it never got there."""

    def __init__(self, code: Code, cause: str, index: int = 0) -> None:
        super().__init__(f"{code.value[2]} ({cause})")
        self.code, self.cause, self.index = code, cause, index


class HttpError(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class UnauthorizedError(HttpError):
    def __init__(self) -> None:
        super().__init__(401, "Insufficient credentials")


class MethodError(Exception):
    """The path does not take this method. The arguments are those that it takes."""
