"""Runs the user's application for `gauntlet run -- COMMAND`: its processes, its output, and its connections
to the cluster.

engine/load/application.py starts and stops the application. A relay takes each member's advertised client
address, and decodes the traffic into the history. Each copy of the application runs under
process_tree_reaper.py, which kills the copy's descendants even if the harness is killed. On Linux it is a
subreaper, so no daemon escapes it.
"""
