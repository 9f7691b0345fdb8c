"""What the pytest plugin loads once a test uses Gauntlet. pytest_plugin.py has its fixtures and hooks."""
