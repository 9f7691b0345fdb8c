"""Turns the violations that checks found into readable headlines, explanations and diagnoses."""
