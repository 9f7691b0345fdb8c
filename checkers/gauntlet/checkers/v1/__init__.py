"""Histories of format 1: their reader, and the two checks that know only their register operations."""
