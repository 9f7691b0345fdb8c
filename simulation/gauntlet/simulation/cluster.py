"""A simulated cluster: one machine per member, and the network links between members and from clients.

Member number N has the address 10.0.0.N, where it serves clients on 2379 and peers on 2380. Clients that
should be affected by faults on its client link dial port 12379 instead. The links between members use the
members' own addresses, and have ports of their own (20000 and up) for probes.
"""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import Callable, Iterable, Mapping, Sequence

from gauntlet.harness.settings.etcd_settings_parser import parse_flags, read_settings
from gauntlet.harness.targets.local.member_flags import HTTP_URLS, check_addresses
from gauntlet.reference.server.config import Config, build
from gauntlet.reference.server.flags import UsageError, parse
from gauntlet.simulation.files import DATA
from gauntlet.simulation.net import LinkState, Network
from gauntlet.simulation.options import Options
from gauntlet.simulation.process import Life, NodeLife, Process
from gauntlet.simulation.story import Story
from gauntlet.simulation.world import EPOCH, World

CLIENT_PORT, PEER_PORT, LINK_PORT, PROBE_PORT = 2379, 2380, 12379, 20000
CLIENTS_HOST = "10.0.1.1"


def address(number: int) -> str:
    return f"10.0.0.{number}"


def peer_url(host: str) -> str:
    return f"http://{host}:{PEER_PORT}"


class Cluster:
    def __init__(
        self,
        world: World,
        members: int,
        options: Options,
        flags: Callable[[str], Sequence[str]] = lambda _member: (),
        environment: Callable[[str], Mapping[str, str]] = lambda _member: {},
        spares: int = 0,
        only_our_node: bool = True,
    ) -> None:
        """Creates the machines, processes and links of a simulated cluster, without starting any member.

        `flags` and `environment` return a member's extra settings, which override the cluster's own. `spares`
        is the number of further machines, for members that are added later. If `only_our_node` is false,
        `install` chooses the program that each member runs.
        """
        self.world = world
        self.options = options
        self.network = Network(world, options.conditions)
        self.clients = self.network.add_machine("clients", CLIENTS_HOST)  # no dialer of a link
        self.processes: dict[str, Process] = {}
        self._flags, self._environment = flags, environment
        names = {f"m{number}": address(number) for number in range(1, members + spares + 1)}
        self.own_flags: dict[str, list[str]] = {}
        self._runs_node = dict.fromkeys(names, only_our_node)
        self.founders = list(names)[:members]
        founders = ",".join(f"{name}={peer_url(names[name])}" for name in self.founders)
        drift = world.random("clocks")
        self.clocks_set_at = EPOCH + world.seconds
        self.clock_rates: dict[str, float] = {}
        for name, host in names.items():
            # Only ever slow: a lease lasts as long as its leader's clock says, so it may last longer.
            rate = self.clock_rates[name] = 1.0 - drift.uniform(0.0, options.clock_drift)
            config = self._config(name, host, founders, "new")
            self.processes[name] = Process(world, self.network, name, host, config, rate, options.disk_speed)
        self._make_links(names)
        self._relay = Relay(self.processes.values())

    def _config(self, name: str, host: str, cluster: str, state: str) -> Config:
        options = self.options
        self.own_flags[name] = [
            f"--name={name}",
            f"--data-dir={DATA}",
            f"--listen-client-urls=http://{host}:{CLIENT_PORT}",
            f"--advertise-client-urls=http://{host}:{LINK_PORT}",
            f"--listen-peer-urls={peer_url(host)}",
            f"--initial-advertise-peer-urls={peer_url(host)}",
            f"--initial-cluster={cluster}",
            f"--initial-cluster-state={state}",
            f"--initial-cluster-token=simulated-{self.world.seed}",
            f"--max-wals={options.kept_files}",
            f"--max-snapshots={options.kept_files}",
            f"--snapshot-count={options.snapshot_count}",
            f"--snapshot-catchup-entries={options.catch_up_entries}",
            f"--heartbeat-interval={options.heartbeat_ms}",
            f"--election-timeout={options.election_ms}",
            f"--backend-batch-interval={options.commit_ms}ms",
            "--bcrypt-cost=4",
        ]
        given = read_settings(self._flags(name), self._environment(name))
        if given.config_file:
            raise UsageError("simulated members read no config file: give its settings by --flag or --env")
        if given.values.get(HTTP_URLS):
            raise UsageError(f"simulated members have one port for clients: leave --{HTTP_URLS} out")
        check_addresses(read_settings(self._flags(name)), self.own_flags[name], len(cluster.split(",")))
        return self._parsed(name)

    def install(self, name: str, new_life: Callable[[Process], Life]) -> None:
        """Makes the member `name` run the program that `new_life` creates, from its next start on.

        Raises UsageError if that program is Gauntlet's node and rejects the member's flags.
        """
        self._runs_node[name] = new_life is NodeLife
        self.processes[name].new_life, self.processes[name].config = new_life, self._parsed(name)

    def _parsed(self, name: str) -> Config:
        options, own = self.options, self.own_flags[name]
        flags, environment = (
            (self._flags(name), self._environment(name)) if self._runs_node[name] else ((), {})
        )
        by_variable = read_settings(env=environment).values  # A flag of ours would override these.
        own = [flag.words[0] for flag in parse_flags(own) if flag.setting not in by_variable]
        return dataclasses.replace(
            build(parse([*own, *flags], environment)),
            segment_bytes=options.segment_bytes,
            max_raft_message=options.max_raft_message,
            max_inflight=options.max_inflight,
        )

    def _make_links(self, names: Mapping[str, str]) -> None:
        links, ports = self.network.links, iter(range(PROBE_PORT, PROBE_PORT + len(names) ** 2))
        for name, host in names.items():
            own = f"client-{name}"
            links[own] = LinkState(self.world, own, "client", (host, LINK_PORT), (host, CLIENT_PORT))
            for dialer in names:
                if dialer != name:
                    link = f"peer-{dialer}-{name}"
                    listen = (host, next(ports))
                    links[link] = LinkState(self.world, link, dialer, listen, (host, PEER_PORT))

    def start(self) -> None:
        self._relay.begin()
        for name in self.founders:
            self.processes[name].start()

    def join(self, name: str, cluster: str) -> None:
        """Starts the spare member `name` on an empty disk, to join the existing cluster.

        `cluster` lists all members, including the new one, in the format of --initial-cluster.
        """
        process = self.processes[name]
        process.begin_anew(self._config(name, process.machine.host, cluster, "existing"))
        process.start()

    def tell(self, story: Story) -> None:
        """Makes the network and all processes report their events to `story` from now on."""
        self.network.tell = story.event
        for process in self.processes.values():
            process.story = story

    def close(self) -> None:
        self._relay.end()
        for process in self.processes.values():
            process.bury()


class Relay(logging.Handler):
    """A logging handler that forwards the node's Python log records to the log of the member that is
    executing.
    """

    def __init__(self, processes: Iterable[Process]) -> None:
        super().__init__()
        self._processes = processes
        self._logger = logging.getLogger("gauntlet.reference")
        self._before = (self._logger.level, self._logger.propagate)

    def begin(self) -> None:
        self._before = (self._logger.level, self._logger.propagate)
        self._logger.addHandler(self)
        self._logger.setLevel(logging.INFO)
        self._logger.propagate = False

    def end(self) -> None:
        self._logger.removeHandler(self)
        level, self._logger.propagate = self._before
        self._logger.setLevel(level)

    def emit(self, record: logging.LogRecord) -> None:
        for process in self._processes:
            if process.is_current:
                process.logger.take(record)
        # pytest adds its handlers to a logger that does not propagate. No handler takes this level.
        record.levelno = logging.NOTSET - 1
