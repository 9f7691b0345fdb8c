"""The first step of a run: its connections, its clients, and what watches the cluster."""
