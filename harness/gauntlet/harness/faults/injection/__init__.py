"""Starts, holds and heals the planned faults, and records what they did."""
