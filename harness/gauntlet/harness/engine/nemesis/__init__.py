"""A nemesis decides on the faults of a run while its load goes on. There are three kinds.

- scheduled.py follows a schedule that a seed has drawn or a user has written.
- episodes.py plays short experiments. The clients rest between them, and each ends with an audit.
- scripted.py gives the `LiveRun` to a test's scenario or a conformance sequence, which injects its own
  faults.

Only engine/planning/nemesis_choice.py asks the plan which kind a run has.
"""
