"""Errors of the v2 API. Those of /v2/keys have an error code; all others have an HTTP status and a
message.
"""

from __future__ import annotations

from enum import Enum


class Code(Enum):
    """The kinds of /v2/keys error. Each value holds the error code, the HTTP status and the message."""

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
    """The error of a /v2/keys request.

    `index` is the v2 store's index when the request failed, or 0 if the request never reached the store.
    """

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
    """Raised when a path does not allow the request's HTTP method. The arguments are the allowed methods."""
