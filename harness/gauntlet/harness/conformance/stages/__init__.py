"""Implements `conformance --for`, which runs every kind of test on one store, in stages, within a time
budget.
"""
