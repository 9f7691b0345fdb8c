"""Gauntlet does not keep a user's environment from taking a newer release of a library."""

import tomllib
from pathlib import Path

from packaging.requirements import Requirement


def test_no_requirement_has_an_upper_bound():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    for requirement in map(Requirement, project["dependencies"]):
        assert {clause.operator for clause in requirement.specifier} == {">="}, requirement
