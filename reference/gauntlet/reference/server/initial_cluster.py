"""Parses --initial-cluster, and derives the initial members and their ids from it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from gauntlet.reference.membership import ClusterConfigError, Member, check_urls, member_id


def lower_scheme(url: str) -> str:
    """Returns `url` with its scheme in lower case, as Go prints it. Member ids are derived from that text."""
    scheme, colon, rest = url.partition(":")
    return scheme.lower() + colon + rest


def parse_initial_cluster(text: str) -> dict[str, list[str]]:
    """Parses --initial-cluster (`name=url,name=url,...`) into peer URLs by name. A name may be repeated."""
    found: dict[str, list[str]] = {}
    for pair in text.split(","):
        name, equals, url = pair.partition("=")
        if equals and name.strip():
            found.setdefault(name.strip(), []).append(lower_scheme(url))
        elif pair.strip():
            raise ClusterConfigError(f"initial cluster: {pair.strip()!r} is not of the form name=url")
    if not found:
        raise ClusterConfigError("initial cluster: no members given")
    return {name: check_urls(urls) for name, urls in found.items()}


def first_members(urls_by_name: dict[str, list[str]], token: str) -> list[Member]:
    """Returns a new cluster's members, sorted by id. Raises ClusterConfigError if two have the same id."""
    members: dict[int, Member] = {}
    for name, urls in urls_by_name.items():
        number = member_id(urls, token)
        if number in members:
            raise ClusterConfigError(
                f"member exists with identical ID {number:x}: {members[number].name}, {name}"
            )
        members[number] = Member(number, sorted(urls), name=name)
    return [members[number] for number in sorted(members)]


def match_existing(
    local: Sequence[Member],
    existing: Sequence[Member],
    same: Callable[[Sequence[str], Sequence[str]], bool] = lambda one, other: sorted(one) == sorted(other),
) -> list[Member]:
    """Gives the locally configured members the ids they have in the running cluster, by their peer URLs.

    `same` tells whether two lists of URLs mean the same member.
    """
    if len(local) != len(existing):
        raise ClusterConfigError("member count is unequal")
    matched = []
    for member in sorted(existing, key=lambda member: member.id):
        ours = next((each for each in local if same(member.peer_urls, each.peer_urls)), None)
        if ours is None:
            raise ClusterConfigError(
                f"PeerURLs: no match found for existing member ({member.id:x}, {member.peer_urls})"
            )
        matched.append(replace(ours, id=member.id, is_learner=member.is_learner))
    return matched
