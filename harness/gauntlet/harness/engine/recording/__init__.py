"""Writes a run's directory while the run goes on: the journal, the facts, and the files of each epoch."""
