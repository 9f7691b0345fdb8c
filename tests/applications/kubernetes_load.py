"""The kube-apiserver on PATH, with users who change and read config maps until they are stopped.

gauntlet run --duration 20 --ready output:^serving -- python tests/applications/kubernetes_load.py

With a number as its argument, so many objects of 2 KB go through their life as fast as they can, and it
exits.
"""

import os
import random
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import requests
from gauntlet.harness.targets.local.certificates import make_certificates
from gauntlet.harness.tools.ports import PortPool


def connect(port, files, seconds=1):
    session = requests.Session()
    session.trust_env, session.verify = False, str(files.authority)
    session.headers["Authorization"] = "Bearer token"

    def ask(method, below, body=None):
        with suppress(requests.RequestException):
            url = f"https://127.0.0.1:{port}/api/v1/namespaces/default{below}?timeout={seconds}s"
            return session.request(method, url, json=body, timeout=seconds + 2).ok

    return ask


def use(ask, draw):
    while True:
        name = f"map{draw.randrange(6)}"
        body = {"metadata": {"name": name}, "data": {"text": draw.randbytes(500).hex()}}
        if draw.random() < 0.1:
            ask("DELETE", f"/configmaps/{name}")
            ask("GET", "/configmaps")
        elif not ask("PUT", f"/configmaps/{name}", body):
            ask("POST", "/configmaps", body)
        ask("GET", f"/configmaps/{name}")
        time.sleep(0.1)


def live(ask, names, draw):
    """Each is created, read and updated twice; a fifth are deleted, and a list is made for every hundred."""
    for number in names:
        path, body = f"/configmaps/map{number}", {"metadata": {"name": f"map{number}"}}
        for method, below in (("POST", "/configmaps"), ("PUT", path), ("PUT", path)):
            assert ask(method, below, {**body, "data": {"text": draw.randbytes(1000).hex()}})
        assert ask("GET", path)
        assert number % 5 or ask("DELETE", path)
        assert number % 100 or ask("GET", "/configmaps")


def main(folder, objects):
    ports, files = PortPool("127.0.0.1"), make_certificates(folder)
    port = ports.take()
    (folder / "tokens.csv").write_text("token,operator,1\n")
    flags = [
        "kube-apiserver",
        *(f"--etcd-servers={os.environ['ETCDCTL_ENDPOINTS']}", "--etcd-compaction-interval=5s"),
        *("--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={port}"),
        *(f"--tls-cert-file={files.certificate}", f"--service-account-key-file={files.certificate}"),
        *(f"--tls-private-key-file={files.key}", f"--service-account-signing-key-file={files.key}"),
        f"--service-account-issuer=https://127.0.0.1:{port}",
        *(f"--token-auth-file={folder}/tokens.csv", "--endpoint-reconciler-type=none"),
    ]
    for flag, name in {"cafile": "CACERT", "certfile": "CERT", "keyfile": "KEY"}.items():
        flags.append(f"--etcd-{flag}={os.environ.get(f'ETCDCTL_{name}', '')}")
    server, ask = subprocess.Popen(flags), connect(port, files)
    try:
        while server.poll() is None and not ask("GET", ""):
            time.sleep(0.2)
        if objects:
            with ThreadPoolExecutor(12) as pool:
                shares = [
                    (connect(port, files, 30), range(n, objects, 12), random.Random(n)) for n in range(12)
                ]
                for done in [pool.submit(live, *share) for share in shares]:
                    done.result()
            return 0
        for seed in range(6):
            threading.Thread(
                target=use, args=(connect(port, files), random.Random(seed)), daemon=True
            ).start()
        print("serving", flush=True)
        return server.wait()
    finally:
        server.kill()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(main(Path(scratch), int(sys.argv[1]) if sys.argv[1:] else 0))
