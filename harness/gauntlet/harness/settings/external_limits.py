"""The limits that a user sets for runs on an external cluster: a key prefix and a write budget.

Each run has a prefix of its own below the user's, PREFIX/run-ID. So it shares no key with another run, nor
with an application. An application may be harmed all the same: see existing_keys.py.
"""

from __future__ import annotations

import re
import secrets
from dataclasses import dataclass, fields
from typing import Final

from gauntlet.harness.settings.options import PREFIX as PREFIX
from gauntlet.harness.settings.options import WRITE_BUDGET as WRITE_BUDGET
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.text.redaction import redact

MIB: Final = 1 << 20
RUN: Final = "/run-"
DISPOSABLE: Final = "--disposable (in pytest: --gauntlet-disposable)"
ALLOW_USED_PREFIX: Final = "--allow-used-prefix (in pytest: --gauntlet-allow-used-prefix)"
_OF_A_RUN: Final = re.compile(rf"{RUN}[0-9a-f]{{12}}\Z")
_MOST: Final = 1 << 20  # MiB


@dataclass(frozen=True, slots=True)
class Terms:
    """The limits, permissions and credentials with which Gauntlet may use an external cluster.

    `write_budget` is in MiB. A `disposable` cluster has no limits.
    """

    prefix: str = PREFIX
    write_budget: float = WRITE_BUDGET
    disposable: bool = False
    allow_used_prefix: bool = False
    credentials: str = ""

    @classmethod
    def of(cls, options: Options) -> Terms:
        """Returns the limits and permissions among these options."""
        return cls(**{field.name: getattr(options, field.name) for field in fields(cls)})

    def confine(self, target: str) -> bool:
        """Returns whether the limits apply to this --target, which is so if it is external and not
        disposable.
        """
        return TargetSpec.parse(target).external and not self.disposable

    @property
    def mistake(self) -> str | None:
        """A one-line error message if the prefix or the write budget is invalid, otherwise None."""
        if not self.prefix or self.prefix.endswith("/") or not self.prefix.isprintable():
            return f"the key prefix must be printable text like {PREFIX}, not {self.prefix!r}"
        if not 0 < self.write_budget <= _MOST:
            return f"--write-budget takes MiB, above 0 and up to {_MOST}, not {self.write_budget:g}"
        return None


def disposable_warning(target: str, load: str) -> str:
    """Returns the warning, printed before any use of a disposable cluster, that its data may be destroyed."""
    return f"disposable cluster: {load}; any data of {redact(target)} may be destroyed"


def new_run_prefix(prefix: str) -> str:
    """Returns a random key prefix for one run, below the user's prefix.

    It is not derived from the seed, because two runs with the same seed must not share keys.
    """
    return f"{chosen_prefix(prefix)}{RUN}{secrets.token_hex(6)}"


def chosen_prefix(prefix: str) -> str:
    """Returns the user's part of a run's key prefix, without the suffix `/run-ID`."""
    return _OF_A_RUN.sub("", prefix)


def probe_key(prefix: str) -> bytes:
    """A key that is never written, to read when only the response's header matters."""
    return f"{prefix}/gauntlet-probe".encode()


def in_mib(size: float) -> str:
    """Formats a number of bytes as MiB, such as "1.5 MiB"."""
    return f"{size / MIB:,.0f} MiB" if size >= 100 * MIB else f"{size / MIB:.3g} MiB"
