"""The context of a running command: its command line, and the clients and printer that its flags
configure.
"""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

from gauntlet.api.go_text import quoted
from gauntlet.ctl.client import Access, Client, Limits
from gauntlet.ctl.console import Console
from gauntlet.ctl.failure import Exit, failing, require
from gauntlet.ctl.grammar import Line
from gauntlet.ctl.printer import Printer
from gauntlet.ctl.runtime import Runtime

if TYPE_CHECKING:
    import ssl

# gRPC's own bounds. Members hang up on a client that pings much more often.
_LEAST_PING_SECONDS = 10.0
_DEFAULT_SECONDS = 20.0


class Invocation:
    def __init__(self, line: Line, console: Console, program: str, runtime: Runtime[Any]) -> None:
        self.runtime = runtime
        self.line = line
        self.console = console
        self.program = program
        self.printer = Printer(console, line["write-out"], line["hex"])
        self._clients: list[Client] = []

    def arguments(self, count: int, complaint: str) -> list[str]:
        """Returns the positional arguments.

        Raises Failure with `complaint` unless there are exactly `count`.
        """
        require(len(self.line.words) == count, complaint)
        return self.line.words

    @cached_property
    def client(self) -> Client:
        """The command's default client, which uses all configured endpoints."""
        return self.connect(self.endpoints)

    def connect(self, endpoints: Sequence[str], access: Access | None = None) -> Client:
        """Returns a new client for `endpoints`.

        It connects on its first call and is closed when the command ends.
        """
        with failing(Exit.BAD_CONNECTION, "bad endpoint: {}"):
            client = Client(
                self.runtime,
                endpoints,
                access or self.access,
                self._limits,
                self.console.complain,
                self.line["debug"],
            )
        self._clients.append(client)
        return client

    async def close(self) -> None:
        for client in self._clients:
            await client.close()

    @cached_property
    def endpoints(self) -> Sequence[str]:
        endpoints = self._discover() if self.line["discovery-srv"] else self.line["endpoints"]
        require(endpoints, "etcdclient: no available endpoints", Exit.BAD_CONNECTION)
        return endpoints

    def _discover(self) -> list[str]:
        from gauntlet.api.srv import client_endpoints

        usable = []
        for each in client_endpoints(self.line["discovery-srv"], self.line["discovery-srv-name"]):
            if self.line["insecure-discovery"] or each.url.startswith("https:"):
                usable.append(each.url)
            else:
                self.console.complain(f"ignoring discovered insecure endpoint {quoted(each.url)}")
        return usable

    @cached_property
    def access(self) -> Access:
        line = self.line
        for name in ("cert", "key", "cacert"):
            require(line.given.get(name) != "", f"empty string is passed to --{name} option")
        # DNS can be forged, so the certificate has to name the domain that was asked for.
        server_name = None if line["insecure-discovery"] else line["discovery-srv"] or None
        tls = self.tls(verify=not line["insecure-skip-tls-verify"])
        user, password = ("", "") if line["auth-jwt-token"] else self.login()
        return Access(tls, user, password, line["auth-jwt-token"], server_name)

    def login(self, prefix: str = "", prompt: str = "Password: ") -> tuple[str, str]:
        """Returns the user and password from the flags `--<prefix>user` and `--<prefix>password`.

        Prompts for the password if a user is given without one.
        """
        user, password = self.line[f"{prefix}user"], self.line[f"{prefix}password"]
        if user and not password:
            user, colon, password = user.partition(":")
            if not colon:
                password = self.console.ask_password(prompt)
        return user, password

    def tls(self, prefix: str = "", *, verify: bool = True) -> ssl.SSLContext | None:
        """Builds a TLS context from the flags whose names start with `prefix`, such as `--<prefix>cacert`.

        Returns None if those flags do not ask for TLS.
        """
        cert, key, cacert = files = [self.line[prefix + name] for name in ("cert", "key", "cacert")]
        if verify and self.line[f"{prefix}insecure-transport"] and not any(files):
            return None
        import ssl  # slow to load

        require(
            bool(cert) == bool(key), f"KeyFile and CertFile must both be present[key: {key}, cert: {cert}]"
        )
        with failing(Exit.BAD_ARGUMENTS):
            for file in filter(None, files):
                os.stat(file)  # ssl would not say which one is missing
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # Go trusts an intermediate that it is given
        if not verify:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        elif cacert:
            with failing(Exit.BAD_ARGUMENTS, f"cannot use --{prefix}cacert: {{}}"):
                context.load_verify_locations(cacert)
        else:
            context.load_default_certs()
        if cert:
            with failing(Exit.BAD_ARGUMENTS, f"cannot use --{prefix}cert with --{prefix}key: {{}}"):
                context.load_cert_chain(cert, key)
        return context

    @cached_property
    def _limits(self) -> Limits:
        line = self.line
        send, receive = max(0, line["max-request-bytes"]), max(0, line["max-recv-bytes"])
        require(
            not 0 < receive < send,
            f"gRPC message recv limit ({receive} bytes) must be greater than send limit ({send} bytes)",
            Exit.BAD_CONNECTION,
        )
        ping = max(line["keepalive-time"] or math.inf, _LEAST_PING_SECONDS)
        return Limits(
            dial_seconds=line["dial-timeout"] or _DEFAULT_SECONDS,
            call_seconds=line["command-timeout"],
            keepalive_seconds=(ping, line["keepalive-timeout"] or _DEFAULT_SECONDS),
            request_bytes=send or 2 << 20,
            response_bytes=receive or 2**31 - 1,
        )
