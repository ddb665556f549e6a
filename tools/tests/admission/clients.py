"""Clients for each listener, and the users whose credentials they send."""

import contextlib
import functools
import http.client
import itertools
import json
import select
import socket
import subprocess
import unittest
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlparse

from harness import (
    CLIENTS,
    HOSTS,
    N1,
    OVIRT_PORT,
    TIMEOUT_S,
    V1_PORT,
    VNC_PORT,
    site,
    until,
)

API = "/ovirt-engine/api"
PASSWORD = "a-long-enough-password"
UPLOAD_BYTES = 16 << 20
WEBSOCKET = {"Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "A" * 22 + "=="}
Headers = dict[str, str]
numbers = itertools.count(1)
open_sockets = contextlib.ExitStack()


class Case(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        site()
        self.addCleanup(open_sockets.close)


@dataclass
class Response:
    """For VNC, `status` is the SecurityResult and `text` is its reason."""

    connection: socket.socket
    status: int
    text: str = ""
    headers: Headers = field(default_factory=dict)

    def json(self) -> Any:
        self.connection.close()
        assert 200 <= self.status < 300, f"{self.status} {self.text}"
        return json.loads(self.text or "null")


class Client:
    """Each client has its own source address, and so its own quotas, sign-in limit and events."""

    def __init__(self, host: str = N1) -> None:
        self.host, self.address = host, str(CLIENTS[next(numbers)])

    def tcp(self, port: int) -> socket.socket:
        return open_sockets.enter_context(socket.create_connection((self.host, port), TIMEOUT_S, (self.address, 0)))

    def tls(self, port: int) -> socket.socket:
        connection = self.tcp(port)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return open_sockets.enter_context(site().tls.wrap_socket(connection, server_hostname=self.host))

    def send(self, request: str, headers: Headers, body: object = "") -> socket.socket:
        """`request` is a method and a path, which selects the port."""
        port = OVIRT_PORT if request.split()[1].startswith(("/ovirt-engine", "/images")) else V1_PORT
        text = body if isinstance(body, str) else json.dumps(body)
        defaults = {"Host": f"{self.host}:{port}", "Accept": "application/json"}
        if text:
            defaults |= {"Content-Type": "application/json", "Content-Length": str(len(text))}
        if "Upgrade" in headers:
            defaults["Connection"] = "Upgrade"
        lines = [f"{request} HTTP/1.1", *map(": ".join, (defaults | headers).items()), "", text]
        connection = self.tls(port)
        connection.sendall("\r\n".join(lines).encode())
        return connection

    def request(self, request: str, headers: Headers, body: object = "") -> Response:
        return read_response(self.send(request, headers, body))

    def tunnel(self, headers: Headers) -> Response:
        return self.request("GET /v1/vms/web/ports/22", headers | {"Upgrade": "quorate-tcp"})

    def upload(self, path: str, headers: Headers) -> Response:
        """The status 100 shows that the host has authorized the upload and reads its body."""
        body_headers = {"Content-Type": "application/octet-stream", "Content-Length": str(UPLOAD_BYTES)}
        return self.request(f"PUT {path}", headers | body_headers | {"Expect": "100-continue"})

    def vnc(self, password: str) -> Response:
        """OpenSSL computes the response to the challenge: triple DES with one key is DES."""
        key = bytes(int(f"{byte:08b}"[::-1], 2) for byte in password.encode()).hex()
        connection = self.tcp(VNC_PORT)
        connection.sendall(receive(connection, 12) + b"\2")
        assert receive(connection, 2) == b"\1\2"
        encrypt = ["openssl", "enc", "-des-ede3", "-nopad", "-K", key * 3]
        connection.sendall(subprocess.check_output(encrypt, input=receive(connection, 16)))
        status = int.from_bytes(receive(connection, 4))
        reason = receive(connection, int.from_bytes(receive(connection, 4))) if status else b""
        return Response(connection, status, reason.decode())


def receive(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (piece := connection.recv(count - len(data))):
            raise ConnectionError("the host closed the connection")
        data += piece
    return data


def read_response(connection: socket.socket) -> Response:
    """Leaves the connection open, and the body of a stream unread."""
    status = int(receive(connection, len("HTTP/1.1 200"))[-3:])
    with connection.makefile("rb", buffering=0) as file:
        file.readline()
        headers = {name.lower(): value for name, value in http.client.parse_headers(file).items()}
    length = 0 if headers.get("content-type", "").endswith("-stream") else int(headers.get("content-length", 0))
    return Response(connection, status, receive(connection, length).decode(), headers)


def is_closed(connection: socket.socket) -> bool:
    """Whether the host has closed or reset the connection. Reads nothing."""
    poll = select.poll()
    poll.register(connection, select.POLLRDHUP)
    return bool(poll.poll(0))


def bearer(token: str) -> Headers:
    return {"Authorization": f"Bearer {token}"}


def browser(cookie: str = "") -> Headers:
    return {"Cookie": cookie, "Sec-Fetch-Site": "same-origin", "Origin": f"https://{N1}:{V1_PORT}"}


def as_admin(request: str, body: object = "") -> Any:
    return Client().request(request, bearer(site().token), body).json()


def new_upload() -> str:
    """Returns the path at which a new disk waits for its content."""
    name, upload = f"disk{next(numbers)}", {"format": "raw", "bytes": UPLOAD_BYTES}
    as_admin("POST /v1/disks", {"name": name, "storage": "data", "allocation": "sparse", "upload": upload})
    return f"/v1/disks/{name}/content"


def new_transfer(direction: str) -> str:
    """Returns the path of an image transfer that is ready."""
    disk = "source"
    if direction == "upload":
        disk = f"disk{next(numbers)}"
        site().cli(f"disk create {disk} --size {UPLOAD_BYTES >> 20}MiB --storage data")
    body = {"disk": {"id": as_admin(f"GET /v1/disks/{disk}")["item"]["id"]}, "direction": direction, "format": "raw"}
    path = f"{API}/imagetransfers/{as_admin(f'POST {API}/imagetransfers', body)['id']}"
    until("the transfer is ready", lambda: as_admin(f"GET {path}")["phase"] == "transferring")
    return path


shared_transfer = functools.cache(new_transfer)


class User:
    """A new admin of the site, with a bearer token and a portal cookie. With a password, both are sessions."""

    def __init__(self, has_password: bool = False) -> None:
        self.name = f"user{next(numbers)}"
        self.password = PASSWORD if has_password else None
        as_admin(f"POST /v1/users/{self.name}", {"password": self.password})
        self.set_role("admin")
        if has_password:
            self.token = Client().request("POST /v1/session/login", {}, self.sign_in_body).json()["token"]
            session = Client().request("POST /v1/session/password", browser(), self.sign_in_body)
        else:
            created = as_admin(f"POST /v1/users/{self.name}/tokens", {"ttl_ms": 3_600_000})
            self.token, self.token_id = created["token"], created["id"]
            session = Client().request("POST /v1/session", browser(), {"secret": self.token})
        session.json()
        self.cookie = session.headers["set-cookie"].partition(";")[0]

    @property
    def sign_in_body(self) -> dict[str, str | None]:
        return {"user": self.name, "directory": "local", "password": self.password}

    @property
    def bearer(self) -> Headers:
        return bearer(self.token)

    @property
    def browser(self) -> Headers:
        return browser(self.cookie)

    def wait_for_replication(self) -> None:
        def is_known(host: str) -> bool:
            return Client(host).request("GET /v1/session", self.bearer).status == 200

        until("every host knows the token", lambda: all(map(is_known, HOSTS)))

    def image_ticket(self, transfer: str) -> str:
        return str(urlparse(Client().request(f"GET {transfer}", self.bearer).json()["transfer_url"]).path)

    def console_ticket(self, host: str = N1) -> str:
        """Replaces the previous ticket of any user."""
        return str(
            Client(host).request(f"POST {API}/vms/{site().vm}/ticket", self.bearer, {}).json()["ticket"]["value"]
        )

    def set_role(self, role: str | None) -> None:
        as_admin("PUT /v1/roles", {"user": self.name, "role": role})

    def revoke_token(self) -> None:
        as_admin(f"DELETE /v1/tokens/{self.token_id}")

    def disable(self) -> None:
        as_admin(f"PATCH /v1/users/{self.name}", {"disabled": True})

    def log_out(self) -> None:
        for headers in (self.browser, self.bearer):
            Client().request("DELETE /v1/session", headers).json()
