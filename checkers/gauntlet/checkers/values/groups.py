"""Divides a history into small parts in which to check that operations on several keys are atomic.

An *action* is an operation's atomic reads and writes. It is *optional* if it may never have happened, as
after a timeout.

1. An optional action whose value a read observed, and nothing else wrote, did happen, and before that read
   returned. The other optional actions are taken key by key, and link nothing.
2. The actions of a key are cut into *stretches*, at moments when none of them is under way and the value is
   certain: an action wrote or read it, and began after all other writes had returned.
3. A stretch begins with a write of that value, and has its own copy of the optional actions called so far.
4. An action on several keys links the stretches that it is in, apart from those in which the key does not
   change. Linked stretches form a part.

Each step only allows more orders, so a history that has an order has one in every part.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter

from gauntlet.checkers.values.actions import INHERITED, PRESENT, Action, Part, Value, by_key


@dataclass(slots=True, eq=False)
class _Stretch:
    """A consecutive part of the actions on one key, which ends at the time `end`.

    `start` is a synthetic write of the value with which the stretch begins, or None for the key's first
    stretch.
    """

    key: bytes
    start: Action | None
    end: int
    actions: list[Action] = field(default_factory=list)


def linked_parts(actions: Sequence[Action], first: Value) -> Iterator[Part]:
    """Yields the pieces of a history whose keys must be checked for linearizability together, because
    operations such as txns touch several of them at once.

    `first` is the initial value of every key.
    """
    actions = _with_observed_required(actions)
    shared = [action for action in actions if action.returned is not None and len(action.touched()) > 1]
    linked = {key for action in shared for key in action.touched()}
    stretches_of: dict[Action, list[_Stretch]] = {action: [] for action in shared}
    of_key = by_key(actions)
    for key in sorted(linked):
        for stretch in _stretches(key, of_key[key]):
            members = [action for action in stretch.actions if action in stretches_of]
            if members and not _is_constant(stretch, first):
                for action in members:
                    stretches_of[action].append(stretch)
    keys_of = {action: [stretch.key for stretch in stretches] for action, stretches in stretches_of.items()}
    optional: dict[bytes, _Optional] = {}
    for action in shared:
        if len(stretches_of.get(action, ())) > 1:
            group = _take_group(action, stretches_of)
            members = list(dict.fromkeys(member for stretch in group for member in stretch.actions))
            members = [member.on(keys_of[member]) if member in keys_of else member for member in members]
            for stretch in group:
                if stretch.key not in optional:
                    optional[stretch.key] = _Optional(stretch.key, of_key[stretch.key], first)
                members += optional[stretch.key].around(stretch)
            yield Part(sorted({stretch.key for stretch in group}), members)


def stretches_of_key(key: bytes, actions: Sequence[Action], first: Value) -> Iterator[Part]:
    """Cuts one key's history into consecutive time slices, and yields each for its own linearizability
    search.

    `first` is the key's initial value.
    """
    actions = _with_observed_required(actions)
    optional = _Optional(key, actions, first)
    for stretch in _stretches(key, actions):
        yield Part([key], [*stretch.actions, *optional.around(stretch)])


def _is_constant(stretch: _Stretch, first: Value) -> bool:
    """Returns whether this piece of a key's history has no writes or comparisons, and one unchanged value
    explains all of its reads.
    """
    key = stretch.key
    if any(key in action.writes or action.clauses for action in stretch.actions):
        return False
    observed = {action.reads[key] for action in stretch.actions}
    value = first if stretch.start is None else stretch.start.writes[key]
    if value is INHERITED:
        return len(observed) == 1
    return observed <= ({value, PRESENT} if isinstance(value, bytes) else {value})


def _take_group(action: Action, stretches_of: dict[Action, list[_Stretch]]) -> list[_Stretch]:
    """Returns all stretches (pieces of one key's history) that are transitively linked with `action`.

    Removes their links from `stretches_of`.
    """
    group = stretches_of.pop(action)
    known = set(group)
    for stretch in group:
        for member in stretch.actions:
            new = [other for other in stretches_of.pop(member, ()) if other not in known]
            known.update(new)
            group += new
    return group


def _with_observed_required(actions: Sequence[Action]) -> list[Action]:
    writers = Counter(write for action in actions for write in action.writes.items())
    observed_at: dict[tuple[bytes, Value], int] = {}
    for action in actions:
        if action.returned is not None:
            for read in action.reads.items():
                if isinstance(read[1], bytes) and writers[read] == 1:
                    observed_at[read] = min(action.returned, observed_at.get(read, action.returned))

    def required(action: Action) -> Action:
        times = [observed_at[write] for write in action.writes.items() if write in observed_at]
        return replace(action, returned=min(times)) if times and min(times) >= action.called else action

    return [
        required(action) if action.returned is None and action.operation else action for action in actions
    ]


def _stretches(key: bytes, actions: Iterable[Action]) -> Iterator[_Stretch]:
    stretch: _Stretch | None = None
    certain: tuple[Action, Value] | None = None
    written_until = float("-inf")
    for action in sorted(actions, key=attrgetter("called")):
        if action.returned is None:
            continue
        if stretch is None:
            stretch = _Stretch(key, None, action.returned)
        elif certain is not None and action.called > (moment := stretch.end + 1):
            yield stretch
            start = Action(certain[0].operation, moment, moment, writes={key: certain[1]})
            stretch = _Stretch(key, start, action.returned)
        stretch.actions.append(action)
        stretch.end = max(stretch.end, action.returned)
        is_alone = action.called > written_until
        if key in action.writes:
            certain = (action, action.writes[key]) if is_alone else None
            written_until = max(written_until, action.returned)
        elif is_alone and action.reads.get(key, PRESENT) is not PRESENT:
            certain = action, action.reads[key]
    if stretch is not None:
        yield stretch


class _Optional:
    """The writes of one key that may or may not have happened, indexed by the value that they require.

    Equivalent writes are grouped together.
    """

    def __init__(self, key: bytes, actions: Iterable[Action], first: Value) -> None:
        self._key, self._first = key, first
        self._needing: dict[Value, dict[Hashable, list[Action]]] = defaultdict(dict)
        for action in sorted(actions, key=attrgetter("called")):
            if action.returned is None and key in action.writes:
                own = action.on([key])
                kind = (own.reads.get(key), own.clauses, own.writes[key])
                self._needing[own.reads.get(key, PRESENT)].setdefault(kind, []).append(own)

    def around(self, stretch: _Stretch) -> list[Action]:
        """Returns the extra writes needed to check `stretch`, a time slice of one key's history, on its own.

        They are a write of its initial value, and the indeterminate writes that can take effect within it.
        Equivalent writes are limited to the number of the slice's operations that observe the key, since no
        more can matter.
        """
        key = self._key
        found = [] if stretch.start is None else [stretch.start]
        possible = [PRESENT, self._first if stretch.start is None else stretch.start.writes[key]]
        possible += [action.writes[key] for action in stretch.actions if key in action.writes]
        most = sum(action.observes for action in stretch.actions)
        done = set()
        for value in possible:
            if value not in done:
                done.add(value)
                for alike in self._needing.get(value, {}).values():
                    if copies := [action for action in alike[:most] if action.called <= stretch.end]:
                        found += [replace(action) for action in copies]
                        possible.append(copies[0].writes[key])
        return found
