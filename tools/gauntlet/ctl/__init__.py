"""`gauntlet ctl`: a command line client with the commands, options and outputs of etcdctl."""

PROGRAM = "gauntlet-etcdctl"
COMPLETE = "_GAUNTLET_ETCDCTL_COMPLETE"  # set by a shell that asks for completions
RELEASE = "3.7.4"  # of the etcdctl that it follows
