"""Clusters that Gauntlet starts on this machine, as processes or containers."""
