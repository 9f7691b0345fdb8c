"""Checks a saved run from Python."""

from gauntlet.harness.analysis.pipeline import judge as judge
from gauntlet.harness.analysis.reading import read_run as read_run
