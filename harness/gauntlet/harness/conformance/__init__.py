"""Conformance tests: the guarantees of etcd's API, as named cases that run against any target."""
