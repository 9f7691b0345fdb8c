"""`gauntlet ui`: a web page for the keys, leases and members of any etcd. Start reading at server.py."""
