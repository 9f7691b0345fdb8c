"""The root command group, to which all commands are added, and the global flags."""

from __future__ import annotations

from gauntlet.ctl.grammar import Command, Flag

FORMATS = ("simple", "json", "fields", "table", "protobuf")

ROOT = Command(
    """Read, write and administer any etcd: etcdctl without Go.

    Every command takes the options below. Each can also be a variable, such as ETCDCTL_ENDPOINTS for
    --endpoints. A switch is turned off as in --insecure-transport=false.
    """,
    (
        Flag("endpoints", ("127.0.0.1:2379",), "Members to ask, as HOST:PORT or URLs.", "LIST"),
        Flag("write-out", "simple", f"One of {', '.join(FORMATS)}.", "FORMAT", "w", FORMATS),
        Flag("hex", False, "Print keys and values, or IDs, in hexadecimal."),
        Flag("debug", False, "Print the settings and every call on stderr."),
        Flag("dial-timeout", 2.0, "The limit for one attempt to connect, and for logging in.", "TIME"),
        Flag("command-timeout", 5.0, "The limit for a request, including retries.", "TIME"),
        Flag("keepalive-time", 2.0, "Ping a member after this much silence, at least 10s; 0 never.", "TIME"),
        Flag("keepalive-timeout", 6.0, "Drop a connection when a ping takes longer.", "TIME"),
        Flag("max-request-bytes", 0, "Refuse to send larger requests; 0 means 2 MiB."),
        Flag("max-recv-bytes", 0, "Refuse larger responses; 0 means 2 GiB."),
        Flag("cacert", "", "Trust the authorities in this PEM file instead of the system's.", "FILE"),
        Flag("cert", "", "The client's certificate.", "FILE"),
        Flag("key", "", "The private key of --cert.", "FILE"),
        Flag("insecure-transport", True, "Use no TLS, unless a URL or another option asks for it."),
        Flag("insecure-skip-tls-verify", False, "Accept any server certificate, including an attacker's."),
        Flag("user", "", "Log in as this user. Asks for the password if none is given.", "NAME[:PASSWORD]"),
        Flag("password", "", "The password; --user is then the name alone.", "PASSWORD"),
        Flag("auth-jwt-token", "", "Send this token instead of logging in.", "TOKEN"),
        Flag("discovery-srv", "", "Take the endpoints from this domain's SRV records.", "DOMAIN", "d"),
        Flag("discovery-srv-name", "", "A suffix for the service name in those records.", "NAME"),
        Flag("insecure-discovery", True, "Also use discovered endpoints that have no TLS."),
    ),
)
