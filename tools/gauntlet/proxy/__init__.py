"""etcd's two proxies, for any etcd: the TCP gateway and the gRPC proxy. See docs/node/proxies.md."""
