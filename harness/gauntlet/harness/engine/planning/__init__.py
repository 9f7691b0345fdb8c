"""Decides everything about a run before its cluster starts: its faults, probes, epochs and needs."""
