"""Patroni with PostgreSQL, and beside it Patroni's etcd client, which writes and reads at every member.

    gauntlet run --auth --duration 20 --ready output:the.lock -- python tests/applications/patroni_load.py

The daemon alone makes only serializable reads, which may be stale. Under root it runs as `nobody`, who must
be able to execute the `patroni` on PATH.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

from gauntlet.harness.tools.ports import PortPool
from patroni.dcs.etcd import DnsCachingResolver
from patroni.dcs.etcd3 import Etcd3Client


def use(settings, host):
    address, port = host.split(":")
    pinned = {
        **settings,
        "host": address,
        "port": int(port),
        "hosts": [f"http://{host}"],
        "use_proxies": True,
    }
    client = Etcd3Client(pinned | {"retry_timeout": 1}, DnsCachingResolver())
    while True:
        with suppress(Exception):  # under faults, of many kinds
            client.range("/notes", serializable=False)
            client.put("/notes", str(time.monotonic_ns()))
        time.sleep(0.05)


def main(folder):
    ports, hosts = PortPool("127.0.0.1"), os.environ["ETCDCTL_ENDPOINTS"].replace("http://", "").split(",")
    login = {"username": os.environ.get("ETCDCTL_USER"), "password": os.environ.get("ETCDCTL_PASSWORD")}
    programs = subprocess.check_output([shutil.which("pg_config"), "--bindir"], text=True).strip()
    settings = {
        "scope": "demo",
        "name": f"db{os.environ['GAUNTLET_COPY']}",
        "etcd3": {"host": hosts[0], **login},  # it discovers the others
        "restapi": {"listen": f"127.0.0.1:{ports.take()}"},
        "watchdog": {"mode": "off"},
        "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 3}, "initdb": ["no-sync"]},
        "postgresql": {
            "listen": f"127.0.0.1:{ports.take()}",
            "bin_dir": programs,
            "data_dir": str(folder / "data"),
            "pgpass": str(folder / "pgpass"),
            "parameters": {"unix_socket_directories": str(folder)},
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replica"}},
        },
    }
    (folder / "patroni.yml").write_text(json.dumps(settings))
    if user := "nobody" if os.getuid() == 0 else None:  # PostgreSQL does not run as root
        shutil.chown(folder, user)
        shutil.chown(folder / "patroni.yml", user)
    with subprocess.Popen(["patroni", "patroni.yml"], cwd=folder, user=user) as daemon:
        signal.signal(signal.SIGTERM, lambda *_: daemon.terminate())
        for host in hosts:
            threading.Thread(target=use, args=(login, host), daemon=True).start()
    return daemon.returncode


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(main(Path(scratch)))
