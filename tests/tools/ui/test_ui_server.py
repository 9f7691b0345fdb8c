"""The page's server without a browser: listings, what it refuses, TLS, and the command."""

from __future__ import annotations

import random
import signal
import socket
from collections import Counter

import pytest
import requests
import support
from gauntlet.harness import cli
from gauntlet.harness.cli.terminal.start_web_ui import serving
from gauntlet.harness.targets.local.certificates import make_certificates
from gauntlet.ui import kv, leases, tree
from gauntlet.ui.client import Client
from gauntlet.ui.keys import KeyRange, escape, unescape, union
from hypothesis import given
from hypothesis import strategies as st

pytestmark = pytest.mark.xdist_group("ui")

OURS = {"X-Gauntlet-UI": "1"}
PUT = {"key": "k", "value": "", "revision": "0"}


def call(url, name, body, headers=OURS, method="POST", **options):
    with requests.Session() as session:
        session.trust_env = False
        return session.request(
            method, f"{url}/api/{name}", json=body, headers=headers, timeout=support.DEADLINE, **options
        )


@given(st.binary() | st.text("\\x0f\u202e é\n").map(str.encode))
def test_every_key_has_a_printable_text_of_its_own(key):
    assert escape(key).isprintable()
    assert unescape(escape(key)) == key


@pytest.mark.integration
def test_pages_of_a_folder_agree_with_grouping_all_keys(etcd, serve, monkeypatch):
    monkeypatch.setattr(tree, "PAGE", 4)
    monkeypatch.setattr(tree, "BATCH", 3)
    draw = random.Random(1)
    keys = sorted({bytes(draw.choices(b"\0///0a\xff", k=draw.randint(1, 5))) for _ in range(150)})
    etcd.put_all(keys)
    url = serve(etcd)
    for prefix in 2 * [b"", b"/", b"//", b"a", b"\xff", b"\0", b"none"]:
        granted = [KeyRange(*sorted(draw.sample(keys[1:], 2))) for _ in range(3)]
        granted.append(KeyRange(draw.choice(keys), b"\0"))
        expected = Counter()
        for key in keys:
            if key.startswith(prefix) and any(a <= key and (key < b or b == b"\0") for a, b in granted):
                name, slash, _ = key[len(prefix) :].partition(b"/")
                expected[escape(prefix + name + slash), bool(slash)] += 1
        request = {"prefix": escape(prefix), "readable": [list(map(escape, each)) for each in union(granted)]}
        found, start = [], ""
        while start is not None:
            page = call(url, "children", {**request, "start": start}).json()
            assert page["count"] == expected.total() - sum(count for _, count in found)
            found += [((each["key"], bool(each["count"])), each["count"] or 1) for each in page["entries"]]
            start = page["next"]
        assert found == list(expected.items())


def test_how_bytes_are_written():
    assert escape("é\\\n".encode() + b"\xff") == r"é\\\x0a\xff"


@pytest.mark.integration
def test_a_large_folder_costs_one_read(etcd, serve, monkeypatch):
    etcd.put_all([b"%d/%d" % (folder, key) for folder in range(3) for key in range(250)])
    methods, real = [], Client.call
    monkeypatch.setattr(Client, "call", lambda *given: methods.append(given[1]) or real(*given))
    entries = call(serve(etcd), "children", {"prefix": ""}).json()["entries"]
    assert [each["count"] for each in entries] == 3 * [250]
    assert methods == 4 * ["KV/Range"]  # the last one finds the end


@pytest.mark.integration
def test_the_history_of_a_key_that_is_gone(etcd, serve, monkeypatch):
    monkeypatch.setattr(kv, "QUIET_SECONDS", 0.5)
    etcd.call("KV/Compact", revision=etcd.put(b"gone"))
    etcd.put(b"gone")
    etcd.call("KV/DeleteRange", key=b"gone")
    url = serve(etcd)

    def versions():
        answer = call(url, "history", {"key": "gone", "past_deletion": True}).json()
        return [each["version"] for each in answer["versions"]]

    support.wait_until(lambda: versions() == [0, 2, 1])


@pytest.mark.integration
def test_pages_of_leases(etcd, serve, monkeypatch):
    monkeypatch.setattr(leases, "PAGE", 2)
    for lease in (3, -1, 2):
        etcd.call("Lease/LeaseGrant", ID=lease, TTL=3600)
    url = serve(etcd)
    for request, ids in (({}, [-1, 2]), ({"page": 1}, [3]), ({"page": 9}, [3]), ({"only": "-01"}, [-1])):
        assert [int(each["id"], 16) for each in call(url, "leases", request).json()["leases"]] == ids


@pytest.mark.integration
def test_only_the_page_itself_may_write(etcd, serve):
    url = serve(etcd, hosts=["Etcd.example"])
    for headers in (
        {},
        {**OURS, "Origin": "http://127.0.0.1:1"},
        {**OURS, "Origin": "null"},
        {**OURS, "Sec-Fetch-Site": "same-site"},
        {**OURS, "Host": "rebound.example", "Origin": "http://rebound.example"},
        {**OURS, "Host": "127.0.0.1.rebound.example"},
    ):
        assert call(url, "put", PUT, headers).status_code == 403, headers
    assert call(url, "put", PUT, method="OPTIONS").status_code == 403
    assert call(url, "put", PUT, method="GET").status_code == 404
    assert call(url, "..%2F..%2Fserver.py", None, method="GET").status_code == 404
    for body in ([], {}, {**PUT, "key": 1}, {**PUT, "value": "?"}, {**PUT, "revision": "9" * 30}):
        assert call(url, "put", body).status_code == 400, body
    assert etcd.get(b"k") is None
    assert call(url, "put", PUT, {**OURS, "Host": "etcd.example:80"}).json()["succeeded"]


@pytest.mark.parametrize("opening", ["[", '{"key":'])
def test_deeply_nested_json_is_a_bad_request(serve, opening):
    answer = call(serve(), "put", None, data=opening * 200_000)
    assert (answer.status_code, answer.json()["definite"]) == (400, True)


def test_the_names_of_the_page(stack, monkeypatch):
    resolve = socket.getaddrinfo
    monkeypatch.setattr(socket, "getaddrinfo", lambda _, *rest, **more: resolve("127.0.0.1", *rest, **more))
    url = stack.enter_context(serving("page.example:0")).url
    for host, status in {"page.example": 200, "localhost:1": 200, "other.example": 403}.items():
        assert call(url, "about", {}, {**OURS, "Host": host}).status_code == status


def test_the_page_may_load_nothing_from_other_hosts(serve):
    with requests.Session() as session:
        session.trust_env = False
        policy = session.get(serve(), timeout=support.DEADLINE).headers["Content-Security-Policy"]
    rules = dict(rule.split(" ", 1) for rule in policy.split("; "))
    assert rules["default-src"] == "'none'"
    assert {sources for name, sources in rules.items() if name.endswith("-src")} == {"'none'", "'self'"}


def test_the_default_address_is_on_loopback(monkeypatch):
    given = {}
    monkeypatch.setattr(cli.main.commands["ui"], "callback", lambda **options: given.update(options) or 0)
    assert cli.call(["ui"]) == 0
    assert given["listen"] == "127.0.0.1:8379"


@pytest.mark.integration
def test_the_cluster_of_a_run_is_read_only(etcd, serve):
    url = serve(etcd, run=object())
    revision = etcd.put(b"kept")
    assert call(url, "put", PUT).status_code == 403
    assert call(url, "delete", {"key": "kept", "revision": str(revision)}).status_code == 403
    assert call(url, "children", {"prefix": ""}).json()["entries"] == [{"key": "kept", "count": None}]


@pytest.mark.integration
def test_the_command_with_tls_both_ways_and_read_only(start_member, gauntlet, tmp_path, monkeypatch):
    files = make_certificates(tmp_path)
    endpoint = f"127.0.0.1:{support.free_port()}"
    start_member(f"--listen-client-urls=https://{endpoint}", *files.etcd_flags()[:4])
    process, url = gauntlet(
        *("ui", f"--endpoints={endpoint}", "--listen=0", "--read-only"),
        *(f"--cacert={files.authority}", f"--cert={files.certificate}", f"--key={files.key}"),
        *(f"--listen-cert={files.certificate}", f"--listen-key={files.key}"),
    )
    assert url.startswith("https://127.0.0.1:")
    assert call(url, "put", PUT, verify=files.authority).json()["error"] == "this page is read-only"
    support.wait_until(lambda: call(url, "get", {"key": "k"}, verify=files.authority).json() == {"kv": None})
    process.send_signal(signal.SIGINT)
    assert process.wait(support.DEADLINE) == 0
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", f"https://{endpoint}")
    _, url = gauntlet("ui", "--listen=0")
    support.wait_until(lambda: "certificate verify failed" in call(url, "get", {"key": "k"}).text)
    for name, file in {"CACERT": files.authority, "CERT": files.certificate, "KEY": files.key}.items():
        monkeypatch.setenv(f"ETCDCTL_{name}", str(file))
    _, url = gauntlet("ui", "--listen=0", "--allow-host=etcd.example")
    named = {**OURS, "Host": "etcd.example"}
    support.wait_until(lambda: call(url, "get", {"key": "k"}, named).json() == {"kv": None})


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("--listen=everywhere", "give PORT or HOST:PORT"),
        ("--listen={taken}", "Address already in use"),
        ("--endpoints=ftp://a", "is not an endpoint"),
        ("--cacert=missing.pem", "cannot use missing.pem"),
        ("--key=key.pem", "without its certificate"),
    ],
)
def test_wrong_options(option, message, capsys):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert cli.call(["ui", "--listen=0", option.format(taken=taken.getsockname()[1])]) == 3
    assert message in capsys.readouterr().err
