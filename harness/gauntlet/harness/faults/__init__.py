"""Faults: what can be done to a cluster, when it is done, and the proof that it took effect.

    kinds = parse_faults("cut,kill,pause")               # names, or network, client, process, all, none
    plan = make_plan(kinds, target.member_names, "7", 20.0, target.capabilities)   # same seed, same plan
    schedule = Schedule(plan, FaultContext(target, observer.current), LineWriter(run.faults_file))
    task = asyncio.create_task(schedule.run(clock))      # clock.ns(): RunClock; heals also when cancelled
    schedule.active                                      # what the faults in force do, for the display
    schedule.records                                     # what went into faults.jsonl

`leader` is any callable that returns the name of the leading member or None; LeaderObserver is one:

    observer = LeaderObserver({"m1": client, ...}, clock, LineWriter(run.leaders_file))
    task = asyncio.create_task(observer.run())  # client: whatever has status(timeout=seconds)

A fault of your own is a subclass of Fault (fault.py): `--faults module:Class`, or an entry point of the group
`gauntlet.faults`.

Layers, each of which imports only those below it:

- injection: starts, holds, proves, heals and records each fault
- planning: what a request for a fault means; which faults come when
- catalogue, command: the first release's table; faults of a user's own commands
- registry, shell: the faults by name; faults through a shell at a member
- kinds: the built-in faults
- admin_client, key_writes: the calls and the writes that faults make
- detect_command_effects, quorum_guard: what a command did to members; protects an external cluster's quorum
- fault: the base class
- observers: who leads, and who responds
- declaration, member_roles: what the engine may know of a fault; `leader` and `follower`
- link_traffic_check, injector_dependencies: whether members used a broken link; what the injector is given
"""

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.catalogue import FAULTS as FAULTS
from gauntlet.harness.faults.command import Command
from gauntlet.harness.faults.fault import Fault, FaultContext, Refused
from gauntlet.harness.faults.injection.execute_schedule import Schedule
from gauntlet.harness.faults.observers.leader import LeaderObserver
from gauntlet.harness.faults.planning.plan_generator import FaultPlan, Phase, PlannedFault, make_plan
from gauntlet.harness.faults.registry import FaultSpecError, known_faults, parse_faults

__all__ = [
    "Command",
    "Effect",
    "Fault",
    "FaultContext",
    "FaultPlan",
    "FaultSpecError",
    "LeaderObserver",
    "Phase",
    "PlannedFault",
    "Refused",
    "Schedule",
    "known_faults",
    "make_plan",
    "parse_faults",
]
