"""Observes the members during a run: which one leads, which respond, and which faults come from outside."""
