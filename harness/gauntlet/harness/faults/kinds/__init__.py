"""The built-in faults, with a module for each subject."""
