"""Findings in words, for people."""
