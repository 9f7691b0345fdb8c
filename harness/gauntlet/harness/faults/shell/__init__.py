"""Faults of a deployed cluster, through the user's command that opens a shell at a member (--shell)."""
