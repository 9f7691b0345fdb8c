"""Checks and statistics on availability: whether the cluster served its clients."""
