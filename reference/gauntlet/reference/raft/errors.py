"""Everything the raft core raises. The texts are the ones etcd's logs carry for the same causes."""

from __future__ import annotations


class RaftError(Exception):
    """The base class of the raft package's errors. The default message is the class attribute `text`."""

    text = "raft error"

    def __init__(self, text: str | None = None) -> None:
        super().__init__(self.text if text is None else text)


class ProposalDropped(RaftError):
    """Raised when Raft drops a proposal. It certainly entered no log, so it may be retried."""

    text = "raft proposal dropped"


class Compacted(RaftError):
    text = "requested index is unavailable due to compaction"


class Unavailable(RaftError):
    text = "requested entry at index is unavailable"


class SnapshotOutOfDate(RaftError):
    text = "requested index is older than the existing snapshot"


class SnapshotTemporarilyUnavailable(RaftError):
    """The storage needs time to make a snapshot; the core asks again later."""

    text = "snapshot is temporarily unavailable"


class StepLocalMessage(RaftError):
    """Raised when a message that only the member itself may produce comes from the network."""

    text = "raft: cannot step raft local message"


class StepPeerNotFound(RaftError):
    """Raised when a response comes from a member that is not in the Raft configuration."""

    text = "raft: cannot step as peer not found"


class InvalidConfig(RaftError, ValueError):
    """The options given to a RawNode contradict each other."""


class ConfChangeRefused(RaftError):
    """Raised for a membership change that cannot be applied to the current configuration."""


class MalformedConfChange(RaftError):
    """The bytes of a conf change entry are not a conf change."""


class InvariantBroken(RaftError):
    """The core, its storage or its caller broke a rule that safety rests on. The member must stop."""
