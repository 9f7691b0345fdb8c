"""From what a run recorded to its verdict."""
