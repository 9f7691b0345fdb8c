"""The references of the known bugs that a fault of the disk triggers. Disks ask for them by these names."""

from typing import Final

DAMAGED_LENGTH_BUG: Final = "damage taken for the end of the log"
LOST_RENAME_BUG: Final = "lost rename of a snapshot"
