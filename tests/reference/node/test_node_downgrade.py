"""A member reports the older storage version only when the older release can start on its data."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

from gauntlet.api.messages import membershippb
from gauntlet.reference.server.health import version_page


def test_the_version_page_waits_for_the_snapshot(world: Callable[..., Any]) -> None:
    cluster = world(1)
    member = cluster.leader()
    page = version_page(member.node.machine.cluster, member.node)
    seen: list[tuple[str, str]] = []

    def look(*_: object) -> None:
        responder = Mock()
        page(Mock(), responder)
        body = json.loads(responder.send.call_args.args[1])
        seen.append((body["etcdcluster"], body["storage"]))

    cluster.ask(member, cluster_version_set=membershippb.ClusterVersionSetRequest(ver="3.7.0"))
    cluster.ask(member, downgrade_info_set=membershippb.DowngradeInfoSetRequest(enabled=True, ver="3.6.0"))
    member.node.propose("cluster_version_set", membershippb.ClusterVersionSetRequest(ver="3.6.0"), look)
    cluster.settle()
    look()
    assert seen == [("3.6.0", "3.7.0"), ("3.6.0", "3.6.0")]
