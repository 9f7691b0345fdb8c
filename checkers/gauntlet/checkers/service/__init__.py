"""Whether the cluster served its clients."""
