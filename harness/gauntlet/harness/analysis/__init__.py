"""Analyzes the records of a run and decides its verdict."""
