"""The web UI's defenses against requests from other sites, and against stored values running as scripts.

1. DNS rebinding: Host must be an IP address, localhost, or a name that the user has allowed.
2. Cross-site requests: every call is a POST with a header of ours, which a browser sends to another origin
   only after a preflight that we never grant. Origin and Sec-Fetch-Site must agree. There are no cookies.
3. Scripts: only our own files run, and the browser refuses to parse a string as HTML (Trusted Types).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection, Mapping
from urllib.parse import urlsplit

_NOTHING = "default-src 'none'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
HEADERS = {
    "Content-Security-Policy": f"{_NOTHING}; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; require-trusted-types-for 'script'; trusted-types 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
# A run's report has inline scripts, so it is given an origin of its own.
REPORT_HEADERS = HEADERS | {
    "Content-Security-Policy": f"{_NOTHING}; script-src 'unsafe-inline'; style-src 'unsafe-inline'; "
    "img-src data:; sandbox allow-scripts",
    "Cross-Origin-Opener-Policy": "unsafe-none",  # browsers open no sandboxed page with any other
}


def known_host(host: str, allowed: Collection[str]) -> bool:
    """Returns whether the Host header `host` is an IP address, localhost, or a lower-case name in
    `allowed`.
    """
    try:
        name = urlsplit(f"//{host}").hostname or ""
        if name != "localhost" and name not in allowed:
            ipaddress.ip_address(name)
    except ValueError:
        return False
    return True


def from_our_page(headers: Mapping[str, str]) -> bool:
    host = headers["host"]
    return (
        "x-gauntlet-ui" in headers
        and headers.get("origin") in (None, f"http://{host}", f"https://{host}")
        and headers.get("sec-fetch-site") in (None, "same-origin")
    )
