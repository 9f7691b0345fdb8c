"""etcdctl as it was in 3.4 with ETCDCTL_API=2. Results and messages are its own, for scripts."""
