"""Formats names and configurations as etcd's raft library logs them, so the logs can be compared line by
line.
"""

from __future__ import annotations

from collections.abc import Sequence

from .confchange import as_v2
from .types import (
    ConfChange,
    ConfChangeTransition,
    ConfChangeType,
    ConfChangeV2,
    ConfState,
    MessageType,
    Role,
)


def _camel(prefix: str, name: str) -> str:
    return prefix + "".join(word.capitalize() for word in name.split("_"))


MESSAGE_NAMES = {kind: _camel("Msg", kind.name) for kind in MessageType}
ROLE_NAMES = {role: _camel("State", role.name) for role in Role}
_CHANGE_NAMES = {kind: _camel("ConfChange", kind.name) for kind in ConfChangeType}
_TRANSITION_NAMES = {kind: _camel("ConfChangeTransition", kind.name) for kind in ConfChangeTransition}
_QUOTE_ESCAPES = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
    '"': '\\"',
    "\\": "\\\\",
}


def quote(data: bytes) -> str:
    """`data` in double quotes with the escapes of a Go string literal."""
    out = []
    for char in data.decode("utf-8", errors="surrogateescape"):
        code = ord(char)
        if char in _QUOTE_ESCAPES:
            out.append(_QUOTE_ESCAPES[char])
        elif 0xDC80 <= code <= 0xDCFF:
            out.append(f"\\x{code - 0xDC00:02x}")
        elif char == " " or (char.isprintable() and not char.isspace()):
            out.append(char)
        elif code < 0x80:
            out.append(f"\\x{code:02x}")
        else:
            out.append(f"\\u{code:04x}" if code < 0x10000 else f"\\U{code:08x}")
    return '"' + "".join(out) + '"'


def _list(values: Sequence[int]) -> str:
    return "[" + " ".join(map(str, values)) + "]"


def describe_conf_state(state: ConfState) -> str:
    return (
        f"Voters:{_list(state.voters)} VotersOutgoing:{_list(state.voters_outgoing)} "
        f"Learners:{_list(state.learners)} LearnersNext:{_list(state.learners_next)} "
        f"AutoLeave:{'true' if state.auto_leave else 'false'}"
    )


def describe_conf_change(change: ConfChange | ConfChangeV2) -> str:
    """Returns a membership change as text, in the long form in which a leader logs a change that it
    refuses.
    """
    newer = as_v2(change)
    text = f"transition:{_TRANSITION_NAMES[newer.transition]}"
    for single in newer.changes:
        text += f" changes:{{type:{_CHANGE_NAMES[single.type]} node_id:{single.node_id}}}"
    return f"{text} context:{quote(newer.context)}" if newer.context else text
