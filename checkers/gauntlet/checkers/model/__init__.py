"""What etcd returns: an executable specification.

`state` says what a store is, `specification` what a request does to it, `requests` what can be told from a
request alone, and `compare` when a recorded response is the specified one. All of it is pure.
"""
