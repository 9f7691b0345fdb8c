"""Watches the members during a run: which one leads, which respond, and what others do to them."""
