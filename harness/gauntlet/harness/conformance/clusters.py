"""Manages the clusters for conformance cases. Each starts on first use; cases with equal needs share it.

Rules:

1. A cluster of the group "auth" is clean before every case: no user, no role, authentication off. One of the
   group "alone" has no alarm. A cluster that cannot be cleaned is discarded.
2. A cluster whose member died, or that does not answer a read after a case, is discarded too, so one case
   cannot spoil the next.
3. A case's leases are revoked after it, because a later expiry would change the revision during another case.
   Its keys are deleted, because two targets that are compared need not have run the same cases before.
4. `endpoints:` targets are external clusters. Only cases with plain needs run there, and the guard filters
   their requests unless the cluster is disposable.
5. A target without all of etcd's API (a `command:`, say) is not cleaned up: every case has its own keys.

Conformance tests use no network proxy: local processes get none, and requests bypass other targets' proxies.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from gauntlet.api.errors import LEASE_NOT_FOUND, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.claim import Claim, claim_cluster
from gauntlet.harness.conformance.case import Case, Needs
from gauntlet.harness.conformance.case_client import Place
from gauntlet.harness.conformance.expect import NotPossible
from gauntlet.harness.conformance.external_needs import Obstacles, obstacle_among, probe_https
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.settings.etcd_settings_parser import command_of, read_settings
from gauntlet.harness.settings.external_limits import Terms, new_run_prefix, probe_key
from gauntlet.harness.settings.options import Options
from gauntlet.harness.settings.target_spec import Kind, TargetSpec, Version
from gauntlet.harness.targets import Target
from gauntlet.harness.targets.authenticated_connection import UnrecordedUser, UserConnection
from gauntlet.harness.targets.base import MemberDied, TargetError, TargetSpecError, examination_of
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.external.examination.examine_cluster import harm_of_auth_status
from gauntlet.harness.targets.external.is_etcd import identified_versions
from gauntlet.harness.targets.instrumented_etcd.coverage import SAVED_SECONDS, Coverage, collect
from gauntlet.harness.targets.needs import Needs as ClusterNeeds
from gauntlet.harness.targets.target_from_options import lacks, provide
from gauntlet.harness.tools.machine_load import require_posix
from gauntlet.harness.transport import http as http1
from gauntlet.workloads.logins import LOGIN_SECONDS

NEWEST = Version(99)  # of a target that tells no version: it is held to every promise
_EXITED = 0.2  # seconds from a broken connection until the end of its process is known
_TOKEN_SECONDS = 15.0  # for which cases begin with the same token, unless it is refused
_PATIENT = ("--election-timeout=3000",)  # no case expects an election, and a busy machine would bring one
ROOT, PASSWORD = "root", "root-password"
NEEDS_REAL_TIME = "needs a target that is not simulated"


class Arena:
    """Starts, shares and stops one target's clusters for conformance cases. Call `close` when done."""

    def __init__(
        self,
        spec: str,
        directory: Path,
        toxiproxy: str = "auto",
        terms: Terms | None = None,
        root: str = "",
        traits: Sequence[str] = (),
        serve_timeout: float = 0.0,
        coverage: Coverage | None = None,
    ) -> None:
        """Prepares to run cases on the target `spec`, without starting a cluster yet.

        `root` is the run's key prefix, given when this target is compared with one that is confined to a
        prefix. `coverage` collects the statements that the members execute.
        """
        self._coverage = coverage
        self._terms = terms = terms or Terms()
        if terms.mistake:
            raise TargetSpecError(terms.mistake)
        self.confined = terms.confine(spec)
        self.root = root or (new_run_prefix(terms.prefix) if self.confined else "")
        self._claim: Claim | None = None
        self._claimed: contextlib.AsyncExitStack | None = None
        self._features = TargetSpec.parse(spec).features
        self.spec, self._traits = spec, traits
        self.settings = read_settings(command=command_of(TargetSpec.parse(spec)))  # those that it shows
        self.version: Version | None = None
        self.version_text = ""
        self.etcd_versions: list[str] = []
        self._directory = directory
        own_terms = replace(terms, prefix=self.root or terms.prefix)
        self._options = Options(spec, toxiproxy=toxiproxy, serve_timeout=serve_timeout, **asdict(own_terms))
        self._options = replace(self._options, coverage=coverage is not None)
        self.whole = True  # of all of etcd's API
        self._token: str | None = None
        self._next_login = 0.0
        self._users: dict[Needs, UnrecordedUser] = {}
        self._pages: bool | None = None
        self._https: Obstacles | None = None
        self._clusters: dict[Needs, Target] = {}
        self._count = 0

    @property
    def ours(self) -> bool:
        return self._features.managed

    @property
    def has_auth(self) -> bool:
        """Whether an external cluster has authentication on.

        It is inferred from the login and the initial examination of the cluster. Nothing else may ask the
        cluster, because `AuthStatus` harms some releases.
        """
        comparisons = (examination_of(target).comparison for target in self._clusters.values())
        return self._token is not None or any(found and found.has_auth for found in comparisons)

    def harm_of_auth_status(self) -> str:
        """Returns why an `AuthStatus` request could harm the cluster under test, or "" if it is safe.

        In some etcd releases it can keep a member from starting again. Call this after `place` has provided a
        cluster.
        """
        if not self.ours:
            return harm_of_auth_status(examination_of(self._clusters[Needs()]))
        harmed = next(filter(BY_REFERENCE["etcd#14429"].affects, self.etcd_versions), "")
        return harmed and f"asking can keep etcd {harmed} from starting again"

    async def place(self, needs: Needs) -> Place:
        """Returns access to a cluster that satisfies `needs`, and starts the cluster if necessary.

        Raises NotPossible if the target cannot satisfy them, and TargetError if the cluster does not start.
        """
        if self._features.virtual_time:  # where a loop has only one cluster
            raise NotPossible(NEEDS_REAL_TIME)
        if not self.ours:
            if not needs.plain:
                raise NotPossible("needs a cluster of its own")
            needs = Needs()
        target = self._clusters.get(needs)
        if target is None:
            target = self._clusters[needs] = await self._start(needs)
        if len(target.members) < needs.nodes:
            raise NotPossible(f"needs {needs.nodes} members")
        assert self.version is not None
        await self._log_in(needs)
        tls = {name: member.tls for name, member in target.members.items() if member.tls}
        suffix = "" if self.version is NEWEST else self.version_text.lstrip("v.0123456789")
        place = partial(
            Place, target.tested_endpoints, self.version, traits=self._traits, tls=tls, version_suffix=suffix
        )
        if claim := await self._claim_once(target):
            return place(claim.connect, self._token, guard=claim.guard)
        return place(target.connect, self._token, whole=self.whole, restart=partial(_restart, target))

    async def _log_in(self, needs: Needs) -> None:
        """Logs in as the target's user, if it has one, unless the current token is recent and still accepted.

        Tokens expire, so the login is repeated. Logging in for every case would keep a member busy.
        """
        now = asyncio.get_running_loop().time
        target = self._clusters[needs]
        if not target.user:
            return
        if needs not in self._users:
            client = target.connect(next(iter(target.direct_endpoints.values())), LOGIN_SECONDS)
            self._users[needs] = UnrecordedUser(client, target.user)
        user = self._users[needs]
        if now() >= self._next_login:
            for other in self._users.values():
                other.forget_token()
            self._next_login = now() + _TOKEN_SECONDS
        try:
            await UserConnection(user.connection, user).refresh_token(
                probe_key(self._terms.prefix), attempts=2
            )
        except RpcError as error:
            raise TargetError(f"cannot log in as {target.user}: {error.message}") from error
        self._token = user.connection.token

    async def _claim_once(self, target: Target) -> Claim | None:
        if self._claimed is None:
            load = "conformance cases, one at a time and without a pause"
            held = contextlib.AsyncExitStack()
            self._claim = await held.enter_async_context(
                claim_cluster(target, Terms.of(self._options), load, _say)
            )
            self._claimed = held
        return self._claim

    def crash(self, needs: Needs) -> str:
        """Describes the crash of a member of the cluster for `needs`, with the most informative log line.

        Returns an empty string if no member has exited by itself since the cluster started.
        """
        target = self._clusters.get(needs)
        try:
            if target is not None:
                target.check()
        except MemberDied as died:
            return f"{died}: {died.telling}"
        return ""

    async def has_pages(self) -> bool:
        """Returns whether the client port speaks HTTP/1.1. With TLS, see also `https_obstacle`."""
        if self._pages is None:
            target = next(iter(self._clusters.values()))
            member = next(iter(target.members.values()))
            self._pages = target.passes_http
            if self._pages and not self.whole:
                try:
                    await http1.request(member.direct, "GET", "/version", timeout=3.0, tls=member.tls)
                except OSError, ValueError:
                    self._pages = False
        return self._pages

    async def https_obstacle(self, case: Case, place: Place) -> str:
        """Returns why a case cannot use HTTP on members with TLS, or an empty string if it can.

        The members are probed only once, so that an endpoint that breaks later fails its cases.
        """
        if not place.tls:
            return ""
        if self._https is None:
            self._https = await probe_https(place, probe_key(self._options.prefix))
        return obstacle_among(self._https, case)

    async def has_v2(self, needs: Needs) -> bool:
        """Returns whether the cluster for `needs` serves the v2 API. etcd has had no flag for it since
        3.6.
        """
        assert self.version is not None
        spec = TargetSpec.parse(self.spec)
        if (spec.features.behind_proxy or spec.kind is not Kind.REFERENCE) and not (
            self.version < (3, 6, 0) and self._features.takes_flags
        ):
            return False
        place = await self.place(needs)
        name, address = next(iter(place.addresses.items()))
        try:
            return (await http1.request(address, "GET", "/v2/members", tls=place.tls.get(name))).status != 404
        except OSError, ValueError:
            return await self.has_pages()  # if so, the case tells what is wrong

    async def after(self, needs: Needs, place: Place) -> str:
        """Cleans up after a case, and discards the cluster if it cannot be reused.

        Returns a description of the crash if a member died during the cleanup, and otherwise an empty string.
        """
        if self._claim is not None:
            with contextlib.suppress(RpcError):  # `close` tries again
                await self._claim.clear()
        if not self.ours or (not needs.fresh and await self._serves(place, needs)):
            return ""
        crash = ""
        if not needs.fresh:
            await asyncio.sleep(_EXITED)
            crash = self.crash(needs)
        await self.discard(needs)
        return crash

    async def discard(self, needs: Needs) -> None:
        if (user := self._users.pop(needs, None)) is not None:
            await user.aclose()
        target = self._clusters.pop(needs, None)
        if target is not None:
            if self._coverage is not None:
                await asyncio.sleep(SAVED_SECONDS)
            with contextlib.suppress(TargetError):  # it may have died, which the case has told already
                await target.stop()
            if self._coverage is not None:
                self._coverage.add(await asyncio.to_thread(collect, target.options.directory))
            shutil.rmtree(target.options.directory, ignore_errors=True)

    async def close(self) -> None:
        """Stops all clusters. Raises TargetError if keys or leases may be left in an external cluster."""
        claim, self._claim = self._claim, None
        held, self._claimed = self._claimed, None
        try:
            if held is not None:
                await held.aclose()
            if claim is not None and claim.trouble:
                raise TargetError(claim.trouble)
        finally:
            for needs in list(self._clusters):
                await self.discard(needs)

    async def _start(self, needs: Needs) -> Target:
        self._count += 1
        folder = self._directory / f"cluster-{self._count}"
        require_posix()
        of_the_case = ClusterNeeds(flags=needs.flags)
        patient = ClusterNeeds(flags=_PATIENT if needs.nodes > 1 else ())
        target = provide(
            replace(self._options, nodes=needs.nodes),
            patient | of_the_case,
            folder,
            proxied=False,
            **({} if self.ours else {"say": _say}),
        )
        if lacking := lacks(target, of_the_case):
            raise NotPossible(lacking)
        try:
            await target.start()
        except BaseException:
            await asyncio.shield(target.stop())
            raise
        self.whole, self.etcd_versions = target.whole, await identified_versions(target)
        version = next(iter(target.versions.values()), "")
        try:
            self.version, self.version_text = Version.parse(version), version
        except ValueError as error:
            if self.whole:
                await target.stop()
                raise TargetError(f"{self.spec} says that its version is {version!r}") from error
            self.version, self.version_text = NEWEST, version or "no version"
        if self.version < (3,):  # the store's own numbering, by which no case would be offered
            self.version = NEWEST
        return target

    async def _serves(self, place: Place, needs: Needs) -> bool:
        if not self.whole:
            member = next(iter(self._clusters[needs].members.values()))
            return not self.crash(needs) and await member.is_healthy()
        client = EtcdClient(next(iter(place.addresses.values())), timeout=5.0)
        try:
            if needs.group == "auth":
                await clean_auth(client)
            elif needs.group == "alone":
                await disarm_all(client)
            await revoke_all(client)
            await client.delete(b"\0", b"\0")
        except RpcError:
            return False
        finally:
            await client.close()
        return True


def _say(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


async def _restart(target: Target) -> None:
    for member in target.members.values():
        await member.kill()
        await member.restart()
    await target.wait_healthy(deadlines_of(target).recovery)


async def revoke_all(client: EtcdClient) -> None:
    """Revokes all leases, which also deletes their keys."""
    for lease in (await client.leases()).leases:
        try:
            await client.lease_revoke(lease.ID)
        except RpcError as error:
            if error != LEASE_NOT_FOUND:  # it expired meanwhile
                raise


async def disarm_all(client: EtcdClient) -> None:
    """Disarms all alarms. Raises RpcError if the client is not permitted to list them."""
    answer: Any = await client.call("/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest())
    for alarm in answer.alarms:
        request = pb.AlarmRequest(
            action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm
        )
        await client.call("/etcdserverpb.Maintenance/Alarm", request)


async def clean_auth(client: EtcdClient) -> None:
    """Turns authentication off and deletes all users and roles. Raises RpcError if that fails."""
    try:
        await client.call("/etcdserverpb.Auth/UserList", pb.AuthUserListRequest())
    except RpcError:
        await client.authenticate(ROOT, PASSWORD)
        await client.call("/etcdserverpb.Auth/AuthDisable", pb.AuthDisableRequest())
        client.token = None
    users = await client.call("/etcdserverpb.Auth/UserList", pb.AuthUserListRequest())
    for name in getattr(users, "users", ()):
        await client.call("/etcdserverpb.Auth/UserDelete", pb.AuthUserDeleteRequest(name=name))
    roles = await client.call("/etcdserverpb.Auth/RoleList", pb.AuthRoleListRequest())
    for role in getattr(roles, "roles", ()):
        await client.call("/etcdserverpb.Auth/RoleDelete", pb.AuthRoleDeleteRequest(role=role))
