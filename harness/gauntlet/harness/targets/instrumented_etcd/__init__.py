"""etcd with its source unchanged and hooks in Go's library: lock delays, coverage, simulated time."""
