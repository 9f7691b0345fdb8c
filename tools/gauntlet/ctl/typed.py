"""Parses the input lines of `txn` and `watch -i`: words, 'literal strings' and "strings with Go's
escapes".
"""

from __future__ import annotations

import os
import re

STRING = r'"(?:\\.|[^\\"])*"'
_LETTERS = dict(zip(b'abfnrtv"\\', b'\a\b\f\n\r\t\v"\\', strict=True))
_ESCAPE = rb"\\(x[0-9a-fA-F]{2}|[0-3][0-7]{2}|u[0-9a-fA-F]{4}|U00[0-9a-fA-F]{6}|.)"


def split(line: str) -> list[str]:
    """Splits a line into words and unquotes them.

    Raises ValueError for an unknown escape or an unclosed quote.
    """
    words = []
    for string, bare in re.findall(rf"({STRING}|'[^']*')|(\S+)", line, re.ASCII):
        if bare.startswith(("'", '"')):
            raise ValueError(f"a quote is not closed: {line}")
        words.append(bare or unquoted(string))
    return words


def unquoted(string: str) -> str:
    """Strips the quotes from a string, and resolves Go's escapes if they are double quotes.

    Bytes that are not valid text become surrogate escapes, as in `sys.argv`.
    """
    if string[0] != '"':
        return string[1:-1]
    return os.fsdecode(re.sub(_ESCAPE, _unescaped, os.fsencode(string[1:-1])))


def _unescaped(found: re.Match[bytes]) -> bytes:
    escape = found[1]
    if escape[0] in _LETTERS:
        return bytes([_LETTERS[escape[0]]])
    if len(escape) == 1:
        raise ValueError("invalid syntax")
    if escape.isdigit():
        return bytes([int(escape, 8)])
    number = int(escape[1:], 16)
    return bytes([number]) if escape.startswith(b"x") else chr(number).encode()
