"""Network features that Toxiproxy lacks: identifying which member dialed, and dropping packets.

All members dial a peer at the same advertised URL, so a single proxy there could not cut `m1` off from `m3`
and spare `m2`. A small process, peer_switchboard.py, therefore listens on that URL. It finds out which member
dialed, and passes the connection to the Toxiproxy proxy of that pair. This works with unmodified etcd
binaries. It also counts the members' bytes, by which faults/link_traffic_check.py proves that a fault hit a
link in use.
"""
