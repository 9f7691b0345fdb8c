"""The command of `gauntlet run -- COMMAND`: its processes, its output, and its way to the cluster."""
