"""Models of common objects, each a plain class that can be copied and changed."""

from __future__ import annotations

from typing import Any

from porcupine.model import Model
from porcupine.models.bank import Bank
from porcupine.models.cas_register import CasRegister
from porcupine.models.counter import Counter
from porcupine.models.kv import Kv, KvWhole
from porcupine.models.multi_register import MultiRegister
from porcupine.models.mutex import FencedMutex, Mutex
from porcupine.models.queue import PriorityQueue, Queue, Stack
from porcupine.models.register import Register
from porcupine.models.sets import Set
from porcupine.models.versioned_register import VersionedRegister
from porcupine.names import imported, unknown

MODELS: dict[str, type[Model[Any]]] = {
    model.name: model
    for model in (
        Register,
        CasRegister,
        VersionedRegister,
        MultiRegister,
        Kv,
        KvWhole,
        Counter,
        Set,
        Queue,
        Stack,
        PriorityQueue,
        Mutex,
        FencedMutex,
        Bank,
    )
}


def by_name(name: str) -> Model[Any]:
    """Creates a model with default settings, from the name of a built-in model or from ``module:Class``.

    The module may also be in the working directory. Raises ValueError with the reason, a suggestion or the
    known names.
    """
    if ":" in name:
        try:
            made: Model[Any] = imported("model", name, Model)()
        except TypeError as error:
            raise ValueError(f"cannot make the model {name}: {error}") from error
        return made
    if name not in MODELS:
        raise ValueError(unknown("model", name, sorted(MODELS)))
    return MODELS[name]()


__all__ = [
    "MODELS",
    "Bank",
    "CasRegister",
    "Counter",
    "FencedMutex",
    "Kv",
    "KvWhole",
    "MultiRegister",
    "Mutex",
    "PriorityQueue",
    "Queue",
    "Register",
    "Set",
    "Stack",
    "VersionedRegister",
    "by_name",
]
