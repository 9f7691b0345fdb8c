"""`gauntlet init`: a first test and a CI job for another repository."""
