"""An executable specification of what etcd returns.

`state` defines the state of a store, `specification` the effect of a request on that state, `requests` the
properties of a request that need no state, and `compare` whether a recorded response matches the specified
one. All of it is pure.
"""
