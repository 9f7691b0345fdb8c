"""Formats the results for a run's correctness properties, alike for the terminal, pytest, `check` and the
HTML reports.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gauntlet.checkers.properties import Property
from gauntlet.harness.analysis.property_verdicts import in_the_history, properties_of
from gauntlet.harness.errors import printable
from gauntlet.harness.records.property_results import MetBug, PropertyResult, State
from gauntlet.harness.records.schema import Results
from porcupine.search import Verdict

Properties = Mapping[str, PropertyResult]


def pass_words(properties: Properties) -> str:
    """Returns the sentence that explains a valid verdict: first whether the history is linearizable, and then
    any violations that were accepted or are due to known bugs.
    """
    linearizability = properties[Property.LINEARIZABILITY]
    states = {result.state for result in properties.values()}
    has_violations = State.VIOLATED in states  # of properties that are not required, which the caveats name
    accepted = [name for name, result in properties.items() if result.accepted]
    bugs = {bug.reference for result in properties.values() for bug in result.known_bugs}
    clauses = [linearizability.summary]
    if accepted := [name for name in accepted if name != Property.LINEARIZABILITY]:
        clauses.append(f"--known accepts violations of {', '.join(accepted)}")
    if has_violations:
        return printable("; ".join(clauses))
    if State.ACCEPTED in states:
        clauses.append(
            "nothing else was violated, apart from known bugs" if bugs else "nothing else was violated"
        )
    elif linearizability.state is State.KNOWN_BUG:
        clauses[0] = f"nothing new was found, but {linearizability.summary}"
    elif bugs:
        clauses.append(
            f"only {'a known bug of etcd was' if len(bugs) == 1 else 'known bugs of etcd were'} found"
        )
    elif linearizability.state is State.NOT_TESTED:
        clauses.insert(0, "no guarantee was violated")
    else:
        return f"{linearizability.summary}, and no guarantee was violated"
    return printable("; ".join(clauses))


def remark_on(results: Results) -> str:
    """Returns a remark on a run's known bugs and accepted violations for a list of runs, or "" if it has
    none.
    """
    if not results.suppressed:
        return ""
    return pass_words(properties_of(results)) if results.verdict is Verdict.VALID else results.suppressed


def failure_words(properties: Properties) -> str:
    """Returns the remark "the values alone are linearizable" for an invalid run, or "" if it does not apply.

    It applies if the values that clients wrote and read are consistent when revisions and the like are
    ignored. The remark keeps readers from mistaking the first violation for a contradiction between values.
    """
    linearizability = properties[Property.LINEARIZABILITY]
    if linearizability.state is State.HELD and linearizability.qualified:
        return "the values alone are linearizable"
    return ""


def detailed_rows(properties: Properties) -> Iterator[tuple[str, str]]:
    """Yields a row for each property, and the first wrong response of each known bug."""
    texts = []
    for name, result in properties.items():
        state = "held in part" if result.qualified else result.state
        texts.append(printable(f"{name}, {state}: {result.summary.removeprefix(f'{name} was not tested: ')}"))
    yield from _labelled("properties", texts)
    yield from example_rows(properties)


def example_rows(properties: Properties) -> Iterator[tuple[str, str]]:
    bugs = {bug.reference: bug for result in properties.values() for bug in result.known_bugs}
    for reference, bug in bugs.items():
        first = f"#{bug.responses[0]}" if bug.responses else "the first time"
        yield "known bug", printable(f'"{reference}", {first}: {bug.example}')


def rows(properties: Properties) -> Iterator[tuple[str, str]]:
    """Yields (label, text) rows with the result for each property, the most severe first.

    The properties that simply held share a row. A run that fails leaves out the properties that it has not
    tested, except for linearizability.
    """
    violated = {name: result for name, result in properties.items() if result.state is State.VIOLATED}
    failing = [name for name, result in violated.items() if result.decides]
    unrequired = [_named(name, result) for name, result in violated.items() if not result.decides]
    yield from _labelled(State.VIOLATED, [", ".join(failing), *unrequired] if failing else unrequired)
    accepted = [_named(name, result) for name, result in properties.items() if result.state is State.ACCEPTED]
    yield from _labelled(State.ACCEPTED, accepted)
    yield from _bug_rows(properties)
    held = {name: result for name, result in properties.items() if result.state is State.HELD}
    if plainly := [name for name, result in held.items() if not result.qualified]:
        yield State.HELD, ", ".join(plainly)
    yield from _labelled(
        "held in part", [_named(name, result) for name, result in held.items() if result.qualified]
    )
    by_reason: dict[str, list[str]] = {}
    for name, result in properties.items():
        if result.state is State.NOT_TESTED and (not failing or name == Property.LINEARIZABILITY):
            by_reason.setdefault(result.summary.removeprefix(f"{name} was not tested: "), []).append(name)
    untested = [printable(f"{', '.join(names)}: {reason}") for reason, names in by_reason.items()]
    yield from _labelled(State.NOT_TESTED, untested)


def _named(name: str, result: PropertyResult) -> str:
    is_unrequired = result.state is State.VIOLATED and not result.decides
    return printable(f"{name}{' (not required)' if is_unrequired else ''}: {result.summary}")


def _labelled(label: str, texts: list[str]) -> Iterator[tuple[str, str]]:
    """Yields a (label, text) row for each text, with an empty label in all rows but the first."""
    for number, text in enumerate(texts):
        yield "" if number else label, text


def _bug_rows(properties: Properties) -> Iterator[tuple[str, str]]:
    """Yields (label, text) rows for each known bug: its title, the properties that it broke, and where to
    read about it.
    """
    broken: dict[str, list[str]] = {}
    bugs: dict[str, MetBug] = {}
    for name, result in properties.items():
        for bug in result.known_bugs:
            broken.setdefault(bug.reference, []).append(name)
            bugs[bug.reference] = bug
    for reference, bug in bugs.items():
        times = "once" if bug.times == 1 else f"{bug.times:,} times"
        said = f"{bug.title}; it broke {' and '.join(broken[reference])} {times}"
        if broken[reference] == [Property.EXACTNESS]:  # whose name a stranger does not know
            said = f"{bug.title}; it gave a wrong field or error {times}, and so broke exactness"
        if Property.LINEARIZABILITY in broken[reference] and bug.responses:
            said += f" ({in_the_history(bug.responses)})"
        if bug.url:
            yield State.KNOWN_BUG, said
            yield "", bug.url
        else:
            yield State.KNOWN_BUG, f'{said}. See "Findings" in the manual'
