"""One module for each command, with its declaration and its body.

Help and completion load all of them, so each imports what is slow to load inside its functions
(tests/harness/cli/test_cli_imports.py).
"""
