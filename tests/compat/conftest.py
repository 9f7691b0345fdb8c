"""A broken checker, to show that the compatibility tests can fail."""

from __future__ import annotations

import sys

import porcupine
import pytest
from gauntlet.checkers.check import Checker
from porcupine import Verdict


@pytest.fixture
def always_valid(monkeypatch):
    """Both `porcupine.check` and every check of a run say VALID, whatever the history."""
    real_check, real_call = porcupine.check, Checker.__call__

    def check(_history, model, **options):
        return real_check([], model, **options)

    def call(checker, run, *options, **named):
        result = real_call(checker, run, *options, **named)
        result.verdict, result.explanation = Verdict.VALID, None
        return result

    for name, module in list(sys.modules.items()):
        if name.startswith(("porcupine", "gauntlet")) and vars(module).get("check") is real_check:
            monkeypatch.setattr(module, "check", check)
    monkeypatch.setattr(Checker, "__call__", call)
