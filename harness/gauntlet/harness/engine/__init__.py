"""Carries out a plan: prepares the run, drives its load and faults, and records what happened."""
