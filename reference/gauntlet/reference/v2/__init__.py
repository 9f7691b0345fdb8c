"""The v2 API of etcd 3.4, its discovery and its proxy. Nothing here is loaded without its flag.

api.py routes requests. tree.py has the rules of keys, layout.py their form in the v3 store, and writer.py
takes changes through the log as v3 txns.
"""
