"""The server process around the node: listeners, peers, real disk and clock, configuration, command line."""
