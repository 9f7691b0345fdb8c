"""The steps of a run, in order: connect, run the load under faults, and make the final checks."""
