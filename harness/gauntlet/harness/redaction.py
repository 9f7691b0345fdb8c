"""Takes credentials out of text that Gauntlet prints or saves.

A credential is known by its form, or because this process was given it:

    the password of a URL, and of --user NAME:PASSWORD
    the value of a variable, an option or a JSON field whose name ends in password, secret, token or the like
    a private key in PEM, a bearer token, a JWT, a simple token of etcd
    whatever `remember` was told, also where it stands alone
"""

from __future__ import annotations

import json
import os
import re
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

REDACTED: Final = "REDACTED"
SHORTEST: Final = 6  # characters of a secret that is looked for on its own; `root` is a word of any log
_CHUNK: Final = 1 << 18  # bytes of a log at a time

_NAME: Final = (
    r"(?:pass(?:word|wd|phrase)|secret|token(?<!cluster.token)|(?:[-_]|pg)pass|[-_]pwd"
    r"|(?:api|secret|access|private)[-_]?key)"
    r"(?!(?<=auth.token)[= \0](?:simple|jwt)\b)"  # etcd's --auth-token names a kind of token
)
_USER: Final = r"(?:--(?:dest-)?user(?:name)?[= ]|(?<!\S)-u ?|ETCDCTL_USER=)"
# In a shell's text, where $NAME is a reference unless it stands in single quotes.
_VALUE: Final = r"""(?:'([^'\n]*)'|\\?"(?!\$)([^"\n]*?)\\?"|(?!\$)((?:\\ |[^\s'"&;\\])+))"""
_HARMLESS: Final = r"(?i)|true|false|yes|no|on|off|(en|dis)abled|\d{1,3}|\{\w+\}"  # switches, counts, fields
_FORMS: Final = (  # in each, the last group that matched is the secret
    r"""://[^\s:/@'"]*:(?!\d+[/,])([^\s'"]+)@""",
    r"endpoints:(?:https?://)?+[^\s:@]*:(\S+)@",
    rf"(?i){_NAME}={_VALUE}",
    rf"(?i)--[\w-]*?{_NAME} +(?!--){_VALUE}",
    rf"""(?i){_NAME}(?:\\?":| =) ?\\?"([^"\\\n]*)""",
    rf"(?i)(?:password|-token|api-key): +{_VALUE}",
    rf"""{_USER}(?!\d+:\d)(?:'[^'\n:]+:([^'\n]*)|"[^"\n:]+:(?!\$)([^"\n]*)|[\w.@-]+:{_VALUE})""",
    r"(?i)authorization: *(?:bearer |basic )?([\w.~+/=-]{8,})",
    r"-----BEGIN [A-Z ]*PRIVATE KEY-----(?:\s|\\n)*((?s:.)*?)(?:\s|\\n)*(?:-----END|\Z)",
    r"(eyJ[\w-]+\.eyJ[\w-]+\.[\w-]+)",
    r"\b([A-Za-z]{16}\.\d+)\b",
)

_known: frozenset[str] = frozenset()
_adding = threading.Lock()


@cache
def _forms() -> list[re.Pattern[str]]:
    return list(map(re.compile, _FORMS))


def _by_form(text: str) -> Iterator[tuple[int, int]]:
    for form in _forms():
        for found in form.finditer(text):
            if found.lastindex and not re.fullmatch(_HARMLESS, found[found.lastindex]):
                yield found.span(found.lastindex)


def _pieces(text: str) -> Iterator[tuple[str, str]]:
    """The text as pairs of what stays, and the secret that follows it; the last has none."""
    spans = list(_by_form(text))
    for secret in _known:
        if secret in text:
            spans += (found.span() for found in re.finditer(re.escape(secret), text))
    done = 0
    for start, end in sorted(spans, key=lambda span: (span[0], -span[1])):
        if end > done:
            yield text[done:start], text[max(start, done) : end]
            done = end
    yield text[done:], ""


def remember(*secrets: str) -> None:
    """From now on these are redacted wherever they stand, also as JSON and URLs spell them."""
    global _known
    spellings = {
        spelling
        for secret in secrets
        if len(secret) >= SHORTEST and secret != REDACTED
        for spelling in (secret, json.dumps(secret)[1:-1], quote(secret, errors="replace"), unquote(secret))
    }
    with _adding:
        _known |= spellings


def remember_token(token: str) -> None:
    """Most are known by their form, and a run can have thousands."""
    if redact(token) != REDACTED:
        remember(token)


def remember_arguments(words: Sequence[str]) -> None:
    """The secrets among the arguments or variables of a program, which may print them in any form."""
    for before, word in zip(("", *words), words, strict=False):
        remember(_whole_value(before, word), *(word[start:end] for start, end in _by_form(word)))


def remember_environment() -> None:
    """The secrets among the variables that programs inherit."""
    remember(*(_whole_value("", f"{name}={value}") for name, value in os.environ.items()))


def _whole_value(before: str, word: str) -> str:
    """Where an argument is a secret or ends in one, that may hold spaces and quotes."""
    found = re.fullmatch(
        rf"(?s)(?:(?i:--[\w-]*{_NAME}\0(?!--)|[^\0]*\0[\w:.-]*{_NAME}=)"
        r"|(?:(?:-u|--user)\0|[^\0]*\0(?:--user|ETCDCTL_USER)=)(?!\d+:\d)[^:]+:)(.+)",
        f"{before}\0{word}",
    )
    return found[1] if found and not re.fullmatch(_HARMLESS, found[1]) else ""


def redact(text: str) -> str:
    return "".join(kept + REDACTED * bool(secret) for kept, secret in _pieces(text))


def redact_arguments(words: Sequence[str]) -> tuple[str, ...]:
    """Of a command line, or a list of NAME=VALUE."""
    remember_arguments(words)
    values = map(_whole_value, ("", *words), words)
    return tuple(
        redact(word.removesuffix(value)) + REDACTED * bool(value)
        for word, value in zip(words, values, strict=True)
    )


def redact_json(value: Any) -> Any:
    """Every string in it."""
    if isinstance(value, dict):
        return {name: redact_json(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return list(map(redact_json, value))
    return redact(value) if isinstance(value, str) else value


def redact_logs(paths: Iterable[Path]) -> None:
    """Overwrites the secrets in files with asterisks. Nothing moves, so a program may still be appending."""
    for path in paths:
        with suppress(FileNotFoundError), path.open("r+b") as file:
            while chunk := file.read(_CHUNK) + file.readline(_CHUNK):
                if (masked := redact_bytes(chunk)) != chunk:
                    file.seek(-len(chunk), 1)
                    file.write(masked)


def redact_bytes(data: bytes) -> bytes:
    """Of the same length, with the same lines."""
    return b"".join(
        kept.encode(errors="surrogateescape")
        + re.sub(rb"[^\n]", b"*", secret.encode(errors="surrogateescape"))
        for kept, secret in _pieces(data.decode(errors="surrogateescape"))
    )
