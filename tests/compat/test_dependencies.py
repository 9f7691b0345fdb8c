"""An environment with pinned packages, in which a release could be installed, takes this commit too."""

import tomllib
from pathlib import Path

from packaging.requirements import Requirement

# The oldest version that 0.4.0 accepts. Use a newer release's features only where they exist.
PINS = {
    "protobuf": "6.31",
    "grpcio": "1.70",
    "hpack": "4.0",
    "httptools": "0.6.3",
    "google-crc32c": "1.6",
    "sortedcontainers": "2.4",
    "click": "8.2.1",
    "rich": "13",
    "markdown-it-py": "2.2",
    "requests": "2.31",
    "toxiproxy-python": "0.1.1",
    "prometheus-client": "0.20",
    "PyYAML": "6",
    "dnspython": "2.6",
    "cryptography": "42",
    "bcrypt": "4.0",
    "PyJWT": "2.8",
    "wsproto": "1.2",
    "psutil": "6.0",
    "uvloop": "0.21",
    "msgspec": "0.19",
}


def test_no_requirement_excludes_a_version_that_a_release_accepted():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    requirements = [Requirement(line) for line in project["dependencies"]]
    assert {requirement.name for requirement in requirements} == PINS.keys()
    for requirement in requirements:
        assert PINS[requirement.name] in requirement.specifier, requirement
        assert {clause.operator for clause in requirement.specifier} == {">="}, requirement
