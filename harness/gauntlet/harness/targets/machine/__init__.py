"""Breaks the machine under one local process: its disk, its files, its clock and its power."""
