"""Gauntlet's settings: the options, the sources that they are read from, and the cluster they describe."""
