"""Histories of format 1: their reader, and the checks that judge only them."""
