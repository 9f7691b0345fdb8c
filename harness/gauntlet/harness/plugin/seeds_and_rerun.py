"""Makes a pytest test repeatable: chooses its seeds, builds its repeat command, and saves its seeds for
`--lf`.
"""

from __future__ import annotations

import hashlib
import os
import secrets
import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import pytest
from gauntlet.harness.settings.pytest_layers import expanded, file_of
from gauntlet.harness.settings.pytest_options import PYTEST_OPTIONS, option_name, setting
from gauntlet.harness.text.redaction import redact_arguments

_SEED: Final = option_name("seed")
_FIRST_SEED: Final = option_name("first_seed")
_OF_PYTEST: Final = ("-c", "--config-file", "--rootdir", "-o", "--override-ini", "-p", "--import-mode")
_RERUNS_FAILURES: Final = ("lf", "failedfirst", "stepwise")


@dataclass
class Seeds:
    """The seeds of a pytest test.

    Its cluster and its first run use the seed `first`, and the seed grows by `step` with each further run.
    """

    first: int
    step: int = 1
    drawn: int = 0

    @classmethod
    def of(cls, config: pytest.Config, tests: Iterable[str]) -> Seeds:
        """Returns the seeds for tests that do not set their own.

        They come from pytest's options, or else from an earlier failure that is being rerun, or else are
        random.
        """
        if (given := setting(config, "first_seed")) is not None:
            return cls(PYTEST_OPTIONS["first_seed"].parse([str(given)]))
        if any(config.getoption(name, False) for name in _RERUNS_FAILURES):
            for test in tests:
                match _cached(config, test):
                    case [int(first), int(step)]:
                        return cls(first, step)
        return cls(secrets.randbelow(2**31 - 2**16))

    def next(self) -> int:
        self.drawn += 1
        return self.first + self.step * (self.drawn - 1)

    @property
    def differ(self) -> bool:
        """Whether the test's runs had several seeds."""
        return self.drawn > 1 and self.step != 0

    def remember(self, config: pytest.Config, test: str, has_failed: bool) -> None:
        """Keeps the seeds of a test that has failed for `--lf`, and forgets those of one that has passed."""
        cache = getattr(config, "cache", None)
        if cache is not None and (has_failed or _cached(config, test)):
            cache.set(_key(test), [self.first, self.step] if has_failed else None)


def _cached(config: pytest.Config, test: str) -> Any:
    cache = getattr(config, "cache", None)
    return None if cache is None else cache.get(_key(test), None)


def _key(test: str) -> str:
    """Returns the key in pytest's cache under which the test's seeds are saved.

    Each test has a key, and so a file, of its own, because the workers of pytest-xdist write them.
    """
    return f"gauntlet/seeds/{hashlib.sha256(test.encode()).hexdigest()[:20]}"


def command(item: pytest.Item, seeds: Seeds | None, whole_file: bool = False) -> str:
    """Returns the command that repeats the test from where pytest was started.

    `seeds` is None where a mark fixes them. With `whole_file`, the tests before it are repeated too.
    """
    config, file = item.config, file_of(item)
    start = config.invocation_params.dir
    selected = os.path.relpath(file, start) if file.is_relative_to(start) else str(file)
    if not whole_file:
        selected += "::" + item.nodeid.partition("::")[2]
    given = [*shlex.split(os.environ.get("PYTEST_ADDOPTS", "")), *map(str, config.invocation_params.args)]
    words = ["pytest", selected, *redact_arguments(list(_settings_among(expanded(config, given))))]
    if seeds is not None:
        words += [_FIRST_SEED if seeds.differ or (whole_file and seeds.step) else _SEED, str(seeds.first)]
    return shlex.join(words)


def _settings_among(arguments: Iterable[str]) -> Iterator[str]:
    """Yields those of pytest's command-line arguments that affect what a test does, except for the seeds."""
    switches = {option_name(name) for name, option in PYTEST_OPTIONS.items() if option.is_switch}
    rest = iter(arguments)
    for argument in rest:
        flag, has_value, _ = argument.partition("=")
        if not (flag.startswith("--gauntlet-") or flag in _OF_PYTEST):
            continue
        words = [argument] if has_value or flag in switches else [argument, next(rest, "")]
        if flag not in (_SEED, _FIRST_SEED):
            yield from words
