"""The load of a run: the workloads' clients, and the user's application if there is one."""
