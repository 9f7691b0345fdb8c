"""The check `cluster`."""
