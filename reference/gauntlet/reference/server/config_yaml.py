"""The structure of a configuration file, as etcd's YAML library reads it.

Only the first document counts, an anchor may be defined twice, and of two equal keys the later wins, even if
it comes from a merge (`<<`). PyYAML's loader differs in all three and has no limits, so only its parser is
used. Scalars stay as they are written: the setting decides their type.
"""

from __future__ import annotations

from pathlib import Path

import yaml

MAX_BYTES = 1 << 20
MAX_DEPTH = 100

type Value = yaml.ScalarEvent | list[Value] | dict[str, Value] | None

# etcd's parser is a port of libyaml. The one in Python refuses tabs that both accept.
_PARSER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)


def read_document(path: str) -> Value:
    """Parses the first YAML document in a file.

    Raises OSError, yaml.YAMLError, or ValueError for an exceeded limit or a bad alias.
    """
    with Path(path).open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise ValueError(f"larger than the limit of {MAX_BYTES >> 20} MiB")
    return _Document(data).first()


class _Document:
    def __init__(self, data: bytes) -> None:
        self._events = yaml.parse(data, _PARSER)
        self._anchors: dict[str | None, tuple[Value, int]] = {}
        self._size = 0  # with aliases expanded

    def first(self) -> Value:
        starts = (event for event in self._events if isinstance(event, yaml.NodeEvent))
        return next((self._value(event, 1) for event in starts), None)

    def _value(self, event: yaml.NodeEvent, depth: int) -> Value:
        before = self._size
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise ValueError(f"the alias *{event.anchor} is undefined, or inside its own anchor")
            value, size = self._anchors[event.anchor]
            self._size += size
            if self._size > MAX_BYTES:
                raise ValueError(f"its aliases expand beyond the limit of {MAX_BYTES >> 20} MiB")
            return value
        self._size += 1
        if isinstance(event, yaml.ScalarEvent):
            self._size += len(event.value)
            null = event.implicit[0] and event.value in ("", "~", "null", "Null", "NULL")
            value = None if null or event.tag == "tag:yaml.org,2002:null" else event
        elif depth > MAX_DEPTH:
            raise ValueError(f"nested deeper than the limit of {MAX_DEPTH} levels")
        else:
            items = []
            while isinstance(inner := next(self._events), yaml.NodeEvent):
                items.append(self._value(inner, depth + 1))
            value = _mapping(items) if isinstance(event, yaml.MappingStartEvent) else items
        self._anchors[event.anchor] = value, self._size - before
        return value


def _mapping(items: list[Value]) -> dict[str, Value]:
    mapping: dict[str, Value] = {}
    for key, value in zip(items[::2], items[1::2], strict=True):
        if not isinstance(key, yaml.ScalarEvent):
            raise ValueError("a key is empty, a list or a map")
        if key.value != "<<" or key.style:
            mapping[key.value] = value
            continue
        for merged in reversed(value) if isinstance(value, list) else [value]:
            if not isinstance(merged, dict):
                raise ValueError("<< takes a map or a list of maps")
            mapping.update(merged)
    return mapping
