"""The flags of etcd 3.7.4's proxies, in the same table format as a member's flags.

Also the text of `--help`.
"""

from __future__ import annotations

from gauntlet.reference.server.flags import CONNECTION_ROWS, read_table

_BOTH = """
General
  help bool false
    Prints the flags.
  listen-addr string 127.0.0.1:23790
    The HOST:PORT on which clients are served.
  endpoints list 127.0.0.1:2379
    The members' client addresses, separated by commas. The flag may be repeated.
  discovery-srv string
    Takes the endpoints from the SRV records of this domain instead.
  discovery-srv-name string
    A suffix for the service name in those records.
  insecure-discovery bool false
    Also uses discovered endpoints that show no trusted certificate for the domain.
"""

_GATEWAY = """
  trusted-ca-file string
    The CA that must have signed the certificates of discovered endpoints.
  retry-delay duration 1m0s
    How long to wait before an endpoint that failed is checked again.
"""

_GRPC_PROXY = f"""
  namespace string
    A prefix for all keys, locks and elections. Clients do not see it.
  experimental-serializable-ordering bool false
    Never serves a serializable read from a revision older than one already served.
  experimental-leasing-prefix string
    Serves linearizable reads of the keys that this proxy owns, and records owners under this prefix.

Connections to members
  endpoints-auto-sync-interval duration 0s
    How often the endpoints are replaced by the cluster's member list; 0s is never.
  dial-keepalive-time duration 0s
    After how long a silence the member is pinged, 10s at least; 0s is never.
  dial-keepalive-timeout duration 20s
    How long the member may take to respond to that ping.
  permit-without-stream bool false
    Also pings while no call is open. A member may then hang up, and is dialed again for the next call.
  max-send-bytes int 1572864
    The largest unary request that is passed on; 0 means 2 MiB.
  max-recv-bytes int 2147483647
    The largest unary response that is passed back; 0 is no limit.
  cacert string
    The CA that must have signed the members' certificates.
  cert string
    The certificate shown to members. It must have no common name.
  key string
    The key of --cert.
  insecure-skip-tls-verify bool false
    Accepts any certificate from a member. For tests.

Connections from clients
{CONNECTION_ROWS}
  cert-file string
    The certificate shown to clients.
  key-file string
    The key of --cert-file.
  trusted-ca-file string
    Requires client certificates signed by this CA.
  client-crl-file string
    A list of revoked client certificates.
  auto-tls bool false
    Serves TLS with a self-signed certificate.
  self-signed-cert-validity int 1
    For how many years that certificate is valid.
  data-dir string default.proxy
    Where that certificate is kept.
  listen-cipher-suites list
    The TLS 1.2 cipher suites that clients may use, by their names in Go.
  tls-min-version string TLS1.2
    The oldest TLS version for clients: TLS1.2 or TLS1.3.
  tls-max-version string
    The newest TLS version for clients.

Member list
  advertise-client-url string 127.0.0.1:23790
    The address that MemberList reports. If empty, it reports the cluster's members.
  resolver-prefix string
    Registers that address under this key prefix. MemberList then reports all registered proxies.
  resolver-ttl int 0
    For how many seconds the registration outlives a proxy that dies.

Monitoring
  metrics-addr string
    A second URL for metrics and health, such as http://127.0.0.1:9100.
  debug bool false
    Logs every call that fails.
  experimental-enable-grpc-logging bool false
    Logs every call with its method, client and status, but not its content.
  enable-pprof bool false
    Serves profiles of the proxy below /debug/pprof/ on --listen-addr.
"""

COMMANDS = {
    "gateway": read_table(_BOTH + _GATEWAY, {}),
    "grpc-proxy": read_table(_BOTH + _GRPC_PROXY, {}),
}
