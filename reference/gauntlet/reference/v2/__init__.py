"""The v2 API of etcd 3.4, with v2 discovery and the v2 proxy. Each is imported only if its flag is given.

api.py routes requests. tree.py has the semantics of v2 keys, layout.py their encoding in the v3 store, and
writer.py proposes changes as v3 txns.
"""
