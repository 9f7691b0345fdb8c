"""Decides which faults come when and at which members, from a seed, a file or a user's request."""
