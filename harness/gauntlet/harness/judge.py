"""Checks a saved run from Python."""

from gauntlet.harness.analysis.pipeline import read_run as read_run
from gauntlet.harness.report.diagnosis import judge as judge
