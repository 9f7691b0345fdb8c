"""Carries out a plan: prepares the run, drives its load and faults, and records what happened.

Begin with planning/prepare.py, which validates the plan and draws the schedule before anything starts. `play`
in play.py then takes three steps. It connects, which gives a `LiveRun`. It runs the load beside a nemesis,
which decides on the faults. And it makes the final checks: it waits for the recovery, tries each of etcd's
services, reads everything, and compares the members.

Layers, each of which imports only those below it:

- epoch_loop: takes a run through its clusters and epochs, and has each checked
- play: one run on one cluster
- steps: connect, load under faults, final checks
- nemesis, change_member_flags: a schedule, episodes or a script decides on the faults
- live_run: all that a connected run works with
- audit: reads and changes each kind of replicated state at every member
- liveness: whether the cluster serves, during a failover and after the faults
- load, checking: workloads and the user's application; starts the checks
- clients, recording: connections to the members; the files of the run directory
- planning: what is decided before the cluster starts
- progress: what a run shows of itself while it goes on
- recorder, exception_summary: the run's clock and its history file; an exception in one line

The liveness trials and the audit share liveness/post_fault_trials.py, which retries a failed request while it
measures whether the machine is slow. analysis/liveness.py judges the result.

A long run is recorded in epochs, parts that are checked in other processes while the load goes on. A short
run has one epoch. At a boundary, steps/split_history_into_epochs.py begins the next epoch with the pending
calls, leases and open streams that recording/epoch_carryover.py has kept.
"""
