"""Makes clusters, breaks them, and records what they said.

Modules that a release had in another place can still be imported from there. They load on first use.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_MOVED = {
    "gauntlet.harness.apart": "gauntlet.harness.runner.apart",
    "gauntlet.harness.config": "gauntlet.harness.settings.config",
    "gauntlet.harness.confinement.session": "gauntlet.harness.targets.session",
    "gauntlet.harness.confinement.terms": "gauntlet.harness.settings.terms",
    "gauntlet.harness.early_check": "gauntlet.harness.runner.early_check",
    "gauntlet.harness.instrumented.settings": "gauntlet.harness.settings.instrumentation",
    "gauntlet.harness.profile": "gauntlet.harness.settings.profile",
    "gauntlet.harness.project": "gauntlet.harness.settings.project",
    "gauntlet.harness.pytest_options": "gauntlet.harness.settings.pytest_options",
    "gauntlet.harness.redaction": "gauntlet.harness.text.redaction",
    "gauntlet.harness.soak": "gauntlet.harness.runner.soak",
    "gauntlet.harness.spec": "gauntlet.harness.settings.spec",
    "gauntlet.harness.tasks": "gauntlet.harness.tools.tasks",
    "gauntlet.harness.unseen": "gauntlet.harness.runner.unseen",
}


class _MovedModules:
    """Finds and loads a module by its earlier name. Both names then stand for the same module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in _MOVED:
            return None
        from importlib.abc import Loader  # slow to load, and pytest imports this package in every session

        class Alias(Loader):
            def exec_module(self, module: ModuleType) -> None:
                sys.modules[name] = import_module(_MOVED[name])

        return ModuleSpec(name, Alias())


sys.meta_path.append(_MovedModules())
