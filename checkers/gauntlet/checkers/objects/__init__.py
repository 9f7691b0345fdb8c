"""The checks `set`, `counter` and `queue`."""
