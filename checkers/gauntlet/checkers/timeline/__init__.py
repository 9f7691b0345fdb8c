"""Reconstructs from a history what the store held at each revision, and the state of its leases, alarms,
compactions and members at each moment.
"""
