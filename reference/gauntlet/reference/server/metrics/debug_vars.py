"""The /debug/vars page, which imitates etcd's expvar output."""

from __future__ import annotations

import gc
import json
import sys

from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.reference.node import Node
from gauntlet.reference.raft.describe import ROLE_NAMES
from gauntlet.reference.raft.progress import STATE_NAMES


def debug_vars(node: Node) -> dict[str, object]:
    """Returns the variables of /debug/vars: those of etcd's expvar that apply to this Python node."""
    import resource  # Windows lacks it, and must be able to import this module.

    status = node.raft.status()
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return {
        "cmdline": sys.orig_argv,
        "file_descriptor_limit": resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        "memstats": {
            "Sys": usage.ru_maxrss if sys.platform == "darwin" else usage.ru_maxrss * 1024,
            "NumGC": sum(item["collections"] for item in gc.get_stats()),
        },
        "raft.status": {
            "id": f"{node.config.member_id:x}",
            "term": node.term,
            "vote": f"{status.vote:x}",
            "commit": node.commit_index,
            "lead": f"{node.leader:x}",
            "raftState": ROLE_NAMES[status.role],
            "applied": node.machine.applied_index,
            "progress": {
                f"{member:x}": {
                    "match": progress.match,
                    "next": progress.next,
                    "state": STATE_NAMES[progress.state],
                }
                for member, progress in sorted(status.progress.items())
            },
            "leadtransferee": f"{status.transferee:x}",
        },
    }


def vars_page(node: Node, request: HttpRequest, responder: HttpResponder) -> None:
    lines = ",\n".join(
        f"{json.dumps(name)}: {json.dumps(value, separators=(',', ':'))}"
        for name, value in debug_vars(node).items()
    )
    responder.send(200, f"{{\n{lines}\n}}\n".encode(), "application/json; charset=utf-8")
