"""Recognizes errors that do not depend on the request, such as timeouts, lost connections and unsupported
calls.

Each pattern must match the whole message, under its status code. etcd returns an error for which it has no
status as UNKNOWN. Its lock and election services do the same with the errors of their own requests.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from gauntlet.checkers.run import WATCH_CANCELLED, WATCH_REFUSED, Failure

_PASSED_ON: Final = re.compile(r"(?:rpc error: code = \w+ desc = )*")
_PACKAGES: Final = re.compile(r"(?:(?:etcdserver|mvcc|auth|membership): )*")
_LACKED: Final = (
    r"[\w ]+ (is|are) (unsupported|not (yet )?(supported|implemented)( by \w+)?)"
    "|not (yet )?(supported|implemented)|unsupported (operations in txn request|transaction: .*)"
)
_OF_A_MEMBER: Final = (
    "request timed out(, possibly due to (previous leader failure|connection lost)"
    "|, leader transfer took too long|, waiting for the applied index took too long)?"
    "|no leader|leader changed|not leader|not capable|too many requests|unhealthy cluster"
    "|(request|watch) cancell?ed|raft proposal dropped|raft: stopped|not a primary lessor"
    "|database (table )?is locked( \\(.*\\))?"  # SQLite, behind kine
)
_OF_A_CONNECTION: Final = (
    "context (canceled|deadline exceeded)|(unexpected )?EOF|Internal error from Core"
    "|(grpc: the client connection|transport) is closing"
    "|grpc: failed to read decompressed data: unexpected EOF"
    r"|Stream removed( \(.*\))?|(stream terminated by |Received )?RST_STREAM with error code:? \w+"
    "|(transport|connection error|error reading from server): .*"
)
_AS_THEY_SAY: Final = frozenset(
    {"UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "RESOURCE_EXHAUSTED", "ABORTED", "UNIMPLEMENTED"}
)
"""The gRPC status codes that mean a transient failure or a missing feature or resource, whatever message a
store sends with them.
"""
_WITHOUT_STATUS: Final = re.compile(f"{_OF_A_MEMBER}|{_OF_A_CONNECTION}|{_LACKED}", re.DOTALL)
_BY_CODE: Final[Mapping[str, re.Pattern[str]]] = {
    **dict.fromkeys(("UNKNOWN", WATCH_REFUSED, WATCH_CANCELLED), _WITHOUT_STATUS),
    "INTERNAL": re.compile(_OF_A_CONNECTION),
    "FAILED_PRECONDITION": re.compile("not leader|not capable"),
    "INVALID_ARGUMENT": re.compile(_LACKED, re.DOTALL),
}
_OF_A_CLIENT: Final = re.compile(  # client libraries have many texts, under those statuses
    r"connect|transport|socket|stream|ping|cancel|\beof\b|timed? ?out|larger than max|the run was stopped",
    re.IGNORECASE,
)
_MEMBER: Final = re.compile(_OF_A_MEMBER)
_LACK: Final = re.compile(_LACKED, re.DOTALL)


def text_of(failure: Failure) -> str:
    """Returns the failure's message without prefixes such as "etcdserver: " or "rpc error: code = ... desc =
    ".
    """
    text = failure.message
    for prefix in (_PASSED_ON, _PACKAGES):
        text = prefix.sub("", text, count=1)
    return text


def is_transient(failure: Failure) -> bool:
    """Returns whether the failure is a timeout, a lost connection or leader, overload, or a call that the
    store does not support.
    """
    pattern = _BY_CODE.get(failure.code)
    return failure.code in _AS_THEY_SAY or bool(pattern and pattern.fullmatch(text_of(failure)))


def is_of_a_member(failure: Failure) -> bool:
    """Returns whether a transient error was sent by a member, rather than produced by the client library."""
    text = text_of(failure)
    in_own_words = failure.code in _AS_THEY_SAY and not _OF_A_CLIENT.search(text)
    return bool(_MEMBER.fullmatch(text)) or (in_own_words and failure.code != "DEADLINE_EXCEEDED")


def is_a_lack(failure: Failure) -> bool:
    return failure.code == "UNIMPLEMENTED" or bool(_LACK.fullmatch(text_of(failure)))
