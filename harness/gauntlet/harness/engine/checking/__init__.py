"""Starts the checks of a run: in another process, before the run has ended, or after an exception."""
