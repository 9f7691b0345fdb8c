"""What the member counts, and how Prometheus reads it. The names are etcd's; see docs/node/metrics.md."""
