"""The parts of the pytest plugin that are loaded only when a test uses Gauntlet.

The fixtures and hooks are in pytest_plugin.py.
"""
