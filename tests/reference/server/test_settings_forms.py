"""The forms in which people give settings mean what they mean to etcd."""

import json
import socket
import ssl
import subprocess
import uuid

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.reference.server.config import build
from gauntlet.reference.server.config_file import read_config_file
from gauntlet.reference.server.config_yaml import MAX_BYTES, MAX_DEPTH
from gauntlet.reference.server.default_host import with_default_host
from gauntlet.reference.server.flags import FLAGS, UsageError, parse
from gauntlet.reference.server.tls import client_context, server_context
from gauntlet.reference.server.tokens import make_tokens
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

READY = "ready to serve client requests"
FORMS = [
    ("quota-backend-bytes: 8.589934592e+09", "quota-backend-bytes", 8 << 30),
    *((f"max-wals: {eight}", "max-wals", 8) for eight in ("010", "0o10", "0x8", "08", "8e0", "+8.0")),
    *(
        (f"initial-cluster-token: {token}", "initial-cluster-token", token)
        for token in ("2024-01-01", "12:30", "=", "oN")
    ),
    ("initial-cluster-token: ''", "initial-cluster-token", ""),
    ("pre-vote: n", "pre-vote", False),
    *(
        (text, "name", "a")
        for text in (
            "name: a\t# comment",
            "name: a\n---\nname: b",
            "Name: a",
            "name: a\nName: b",
            "name: b\nname: a",
            "name: b\n<<: [{name: a}, {name: c}]",
            "p: &x b\nq: &x a\nname: *x",
            "name: !!binary YQ==",
            "name: a\nproxy: off\ncors: ''\nhost-whitelist: ''\nlog-outputs: []\ninitial-cluster-state: ''",
            "name: a\nproxy: false\nenable-v2: maybe\ndiscovery-fallback: proxy",
        )
    ),
]


@pytest.fixture
def read(tmp_path):
    def read(content, *warn):
        path = tmp_path / "etcd.yml"
        path.write_bytes(content if isinstance(content, bytes) else content.encode())
        return build(read_config_file(str(path), *warn))

    return read


def config(line):
    return build(parse(line.split(), {}))


@pytest.mark.parametrize(("text", "flag", "value"), FORMS)
def test_yaml_forms(read, text, flag, value):
    assert read(text) == config(f"--{flag}={value}")


@pytest.mark.nightly
@pytest.mark.parametrize(("text", "flag", "value"), FORMS)
def test_etcd_reads_the_forms_so(tmp_path, text, flag, value):
    urls = "".join(f"listen-{side}-urls: unix://{side}:0\n" for side in ("client", "peer"))
    (tmp_path / "etcd.yml").write_text(f"{urls}advertise-client-urls: unix://client:0\n{text}")
    command = [support.etcd(), "--config-file=etcd.yml"]
    with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as etcd:
        line = next(line for line in etcd.stderr if "starting an etcd server" in line)
        etcd.kill()
    assert json.loads(line)[flag] == value


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("text", ["name: é\nmax-wals: 3\n", '{\n\t"name": "é",\n\t"max-wals":3\n}'])
def test_encodings_and_line_ends(read, encoding, end, text):
    assert read(f"\ufeff{text}".replace("\n", end).encode(encoding)) == config("--name=é --max-wals=3")


@pytest.mark.integration
def test_the_forms_of_etcds_sample_start_a_member(launch, tmp_path):
    """Settings without a value, zeros for defaults, removed settings, and a diagnostic one."""
    client, peer = (f"http://127.0.0.1:{support.free_port()}" for _ in range(2))
    values = {
        **dict.fromkeys(("data-dir", "wal-dir", "cors", "discovery", "discovery-srv", "initial-cluster"), ""),
        **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), client),
        **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), peer),
        **{f"{side}-transport-security": "{cert-file: , auto-tls: false}" for side in ("client", "peer")},
        "quota-backend-bytes": 0,
        "proxy": "'off'",
        "proxy-read-timeout": 0,
        "enable-pprof": "true",
        "log-outputs": "[stderr]",
        "auto-compaction-retention": '"1"',
        "tls-min-version": "TLS1.2",
    }
    text = "".join(f"{name}: {value}\n" for name, value in values.items())
    (tmp_path / "etcd.yml").write_text(text)
    member = launch(f"--config-file={tmp_path}/etcd.yml", environment={"ETCD_MAX_WALS": "never read"})
    member.wait_for(READY)
    assert "--enable-pprof is ignored" in member.log


@pytest.mark.integration
def test_a_systemd_unit_with_empty_variables_and_diagnostic_flags(launch, tmp_path):
    _, flags = support.lone_member(tmp_path / "data")
    name = uuid.uuid4().hex
    empty = {flag.variable: "" for flag in FLAGS.values()}
    assert build(parse([], empty)) == config("")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0{name}")
        systemd.settimeout(support.DEADLINE)
        flags += ["--enable-distributed-tracing", "--log-outputs=systemd/journal", "--metrics=all"]
        member = launch(*flags, environment={**empty, "NOTIFY_SOCKET": f"@{name}"})
        assert systemd.recv(100) == b"READY=1"
    for warning in ("--enable-distributed-tracing is ignored", "instead of systemd/journal", "using basic"):
        assert warning in member.log


@pytest.mark.parametrize(
    ("line", "plain"),
    [
        (
            "--log-level=WARNING --max-wals=010 --max-txn-ops=0x10",
            "--log-level=warn --max-wals=8 --max-txn-ops=16",
        ),
        ("--force --name a --", "--name=a"),
        ("--log-level= --log-format= --listen-peer-urls= --auto-compaction-retention=", ""),
        ("--snapshot-count=0 --snapshot-catchup-entries=0 --max-concurrent-streams=0", ""),
        ("--v2-deprecation=write-only-skip-check --warning-unary-request-duration=0", ""),
        ("--initial-advertise-peer-urls=HTTP://localhost:2380,http://localhost:2380", ""),
        ("--initial-cluster=default=HTTP://localhost:2380", ""),
        ("--watch-progress-notify-interval=+1ms", "--watch-progress-notify-interval=100ms"),
        ("--grpc-keepalive-timeout=-1s", "--grpc-keepalive-timeout=0 --grpc-keepalive-interval=0"),
        ("--feature-gates=AllAlpha=1 --feature-gates=AllBeta=0", "--feature-gates=AllAlpha=1,AllBeta=0"),
        ("--log-outputs=file:///a.log,/a.log", "--log-outputs=/a.log"),
    ],
)
def test_flag_forms(line, plain):
    assert config(line) == config(plain)


def test_a_member_on_all_addresses_advertises_the_machines():
    flags = {"listen-client-urls": "http://0.0.0.0:1", "listen-peer-urls": "http://0.0.0.0:2"}
    for advertised, expected in (
        ("http://localhost:2379", "http://192.0.2.1:1"),
        ("http://a:1", "http://a:1"),
    ):
        made = build(with_default_host({**flags, "advertise-client-urls": advertised}, lambda: "192.0.2.1"))
        assert made.advertise_client_urls == (expected,)
        assert made.initial_cluster == {"default": ["http://192.0.2.1:2"]}
    assert with_default_host(flags, lambda: None) == flags


def test_security_settings_in_the_file_take_effect(read):
    warnings = []
    tls = read(
        "Client-Transport-Security: {Client-Cert-Auth: y, allowed-cn: ['Acme, Inc'], crl: typo}\n"
        "client-cert-auth: false\nPeerTLSInfo: {CRLFile: revoked}\npeer-skip-client-san-verification: true",
        warnings.append,
    ).tls
    assert (tls.client.client_cert_auth, tls.client.allowed_names) == (True, ("Acme, Inc",))
    assert (tls.peer.crl_file, tls.peer.skip_address_check) == ("revoked", False)
    for warning, words in zip(warnings, ("security.crl", "overridden", "peer-skip"), strict=True):
        assert words in warning


def test_security_flags_take_effect(authority):
    assert not [flag for flag in FLAGS.values() if flag.unsupported and flag.group in ("Security", "Auth")]
    assert config("--peer-cert-allowed-cn=").tls.peer.allowed_names == ("",)
    pair = authority.sign("member")
    tls = config(
        f"--peer-auto-tls --peer-cert-file={pair.cert} --peer-key-file={pair.key} "
        "--cipher-suites=TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_RC4_128_SHA"
    ).tls
    assert client_context(tls.peer, tls).verify_mode is ssl.CERT_REQUIRED
    assert server_context(tls.peer, tls).minimum_version is ssl.TLSVersion.TLSv1_3
    with pytest.raises(RpcError, match="authentication failed"):
        make_tokens("", 300, float).assign("root", 1, "prefix", 1, 0.0)


REFUSED = {
    "larger than the limit": "#" * (MAX_BYTES + 1),
    "nested deeper": "a: " + "[" * MAX_DEPTH + "]" * MAX_DEPTH,
    "nested deeper|maximum nesting depth": "a: " + "[" * 500_000,  # newer libyaml stops first
    "aliases expand": "a0: &0 x\n" + "".join(f"a{n + 1}: &{n + 1} [*{n}, *{n}]\n" for n in range(60)),
    "inside its own anchor": "a: &a [*a]",
    "NUL character": 'name: "a\\0"',
    "put it in quotes": "name: 01",
    "not a whole number": "max-wals: 1.5",
    "not text in UTF-8": "name: é\n\n\n".encode("latin-1"),
    "is not supported": "ClientTLSInfo: {AllowedCN: a}",
    "single value": "peer-transport-security: {allowed-cn: {a: b}}",
}


@pytest.mark.parametrize("words", REFUSED)
def test_refusals_name_the_cause(read, words):
    with pytest.raises(UsageError, match=words):
        read(REFUSED[words])


def test_a_file_at_the_limits_is_read(read):
    text = f"name: a\nother: {'[' * (MAX_DEPTH - 1)}{']' * (MAX_DEPTH - 1)}\n"
    assert read(text.ljust(MAX_BYTES, "#")).name == "a"


PIECES = [
    *"[]{},'\"\n\t?~1a",
    ": ",
    "- ",
    "&a ",
    "*a ",
    "<<: ",
    "!!binary ",
    "1e999",
    "1e300",
    "nan",
    "\n---",
]


@settings(derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))
@given(st.sampled_from([*FLAGS, "socket-options", "<<"]), st.lists(st.sampled_from(PIECES)))
def test_any_file_is_read_or_refused_in_one_line(tmp_path, key, pieces):
    path = tmp_path / "etcd.yml"
    path.write_text(f"{key}: {''.join(pieces)}")
    names, refusal = set(), ""
    try:
        names = set(read_config_file(str(path)))
    except UsageError as error:
        refusal = str(error)
    assert names <= FLAGS.keys()
    assert "\n" not in refusal
