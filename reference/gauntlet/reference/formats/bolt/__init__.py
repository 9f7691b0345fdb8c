"""bbolt's file format: pages, reading, copy-on-write commits, and recovering data from a damaged file."""
