"""Tests that the cluster serves requests, during a fault that leaves a quorum and after all have healed."""
