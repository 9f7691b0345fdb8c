"""The command `gauntlet examine`, which compares the members of a running cluster without writing."""

from __future__ import annotations

from itertools import groupby

import click
from gauntlet.harness.cli import settings
from gauntlet.harness.cli.attach_external_cluster import attach_to, with_plain_addresses
from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.options import cluster, plan_options, result_as_json
from gauntlet.harness.cli.terminal.as_json import print_json
from gauntlet.harness.errors import printable
from gauntlet.harness.settings.project import ENDPOINTS_VARIABLE

_NOT_SEEN = "these are bugs of the release, and were not seen in this cluster: examine does not test for them"
_WITHOUT_A_LINK = 'no link to etcd\'s tracker; see "Findings" in the manual'


@command()
@cluster(
    "--target",
    metavar="TARGET",
    envvar=ENDPOINTS_VARIABLE,
    show_envvar=True,
    callback=with_plain_addresses,
    help="The cluster, as HOST:PORT,... or URLs, with or without endpoints: in front.",
)
@plan_options("credentials", "prefix")
@result_as_json
@settings.no_config(reads_all=True)
def examine(as_json: bool, **values: str) -> int:
    """Compare the members of a running cluster, without writing.

    It compares their keys, leases, member lists, alarms, users and roles. It also says how many members the
    cluster can lose, and lists the grave known bugs of its release.

    Keys, users and roles are left out if the user lacks the role root, and keys if more than 1 GiB is in use.
    The last line names what was left out.

    The exit code is 0 if the members agree in what was compared, and 1 if they differ. It is 2 if a voter
    does not serve, the cluster refuses writes or the comparison failed, and 3 if no member could be reached.
    """
    from gauntlet.checkers.verdict import EXIT_CODES
    from gauntlet.harness.analysis.examine_command_verdict import examine_alone, grave_bugs, verdict_of
    from gauntlet.harness.known_bugs.table import LISTED_ON
    from gauntlet.harness.targets.external.examination import table
    from gauntlet.harness.tools.cancel_safe_asyncio import run_until_interrupted
    from msgspec import to_builtins

    found, versions = run_until_interrupted(examine_alone(attach_to("examine", values)))
    verdict, sentence = verdict_of(found)
    headline, bugs = f"{verdict.upper()}: {sentence}", grave_bugs(versions)
    if as_json:
        outcome = {"verdict": verdict.value, "exit_code": EXIT_CODES[verdict], "headline": headline}
        of_releases = {"etcd_versions": versions, "known_bugs": [bug._asdict() for bug in bugs]}
        print_json({**outcome, "can_lose": found.can_lose, **of_releases, **to_builtins(found)})
        return EXIT_CODES[verdict]
    lines = table.lines(found)
    if not versions:
        lines.append("the store is not identified as etcd, so no known bugs are listed")
    for version, own in groupby(bugs, lambda bug: bug.version):
        caveat = "" if _is_listed(version) else "; the list does not cover this release, which may have fixes"
        lines.append(f"grave known bugs of etcd {version}, as of {LISTED_ON}{caveat}:")
        for bug in own:
            fix = f"fixed in {bug.fixed_in}" if bug.fixed_in else "no fix known"
            lines.append(f"  {bug.title} ({fix})")
            lines.append(f"    {bug.url or _WITHOUT_A_LINK}")
    if bugs:
        lines.append(_NOT_SEEN)
    click.echo("\n".join(map(printable, [*lines, headline])))
    return EXIT_CODES[verdict]


def _is_listed(version: str) -> bool:
    """Returns whether the table of known bugs was checked against this release or a later patch of it."""
    from gauntlet.harness.known_bugs.table import LISTED_UP_TO
    from gauntlet.harness.settings.target_spec import Version

    own = Version.parse(version)
    return any(own[:2] == newest[:2] and own <= newest for newest in map(Version.parse, LISTED_UP_TO))
