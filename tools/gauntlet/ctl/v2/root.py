"""The root group, to which the v2 commands are added, and the exit codes of those commands."""

from __future__ import annotations

from gauntlet.ctl.grammar import Command, Flag

BAD_ARGUMENTS, BAD_CONNECTION, SERVER_ERROR, UNHEALTHY = 1, 2, 4, 5
FORMATS = ("simple", "extended", "json")
DEFAULT_ENDPOINTS = "http://127.0.0.1:2379,http://127.0.0.1:4001"

ROOT = Command(
    """Use the v2 API, because ETCDCTL_API is 2. The members need --enable-v2.

    Endpoints, discovery, TLS files and the user can also be variables, such as ETCDCTL_ENDPOINTS.
    """,
    (
        Flag("endpoints", "", f"Members to ask.  [default: {DEFAULT_ENDPOINTS}]", "URLS"),
        Flag("endpoint", "", "An older name of --endpoints.", "URLS"),
        Flag("peers", "", "The oldest name of --endpoints.", "URLS", "C"),
        Flag("no-sync", False, "Use the endpoints as given, not the URLs that the members advertise."),
        Flag("output", "simple", f"One of {', '.join(FORMATS)}.", "FORMAT", "o", FORMATS),
        Flag("debug", False, "Print every request on stderr, as a curl command."),
        Flag("discovery-srv", "", "Take the endpoints from this domain's SRV records.", "DOMAIN", "D"),
        Flag("insecure-discovery", False, "Also use discovered endpoints that have no TLS."),
        Flag("ca-file", "", "Trust the authorities in this PEM file instead of the system's.", "FILE"),
        Flag("cert-file", "", "The client's certificate.", "FILE"),
        Flag("key-file", "", "The private key of --cert-file.", "FILE"),
        Flag("username", "", "Act as this user. Asks for a missing password.", "NAME[:PASSWORD]", "u"),
        Flag("timeout", 2.0, "How long one member may stay silent, except in a watch.", "TIME"),
        Flag("total-timeout", 5.0, "The limit for a request over all members, except a watch.", "TIME"),
        Flag("version", False, "Print the version and exit.", short="v"),
    ),
)
