"""Finds out what is behind the addresses of an external cluster, and what is wrong with it."""
