"""Decodes the lines of a history file into a `Run`. `gauntlet.checkers.history` describes the lines."""
