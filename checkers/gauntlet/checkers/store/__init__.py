"""The `etcd` check, which compares every response with the model of etcd."""
