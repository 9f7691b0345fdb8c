"""etcd's API as all implementations share it: the messages, the errors and the wire protocols."""
