"""Tries whether the cluster serves: during a fault that leaves a quorum, and after all faults are healed."""
