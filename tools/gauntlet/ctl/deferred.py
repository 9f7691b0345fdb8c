"""Lazy loading of modules that every command imports but few use.

Such a module's code runs when one of its names is first used. importlib's LazyLoader is unsuitable, because a
second `import` of a lazy module loads it.
"""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import TYPE_CHECKING

__all__ = ["SELDOM_USED", "asyncio", "defer"]

# For our commands, which the help loads all of. Not by `defer`: asyncio's modules need their package.
if TYPE_CHECKING:
    import asyncio
else:
    asyncio = ModuleType("asyncio")
    asyncio.__getattr__ = lambda name: getattr(import_module("asyncio"), name)

SELDOM_USED = (
    "calendar",  # protobuf's timestamps
    "google.protobuf.internal.python_message",  # protobuf without its compiled part
    "hpack",  # we use one file of it
    "inspect",  # asyncio's debugging
    "ipaddress",  # URLs with IPv6 addresses
    "linecache",  # tracebacks
    "textwrap",
)


def defer(name: str) -> None:
    """Makes the module `name` load lazily, on the first access to one of its attributes.

    Does nothing if the module is already loaded or is missing. The first access is not thread-safe.
    """
    if name in sys.modules or (spec := find_spec(name)) is None or (loader := spec.loader) is None:
        return
    module = sys.modules[name] = module_from_spec(spec)

    def load(attribute: str) -> object:
        del vars(module)["__getattr__"]
        loader.exec_module(module)
        return getattr(module, attribute)

    vars(module)["__getattr__"] = load
    package, _, last = name.rpartition(".")
    if package:
        setattr(sys.modules[package], last, module)
