"""The content of `--help`: the commands grouped by purpose, and each one's main options and two examples."""

from __future__ import annotations

from typing import Final, NamedTuple

COMMANDS: Final = {
    "Test a store or a service": {
        "run": "Run a load under faults, and check every response.",
        "examine": "Compare the members of a running cluster, without writing.",
        "up": "Keep a cluster under faults for your own clients.",
        "conformance": "Compare a store's API with etcd's, case by case.",
        "bench": "Compare the speed of stores.",
        "init": "Write a first test and a CI job into your repository.",
    },
    "Search for bugs": {
        "hunt": "Run seed after seed; group and shrink the findings.",
        "simulate": "Run in simulated time, where a seed repeats exactly.",
        "replay": "Repeat a simulated run.",
        "bisect": "Find the release of etcd that introduced or fixed a finding.",
    },
    "Saved runs and histories": {
        "runs": "List saved runs.",
        "report": "Write the report of a run again.",
        "recheck": "Check a run again.",
        "check": "Check a history, also one of Jepsen or etcd's own tests.",
    },
    "Lists and tools": {
        "faults": "List the faults.",
        "workloads": "List the workloads.",
        "checks": "List the checks.",
        "tools": "Install or list etcd, Toxiproxy and other programs.",
        "cleanup": "Remove what killed runs have left in your cluster.",
        "ctl": "etcdctl without Go.",
        "utl": "etcdutl without Go.",
        "ui": "Browse the keys, leases and members of a cluster.",
        "completion": "Print a shell completion script.",
    },
}
TARGET: Final = "reference (Gauntlet's own node), etcd:VERSION, etcd:PATH, endpoints:HOST:PORT,... and more."


class FirstDay(NamedTuple):
    """The options and examples that a command's short help shows to a new user.

    `options` are separated by spaces, and an empty string means all. Each of `examples` is the text after the
    command's name.
    """

    options: str
    examples: tuple[str, str]


FIRST_DAY: Final = {
    "run": FirstDay(
        "--target --workload --faults --duration --seed --copies --lock --verbose --json",
        ("--target etcd:3.7.4 --faults kill,isolate --duration 1m", "--copies 2 -- ./service"),
    ),
    "up": FirstDay(
        "--target --nodes --faults --duration --port --lock --tls --auth --json",
        ("--target etcd:3.7.4 --faults kill,isolate", "--port 2379 --faults none"),
    ),
    "conformance": FirstDay(
        "--target --against --profile --draft --area --case --list --html --json",
        ("--target etcd:3.7.4", "--target endpoints:127.0.0.1:2379 --profile kubernetes"),
    ),
    "bench": FirstDay(
        "--target --load --in-flight --rates --nodes --rounds --save --baseline --html --list --json",
        (
            "--target etcd:3.7.4 --target reference --load put --rates none",
            "--load put --in-flight 100 --rates none --save baseline.json",
        ),
    ),
    "init": FirstDay("", ("--target etcd:3.7.4", "--ci gitlab ..")),
    "hunt": FirstDay(
        "--target --for --fail-fast --out --json",
        ("--target simulated:etcd:3.7.4 --for 30m", "--copies 2 --lock /leader=/jobs/ -- ./service"),
    ),
    "simulate": FirstDay(
        "--target --seeds --seed --workload --faults --keep-going --story --json",
        ("--seeds 1000", "--target simulated:etcd:3.7.4 --seed 7 --story"),
    ),
    "replay": FirstDay("", ("gauntlet-runs/RUN --story", "gauntlet-runs/RUN --target simulated:etcd:3.7.4")),
    "bisect": FirstDay("", ("HUNT/findings/NAME --releases 3.5.2..3.5.8", "HUNT/findings/NAME --checkout .")),
    "runs": FirstDay("", ("", "chaos/runs --json")),
    "report": FirstDay("", ("", "chaos/runs/RUN")),
    "recheck": FirstDay("", ("gauntlet-runs/RUN -v", "gauntlet-runs/RUN --lock /leader=/jobs/")),
    "check": FirstDay(
        "--model --isolation --budget --html --json",
        ("history.edn --model cas-register", "store/latest --isolation snapshot-isolation"),
    ),
    "cleanup": FirstDay(
        "", ("--target endpoints:10.0.0.1:2379", "--target endpoints:10.0.0.1:2379 --prefix /chaos")
    ),
    "ui": FirstDay("", ("", "--endpoints 10.0.0.1:2379 --listen 9000")),
}
