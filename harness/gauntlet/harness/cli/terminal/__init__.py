"""The terminal output of the commands: the progress and the results of runs."""
