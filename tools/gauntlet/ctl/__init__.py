"""`gauntlet ctl`: a command line client with the commands, options and outputs of etcdctl."""
