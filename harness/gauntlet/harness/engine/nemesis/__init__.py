"""The nemeses, which decide a run's faults by a schedule, by episodes, or by a test's script."""
