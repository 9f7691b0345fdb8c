"""The check `auth`."""
