"""Checks a saved run from Python."""

from gauntlet.harness.analysis.load_run_directory import read_run as read_run
from gauntlet.harness.analysis.pipeline import judge as judge
