"""etcd's requests, responses and watches as plain Python values, and functions that format them for
reports.
"""

from gauntlet.checkers import aliases

__getattr__ = aliases.exports(__name__)
