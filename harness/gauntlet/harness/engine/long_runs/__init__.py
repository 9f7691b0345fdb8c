"""Divides the record of a long run into epochs, while its load goes on."""
