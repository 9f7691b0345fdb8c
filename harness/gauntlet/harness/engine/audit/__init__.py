"""Reads and changes each kind of replicated state at every member, so that the checks see any difference."""
