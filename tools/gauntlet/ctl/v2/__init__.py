"""An emulation of etcdctl 3.4 with ETCDCTL_API=2. Results and messages match the original, so scripts
work.
"""
