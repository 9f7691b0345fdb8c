"""The second step of a run: the workloads' load, while a nemesis injects faults."""
