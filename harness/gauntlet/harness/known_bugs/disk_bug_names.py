"""The names of the known etcd bugs that a disk fault triggers, by which the disk code looks them up."""

from typing import Final

DAMAGED_LENGTH_BUG: Final = "damage taken for the end of the log"
LOST_RENAME_BUG: Final = "lost rename of a snapshot"
