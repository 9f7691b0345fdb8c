"""Clusters that somebody else runs, and that Gauntlet knows only by their addresses."""
