"""A member's HTTP status endpoints: /health, /livez, /readyz and /version."""

from __future__ import annotations

import json
from collections.abc import Callable

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http_types import NO_SNIFF, HttpHandler, HttpRequest, HttpResponder, send_error
from gauntlet.reference.alarm import alarm_name
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.node import Node
from gauntlet.reference.server.metrics.tally import Tally
from gauntlet.reference.server.release import VERSION

Report = Callable[[str], None]  # called with "" when the check passed, else with the reason
Check = Callable[[Report], None]

LIVE = ("serializable_read",)
READY = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")


def health_pages(node: Node, tally: Tally) -> dict[str, HttpHandler]:
    """Returns the handlers of /health, /livez and /readyz, by path. The metrics listeners serve them too."""
    pages = Health(node, tally)
    routes: dict[str, HttpHandler] = {"/health": pages.health}
    for root, names in (("livez", LIVE), ("readyz", READY)):
        routes[f"/{root}"] = pages.checks(root, names, "exclude")
        for name in names:
            routes[f"/{root}/{name}"] = pages.checks(root, (name,), None)
    return routes


def version_page(cluster: Cluster, node: Node | None = None) -> HttpHandler:
    """Returns the handler of /version.

    The peer port passes no `node`, because members do not read each other's storage version.
    """

    def page(request: HttpRequest, responder: HttpResponder) -> None:
        storage = cluster.version if node is None else node.storage_version(VERSION)
        body = {
            "etcdserver": VERSION,
            "etcdcluster": cluster.version or "not_decided",
            "storage": storage or "unknown",
        }
        responder.send(200, json.dumps(body, separators=(",", ":")).encode(), "application/json")

    return page


class Health:
    def __init__(self, node: Node, tally: Tally) -> None:
        self._node = node
        self._tally = tally
        self._checks: dict[str, Check] = {
            "serializable_read": self._serializable_read,
            "linearizable_read": self._linearizable_read,
            "data_corruption": self._data_corruption,
            "non_learner": self._non_learner,
        }

    def health(self, request: HttpRequest, responder: HttpResponder) -> None:
        excluded = set(request.query.get("exclude", []))
        serializable = request.query.get("serializable", [""])[0] == "true"

        def report(reason: str) -> None:
            body = {"health": "false" if reason else "true", "reason": reason}
            text = json.dumps(body, separators=(",", ":"))
            if reason:
                self._tally.health_failures += 1
                send_error(responder, 503, text)
            else:
                self._tally.health_successes += 1
                responder.send(200, text.encode())

        for alarm in self._node.machine.alarms.get():
            name = alarm_name(alarm.alarm)
            if name not in excluded:
                report(f"ALARM {name}")
                return
        if not serializable and not self._node.leader:
            report("RAFT NO LEADER")
        elif serializable:
            report("")
        else:
            self._node.read(lambda error: report(f"RANGE ERROR:{error.message}" if error else ""))

    def checks(self, kind: str, names: tuple[str, ...], exclude: str | None) -> HttpHandler:
        """Returns a handler that runs the health checks `names` and lists their outcomes, for Kubernetes
        probes.

        `exclude` is the name of the query parameter that lists checks to skip.
        """

        def page(request: HttpRequest, responder: HttpResponder) -> None:
            excluded = set(request.query.get(exclude, [])) if exclude else set()
            wanted = [name for name in names if name not in excluded]
            reasons: dict[str, str] = {}

            def finish() -> None:
                lines = "".join(
                    f"[-]{name} failed: {reasons[name]}\n" if reasons[name] else f"[+]{name} ok\n"
                    for name in wanted
                )
                if any(reasons.values()):
                    send_error(responder, 503, lines)
                else:
                    body = f"{lines}ok\n" if "verbose" in request.query else "ok\n"
                    responder.send(200, body.encode(), headers=[NO_SNIFF])

            if not wanted:
                finish()
            for name in wanted:

                def report(reason: str, name: str = name) -> None:
                    reasons[name] = reason
                    self._tally.check_results[kind, name] = not reason
                    key = (kind, name, "error" if reason else "success")
                    self._tally.checks[key] = self._tally.checks.get(key, 0) + 1
                    if len(reasons) == len(wanted):
                        finish()

                self._checks[name](report)

        return page

    def _serializable_read(self, report: Report) -> None:
        report("")

    def _linearizable_read(self, report: Report) -> None:
        def release(error: RpcError | None) -> None:
            report(error.message if error else "")

        self._node.read(release)

    def _data_corruption(self, report: Report) -> None:
        corrupt = self._node.machine.alarms.get(pb.CORRUPT)
        report("alarm activated: CORRUPT" if corrupt else "")

    def _non_learner(self, report: Report) -> None:
        learner = self._node.machine.cluster.is_learner(self._node.config.member_id)
        report("not supported for learner" if learner else "")
