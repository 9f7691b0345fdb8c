"""The member's counters and their export to Prometheus, under etcd's names. See docs/node/metrics.md."""
