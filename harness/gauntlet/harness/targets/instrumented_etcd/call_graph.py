"""The functions of a checkout of etcd, and which of them call each other.

It reads the source as gofmt lays it out, and knows no types. A call is therefore matched by its name alone,
which is enough to say what is near a patch.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from posixpath import basename, dirname
from typing import Final

RARE_NAME: Final = 3  # functions; a name that no more have is matched through any interface
_OF_A_MUTEX: Final = {"Lock", "Unlock", "RLock", "RUnlock"}  # many types of etcd have such methods too
_HEAD: Final = re.compile(r"func (?:\((?:\w+ )?\*?(\w+)[^)]*\) )?(\w+)")
_COMMENT_OR_STRING: Final = re.compile(r'"(?:[^"\\\n]|\\.)*"|//.*')
_IMPORT: Final = re.compile(r'"go\.etcd\.io/(\S+)"')


@dataclass(frozen=True, slots=True)
class Function:
    """A function or method at the top level of a file, with the closures inside it."""

    name: str  # as in the name of a site: `mvcc.store.Write`
    file: str
    first: int  # line
    last: int
    identifiers: frozenset[str]  # in its body
    imports: frozenset[str]  # the names of the packages of etcd that its file imports

    @property
    def short_name(self) -> str:
        return self.name.rpartition(".")[2]

    def sees(self, file: str) -> bool:
        """Says whether that file is in this function's package, or in one that it imports."""
        return dirname(file) == dirname(self.file) or package_name(dirname(file)) in self.imports


def package_name(path: str) -> str:
    """Returns the short name of a Go package, such as `mvcc`, from its folder or import path."""
    return basename(path.removesuffix("/v3"))


def identifiers_in(code: str) -> frozenset[str]:
    return frozenset(re.findall(r"\w+", _COMMENT_OR_STRING.sub("", code))) - _OF_A_MUTEX


def functions_in(file: str, source: str) -> Iterator[Function]:
    package = package_name(dirname(file))
    imports = frozenset(map(package_name, _IMPORT.findall(source)))
    lines = source.split("\n")
    for start, line in enumerate(lines):
        if not (head := _HEAD.match(line)):
            continue
        end = start
        if not _COMMENT_OR_STRING.sub("", line).rstrip().endswith("}"):
            end = next((at for at in range(start, len(lines)) if lines[at].rstrip() == "}"), len(lines) - 1)
        body = "\n".join(lines[start : end + 1])[head.end() :]
        name = ".".join(filter(None, (package, *head.groups())))
        yield Function(name, file, start + 1, end + 1, identifiers_in(body), imports)


class CallGraph:
    def __init__(self, functions: Iterable[Function]) -> None:
        self._named: defaultdict[str, list[Function]] = defaultdict(list)
        self._mentioning: defaultdict[str, list[Function]] = defaultdict(list)
        for function in functions:
            self._named[function.short_name].append(function)
            for identifier in function.identifiers:
                self._mentioning[identifier].append(function)

    def users(self, identifier: str, file: str) -> list[Function]:
        """Returns the functions that use a constant, variable, type or field which the file declares."""
        return [function for function in self._mentioning.get(identifier, ()) if function.sees(file)]

    def neighbors(self, function: Function) -> Iterator[Function]:
        """Yields the functions that `function` may call, and those that may call it."""
        for identifier in function.identifiers:
            yield from (other for other in self._named.get(identifier, ()) if self._calls(function, other))
        callers = self._mentioning.get(function.short_name, ())
        yield from (other for other in callers if self._calls(other, function))

    def _calls(self, caller: Function, mentioned: Function) -> bool:
        return caller.sees(mentioned.file) or len(self._named[mentioned.short_name]) <= RARE_NAME
