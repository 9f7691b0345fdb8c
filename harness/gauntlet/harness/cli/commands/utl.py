"""The command `gauntlet utl`, which offers etcdutl's commands without needing Go.

They are implemented in gauntlet.reference.utl, as part of the Python node whose files they work on. That
package is imported by name.
"""

from __future__ import annotations

import importlib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click
from gauntlet.harness.cli.click_classes import Command, Group, option
from gauntlet.harness.cli.option_types import Duration, a_file
from gauntlet.harness.cli.options import plan_options

TOOLS = "gauntlet.reference.utl"
FAILED, BAD_ARGUMENTS = 1, 128  # etcdutl's exit codes for wrong options and wrong arguments
_FORMATS = "fields, json, protobuf, simple or table."

_FILE = click.argument("file", metavar="FILE", type=a_file)


class EtcdCommand(Command):
    def check_values(self, ctx: click.Context) -> None:
        """Skips the warnings about ignored values, because etcdutl silently takes a repeated option's last
        one.
        """


class EtcdGroup(Group):
    """A command group that exits with etcdutl's exit codes, also on usage errors."""

    command_class = EtcdCommand
    wrong_arguments = FAILED

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except click.UsageError as error:
            where = error.ctx or ctx
            click.echo(f"Error: {error.format_message()} (see {where.command_path} --help)", err=True)
            plain = type(error) is click.UsageError  # too many arguments, or no such command
            of_arguments = plain or isinstance(getattr(error, "param", None), click.Argument)
            return self.wrong_arguments if of_arguments and where is not ctx else FAILED


class SnapshotGroup(EtcdGroup):
    wrong_arguments = BAD_ARGUMENTS


def _help(ctx: click.Context) -> None:
    if ctx.invoked_subcommand is None:
        click.echo(ctx.get_help())


def _kept(name: str) -> Callable[[click.Context, click.Parameter, Any], Any]:
    """Returns a click callback that stores an option's value in the context under `name`.

    An option given before a subcommand then applies to that subcommand too, as with etcdutl.
    """

    def keep(ctx: click.Context, _param: click.Parameter, value: Any) -> None:
        if value is not None:
            ctx.meta[f"{__name__}.{name}"] = value

    return keep


_WRITE_OUT = option(
    "-w",
    "--write-out",
    metavar="FORMAT",
    expose_value=False,
    callback=_kept("write_out"),
    help=f"Output format: {_FORMATS} [simple]",
)
_TIMEOUT = option(
    "--timeout",
    metavar="TIME",
    expose_value=False,
    callback=_kept("timeout"),
    help="How long to wait for the database's file lock; 0 is no limit. [10s]",
)
_DATA_DIR = option(
    "--data-dir", metavar="DIR", type=a_file, required=True, help="A stopped member's data directory."
)


def _given(name: str, default: str) -> str:
    value: str = click.get_current_context().meta.get(f"{__name__}.{name}", default)
    return value


def _do(module: str, function: str, *arguments: Any, **options: Any) -> int:
    """Calls `function` in `module` of gauntlet.reference.utl, the Python node's offline tools, and returns
    the exit code.
    """
    run = importlib.import_module(f"{TOOLS}.commands").run
    work = getattr(importlib.import_module(f"{TOOLS}.{module}"), function)
    code: int = run(partial(work, *arguments, **options))
    return code


def _patience() -> float:
    return Duration(unit=None).convert(_given("timeout", "10s"), None, None)


@click.group("utl", cls=EtcdGroup, invoke_without_command=True)
@click.pass_context
@_WRITE_OUT
@_TIMEOUT
def utl(context: click.Context) -> None:
    """Inspect, repair and restore an etcd member's files: etcdutl without Go.

    Works on data directories and snapshots of etcd 3.5 to 3.7 whose member is stopped. Options, results and
    exit codes are those of etcdutl 3.7.4.
    """
    _help(context)


@utl.group("snapshot", cls=SnapshotGroup, invoke_without_command=True)
@click.pass_context
@_WRITE_OUT
@_TIMEOUT
def snapshot(context: click.Context) -> None:
    """Save, check and restore snapshots."""
    _help(context)


@snapshot.command("save")
@_FILE
@option("--endpoints", metavar="HOST:PORT", default="127.0.0.1:2379", help="The member whose state is saved.")
@plan_options("credentials", group="Options")
def save(file: Path, endpoints: str, credentials: str) -> int:
    """Save the state of a running member, as `etcdctl snapshot save` does.

    FILE is written only if the snapshot is complete.
    """
    from gauntlet.harness.cli.save_snapshot import save_snapshot

    return save_snapshot(file, endpoints, credentials)


@snapshot.command("status")
@_FILE
@_WRITE_OUT
@_TIMEOUT
def status(file: Path) -> int:
    """Check a snapshot, and print its hash, revision, keys and size.

    FILE is a snapshot or the database of a member.
    """
    return _do("commands", "status", file, _given("write_out", "simple"), _patience())


@snapshot.command("restore")
@_FILE
@option("--name", metavar="NAME", default="default", help="The new member's name.")
@option("--data-dir", metavar="DIR", type=a_file, help="Its data directory. [NAME.etcd]")
@option("--wal-dir", metavar="DIR", type=a_file, help="Its WAL directory. [in the data directory]")
@option(
    "--initial-cluster",
    metavar="NAME=URL,...",
    default="default=http://localhost:2380",
    help="All members of the new cluster.",
)
@option("--initial-cluster-token", metavar="TOKEN", default="etcd-cluster", help="The new cluster's token.")
@option(
    "--initial-advertise-peer-urls",
    metavar="URL,...",
    default="http://localhost:2380",
    help="This member's peer URLs.",
)
@option("--skip-hash-check", is_flag=True, help="Skip the hash check; needed for a copied database file.")
@option("--bump-revision", metavar="N", default=0, help="Raise the revision by N.")
@option("--mark-compacted", is_flag=True, help="Mark the bumped revision as compacted.")
@option("--initial-memory-map-size", metavar="N", default=0, hidden=True)
@_TIMEOUT
def restore(file: Path, initial_memory_map_size: int, **options: Any) -> int:
    """Create a new member's data directory from a snapshot.

    FILE is the snapshot. Every member of the new cluster is restored from the same one.
    """
    return _do("restore", "restore", file, **options, patience=_patience())


@utl.command("defrag")
@_DATA_DIR
@_TIMEOUT
def defrag(data_dir: Path) -> int:
    """Rewrite a member's database to release the space freed by compactions."""
    return _do("commands", "defragment", data_dir, _patience())


@utl.command("hashkv")
@_FILE
@option("--rev", metavar="N", default=0, help="Up to this revision; the newest for 0.")
@_WRITE_OUT
@_TIMEOUT
def hash_kv(file: Path, rev: int) -> int:
    """Print the hash of the key-value history, for comparing members.

    FILE is a snapshot or the database of a member.
    """
    return _do("commands", "hash_kv", file, rev, _given("write_out", "simple"), _patience())


@utl.command("migrate")
@_DATA_DIR
@option("--target-version", metavar="X.Y", required=True, help="The release to migrate to, 3.5 or later.")
@option("--force", is_flag=True, help="Migrate even if that release cannot read the log.")
@_TIMEOUT
def migrate(data_dir: Path, target_version: str, force: bool) -> int:
    """Migrate a data directory to another etcd release."""
    return _do("commands", "migrate", data_dir, target_version, force, _patience())


@utl.command("version")
def version() -> int:
    """Print the version of etcdutl that this follows."""
    return _do("commands", "version")


@utl.command("salvage")
@_FILE
@click.argument("new", metavar="NEW", type=a_file)
@_TIMEOUT
def salvage(file: Path, new: Path) -> int:
    """Recover the readable data of a damaged snapshot or database, and report what is lost.

    FILE is not changed. NEW gets the recovered data, for `snapshot restore --skip-hash-check`.
    """
    return _do("salvage", "salvage", file, new, _patience())


@utl.command("dump-logs")
@click.argument("data_dir", metavar="DIR", type=a_file)
@option("--start-snap", metavar="NAME", default="", help="Start after this .snap file, not the newest.")
@option("--start-index", metavar="N", type=int, help="Begin with this entry.")
@option("--end-index", metavar="N", type=int, help="End before this entry.")
@option("--wal-dir", metavar="DIR", type=a_file, help="The WAL directory. [in the data directory]")
@option(
    "--entry-type",
    metavar="NAME,...",
    default="Normal,ConfigChange",
    help="Only these: ConfigChange, Normal, Request, InternalRaftRequest, or IRRPut, IRRTxn and so on.",
)
@option("--raw", is_flag=True, help="Print every WAL record as stored.")
def dump_logs(data_dir: Path, raw: bool, **options: Any) -> int:
    """Print a member's log, as etcd-dump-logs does.

    DIR is the data directory.
    """
    if raw:
        directory = options["wal_dir"] or data_dir / "member" / "wal"
        return _do("dump_log", "dump_records", directory, options["start_index"])
    return _do("dump_log", "dump_log", data_dir, **options)


@utl.group("dump-db", cls=EtcdGroup, invoke_without_command=True)
@click.pass_context
@_TIMEOUT
def dump_db(context: click.Context) -> None:
    """Print what a database holds, as etcd-dump-db does."""
    _help(context)


@dump_db.command("list-bucket")
@_FILE
@_TIMEOUT
def list_bucket(file: Path) -> int:
    """Print the names of its buckets.

    FILE is a data directory, a snapshot or a database.
    """
    return _do("dump_database", "list_buckets", file, _patience())


@dump_db.command("iterate-bucket")
@_FILE
@click.argument("bucket", metavar="BUCKET")
@option("--limit", metavar="N", default=0, help="Print at most N pairs; 0 is no limit.")
@option("--decode", is_flag=True, help="Decode keys and values.")
@_TIMEOUT
def iterate_bucket(file: Path, bucket: str, limit: int, decode: bool) -> int:
    """Print the pairs of a bucket, the last one first.

    FILE is a data directory, a snapshot or a database.
    """
    return _do("dump_database", "dump_bucket", file, bucket, limit, decode, _patience())


@dump_db.command("scan-keys")
@_FILE
@click.argument("start", metavar="REVISION", type=int)
@_TIMEOUT
def scan_keys(file: Path, start: int) -> int:
    """Print the changes of keys from a revision on.

    FILE is a data directory, a snapshot or a database.
    """
    return _do("dump_database", "scan_keys", file, start, _patience())


@dump_db.command("hash")
@_FILE
@_TIMEOUT
def hash_db(file: Path) -> int:
    """Print the hash of all buckets.

    FILE is a data directory, a snapshot or a database.
    """
    return _do("dump_database", "hash_database", file, _patience())
