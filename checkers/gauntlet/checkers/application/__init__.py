"""Checks of how a recorded application uses etcd. All other checks are about the store."""
