"""The test harness, which starts clusters, injects faults and records the responses.

Modules that have moved since a release can still be imported by their old names. They load on first use.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType

_MOVED = {
    "gauntlet.harness.apart": "gauntlet.harness.engine.checking.subprocess_check",
    "gauntlet.harness.config": "gauntlet.harness.settings.pyproject_table",
    "gauntlet.harness.confinement.session": "gauntlet.harness.targets.external.unrecorded_client",
    "gauntlet.harness.confinement.terms": "gauntlet.harness.settings.external_limits",
    "gauntlet.harness.early_check": "gauntlet.harness.engine.checking.early_check",
    "gauntlet.harness.faults.admin": "gauntlet.harness.faults.kinds.admin",
    "gauntlet.harness.faults.application": "gauntlet.harness.faults.kinds.application",
    "gauntlet.harness.faults.armed": "gauntlet.harness.faults.kinds.failpoint_arming",
    "gauntlet.harness.faults.disaster": "gauntlet.harness.faults.kinds.disaster_recovery",
    "gauntlet.harness.faults.episode": "gauntlet.harness.faults.planning.breakpoint_episode",
    "gauntlet.harness.faults.failpoints": "gauntlet.harness.faults.kinds.driven_failpoints",
    "gauntlet.harness.faults.leaderless": "gauntlet.harness.faults.kinds.require_leader_streams",
    "gauntlet.harness.faults.legacy": "gauntlet.harness.faults.kinds.first_release_faults",
    "gauntlet.harness.faults.loss": "gauntlet.harness.faults.kinds.packet_loss",
    "gauntlet.harness.faults.machine": "gauntlet.harness.faults.kinds.machine",
    "gauntlet.harness.faults.network": "gauntlet.harness.faults.kinds.network",
    "gauntlet.harness.faults.outages": "gauntlet.harness.faults.kinds.long_application_outages",
    "gauntlet.harness.faults.process": "gauntlet.harness.faults.kinds.process",
    "gauntlet.harness.faults.recovery": "gauntlet.harness.faults.kinds.follower_snapshot_catchup",
    "gauntlet.harness.faults.resize": "gauntlet.harness.faults.kinds.permanent_membership_changes",
    "gauntlet.harness.faults.sharp": "gauntlet.harness.faults.planning.stale_read_phases",
    "gauntlet.harness.faults.stop": "gauntlet.harness.faults.kinds.scenario_stop_member",
    "gauntlet.harness.faults.toxic": "gauntlet.harness.faults.kinds.toxic",
    "gauntlet.harness.faults.triggered": "gauntlet.harness.faults.kinds.traffic_triggered",
    "gauntlet.harness.instrumented.settings": "gauntlet.harness.settings.instrumented_etcd_environment",
    "gauntlet.harness.profile": "gauntlet.harness.settings.store_profile",
    "gauntlet.harness.project": "gauntlet.harness.settings.project",
    "gauntlet.harness.pytest_options": "gauntlet.harness.settings.pytest_options",
    "gauntlet.harness.redaction": "gauntlet.harness.text.redaction",
    "gauntlet.harness.soak": "gauntlet.harness.engine.epoch_loop",
    "gauntlet.harness.spec": "gauntlet.harness.settings.target_spec",
    "gauntlet.harness.tasks": "gauntlet.harness.tools.cancel_safe_asyncio",
    "gauntlet.harness.unseen": "gauntlet.harness.analysis.unread_verdicts",
}


class _MovedModules:
    """Finds and loads a module by its earlier name. Both names then stand for the same module."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name == "gauntlet.harness.instrumented":  # an empty package, so that its moved module can be found
            return ModuleSpec(name, None, is_package=True)
        if name not in _MOVED:
            return None
        from importlib.abc import Loader  # slow to load, and pytest imports this package in every session

        class Alias(Loader):
            def exec_module(self, module: ModuleType) -> None:
                sys.modules[name] = import_module(_MOVED[name])

        return ModuleSpec(name, Alias())


sys.meta_path.append(_MovedModules())
