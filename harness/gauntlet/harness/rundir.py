"""Opens a saved run from Python."""

from gauntlet.harness.records.rundir import RunDirectory as RunDirectory
