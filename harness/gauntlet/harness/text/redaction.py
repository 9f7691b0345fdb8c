"""Takes credentials out of text that Gauntlet prints or saves.

A secret is recognized by its form:

    the value of a variable, an option or a field whose name ends in password, secret, token or the like
    the password or token of a URL, and the password of --user NAME:PASSWORD
    an Authorization or Cookie header, a private key in PEM, a JWT, a simple token of etcd

A secret that this process was given is remembered, and then also found outside these forms. Where it is
removed depends on whether the same characters could be there by chance:

1. One that looks like nothing else is removed wherever it occurs.
2. One that reads like a name is removed where it stands alone, and so not from a path, a URL, a key or a
   longer name.
3. A number, or a word that Gauntlet itself uses, is removed like that from logs only. Such a word stays in
   members' logs, because checks read them: without `leader` they would miss every election.
4. A short secret or a well-known default, such as `postgres`, is not remembered.

Logs are long, and `re` is fast only where a pattern begins with a literal. So a keyword is looked for first,
and a form is tried only where the keyword is.
"""

from __future__ import annotations

import json
import os
import re
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from enum import Flag, auto
from functools import cache, lru_cache
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote, quote_plus, unquote

Span = tuple[int, int]

REDACTED: Final = "REDACTED"
SHORTEST: Final = 6  # characters of a secret that is looked for on its own; `root` is a word of any log
_CHUNK: Final = 1 << 18  # bytes of a log at a time
_LOOK_BACK: Final = 120  # characters before the end of a keyword that show how it is used

# The patterns ignore case, except within (?-i:). In each form, the last group that matched is the secret.

_NAME_ENDS: Final = (
    r"pass(?:word|wd|phrase|code|(?<!bypass)(?<!compass))\d?",
    r"secret(?:[-_.]?(?:id|key|key[-_.]?base))?",
    r"token(?<!cluster.token)(?<!fencing.token)(?<!fencingtoken)",
    r"api[-_.]?key",
    r"acc(?:ess|ount)[-_.]?key",
    r"private[-_.]?key",
    r"key(?:(?<=master.key)|(?<=signing.key)|(?<=encryption.key))",
    r"pw(?<=[-_.;\"']pw)d?",
    r"auth(?:(?<=basic.auth)|(?<=masterauth)|(?<=rediscli_auth))",
)
_NAME: Final = rf"(?:{'|'.join(_NAME_ENDS)})"
_AUTH_KIND: Final = r"(?<=auth.token)\W+(?:simple|jwt)\b"  # follows etcd's --auth-token, and is no token
_SWITCH: Final = r"(?:no|ask|prompt|skip|show|hide|print|use|with|without)-"  # --no-password takes no value
_OPTION: Final = rf"(?<![\w.-])--?(?!-|{_SWITCH})[\w.-]*"
_FIELD: Final = r"(?<![/\w.-])[\w.-]*"  # a whole name that is not the end of a path
_YAML_KEY: Final = r"(?m:^)[ \t-]*(?!(?-i:PASS)\b)[\w.-]+"  # `--- PASS: TestPut` is a line of Go's tests
_NO_PLAIN_NOUN: Final = r"(?<!(?<![\w.-])pass)"  # not `second pass: 12ms`
_QUOTE: Final = r"""\\?["']"""  # which is escaped inside a JSON string
_QUOTED: Final = r"""[b$]?(?:'((?:[^'\\\n]|\\.)*)'|"((?:[^"\\\n]|\\.)*)"|\\"(.*?)(?<!\\)\\")"""
_CHARACTER: Final = r"""(?:\\[^nt"'\n]|[^\s'"&;\\])"""  # of a value without quotes
_REFERENCE: Final = r"""\\?"?\$[\w{(]"""  # $NAME, outside single quotes
_STRING: Final = rf"(?:{_QUOTED}|{_QUOTE}({_CHARACTER}+))"  # whose end may have been cut off
_VALUE: Final = rf"(?!{_REFERENCE})(?:{_STRING}|({_CHARACTER}+))"
# A value without quotes in a mapping, less the punctuation that follows it.
_ITEM: Final = rf"""(?!{_REFERENCE}|b?{_QUOTE}|\{{\w+\}})({_CHARACTER}+?)[,)}}\]]*+(?!{_CHARACTER})"""
_PLAIN_WORD: Final = r"(?-i:[a-z]{1,14})(?![\w+/=~@$%!#*-]|\.\w)"
_PROSE: Final = r"(?-i:[a-z]{1,14}(?:,? [a-z]|:))"  # as in `invalid token: it has expired`

# How a name gets its value. Each row is the text up to the end of the name, and the text after it.
_ASSIGNMENTS: Final = (
    ("", rf"={_VALUE}"),  # DB_PASSWORD=x, -password=x
    (_OPTION, rf"[ \t]+(?:\\\n[ \t]*)?(?!--|= ){_VALUE}"),  # --db.password x
    (rf"{_OPTION}|\(b?['\"][\w.-]*", rf"{_QUOTE},\s*(?!{_QUOTE}--){_QUOTED}"),  # ['--password', 'x']
    ("", rf"(?:{_QUOTE}\]?)?[ \t]*(?::|=|:=|=>)[ \t]*\[?{_STRING}"),  # {'password': 'x'}
    (_FIELD, rf"{_QUOTE} ?: ?(?![\[{{]){_ITEM}"),  # {"password": 271828}
    ("", rf"(?:{_QUOTE},)?\s+(?:{_QUOTE})?value(?:{_QUOTE})?: *{_VALUE}"),  # name: DB_PASSWORD, value: x
    ("", r"[ \t]+=[ \t]*(?!\$)([^\s'\"(\[]+)[ \t\r]*(?m:$)"),  # password = x
    (r"<[\w.-]*", r">([^<\n]+)</"),  # <password>x</password>
    (_YAML_KEY, r": +[|>][-+]?\r?\n([ \t]++)(\S.*(?:\n\1.*)*)"),  # password: |, and the block below it
    (_YAML_KEY, r":[ \t]++(?![$'\"|>{\[#])(.{,999}?\S)(?: +#|[ \t\r]*(?m:$))"),  # password: x y
    (rf"{_FIELD}(?:password|passwd|passphrase|[-_][a-z]+)", rf":[ \t]+{_ITEM}"),  # {a: 1, password: x}
    (_NO_PLAIN_NOUN, rf":[ \t]+(?!{_PROSE}){_ITEM}"),  # got token: x
    # Go's {User:a Password:x}, but neither an image with its tag nor a host with its port.
    (rf"(?<![^\s{{,'\"])[\w.-]+{_NO_PLAIN_NOUN}", rf":(?![/:]|\d{{1,5}}\b){_ITEM}"),
)
# The NAME: of NAME:PASSWORD, which is not Docker's UID:GID.
_ACCOUNT: Final = r"(?!(?:\d+|\$\w+):\d)[^\s:'\"]+:(?!//)"
_LOGIN: Final = rf"""(?:'{_ACCOUNT}([^'\n]*)|"{_ACCOUNT}(?!\$)([^"\n]*)|{_ACCOUNT}{_VALUE})"""
_USER: Final = rf"(?:{_OPTION}user(?:name)?|(?<![^\s\0'\"])(?-i:-[fksLS]*u)|--auth|etcdctl_user)"
_HEADER: Final = rf"(?:{_QUOTE}\]?)?(?: ?[:=] ?|, (?=b?{_QUOTE}))\[?(?:b?{_QUOTE})?"  # up to its value
_PARAMETER: Final = r"""\w+=(?:\\?"[^"\n]*"|[^\s,"'\\]+)"""
_CREDENTIAL: Final = r"""(?!\$)[^\s'"\\,\]}]"""
_SCHEME: Final = r"(?:bearer|basic|token|(?-i:(?:[A-Z][a-z]{2,})+|[A-Z]{2,8}\d?)(?:-\w+)*)"
_AUTHORIZATION: Final = (
    rf"[\w-]+ +((?:{_PARAMETER}, ?)+{_PARAMETER})",  # Digest username="a", response="x"
    rf"{_SCHEME} +(?:{_QUOTED}|{_ITEM})",
    rf"[a-z]{{1,12}} +(?!{_PLAIN_WORD}){_ITEM}",  # a scheme in lower case, unless a sentence goes on
    rf"(?![a-z]+ \$)({_CREDENTIAL}{{8,}})",  # no scheme
)
# The forms, in rows as above, by the keyword that is looked for in the text in lower case.
_AFTER_KEYWORDS: Final = {
    **dict.fromkeys((rf"{end}\b(?!{_AUTH_KIND})" for end in _NAME_ENDS), _ASSIGNMENTS),
    r"user(?:name)?\b": ((_USER, rf"(?:[= ]|{_QUOTE}, ?){_LOGIN}"),),
    r"--auth\b": ((_USER, rf"(?:[= ]|{_QUOTE}, ?){_LOGIN}"),),
    r"-(?<![^\s'\"]-)[fksl]*u": ((_USER, rf"(?:{_QUOTE},)? ?{_LOGIN}"),),  # curl's, also behind its switches
    "user add ": (("", _LOGIN),),  # of etcdctl
    "sshpass -p": (("", rf" ?{_VALUE}"),),
    "authorization": tuple(("", _HEADER + value) for value in _AUTHORIZATION),
    "bearer ": (("", rf"(?!{_PLAIN_WORD})([\w.~+/=-]{{8,}})"),),
    "cookie": (("", rf"""{_HEADER}([\w.-]+=[^\r\n'"\\]+)"""),),
}

# In these URLs, what stands before the @ without a password is the name of a user.
_HAS_USERS: Final = r"(?<=ssh://)|(?<=ftp://)|(?<=scp://)|(?<=rsync://)"
_USER_NAME: Final = r"(?<!nats://)(?<!redis://)(?<!rediss://)(?-i:[a-z][a-z_.-]{0,15}\d{0,2})@"
# Each row is a text without which the form cannot occur, and the form.
_OTHER_FORMS: Final = (
    ("@", r"""://[^\s:/@'"]*+:(?!\d+[/,]|x-oauth-basic@)((?:(?!://)[^\s'"])+)@"""),  # ://user:x@host
    ("@", rf"""://(?!{_HAS_USERS}|{_USER_NAME})([^\s:/@'",]++)(?::|:x-oauth-basic)?@(?!sha256:)"""),
    ("endpoints:", r"endpoints:(?:https?://)?+[^\s:@]*:(\S+)@"),
    ("@tcp(", r"""(?<![^\s='"])[\w.-]+:(?!//)([^\s'"]+)@tcp\("""),  # a data source of Go's MySQL driver
    (
        "PRIVATE KEY",
        r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?:\s|\\n)*((?s:.)*?)(?:\s|\\n)*(?:-----END|\Z)",
    ),
    (".eyJ", r"(eyJ[\w-]+\.eyJ[\w-]+\.[\w-]+)"),
    (".", r"\.(?<=[A-Za-z]{16}\.)(?<=\b(?=([A-Za-z]{16}\.\d+)\b).{17})"),  # a simple token, from its dot
)
# Arguments that are a secret or end in one. A NUL separates them from the two arguments before.
_ARGUMENTS: Final = (
    rf"{_OPTION}{_NAME}(?!{_AUTH_KIND})\0(?!--)",
    rf"\0[\w:.=-]*?{_NAME}(?!{_AUTH_KIND})=",
    rf"(?:{_USER}\0|\0{_USER}=|user\0add\0){_ACCOUNT}",
    r"sshpass\0-p\0",
)
_HARMLESS: Final = (
    r"|true|false|yes|no|on|off|(?:en|dis)abled|null|none|<?nil>?|\d{1,3}"  # switches and counts
    r"|\{\w+\}|[|>=][-+]?|[\[{]"  # a field to be filled in, or the start of something else
    r"|(?-i:(?:[~.]|\.\.|/[a-z0-9_.-]+)(?:/[a-z0-9_.-]+)+)"  # the path of a file that has the secret
)

_DEFAULTS: Final = (
    *("123456", "12345678", "changeit", "changeme", "example", "gauntlet", "grafana", "mariadb"),
    *("minioadmin", "mongodb", "password", "postgres", "postgresql", "rabbitmq", "secret"),
)
_WORD: Final = r"(?-i:[A-Z]?[a-z]{1,12}|[A-Z]{1,12}|\d{1,10})"
_READS_LIKE_A_NAME: Final = rf"{_WORD}(?:[-_.]{_WORD}){{0,2}}"
# What stands alone may also follow an escape, a colour code, or the -p that some clients join a password to.
_BEGINS_ALONE: Final = r"(?<![\w/])(?<!\w[-.])|(?<=\\[nt])|(?<=%[0-9A-F]{2})|(?<=\dm)|(?<=(?<!\S)-p)"
_ENDS_ALONE: Final = r"(?![\w/]|[-.]\w|://)"


class _Place(Flag):
    TEXT = auto()  # whatever is no log
    COMMAND_LOG = auto()
    MEMBER_LOG = auto()


class _Secret(NamedTuple):
    text: str
    only_alone: bool
    places: _Place = _Place.TEXT | _Place.COMMAND_LOG | _Place.MEMBER_LOG


_known: frozenset[_Secret] = frozenset()
_adding = threading.Lock()


@cache
def _pattern(source: str, flags: re.RegexFlag = re.IGNORECASE) -> re.Pattern[str]:
    """Compiles a pattern when it is first needed, because every command imports this module."""
    return re.compile(source, flags)


def _matches(text: str) -> Iterator[re.Match[str]]:
    lower_case = text.encode("ascii", "replace").decode().lower()  # of the same length
    for keyword, forms in _AFTER_KEYWORDS.items():
        end = 0
        while name := _pattern(keyword, re.NOFLAG).search(lower_case, end):
            end = name.end()
            for before, after in forms:
                found = _pattern(after).match(text, end)
                if found and _pattern(rf"(?:{before})\Z").search(text, max(0, end - _LOOK_BACK), end):
                    yield found
                    end = found.end()
                    break
    for sign, form in _OTHER_FORMS:
        if sign in text:
            yield from _pattern(form).finditer(text)


def _by_form(text: str) -> Iterator[Span]:
    for found in _matches(text):
        if found.lastindex and not _pattern(_HARMLESS).fullmatch(found[found.lastindex]):
            yield found.span(found.lastindex)


def _remembered(text: str, place: _Place) -> Iterator[Span]:
    for secret in _known:
        if place in secret.places and secret.text in text:
            for found in re.finditer(re.escape(secret.text), text):
                if not secret.only_alone or _stands_alone(text, *found.span()):
                    yield found.span()


def _stands_alone(text: str, start: int, end: int) -> bool:
    return bool(_pattern(_BEGINS_ALONE).match(text, start) and _pattern(_ENDS_ALONE).match(text, end))


def _pieces(text: str, place: _Place = _Place.TEXT) -> Iterator[tuple[str, str]]:
    """Splits the text into pairs of (text to keep, the secret that follows it). The last secret is empty."""
    spans = [*_by_form(text), *_remembered(text, place)]
    done = 0
    for start, end in sorted(spans, key=lambda span: (span[0], -span[1])):
        if end > done:
            yield text[done:start], text[max(start, done) : end]
            done = end
    yield text[done:], ""


def remember(*secrets: str) -> None:
    """Registers secrets, so that they are redacted even where no pattern marks them as secret, also in their
    JSON-escaped and URL-encoded spellings.
    """
    global _known
    spellings = {
        _classified(spelling)
        for secret in secrets
        for spelling in _spellings(secret)
        if len(secret) >= SHORTEST and secret != REDACTED and secret.lower() not in _DEFAULTS
    }
    with _adding:
        _known |= spellings


def _spellings(secret: str) -> set[str]:
    in_urls = quote(secret, errors="replace"), quote_plus(secret, errors="replace"), unquote(secret)
    return {secret, json.dumps(secret)[1:-1], *in_urls}


def _classified(secret: str) -> _Secret:
    if not _pattern(_READS_LIKE_A_NAME).fullmatch(secret):
        return _Secret(secret, only_alone=_names_a_directory_in_use(secret))
    if secret.isdigit():
        return _Secret(secret, only_alone=True, places=_Place.COMMAND_LOG | _Place.MEMBER_LOG)
    if _is_our_word(secret):
        return _Secret(secret, only_alone=True, places=_Place.COMMAND_LOG)
    return _Secret(secret, only_alone=True)


@cache
def _is_our_word(word: str) -> bool:
    """Returns whether the word occurs in Gauntlet's source, as every verdict, option, fault and field name
    does.
    """
    wanted = word.lower().encode()
    whole_word = re.compile(rb"\b%b\b" % re.escape(wanted))
    for folder in sys.modules["gauntlet"].__path__:
        for path in Path(folder).rglob("*.py"):
            source = path.read_bytes().lower()
            if wanted in source and whole_word.search(source):
                return True
    return False


def _names_a_directory_in_use(secret: str) -> bool:
    """Returns whether the secret is a component of the working, home or Python installation directory."""
    paths = [os.path.expanduser("~"), sys.prefix]
    with suppress(OSError):
        paths.append(os.getcwd())
    return any(secret in Path(path).parts for path in paths)


def remember_token(token: str) -> None:
    """Registers an auth token for redaction, unless a pattern already recognizes it. Most tokens are
    recognized, and a run can have thousands.
    """
    if redact(token) != REDACTED:
        remember(token)


def remember_arguments(words: Sequence[str]) -> None:
    """Registers for redaction the secrets in a program's arguments or variables, which it may print in any
    form, and those in the environment, which the arguments may repeat.
    """
    inherited = (secret for name, value in os.environ.items() for secret in _secrets_of_variable(name, value))
    within = (word[start:end] for word in words for start, end in _by_form(word))
    remember(*inherited, *filter(None, _whole_values(words)), *within)


@cache
def _secrets_of_variable(name: str, value: str) -> tuple[str, ...]:
    if whole := _whole_value("", f"{name}={value}"):
        return (whole,)
    is_url = "://" in value and "@" in value
    return tuple(value[start:end] for start, end in _by_form(value)) if is_url else ()


def _whole_values(words: Sequence[str]) -> list[str]:
    return [
        _whole_value("\0".join(words[max(0, place - 2) : place]), word) for place, word in enumerate(words)
    ]


@lru_cache(maxsize=1024)
def _whole_value(before: str, word: str) -> str:
    """Returns the secret in the command-line argument `word`, such as the value in `--password=a b`, or "".

    The secret reaches to the argument's end, and may hold spaces and quotes. `before` holds the preceding
    arguments, separated by NULs, since they may mark all of `word` as a secret.
    """
    for form in _ARGUMENTS:
        for found in _pattern(rf"{form}([^\0]+)\Z").finditer(f"{before}\0{word}"):
            if not _pattern(_HARMLESS).fullmatch(found[1]):
                return found[1]
    return ""


def redact(text: str) -> str:
    return "".join(kept + REDACTED if secret else kept for kept, secret in _pieces(text))


def redact_arguments(words: Sequence[str]) -> tuple[str, ...]:
    """Returns a command line, or a list of NAME=VALUE, with its secrets redacted, and remembers them."""
    remember_arguments(words)
    return tuple(map(_redacted_argument, words, _whole_values(words), strict=True))


def _redacted_argument(word: str, secret: str) -> str:
    return redact(word.removesuffix(secret)) + REDACTED if secret else redact(word)


def redact_json(value: Any) -> Any:
    """Returns the value with every string redacted. A string is also read as the value of its field, and a
    list of strings as a command line."""
    if isinstance(value, dict):
        return {
            name: REDACTED if _is_secret(name, item) else redact_json(item) for name, item in value.items()
        }
    if isinstance(value, list | tuple):
        if all(isinstance(item, str) for item in value):
            return list(map(_redacted_argument, value, _whole_values(value), strict=True))
        return list(map(redact_json, value))
    return redact(value) if isinstance(value, str) else value


def _is_secret(field: object, value: object) -> bool:
    """Returns whether the field's name marks its whole value as a secret.

    A value that begins with the field's name is not one: it is a sentence, such as why a fault is refused.
    """
    if not isinstance(value, str) or value.startswith(f"{field} "):
        return False
    return bool(value) and _whole_value("", f"{field}={value}") == value


def redact_logs(paths: Iterable[Path]) -> None:
    """Overwrites the secrets in members' logs with asterisks, in place. Offsets do not change, so a member
    may still be writing.
    """
    for path in paths:
        with suppress(FileNotFoundError), path.open("r+b") as file:
            while chunk := file.read(_CHUNK) + file.readline(_CHUNK):
                if (masked := _masked(chunk, _Place.MEMBER_LOG)) != chunk:
                    file.seek(-len(chunk), 1)
                    file.write(masked)


def redact_bytes(data: bytes) -> bytes:
    """Returns a command's output with asterisks for its secrets, and so with the same length and lines."""
    return _masked(data, _Place.COMMAND_LOG)


def _masked(data: bytes, place: _Place) -> bytes:
    return b"".join(
        kept.encode(errors="surrogateescape")
        + re.sub(rb"[^\n]", b"*", secret.encode(errors="surrogateescape"))
        for kept, secret in _pieces(data.decode(errors="surrogateescape"), place)
    )
