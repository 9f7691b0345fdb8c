"""The check `etcd`: every response against the model."""
