"""The last step of a run: what is asked of the healed cluster."""
