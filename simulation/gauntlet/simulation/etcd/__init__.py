"""Real etcd as a member of the simulator. Its Go half is in harness/instrumented."""
