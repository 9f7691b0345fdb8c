"""What decides on the faults of a run: a schedule, episodes, or a test's script."""
