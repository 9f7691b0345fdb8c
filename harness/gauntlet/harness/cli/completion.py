"""The candidates for shell completion. Each list is imported from its registry only when it is needed."""

from __future__ import annotations

from collections.abc import Callable

from click.shell_completion import CompletionItem

Words = list[tuple[str, str]]  # word, what it is


def offer(words: Callable[[str], Words]) -> Callable[[object, object, str], list[CompletionItem]]:
    """Returns a click `shell_complete` callback that offers those of `words` that begin with the typed
    text.
    """
    return lambda _ctx, _param, incomplete: [
        CompletionItem(word, help=about) for word, about in words(incomplete) if word.startswith(incomplete)
    ]


def faults(incomplete: str) -> Words:
    """Returns the completions for the next fault or fault group in a comma-separated list."""
    from gauntlet.harness.faults.registry import GROUPS, known_faults

    before, comma, _ = incomplete.rpartition(",")
    given = before.split(",")
    names = {
        **{name: fault.about() for name, fault in known_faults().items()},
        **dict.fromkeys((*GROUPS, "app"), "a group"),
    }
    return [(f"{before}{comma}{name}", about) for name, about in names.items() if name not in given]


def workloads(_incomplete: str) -> Words:
    from gauntlet.workloads.registry import MIXED
    from gauntlet.workloads.registry import workloads as known

    return [(MIXED, "all of them at once"), *((name, kind.about()) for name, kind in known().items())]


def targets(_incomplete: str) -> Words:
    from gauntlet.harness.tools import cache

    return [
        ("reference", "Gauntlet's own node"),
        ("simulated", "the same in simulated time"),
        ("simulated:etcd:", "VERSION or /path/to/checkout, in simulated time"),
        *((f"etcd:{version}", "upstream's, in the cache") for version in cache.versions("etcd")),
        ("etcd:", "VERSION or /path/to/etcd"),
        ("command:", "PROGRAM ... {port} ... {data}"),
        ("proxy:", "TARGET, behind proxies"),
        ("endpoints:", "HOST:PORT,..."),
    ]


def models(_incomplete: str) -> Words:
    from gauntlet.checkers.registry import CHECKERS
    from gauntlet.harness.analysis.saved_histories import CHECKS, SEARCHED
    from porcupine.models import MODELS

    return [
        *((name, CHECKERS[name].about) for name in CHECKS),
        *((name, MODELS[name].about) for name in SEARCHED),
    ]


def checks(_incomplete: str) -> Words:
    from gauntlet.checkers.registry import CHECKERS, installed

    return [(name, check.about) for name, check in {**CHECKERS, **installed()}.items()]


def formats(_incomplete: str) -> Words:
    from gauntlet.harness.analysis.saved_histories import FORMATS, GIVEN

    return [(name, FORMATS.get(name, "")) for name in GIVEN]


def toxiproxies(_incomplete: str) -> Words:
    return [
        ("auto", "a real server if there is one, else the embedded one"),
        ("real", "Toxiproxy's own server"),
        ("embedded", "Gauntlet's own server"),
        ("http://", "HOST:PORT of a server that runs"),
    ]


def loads(incomplete: str) -> Words:
    """Returns the completions for the next benchmark load in a comma-separated list."""
    from gauntlet.harness.bench.loads import LOADS
    from gauntlet.harness.bench.time_admin_operations import TIMED

    before, comma, _ = incomplete.rpartition(",")
    return [(f"{before}{comma}{name}", load.about()) for name, load in (LOADS | TIMED).items()]


def activities(incomplete: str) -> Words:
    """Returns the loads, activities and faults that can follow the last comma or plus sign."""
    from gauntlet.harness.bench.background_activities import ACTIVITIES
    from gauntlet.harness.bench.background_loads_option import NAMED_LOADS
    from gauntlet.harness.bench.loads import LOADS
    from gauntlet.harness.faults.registry import known_faults

    before = incomplete[: max(incomplete.rfind(","), incomplete.rfind("+")) + 1]
    words = [(before + name, kind.about()) for name, kind in (ACTIVITIES | LOADS | known_faults()).items()]
    return words + [(before + name, named.about) for name, named in NAMED_LOADS.items()]


def areas(_incomplete: str) -> Words:
    from gauntlet.harness.conformance.case import AREAS

    return [(name, "") for name in AREAS]


def profiles(_incomplete: str) -> Words:
    from gauntlet.harness.conformance.case import PROFILES

    return [(name, "") for name in PROFILES]


def tools(_incomplete: str) -> Words:
    from gauntlet.harness.tools.build_upstream_programs import TOOLS

    return [(name, "") for name in TOOLS]
