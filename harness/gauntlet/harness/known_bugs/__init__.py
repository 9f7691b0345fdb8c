"""The known bugs of etcd's releases, for runs and conformance."""
