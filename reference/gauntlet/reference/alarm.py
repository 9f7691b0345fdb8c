"""etcd's alarms, which mark members that are out of space or corrupt. Source: etcd 3.7, v3alarm.

Log entries activate and deactivate them, so every member has the same alarms. They are stored in the bucket
`alarm`: the key is the AlarmMember message itself, the value is empty.
"""

from __future__ import annotations

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference import backend as buckets
from gauntlet.reference.backend import Backend


def alarm_name(alarm: int) -> str:
    """Returns the name of an alarm type as etcd prints it, or its number if the type is unknown."""
    known = pb.AlarmType.values()
    return pb.AlarmType.Name(alarm) if alarm in known else str(alarm)


class Alarms:
    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self.up: dict[tuple[int, int], pb.AlarmMember] = {}  # by type and member
        self.recover(backend)

    def recover(self, backend: Backend) -> None:
        """Reads the alarms again from `backend`."""
        self._backend = backend
        self.up = {}
        for key, _ in backend.range(buckets.ALARM, b"", b""):
            member = pb.AlarmMember.FromString(key)
            self.up[member.alarm, member.memberID] = member

    def activate(self, member_id: int, alarm: int) -> pb.AlarmMember:
        """Activates an alarm for a member and returns it. An alarm that is already active is unchanged."""
        member = self.up.get((alarm, member_id))
        if member is None:
            member = pb.AlarmMember(memberID=member_id, alarm=alarm)
            self.up[alarm, member_id] = member
            self._backend.put(buckets.ALARM, member.SerializeToString(), b"")
        return member

    def deactivate(self, member_id: int, alarm: int) -> pb.AlarmMember | None:
        """Deactivates a member's alarm and returns it, or returns None if it was not active."""
        member = self.up.pop((alarm, member_id), None)
        if member is not None:
            self._backend.delete(buckets.ALARM, member.SerializeToString())
        return member

    def get(self, alarm: int = pb.NONE) -> list[pb.AlarmMember]:
        """Returns the active alarms of one type (of all types for NONE), sorted by type and member."""
        return [self.up[key] for key in sorted(self.up) if alarm in (pb.NONE, key[0])]

    def active(self, alarm: int) -> bool:
        return any(kind == alarm for kind, _ in self.up)
