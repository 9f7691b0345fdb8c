"""Keeps track of the user's `undo` commands that have not succeeded yet, beyond the life of this process.

Rules:
1. From before a fault's `do` command starts until its `undo` has succeeded, there is a note on disk, and the
   `undo` is registered with the watchdog. The watchdog runs it once this process has ended, for whatever
   reason.
2. The note is a shell script that runs the `undo` and then deletes itself. It holds neither credentials nor
   the environment. Deleting it declares the fault repaired, and the `undo` is not tried again.
3. A run locks the note while the fault is meant to be in force. The lock is released when the `undo` first
   fails, or when the run is killed. So a note without a lock means that a member needs repair.
4. A process that exits while one of its notes remains reports that in its last line of output.
"""

from __future__ import annotations

import atexit
import json
import os
import secrets
import shlex
import socket
import sys
from collections.abc import Collection
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import BinaryIO

import msgspec
from gauntlet.harness.errors import printable
from gauntlet.harness.text.redaction import REDACTED, redact
from gauntlet.harness.tools.home_temp_fallbacks import home
from gauntlet.harness.tools.watchdog import guard_undo

_unreported: list[Undo] = []


@dataclass(frozen=True, slots=True)
class Note:
    """The on-disk record of a fault on one member whose `undo` command has not succeeded yet.

    `cluster` has the addresses of all members, as HOST:PORT.
    """

    path: str
    fault: str
    member: str
    address: str
    cluster: list[str]
    undo: str

    def __str__(self) -> str:
        secret = f", once you have filled in {REDACTED} there" if REDACTED in self.undo else ""
        return (
            f"the fault {self.fault} was not undone on {self.member} ({self.address}), which needs"
            f" `{redact(self.undo)}`: repair it with `sh {shlex.quote(self.path)}`{secret}, or delete that"
            " file if it is repaired"
        )


class Undo:
    """A pending `undo` command that repairs a fault on one member, with the working directory and the
    environment that the fault's `do` command had.
    """

    def __init__(self, note: Note, line: str, seconds: float) -> None:
        """Makes sure that a user's command for repairing a fault is not forgotten if this process dies.

        It writes `note`, the record of the pending repair, to disk, and registers the command with a watchdog
        that runs it after this process exits. `line` is the command with its credentials, and one try may
        take `seconds`. Raises OSError if the note cannot be written.
        """
        self.note, self.line = note, line
        self.directory, self.environment = Path.cwd(), dict(os.environ)
        self.has_failed = False
        self._file = _write(note, self.directory)
        self._unguard = guard_undo(line, self.directory, self.environment, Path(note.path), seconds)
        _unreported.append(self)

    @property
    def is_needed(self) -> bool:
        """Whether the user's command for repairing the fault still has to be run, which is so while the file
        that marks the repair as pending exists.
        """
        return os.path.exists(self.note.path)

    def failed(self) -> None:
        """Records that the user's command failed to repair the fault.

        It unlocks the file that marks the repair as pending, so other processes see that the member needs
        repair.
        """
        self.has_failed = True
        self._file.close()

    def succeeded(self) -> None:
        """Records that the user's command has repaired the fault: deletes the file that marks the repair as
        pending, and cancels the watchdog's order to run the command after this process exits.
        """
        Path(self.note.path).unlink(missing_ok=True)
        self._unguard()
        self._file.close()
        with suppress(ValueError):
            _unreported.remove(self)


def notes_folder() -> Path:
    """Returns the folder that holds the notes on pending `undo` commands, for all runs of this user."""
    state = os.environ.get("XDG_STATE_HOME") or home() / ".local" / "state"
    return Path(state).absolute() / "gauntlet" / "undo"


def new_path(folder: Path, member: str) -> str:
    """Returns a unique path in `folder` for the note on a member's pending `undo` command."""
    return str(folder.absolute() / f"{member}-{secrets.token_hex(4)}.sh")


def _write(note: Note, directory: Path) -> BinaryIO:
    """Saves the record of a pending fault repair as a shell script that runs the repair in `directory`.

    Returns the open file, whose lock tells other processes that the fault is still meant to be in force. The
    file is renamed into place once it is complete and locked.
    """
    import fcntl  # Windows lacks it, and must be able to import this module.

    path = Path(note.path)
    script = (
        f"# {json.dumps(asdict(note))}\n"
        f"cd {shlex.quote(str(directory))} &&\n"
        f"/bin/sh -c {shlex.quote(note.undo)} &&\n"
        f"rm -f {shlex.quote(note.path)}\n"
    )
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".new")
    draft.touch(0o600, exist_ok=False)
    file = draft.open("wb", buffering=0)
    try:
        with suppress(OSError):  # not every file system has locks
            fcntl.flock(file, fcntl.LOCK_EX)
        file.write(os.fsencode(script))
        os.fsync(file)
        draft.rename(path)
    except OSError:
        file.close()
        draft.unlink()
        raise
    return file


def needing_repair(addresses: Collection[str] | None = None) -> list[Note]:
    """Returns the notes on faults that were not undone and that no run has locked: all of them, or those of
    the cluster that has one of these addresses.
    """
    notes: list[Note] = []
    with suppress(OSError):  # where there is no folder to be had, there are no notes
        notes = [note for path in sorted(notes_folder().glob("*.sh")) if (note := _read_unlocked(path))]
    if addresses is None:
        return notes
    return [note for note in notes if _resolved(note.cluster) & _resolved(addresses)]


def _read_unlocked(path: Path) -> Note | None:
    """Reads the record (`Note`) of a fault that still has to be repaired from this file.

    Returns None if the file is gone, or is locked because a run still wants the fault in force. For an
    unreadable file, it returns a placeholder note that belongs to no cluster.
    """
    try:
        with path.open("rb") as file:
            if _is_locked(file.fileno()) or not path.exists():  # a run deletes its note before it lets go
                return None
            return msgspec.convert(json.loads(file.readline().removeprefix(b"#")), Note)
    except FileNotFoundError:
        return None
    except OSError, ValueError, msgspec.ValidationError:
        return Note(str(path), "of some run", "a member", "its note cannot be read", [], "undo")


def _is_locked(descriptor: int) -> bool:
    import fcntl  # Windows lacks it, and must be able to import this module.

    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def _resolved(addresses: Collection[str]) -> set[tuple[str, str]]:
    """Returns (host, port) for each of the addresses, both by name and by IP address."""
    found = set()
    for address in addresses:
        name, _, port = address.rpartition(":")
        found.add((name, port))
        with suppress(OSError, UnicodeError):
            found |= {(str(entry[4][0]), port) for entry in socket.getaddrinfo(name.strip("[]"), None)}
    return found


def unreported() -> list[str]:
    """Returns a sentence for each `undo` of this process that is still needed, and has not been reported."""
    return [str(undo.note) for undo in _unreported if undo.is_needed]


def mark_reported() -> None:
    """Records that the caller has reported all pending `undo` commands, so that they are not printed at
    exit.
    """
    _unreported.clear()


def _report() -> None:
    if sentences := unreported():
        with suppress(OSError, ValueError):  # the terminal may be gone
            sys.stdout.flush()
            print(f"gauntlet: {printable('; '.join(sentences))}", file=sys.stderr, flush=True)


atexit.register(_report)
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=mark_reported)
