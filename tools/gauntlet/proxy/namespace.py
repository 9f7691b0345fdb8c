"""--namespace: a prefix that is added to the keys of requests and removed from those of responses.

It covers keys, watches, locks, elections and the keys of a lease. Lease IDs, users, permissions and
maintenance belong to the whole cluster.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from gauntlet.api import errors
from gauntlet.api.keys import prefix_end
from google.protobuf.message import Message

_TO_THE_END = b"\0"
# The fields that hold a key or the name of a lock or election, by message.
_FIELDS = {
    **dict.fromkeys(
        ("RangeRequest", "DeleteRangeRequest", "Compare", "WatchCreateRequest"), ("key", "range_end")
    ),
    **dict.fromkeys(("PutRequest", "KeyValue", "LockResponse", "UnlockRequest"), ("key",)),
    **dict.fromkeys(("LockRequest", "CampaignRequest", "LeaderRequest"), ("name",)),
    "LeaderKey": ("name", "key"),
    "LeaseTimeToLiveResponse": ("keys",),
}


class Namespace:
    """Adds a prefix to the keys of requests and removes it from those of responses, modifying them in
    place.
    """

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix

    def add(self, request: Message) -> None:
        """Adds the prefix to every key in `request`.

        Raises RpcError for an empty key, which the member could not reject once it has the prefix.
        """
        for message, field in _keys(request) if self.prefix else ():
            value = getattr(message, field)
            if field == "key" and not value:
                raise errors.EMPTY_KEY.fresh()
            if field == "range_end" and value == _TO_THE_END:
                message.range_end = prefix_end(self.prefix)
            elif value or field == "name":
                setattr(message, field, self.prefix + value)

    def remove(self, response: Message) -> None:
        prefix = self.prefix
        for message, field in _keys(response) if prefix else ():
            if field == "keys":
                message.keys[:] = [key.removeprefix(prefix) for key in message.keys if key.startswith(prefix)]
            else:
                setattr(message, field, getattr(message, field).removeprefix(prefix))


def _keys(message: Any) -> Iterator[tuple[Any, str]]:
    """Yields (message, field name) for each field, at any depth, that holds a key or a lock or election
    name.
    """
    if names := _FIELDS.get(message.DESCRIPTOR.name):
        yield from ((message, name) for name in names)
        return
    for field, value in message.ListFields():
        if field.message_type is not None:
            for inner in (value,) if isinstance(value, Message) else value:
                yield from _keys(inner)
