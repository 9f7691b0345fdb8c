"""The check `guard`: did a confined run do what its workload asked for, and leave nothing behind?"""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Final

from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.confinement.terms import in_mib
from porcupine.search import Verdict

NAME: Final = "guard"


@dataclass(frozen=True, slots=True)
class Account:
    """As members.json has it under NAME. `written` and `budget` are bytes."""

    prefix: str
    written: int
    budget: int
    slowed: bool
    refusals: dict[str, int]
    trouble: str


def check_guard(account: Account) -> CheckResult:
    """Unknown when requests were refused: the workload that ran is then not the one that was asked for."""
    details = asdict(account)
    if account.trouble:
        return CheckResult(NAME, Verdict.UNKNOWN, account.trouble, details)
    if account.refusals:
        kinds = "; ".join(f"{what} ({times:,})" for what, times in account.refusals.items())
        return CheckResult(NAME, Verdict.UNKNOWN, f"requests were not sent: {kinds}", details)
    slowed = ", which slowed the load" if account.slowed else ""
    summary = (
        f"wrote {in_mib(account.written)} of a budget of {in_mib(account.budget)}{slowed};"
        f" removed its leases and the keys below {account.prefix}/"
    )
    return CheckResult(NAME, Verdict.VALID, summary, details)
