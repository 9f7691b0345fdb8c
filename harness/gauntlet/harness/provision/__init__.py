"""Makes a cluster from its description, with what faults, workloads, cases and loads need of it."""
