"""The connections of a run to its members: the clients of workloads, and its own reads and watches."""
