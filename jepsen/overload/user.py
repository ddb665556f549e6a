"""The signed-in user. Each request has a new connection."""

import http.client
import json
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass

from sites import API_PORT, OVIRT_PORT, VNC_PORT, Site, SiteError

REQUEST_TIMEOUT_S = 30


@dataclass(frozen=True)
class RequestResult:
    operation: str
    duration_s: float
    error: str | None


class User:
    def __init__(self, site: Site, leader: str) -> None:
        site.root_cli(leader, "user", "create", "alice")
        site.root_cli(leader, "role", "grant", "admin", "--user", "alice")
        self.token = site.root_cli(leader, "user", "token", "alice")
        site.token_file.touch(0o600)
        site.token_file.write_text(self.token)
        self.site, self.tls, self.source = site, site.tls_context("http/1.1"), (site.user_address, 0)
        self.retried: list[str] = []
        self.operations: dict[str, Callable[[str], object]] = {
            "API reads": lambda host: self.request(host, API_PORT, "GET", "/v1/vms?consistency=linearizable"),
            "API writes": self.write,
            "oVirt reads": lambda host: self.request(host, OVIRT_PORT, "GET", "/ovirt-engine/api/vms"),
            "VNC greetings": self.read_vnc_greeting,
        }

    def request(self, host: str, port: int, method: str, path: str, body: str | None = None) -> str:
        deadline = time.monotonic() + self.site.leader_retry_s
        while True:
            status, text = self.send(host, port, method, path, body)
            if status < 300:
                return text
            # A rejection by the admission layer is `busy`, and always fails the run.
            if "urn:quorate:problem:retry" not in text or time.monotonic() >= deadline:
                raise SiteError(f"{method} {path} returned {status}: {text[:200]}")
            self.retried.append(path)

    def send(self, host: str, port: int, method: str, path: str, body: str | None) -> tuple[int, str]:
        connection = http.client.HTTPSConnection(
            self.site.address(host), port, timeout=REQUEST_TIMEOUT_S, source_address=self.source, context=self.tls
        )
        with closing(connection):
            headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def write(self, host: str) -> None:
        self.request(host, API_PORT, "PATCH", "/v1/annotations", json.dumps({"values": {host: str(time.time_ns())}}))

    def read_vnc_greeting(self, host: str) -> None:
        with socket.create_connection((self.site.address(host), VNC_PORT), REQUEST_TIMEOUT_S, self.source) as viewer:
            if not viewer.recv(12).startswith(b"RFB"):
                raise SiteError("the VNC port closed the connection without a greeting")

    def raft_term(self, host: str) -> int:
        return int(self.request(host, API_PORT, "GET", "/metrics").split("\nquorate_raft_term ")[1].split()[0])

    def send_requests(self, host: str, stop: threading.Event, results: list[RequestResult]) -> None:
        while not stop.is_set():
            for name, operation in self.operations.items():
                started, failure = time.monotonic(), None
                try:
                    operation(host)
                except (OSError, http.client.HTTPException, SiteError) as error:
                    failure = f"{name} on {host}: {error}"
                results.append(RequestResult(name, time.monotonic() - started, failure))
                if stop.wait(self.site.user_interval_s):
                    return

    @contextmanager
    def active(self, hosts: list[str]) -> Iterator[list[RequestResult]]:
        results: list[RequestResult] = []
        stop = threading.Event()
        with ThreadPoolExecutor(len(hosts)) as pool:
            workers = [pool.submit(self.send_requests, host, stop, results) for host in hosts]
            try:
                yield results
            finally:
                stop.set()
        for worker in workers:
            worker.result()
