"""All commands. Importing a module adds its commands to ROOT.

Results and error messages are etcdctl's to the byte, because scripts match on them.
"""

from gauntlet.ctl.commands import (  # noqa: F401
    about,
    auth,
    check,
    endpoint,
    kv,
    lease,
    lock,
    maintenance,
    member,
    migrate,
    mirror,
    txn,
    watch,
)
from gauntlet.ctl.root import ROOT

__all__ = ["ROOT"]
