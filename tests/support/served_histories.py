"""Correct histories: overlapping clients of the model, which tests/checkers/model holds against real etcd.

A call takes effect between its call and its return. An indeterminate one can also take effect later, or
never. Leases expire. No client watches, and none reads the store first.
"""

import heapq
from random import Random

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.model.specification import Model
from gauntlet.checkers.model.state import State
from porcupine.history import Operation, Outcome

from support.random_calls import RandomCalls


def served(seed, size=25, indeterminate=0.2, before=0, calls=RandomCalls):
    """before: so many calls were served before the history begins."""
    rng, model, state = Random(f"{seed}:served"), Model(), State()
    chooser = calls(Random(f"{seed}:calls"))
    history, events = [], [(rng.randint(0, 20), client, None) for client in range(rng.randint(1, 4))]
    events += [(-1, -number, Operation(0, chooser.next(), 0)) for number in range(1, before + 1)]
    heapq.heapify(events)

    def later(time, operation):
        heapq.heappush(events, (time, rng.random(), operation))

    while events:
        now, _, operation = heapq.heappop(events)
        if operation is not None:
            call = operation.call
            if isinstance(call, c.Grant) and not call.id:  # etcd chooses an ID that no client can guess
                call = call._replace(id=rng.getrandbits(62))
            state, response = model.step(state, call)
            operation.response, chooser.revision = response if operation.is_ok else None, state.revision
            if isinstance(response, c.GrantAnswer) and rng.random() < 0.5:
                later(now + rng.randint(2, 300), Operation(0, c.Expire(response.id), now))
        elif len(history) < size:
            lost, length = rng.random() < indeterminate, rng.randint(2, 60)
            outcome = Outcome.UNKNOWN if lost else Outcome.OK
            history.append(
                Operation(len(history), chooser.next(), now, now + length, outcome, id=len(history))
            )
            if not lost or rng.random() < 0.7:
                later(now + rng.randint(1, rng.choice([20, 400]) if lost else length - 1), history[-1])
            later(now + length + rng.randint(1, 20), None)
    return history
