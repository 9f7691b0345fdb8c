"""Decides the flags and variables of a member, from Gauntlet's plan for it and the user's settings.

Rules:
1. etcd refuses to start with a flag and a variable for one setting. So a user's variable gives way to the
   flags of the plan, and Gauntlet's own variables give way to whatever the user sets.
2. A config file is merged (merge_config_file.py).
3. A setting with which Gauntlet or the other members could not reach the member is refused.
4. Members of one machine that are given one address for HTTP or metrics each get a port of their own.
   So does one that is given `ANY_PORT`, because Gauntlet has to know where it listens.

What a script or an image sets shows only in the member's log: see startup_log_diagnosis.py.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from gauntlet.harness.settings.etcd_settings_parser import (
    MemberSettings,
    read_settings,
    setting_of_variable,
    variable_of,
)
from gauntlet.harness.targets.base import TargetOptions
from gauntlet.harness.targets.errors import TargetSpecError
from gauntlet.harness.targets.local.member_programs import MemberPlan, Program, as_spelled, release
from gauntlet.harness.targets.local.merge_config_file import (
    CATCH_UP,
    OF_THE_DEPLOYMENT,
    WITHOUT_A_KEY,
    catch_up_entries,
    merged_config,
    read_config,
)
from gauntlet.harness.targets.local.short_raft_log import short_log
from gauntlet.harness.tools.watchdog import scratch

HTTP_URLS: Final = "listen-client-http-urls"
ANY_PORT: Final = "http://127.0.0.1:0"
_SIDE_URLS: Final = (HTTP_URLS, "listen-metrics-urls")
_PLANNED: Final = tuple(read_settings(MemberPlan("", Path(), "", "", "", "", "", "").etcd_flags()).values)
_PLANNED_WITH_TLS: Final = tuple(
    side + name
    for side in ("", "peer-")
    for name in ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
)


@dataclass(frozen=True, slots=True)
class Launch:
    """The command-line flags and environment with which one member is started.

    `flags` are appended to those that Gauntlet has already planned for the member.
    """

    flags: list[str]
    env: dict[str, str]
    settings: MemberSettings
    log_entries: int | None = None

    @property
    def http_url(self) -> str:
        """The member's separate URL for HTTP requests, or "" if it has none apart from its gRPC address."""
        urls = self.settings.values.get(HTTP_URLS, "").split(",")
        url = next((url for url in urls if url.startswith(("http://", "https://"))), "")
        return url.replace("//0.0.0.0:", "//127.0.0.1:")

    @property
    def has_gateway(self) -> bool:
        """Whether the settings leave the JSON gateway on the port that clients use."""
        enabled = self.settings.boolean("enable-grpc-gateway") is not False
        return enabled and not self.settings.values.get(HTTP_URLS)


class Launcher:
    """Computes the flags and environment with which each member of a cluster is started.

    `withheld` holds the variables to omit because they collide with a flag that Gauntlet cannot see.
    """

    def __init__(self, options: TargetOptions, names: Sequence[str]) -> None:
        """Creates the launcher for a cluster. `names` lists all its members, spares included."""
        self.withheld: set[str] = set()
        self._options = options
        self._names = names
        self._said: set[str] = set()
        self._side_urls: dict[tuple[str, str], str] = {}
        self._merged_files = ExitStack()

    def close(self) -> None:
        self._merged_files.close()

    def in_container(self, plan: MemberPlan, version: str) -> Launch:
        flags = as_spelled(self._options.flags_of(plan.name), release(version))
        env = self._options.env_of(plan.name)
        settings = read_settings(flags, env)
        if settings.config_file and len(self._names) > 1:
            raise TargetSpecError(
                "a config file in a container would replace the members' addresses:"
                " give its settings by --flag or --env, or use --target etcd:VERSION"
            )
        check_addresses(settings, plan.etcd_flags(), len(self._names))
        return self._with_short_log(Launch(flags, env, settings), version)

    def on_this_machine(self, plan: MemberPlan, program: Program, new_address: Callable[[], str]) -> Launch:
        """Returns the flags and environment for a member that runs as a local process.

        `new_address` reserves a `HOST:PORT`. Raises TargetSpecError for settings that cannot work.
        """
        flags = as_spelled(self._options.flags_of(plan.name), program.release)
        env = self._options.env_of(plan.name)
        if not program.follows_plan:
            settings = read_settings(flags, env, command=program.line)
            return self._with_short_log(Launch(flags, env, settings), program.version)

        config_file = read_settings([*program.later_flags(plan), *flags], env).config_file
        entries, replaced = read_config(config_file, self._options.directory) if config_file else ({}, [])
        if replaced:
            self._say_once(f"{config_file}: Gauntlet's own settings replace {', '.join(replaced)}")
        for setting in _SIDE_URLS:
            is_any_port = _beside_config_file(flags, env).values.get(setting) == ANY_PORT
            if is_any_port or setting in replaced or self._is_shared(setting, plan, program):
                env.pop(variable_of(setting), None)
                flags.append(f"--{setting}={self._side_url(setting, plan, new_address)}")
        for setting in WITHOUT_A_KEY if config_file else ():
            if value := env.pop(variable_of(setting), ""):
                flags.insert(0, f"--{setting}={value}")
        for setting in ("data-dir", "wal-dir"):
            if self._is_shared(setting, plan, program):
                raise TargetSpecError(f"members cannot share one --{setting}: leave it out")
        explicit = [*program.later_flags(plan), *flags]
        check_addresses(_beside_config_file(explicit, env), plan.etcd_flags(), len(self._names))

        settings = read_settings(flags, env, command=program.line, directory=self._options.directory)
        values = dict(settings.values)
        if config_file:
            values.pop(CATCH_UP, None)
            if (kept := catch_up_entries(entries, program.release)) is not None:
                values[CATCH_UP] = kept
        values |= _beside_config_file(explicit, env).values
        launch = self._with_short_log(Launch(flags, env, replace(settings, values=values)), program.version)
        if not config_file:
            return launch
        # The file stays out of the run's directory, because it may hold secrets. The flags stay on the
        # command line, where etcd still rejects those that it does not know.
        path = self._merged_files.enter_context(scratch()) / f"{plan.name}.yml"
        path.write_text(merged_config(entries, [*plan.etcd_flags(), *explicit], launch.env), encoding="utf-8")
        return replace(launch, flags=[*flags, f"--config-file={path}"])

    def _is_shared(self, setting: str, plan: MemberPlan, program: Program) -> bool:
        """Says whether another member is given the same value for the setting."""
        values = {}
        for name in self._names:
            flags = [*program.later_flags(None), *self._options.flags_of(name)]
            env = self._options.env_of(name)
            values[name] = _beside_config_file(flags, env).values.get(setting, "")
        own = values.pop(plan.name)
        differs_anyway = "{" in own or own.endswith(":0")  # by a field of a command, or by a free port
        return bool(own) and own in values.values() and not differs_anyway

    def _side_url(self, setting: str, plan: MemberPlan, new_address: Callable[[], str]) -> str:
        self._say_once(f"{setting}: each member gets a port of its own")
        if (plan.name, setting) not in self._side_urls:
            scheme = "http" if plan.certificates is None else "https"
            self._side_urls[plan.name, setting] = f"{scheme}://{new_address()}"
        return self._side_urls[plan.name, setting]

    def _with_short_log(self, launch: Launch, version: str) -> Launch:
        if not self._options.short_log:
            return launch
        variables, entries = short_log(self._options.seed, launch.settings, version)
        usable = {name: value for name, value in variables.items() if name not in self.withheld}
        return replace(launch, env=usable | launch.env, log_entries=entries if usable == variables else None)

    def _say_once(self, message: str) -> None:
        if message not in self._said:
            self._said.add(message)
            self._options.say(message)


def without_planned_variables(options: TargetOptions) -> TargetOptions:
    """Returns the options without the environment variables for settings that Gauntlet passes as flags, and
    tells the user which were dropped.

    Such a variable shows that the environment is that of a deployed member. So the other variables that
    describe its deployment are dropped too, as in a config file: a run must not write into that member's WAL
    or log.
    """
    planned = {*_PLANNED, *_PLANNED_WITH_TLS} if options.tls else set(_PLANNED)
    names = {name for env in (options.env, *options.member_env.values()) for name in env}
    settings = {name: setting_of_variable(name) or "" for name in names}
    if planned.isdisjoint(settings.values()):
        return options
    planned |= set(filter(OF_THE_DEPLOYMENT.fullmatch, settings.values())) - set(_SIDE_URLS)
    replaced = sorted(name for name in names if settings[name] in planned)
    options.say(f"Gauntlet's own settings replace {', '.join(replaced)}")

    def kept(env: Mapping[str, str]) -> dict[str, str]:
        return {name: value for name, value in env.items() if name not in replaced}

    member_env = {member: kept(env) for member, env in options.member_env.items()}
    return replace(options, env=kept(options.env), member_env=member_env)


def _beside_config_file(flags: Sequence[str], env: Mapping[str, str]) -> MemberSettings:
    """Returns the settings of the flags and variables alone, even if they name a config file."""
    return read_settings([*flags, "--config-file="], {**env, "ETCD_CONFIG_FILE": ""})


def check_addresses(given: MemberSettings, planned_flags: Sequence[str], members: int) -> None:
    """Raises TargetSpecError if the given settings make a member listen where nobody will dial it."""
    planned = read_settings(planned_flags).values

    def moves(setting: str) -> bool:
        if setting not in given.values:
            return False
        ports = [url.rpartition(":")[2] for url in given.values[setting].split(",")]
        return planned[setting].rpartition(":")[2] not in ports

    moved = ["listen-client-urls"] if moves("listen-client-urls") else []
    peer_settings = [
        setting for setting in ("listen-peer-urls", "initial-advertise-peer-urls") if moves(setting)
    ]
    wired_by_user = len(peer_settings) == 2 and "initial-cluster" in given.values
    if members > 1 and not wired_by_user:
        moved += peer_settings
    if moved:
        raise TargetSpecError(
            f"Gauntlet chooses the members' addresses: leave --{moved[0]} out,"
            " or start the cluster yourself and use --target endpoints:HOST:PORT"
        )
