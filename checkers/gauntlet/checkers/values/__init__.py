"""Checks whether a run is linearizable, using only the values that clients wrote and read, and when."""
