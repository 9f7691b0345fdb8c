"""Deadlocks a Toxiproxy server of its own: python hang.py /path/to/toxiproxy-server

A client leaves data unread while a toxic is added. If it then reads, the server goes on. If it closes its
connection instead, the server never responds about that proxy again. Exits with 0 if that happened.
"""

import http.client
import json
import socket
import subprocess
import sys
import time
from contextlib import closing, suppress

HOST = "127.0.0.1"


def send(port: int, path: str, body: object = None, timeout: float = 30.0) -> http.client.HTTPConnection:
    """Sends a request to the API, without waiting for the response."""
    api = http.client.HTTPConnection(HOST, port, timeout=timeout)
    if body is None:
        api.request("GET", path)
    else:
        api.request("POST", path, json.dumps(body))
    return api


def responds(port: int, path: str, timeout: float) -> bool:
    try:
        with closing(send(port, path, timeout=timeout)) as api:
            return api.getresponse().status == 200
    except OSError:
        return False


def hangs(port: int, name: str, client_closes: bool) -> bool:
    """Makes a proxy with this name, adds a toxic to it, and returns whether it stays locked."""
    with socket.create_server((HOST, 0)) as listener:
        proxy = {"name": name, "listen": f"{HOST}:0", "upstream": f"{HOST}:{listener.getsockname()[1]}"}
        with closing(send(port, "/proxies", proxy)) as api:
            listen = json.load(api.getresponse())["listen"]
        client = socket.create_connection((HOST, int(listen.rpartition(":")[2])))
        upstream, _ = listener.accept()

    with client, upstream:
        upstream.settimeout(0.2)
        for attempt in range(20):  # on a busy machine, the buffers can seem full before they are
            with suppress(TimeoutError):
                while True:
                    upstream.send(bytes(1 << 16))
            toxic = {"name": f"toxic{attempt}", "type": "latency", "stream": "downstream"}
            with closing(send(port, f"/proxies/{name}/toxics", toxic, timeout=0.5)) as api:
                try:
                    api.getresponse()
                except TimeoutError:  # the request holds the proxy's lock, and waits for the client
                    break

        if client_closes:
            client.close()
            return not responds(port, f"/proxies/{name}", timeout=2.0)
        upstream.close()
        while client.recv(1 << 20):
            pass
        return not responds(port, f"/proxies/{name}", timeout=20.0)


def main() -> int:
    with socket.create_server((HOST, 0)) as unused:
        port = unused.getsockname()[1]
    command = [sys.argv[1], "-host", HOST, "-port", str(port)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            while server.poll() is None and not responds(port, "/version", timeout=1.0):
                time.sleep(0.02)
            after_reading = hangs(port, "reading", client_closes=False)
            print("the client reads: ", "hangs" if after_reading else "goes on")
            after_closing = hangs(port, "closing", client_closes=True)
            print("the client closes:", "hangs" if after_closing else "goes on")
        finally:
            server.kill()
    return 0 if after_closing and not after_reading else 1


if __name__ == "__main__":
    sys.exit(main())
