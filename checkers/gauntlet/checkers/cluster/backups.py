"""Checks the contents of backups taken with Maintenance/Snapshot.

- backups: a backup has every write that its member had acknowledged when it was requested, and its keys are
  the store's at its revision. etcd commits its database before it copies it. A member that replays its log
  may send an older backup. A member with damaged files may send anything until it is replaced, as bbolt has
  no checksums for its keys.
"""

from __future__ import annotations

from gauntlet.checkers.cluster.report import fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.decoding.backups import digest
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Fields, Run
from gauntlet.checkers.timeline.known import known_store
from gauntlet.checkers.timeline.restarts import Restarts
from gauntlet.checkers.timeline.store import EVERYTHING


def judge_backups(run: Run, tally: Tally) -> None:
    answered = run.answered("Maintenance/Snapshot") if run.knows_members else ()
    ends = ((operation, message) for operation, _, got in answered for message in got["messages"][-1:])
    backups = [(operation, message["contents"]) for operation, message in ends if "contents" in message]
    if not backups:
        return
    restarts = Restarts(run)
    for operation, contents in backups:
        begun, back, name = operation.call_time_ns, returned_at(operation), str(operation.tags.get("member"))
        earlier = (each for each in reversed(run.headers) if each.member == name and each.back < begun)
        member = next((each.member_id for each in earlier if each.member_id), 0)
        damage = environment(run).windows({Effect.DAMAGE}, name).cause(_joined(run, name, member), back)
        restart = restarts.between(member, begun, back)
        tally.saw("backups", excuse=restart or damage)
        due = max((each.revision for each in restarts.writes[member] if each.back < begun), default=0)
        if not damage and (wrong := _wrong(run, contents, 0 if restart else due)):
            fail(tally, "backups", wrong[0], f"{who(operation)} sent a backup {wrong[1]}", operation)


def _joined(run: Run, name: str, member: int) -> int:
    """Returns a time before which the member with ID `member` had no files, or 0 if none is known.

    At that time its machine `name` still responded with another member ID.
    """
    before = 0
    for header in run.headers:
        if header.member == name and header.member_id:
            if header.member_id == member:
                break
            before = header.call
    return before if member else 0


def _wrong(run: Run, contents: Fields, due: int) -> tuple[Code, str] | None:
    if contents.get("damaged"):
        return Code.BACKUP_WRONG_KEYS, "that cannot be read"
    known, revision = known_store(run), contents["revision"]
    if revision < due:
        return Code.BACKUP_STALE, f"of revision {revision}, after it had acknowledged {due}"
    if (
        run.private
        and not (run.omitted or run.traits)
        and known.tells(revision)
        and known.store.covers(*EVERYTHING)
    ):
        kvs = known.store.range(*EVERYTHING, revision)
        if digest(kvs) != contents["digest"]:
            keys = f"whose {contents['keys']} keys are not the store's {len(kvs)}"
            return Code.BACKUP_WRONG_KEYS, f"of revision {revision}, {keys} at that revision"
    return None
