"""Decides where the linearizability search tries operations of unknown outcome: only where they make a
difference.

Those of equal call and response form a group. A bit mask records which are used. A group of m has m bits, and
using one sets its lowest free bit, for the one that was called first: so "used no more than" is a subset
test.

An unknown operation is used only where some operation that may come next is accepted only after it, or leads
somewhere else than without it, or than before it. Take a shortest order with its unknown operations as late
as possible: an unknown operation that the next one ignores could be left out or moved behind it.

So unknown operations form chains, each of which ends just before a required (completed) operation that
observes the change. Where the state is what the last write left (`LastWriter`), that one reads what the last
of the chain wrote, which reads what the one before it wrote, and so on: the chain is found backwards, from
the values that the required operations read.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from porcupine.history import Operation
from porcupine.interned import REJECTED, Interned
from porcupine.model import ANYTHING, NOTHING, LastWriter, Model


@dataclass(slots=True)
class Group:
    """A group of interchangeable indeterminate operations (equal call and response), earliest call first."""

    kind: int
    members: list[int]  # positions in Pool.operations
    calls: list[float]
    shift: int  # lowest bit of the group
    full: int  # as many bits as members
    needs: Hashable  # the token it reads: NOTHING when it is accepted everywhere, whatever was there before

    def free(self, used: int, end: float) -> bool:
        """Returns whether the search can still apply one of these interchangeable operations of unknown
        outcome.

        That takes one that was called by the time `end`, and is not in `used`, the bit mask of those already
        applied.
        """
        member = (used >> self.shift & self.full).bit_length()
        return member < len(self.calls) and self.calls[member] <= end


class _Waits(dict[int, Hashable]):
    """A cache of the value that each kind of operation must read, by the kind's ID. It asks the model on
    first use.
    """

    def __init__(self, model: LastWriter[Any], interned: Interned) -> None:
        self.model = model
        self._interned = interned

    def __missing__(self, kind: int) -> Hashable:
        token = self[kind] = self.model.reads(self._interned.kinds[kind])
        return token


class Pool:
    """The operations of unknown outcome, which the linearizability search may apply or leave out.

    Interchangeable ones are grouped, so that only one of them is tried at each point. They are numbered by
    their index in `operations`. If `reduced` is False, each is a group of its own and is tried everywhere.
    """

    def __init__(
        self,
        operations: Iterable[Operation],
        calls: Iterable[float],
        model: Model[Any],
        interned: Interned,
        reduced: bool = True,
    ) -> None:
        """Groups the indeterminate `operations`, which must be sorted by their call times, `calls`."""
        self._model = model
        self._interned = interned
        self._reduced = reduced
        self._groups_at: dict[int, list[int]] = {}
        self._choosy: dict[int, list[int]] = {}
        self._needing: dict[Hashable, list[int]] = {}
        self._writing: dict[Hashable, list[int]] = {}
        self._vague: list[int] = []  # accepted depending on the state in a way that no token names
        self._anywhere: list[int] = []
        self.operations: list[Operation] = []
        groups: dict[Hashable, Group] = {}
        last_writer = model if isinstance(model, LastWriter) else None
        for operation, call in zip(operations, calls, strict=True):
            if reduced and model.is_read(operation):
                continue  # it can change nothing, and nobody waits for it
            kind = interned.kind_of(operation)
            position = len(self.operations)
            self.operations.append(operation)
            group = groups.get(kind)
            if group is not None and reduced:
                group.members.append(position)
                group.calls.append(call)
                continue
            number = len(groups)
            needs = ANYTHING if last_writer is None else last_writer.reads(operation)
            groups[kind if reduced else (kind, position)] = Group(kind, [position], [call], 0, 0, needs)
            if last_writer is not None:
                self._writing.setdefault(last_writer.writes(operation), []).append(number)
            if needs is NOTHING:
                self._anywhere.append(number)
            elif needs is ANYTHING:
                self._vague.append(number)
            else:
                self._needing.setdefault(needs, []).append(number)
        self.groups = list(groups.values())
        self._waits: _Waits | None = None
        if last_writer is not None and reduced and not self._vague:
            self._waits = _Waits(last_writer, interned)
        shift = 0
        for group in self.groups:
            group.shift = shift
            group.full = (1 << len(group.members)) - 1
            shift += len(group.members)

    def branches(self, state: int, used: int, pending: Sequence[int], end: float) -> list[tuple[int, int]]:
        """Returns the operations of unknown outcome that the linearizability search should try next in
        `state`.

        Each item is (-1 - group, next state), for a group of interchangeable ones. `used` is the bit mask of
        those already applied. `pending` are the kinds of the completed operations that may come next, the
        first of which returns at `end`. The most promising groups come first: those that a completed
        operation needs, before those that only another of unknown outcome needs; and among them, those that
        can be used in fewer places.
        """
        if self._waits is not None:
            # A set's order varies between processes, and so would the order that is found.
            waited = dict.fromkeys(map(self._waits.__getitem__, pending))
            if ANYTHING not in waited:
                waited.pop(NOTHING, None)
                return self._chains(self._waits.model, state, used, waited, end) if waited else []
        step_of, groups, row = self._interned.step, self.groups, self._interned.row(state)
        found: list[tuple[int, bool, int, int]] = []
        for number in self._at(state):
            group = groups[number]
            if group.calls[0] > end:
                break
            step = row.get(group.kind)
            if step is None:
                step = step_of(state, group.kind)
            if step in (REJECTED, state):
                continue
            if not group.free(used, end):
                continue
            for after in (step,) if isinstance(step, int) else step:
                rank = self._matters(state, group.kind, after, pending, end) if self._reduced else 1
                if rank:
                    found.append((rank, group.needs is NOTHING, number, after))
        if len(found) > 1:
            found.sort(key=_by_rank)
        return [(-1 - number, after) for _, _, number, after in found]

    def _chains(
        self, model: LastWriter[Any], state: int, used: int, waited: dict[Hashable, None], end: float
    ) -> list[tuple[int, int]]:
        """Returns the writes of unknown outcome to try next, so that a read can get one of the values in
        `waited`.

        A write counts if it produces such a value, or starts a chain that does, such as `write 1`, `cas 1 2`
        for a read of 2. It must be called by the time `end` and not be in the bit mask `used`. Each is
        returned as (-1 - its group's number, next state).
        """
        now = model.token(self._interned.states[state])
        waited.pop(now, None)
        work = list(waited)
        required = len(work)  # what others of unknown outcome wait for comes behind
        found = []
        for place, token in enumerate(work):
            for number in self._writing.get(token, ()):
                group = self.groups[number]
                if group.calls[0] > end:
                    break
                needs = group.needs
                if needs is not NOTHING and needs != now and needs in waited:
                    continue
                if not group.free(used, end):
                    continue
                if needs is NOTHING or needs == now:
                    step = self._interned.step(state, group.kind)
                    for after in (step,) if isinstance(step, int) else step:
                        if after not in (REJECTED, state):
                            found.append((place >= required, needs is NOTHING, number, after))
                else:
                    waited[needs] = None
                    work.append(needs)
        if len(found) > 1:
            found.sort(key=_by_rank)
        return [(-1 - number, after) for _, _, number, after in found]

    def ignored(self, kind: int) -> bool:
        """Returns whether the search need not try operations of unknown outcome before a completed one of
        this kind.

        That is so if the completed one, which the model already accepts, could not observe any change that
        they make.
        """
        return not self.groups or (self._waits is not None and self._waits[kind] is not ANYTHING)

    def _matters(self, state: int, kind: int, after: int, pending: Sequence[int], end: float) -> int:
        """Returns whether an operation of unknown outcome is worth trying, because a next one would notice
        its effect.

        The operation is of `kind`, and leads from `state` to `after`. The result is 1 if one of the completed
        operations that may come next (`pending`) would notice, 2 if only another of unknown outcome, called
        by the time `end`, would, and 0 if none would.
        """
        step_of = self._interned.step
        row, row_after = self._interned.row(state), self._interned.row(after)
        for other in pending:
            with_it = row_after.get(other)
            if with_it is None:
                with_it = step_of(after, other)
            if with_it == REJECTED:
                continue
            without = row.get(other)
            if without is None:
                without = step_of(state, other)
            if with_it == without:
                continue
            if not isinstance(without, int) or without == REJECTED or step_of(without, kind) != with_it:
                return 1
        groups = self.groups
        for number in self._choosy_at(after):
            group = groups[number]
            if group.calls[0] > end:
                break
            with_it = row_after.get(group.kind)
            if with_it is None:
                with_it = step_of(after, group.kind)
            if with_it != REJECTED and with_it != step_of(state, group.kind):
                return 2
        return 0

    def use(self, branch: int, used: int) -> tuple[int, int]:
        """Takes the next unused operation of unknown outcome from a group of interchangeable ones, to apply
        it.

        `branch` is -1 minus the group's number, and `used` is the bit mask of the operations already applied.
        Returns the operation's index and the updated mask.
        """
        group = self.groups[-1 - branch]
        member = (used >> group.shift & group.full).bit_length()
        return group.members[member], used | 1 << (group.shift + member)

    def _at(self, state: int) -> list[int]:
        """Returns the numbers of the groups whose operations may be accepted in `state`, by earliest call."""
        known = self._groups_at.get(state)
        if known is None:
            known = self._groups_at[state] = sorted(self._anywhere + self._choosy_at(state))
        return known

    def _choosy_at(self, state: int) -> list[int]:
        """Returns which indeterminate operations the model may accept in `state` but rejects in some other
        states.

        An example is a compare-and-swap that expects the current value. The result has the numbers of their
        groups (sets of interchangeable operations).
        """
        known = self._choosy.get(state)
        if known is None:
            known = self._vague
            if self._needing and isinstance(self._model, LastWriter):
                needing = self._needing.get(self._model.token(self._interned.states[state]))
                known = sorted(known + needing) if needing else known
            self._choosy[state] = known
        return known


def _by_rank(found: tuple[int, bool, int, int]) -> tuple[int, bool]:
    return found[:2]
