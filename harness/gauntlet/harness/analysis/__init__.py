"""Analyzes the records of a run and decides its verdict.

Begin with `judge` in pipeline.py, which reads a run directory, runs the checks and sums them up. verdict.py
has the rule that decides.
"""
