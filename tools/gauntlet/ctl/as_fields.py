"""--write-out=fields: one `"Name" : value` on each line."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from gauntlet.api.go_text import quoted
from gauntlet.api.messages import authpb, mvccpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.failure import Exit, Failure

_UNSUPPORTED = (
    *(pb.MemberAddResponse, pb.MemberRemoveResponse, pb.MemberUpdateResponse, pb.MemberPromoteResponse),
    *(pb.MoveLeaderResponse, pb.DowngradeResponse),
    *(pb.AuthStatusResponse, pb.AuthUserGetResponse, pb.AuthUserListResponse),
)


def _lines(prefix: str = "", **fields: object) -> Iterator[str]:
    for name, value in fields.items():
        yield f'"{prefix}{name}" : {str(value).lower() if isinstance(value, bool) else value}'


class Fields:
    def __init__(self, in_hex: bool) -> None:
        self._id = ("{:x}" if in_hex else "{}").format
        self._lease = ("{:016x}" if in_hex else "{}").format

    def of(self, result: Any) -> Iterator[str]:
        """Yields the --write-out=fields lines of a response, or of a list of per-endpoint results."""
        if isinstance(result, _UNSUPPORTED):
            raise Failure("fields not supported as output format", Exit.BAD_FEATURE)
        if isinstance(result, list):
            for endpoint in result:
                yield from self._endpoint(endpoint)
                yield ""
        else:
            yield from self._header(result.header)
            yield from self._body(result)

    def _header(self, header: pb.ResponseHeader) -> Iterator[str]:
        yield from _lines(ClusterID=self._id(header.cluster_id), MemberID=self._id(header.member_id))
        if header.revision > 0:
            yield from _lines(Revision=header.revision)
        yield from _lines(RaftTerm=header.raft_term)

    def _pairs(self, pairs: Iterable[mvccpb.KeyValue], prefix: str = "") -> Iterator[str]:
        for pair in pairs:
            yield from _lines(
                prefix,
                Key=quoted(pair.key),
                CreateRevision=pair.create_revision,
                ModRevision=pair.mod_revision,
                Version=pair.version,
                Value=quoted(pair.value),
                Lease=self._lease(pair.lease),
            )

    def _body(self, response: Any) -> Iterator[str]:
        match response:
            case pb.RangeResponse():
                yield from self._pairs(response.kvs)
                yield from _lines(More=response.more, Count=response.count)
            case pb.PutResponse() if response.HasField("prev_kv"):
                yield from self._pairs([response.prev_kv], "Prev")
            case pb.DeleteRangeResponse():
                yield from _lines(Deleted=response.deleted)
                yield from self._pairs(response.prev_kvs, "Prev")
            case pb.TxnResponse():
                yield from _lines(Succeeded=response.succeeded)
                for operation in response.responses:
                    for _, inner in operation.ListFields():
                        yield from self.of(inner)
            case pb.WatchResponse():
                for event in response.events:
                    yield from _lines(Type=mvccpb.Event.EventType.Name(event.type))
                    if event.HasField("prev_kv"):
                        yield from self._pairs([event.prev_kv], "Prev")
                    yield from self._pairs([event.kv])
            case pb.LeaseGrantResponse() | pb.LeaseKeepAliveResponse():
                yield from _lines(ID=self._lease(response.ID), TTL=response.TTL)
            case pb.LeaseTimeToLiveResponse():
                yield from _lines(
                    ID=self._lease(response.ID), TTL=response.TTL, GrantedTTL=response.grantedTTL
                )
                for key in response.keys:
                    yield from _lines(Key=quoted(key))
            case pb.LeaseLeasesResponse():
                for lease in response.leases:
                    yield from _lines(ID=self._lease(lease.ID))
            case pb.MemberListResponse():
                for member in response.members:
                    yield from _lines(ID=self._id(member.ID), Name=quoted(member.name))
                    for url in member.peerURLs:
                        yield from _lines(PeerURL=quoted(url))
                    for url in member.clientURLs:
                        yield from _lines(ClientURL=quoted(url))
                    yield from _lines(IsLearner=member.isLearner)
                    yield ""
            case pb.AlarmResponse():
                for alarm in response.alarms:
                    yield from _lines(
                        MemberID=self._id(alarm.memberID), AlarmType=pb.AlarmType.Name(alarm.alarm)
                    )
                    yield ""
            case pb.AuthRoleGetResponse():
                for each in response.perm:
                    kind = authpb.Permission.Type.Name(each.permType)
                    yield from _lines(
                        PermType=f" {kind}", Key=quoted(each.key), RangeEnd=quoted(each.range_end)
                    )
            case pb.AuthRoleListResponse():
                yield " ".join(['"Roles" :', *map(quoted, response.roles)])

    def _endpoint(self, entry: dict[str, Any]) -> Iterator[str]:
        match entry:
            case {"endpoint": name, "health": health, "took": took}:
                yield from _lines(
                    Endpoint=quoted(name), Health=health, Took=took, Error=entry.get("error", "")
                )
            case {"Endpoint": name, "HashKV": found}:
                yield from self._header(found.header)
                yield from _lines(Endpoint=quoted(name), Hash=found.hash, HashRevision=found.hash_revision)
            case {"Endpoint": name, "Status": status}:
                yield from self._header(status.header)
                yield from _lines(
                    Version=quoted(status.version),
                    StorageVersion=quoted(status.storageVersion),
                    DBSize=status.dbSize,
                    DBSizeInUse=status.dbSizeInUse,
                    DBSizeQuota=status.dbSizeQuota,
                    Leader=status.leader,
                    IsLearner=status.isLearner,
                    RaftIndex=status.raftIndex,
                    RaftAppliedIndex=status.raftAppliedIndex,
                    Errors=f"[{' '.join(status.errors)}]",
                    Endpoint=quoted(name),
                    DowngradeTargetVersion=quoted(status.downgradeInfo.targetVersion),
                    DowngradeEnabled=status.downgradeInfo.enabled,
                )
