"""Runs the user's application for `gauntlet run -- COMMAND`: its processes, its output, and its connections
to the cluster.
"""
