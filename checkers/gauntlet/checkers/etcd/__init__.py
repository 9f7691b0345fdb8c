"""The whole of an etcd's store.

`calls` has the shapes of operations and answers, `expected` what etcd answers. `known` finds out what every
revision did: from those who watched, and where nobody did, from all answers together (`inferred`). `answers`
judges each answer alone against that.
"""

from gauntlet.checkers import legacy

__getattr__ = legacy.exports(__name__)
