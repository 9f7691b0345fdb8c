"""From the lines of a history to a `Run`. `gauntlet.checkers.history` describes the lines."""
