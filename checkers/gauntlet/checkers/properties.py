"""Defines the properties of a store, such as durability, for which a run reports a result.

Each violation code belongs to one property.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final


class Property(StrEnum):
    """A property of a store, such as durability, for which a run gives a result. The value is its name in
    results.json and for `--require`.
    """

    LINEARIZABILITY = "linearizability"
    REVISIONS = "revisions"
    DURABILITY = "durability"
    WATCHES = "watches"
    LEASES = "leases"
    ADMINISTRATION = "administration"
    AVAILABILITY = "availability"
    EXACTNESS = "exactness"


BY_VALUES: Final = "by-values"
"""The name of the check that decides linearizability only from the values that clients wrote and read."""
APPLICATION: Final = "application"
"""The name of the check of a user's application. Like a user's own check, it counts as a separate
property.
"""

MEANINGS: Final[Mapping[str, str]] = {
    Property.LINEARIZABILITY: "the values that clients wrote and read fit one order, and that fits real time",
    Property.REVISIONS: "each response has what the store held at its revision, and that revision is current",
    Property.DURABILITY: "acknowledged writes survive crashes, and all members hold the same data",
    Property.WATCHES: "a watch gets every event once and in order",
    Property.LEASES: "a lease lives as long as it should, and a lock or an election has one holder at a time",
    Property.ADMINISTRATION: "permissions, the list of members and alarms follow the requests that set them",
    Property.AVAILABILITY: "no member crashes, a quorum keeps serving, and all serve after the faults",
    Property.EXACTNESS: "counts, headers, other fields and errors are those that etcd's API specifies",
}
OTHER_NAMES: Final[Mapping[str, str]] = {
    "values": Property.LINEARIZABILITY,
    **dict.fromkeys(("locks", "elections"), Property.LEASES),
    **dict.fromkeys(("permissions", "auth", "membership", "alarms"), Property.ADMINISTRATION),
    **dict.fromkeys(("fields", "errors"), Property.EXACTNESS),
    "liveness": Property.AVAILABILITY,
}
"""Maps words that a user may type in place of a property's name to the property that the error suggests."""
