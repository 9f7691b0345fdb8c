"""Merges a user's config file with a member's flags and variables, which etcd ignores beside such a file."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from gauntlet.harness.settings.etcd_settings_parser import MemberSettings, parse_flags, setting_of_variable
from gauntlet.harness.targets.errors import TargetSpecError

# These keys describe one deployment: its addresses, directories, certificates and logs, and how it begins.
OF_THE_DEPLOYMENT: Final = re.compile(
    r"name|(data|wal)-dir|.*urls|initial-cluster.*|discovery.*|force-new-cluster"
    r"|.*-transport-security|log-outputs?|enable-log-rotation"
)
_TLS_FLAG: Final = re.compile(
    r"(peer-)?((?:client-)?(?:cert|key)-file|trusted-ca-file|client-cert-auth|auto-tls)"
)
_NESTED_FLAG: Final = re.compile(r"(socket|discovery)-.*|.*(-crl-file|-cert-allowed-.*|-san-verification)")
_LISTS: Final = ("log-outputs", "cipher-suites")
# These are texts even where they look like numbers.
_TEXTS: Final = ("name", "-retention", "-token", "-dir", "-file", "-id", "-whitelist", "cors")
_DURATIONS: Final = ("-interval", "-time", "-timeout", "-duration")
# Only this setting has a key that is not the name of its flag. Its experimental key has one more hyphen.
CATCH_UP: Final = "snapshot-catchup-entries"
_OLD_CATCH_UP_KEY: Final = "experimental-snapshot-catch-up-entries"
# These have no key. They are also the only flags that etcd obeys beside a file.
WITHOUT_A_KEY: Final = ("raft-read-timeout", "raft-write-timeout")


def read_config(name: str, directory: Path) -> tuple[dict[str, Any], list[str]]:
    """Reads a user's etcd config file, and returns the entries that members get and the keys that are
    dropped.

    Keys specific to one deployment, such as its URLs, are dropped. `directory` is the members' working
    directory. Raises TargetSpecError if the file is missing or invalid.
    """
    import yaml  # It is slow to import, and few runs have a config file.

    path = directory / name
    if not path.is_file() and name != os.devnull:
        advice = "" if Path(name).is_absolute() else " where the members run: give its absolute path"
        raise TargetSpecError(f"there is no config file {name}{advice}")
    try:
        document = yaml.safe_load(path.read_bytes()) or {}
    except OSError as error:
        raise TargetSpecError(f"cannot read the config file {name}: {error.strerror}") from error
    except (ValueError, RecursionError, yaml.YAMLError) as error:
        mark = getattr(error, "problem_mark", None)  # The error's own text quotes the file, secrets included.
        place = f" (line {mark.line + 1})" if mark else ""
        raise TargetSpecError(f"the config file {name} is not valid YAML{place}") from None
    if not isinstance(document, dict):
        raise TargetSpecError(f"the config file {name} must hold `setting: value` lines")
    entries = {str(key).lower(): value for key, value in document.items()}
    kept = {key: value for key, value in entries.items() if not OF_THE_DEPLOYMENT.fullmatch(key)}
    return kept, [key for key, value in entries.items() if value and key not in kept]


def merged_config(entries: Mapping[str, Any], flags: Sequence[str], env: Mapping[str, str]) -> str:
    """Returns the YAML of an etcd config file that combines a user's file with a member's other settings.

    The environment variables in `env` override the file's `entries`, and `flags` override both.
    """
    import yaml

    # Older releases have the gateway on by default only without a file.
    merged: dict[str, Any] = {"enable-grpc-gateway": True, **entries}
    variables = [
        f"--{name.removeprefix('ETCD_').lower().replace('_', '-')}={value}"
        for name, value in env.items()
        if value and setting_of_variable(name)
    ]
    for setting, text, words in parse_flags([*variables, *flags]):
        if tls := _TLS_FLAG.fullmatch(setting):
            section = "peer-transport-security" if tls[1] else "client-transport-security"
            merged.setdefault(section, {})[tls[2]] = _typed(setting, text)
        elif _NESTED_FLAG.fullmatch(setting):
            raise TargetSpecError(f"--{setting} cannot be merged into a config file: leave one of them out")
        elif setting == "feature-gates" and merged.get(setting):
            merged[setting] = f"{merged[setting]},{text}"
        elif setting != "config-file":
            merged.pop(setting, None)  # etcd 3.6 refuses to have both spellings.
            merged.pop(f"experimental-{setting}", None)
            key = words[0].lstrip("-").partition("=")[0]
            if setting == CATCH_UP:
                merged.pop(_OLD_CATCH_UP_KEY, None)
                key = CATCH_UP if key == CATCH_UP else _OLD_CATCH_UP_KEY
            merged[key] = _typed(setting, text)
    return yaml.safe_dump(merged)


def catch_up_entries(entries: Mapping[str, Any], release: tuple[int, int] | None) -> str | None:
    """Returns the value of `snapshot-catchup-entries` among the entries of an etcd config file.

    Returns None if the file does not set it under a key that this release reads.
    """
    keys = []
    if release is None or release >= (3, 6):
        keys.append(CATCH_UP)
    if release is None or release <= (3, 6):
        keys.append(_OLD_CATCH_UP_KEY)
    return next((str(entries[key]) for key in keys if entries.get(key) is not None), None)


def _typed(setting: str, text: str) -> object:
    """Returns a flag's value as etcd reads it from a file, where a duration is a number of nanoseconds."""
    given = MemberSettings({setting: text})
    if setting in _LISTS:
        return text.split(",")
    is_boolean = len(parse_flags([f"--{setting}", "word"])[0].words) == 1  # A boolean takes no next word.
    if is_boolean and (boolean := given.boolean(setting)) is not None:
        return boolean
    if not setting.endswith(_TEXTS) and (number := given.integer(setting)) is not None:
        return number
    if setting.endswith(_DURATIONS) and (seconds := given.seconds(setting)) is not None:
        return round(seconds * 1e9)
    return text
