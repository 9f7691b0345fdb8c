"""The keyword arguments of `run`, `up` and `scenario`, for type checkers and editors.

They are the options of settings/options.py that can differ between the runs on one cluster. A test compares
the two.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TypedDict

from gauntlet.checkers.check import Check
from gauntlet.harness.faults.fault import Fault
from gauntlet.workloads.workload import Workload


class ScenarioOptions(TypedDict, total=False):
    workload: str | type[Workload] | Sequence[str | type[Workload]]
    rate: float
    clients: int
    keys: int
    timeout: float | str
    seed: int
    prefix: str
    checks: str | type[Check] | Sequence[str | type[Check]]
    strict: bool
    avoid: Sequence[str]
    keep_data: bool
    calls: str
    disposable: bool
    write_budget: float
    shared: bool
    known: Sequence[str]
    bugs_of: str
    locks: Sequence[str]
    digests: bool
    unattended: bool
    allow_used_prefix: bool
    allow_quorum_loss: bool
    profile: str
    port: int
    max_outage: float | str
    require: Sequence[str]


class RunOptions(ScenarioOptions, total=False):
    faults: str | type[Fault] | Sequence[str | type[Fault]]
    phases: str | os.PathLike[str]
    duration: float | str
    only: str
    until: float | str
    allow_missing_faults: bool
    left_out: str
    application: Sequence[str]
    standing: bool
    copies: int
    ready: str
    ready_timeout: float | str
    fault_scale: float
    epoch: float | str
    episodes: Sequence[str]
    recovery: float | str
    writer: str
    verify: str
    default_duration: bool
