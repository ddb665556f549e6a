"""Deadlines and quotas: no client keeps a listener from serving the others, the hosts or the local socket."""

import socket
from collections.abc import Callable

from clients import (
    API,
    Case,
    Client,
    Response,
    User,
    as_admin,
    is_closed,
    new_upload,
    numbers,
    open_sockets,
    read_response,
    shared_transfer,
)
from harness import (
    LIMITS,
    N1,
    N2,
    N3,
    OVIRT_PORT,
    QUOTAS,
    V1_PORT,
    VNC_PORT,
    site,
    until,
)
from streams import Stream, run_streams

# More than a listener of release 0.3 accepts.
FLOOD_CONNECTIONS = {V1_PORT: 2100, OVIRT_PORT: 2100, VNC_PORT: 140}
# The longest deadline on n3 is 24 s, for headers on the oVirt port. By default, it is 120 s.
DEADLINES_TIMEOUT_S = 50
UNFINISHED = {"Content-Length": "1000"}


def count_open(connections: list[socket.socket]) -> int:
    return sum(not is_closed(connection) for connection in connections)


def admitted(request: Callable[[], Response]) -> Response:
    """Retries a 503, because a host frees a slot shortly after its client disconnects."""
    response = until("a slot is free", lambda: it if (it := request()).status != 503 else it.connection.close())
    assert response.status < 300, response.text
    return response


class Limits(Case):
    def assert_busy(self, response: Response, setting: str) -> None:
        self.assertEqual(response.status, 503, f"limits.{setting} was exceeded")
        self.assertRegex(response.text, rf"limits\.{setting}\b")
        response.connection.close()

    def assert_serves_hosts_and_root(self, user: User) -> None:
        """n2 opens a new connection to n1 for each tunnel."""
        self.assertEqual(Client(N2).tunnel(user.bearer).status, 101)
        site().cli(f"vm set web --description {user.name}")

    def test_unfinished_requests_are_closed_and_streams_are_not(self) -> None:
        client, user = Client(N3), User()
        user.wait_for_replication()
        streams = {
            "upload": Stream(client.upload(new_upload(), user.bearer)),
            "download": Stream(client.request("GET /v1/disks/source/content", user.bearer)),
            "events": Stream(client.request("GET /v1/events", user.bearer)),
            "tunnel": Stream(client.tunnel(user.bearer)),
            "VNC": Stream(client.vnc(user.console_ticket(N3))),
        }
        bodies = {
            "anonymous body": client.send("POST /v1/session/oidc/start", UNFINISHED, "{"),
            "authenticated body": client.send("POST /v1/vms", user.bearer | UNFINISHED, "{"),
            "oVirt body": client.send(f"POST {API}/vms", user.bearer | UNFINISHED, "{"),
        }
        unfinished = bodies | {f"handshake on {port}": client.tcp(port) for port in (V1_PORT, OVIRT_PORT, VNC_PORT)}
        unfinished["SSO body"] = client.send("POST /ovirt-engine/sso/oauth/token", UNFINISHED, "g")
        for port in (V1_PORT, OVIRT_PORT):
            unfinished[f"no request on {port}"] = client.tls(port)
            unfinished[f"headers on {port}"] = connection = client.tls(port)
            connection.sendall(b"GET / HTTP/1.1\r\nHost: ")
        run_streams(streams.values(), lambda: all(map(is_closed, unfinished.values())), DEADLINES_TIMEOUT_S)
        self.assertFalse([name for name, it in unfinished.items() if not is_closed(it)], "still open")
        self.assertFalse([name for name, it in streams.items() if it.ended_at], "ended by a deadline")
        self.assertEqual({name: read_response(it).status for name, it in bodies.items()}, dict.fromkeys(bodies, 408))

    def test_one_anonymous_address_cannot_fill_a_listener(self) -> None:
        user, quota = User(), QUOTAS["anonymous_connections_per_address"]
        probes: dict[int, Callable[[], bool]] = {
            V1_PORT: lambda: Client().request("GET /healthz", {}).status == 200,
            OVIRT_PORT: lambda: Client().request(f"GET {API}", user.bearer).status == 200,
            VNC_PORT: lambda: Client().vnc(user.console_ticket()).status == 0,
        }

        def flood(port: int) -> None:
            older, client = Client().tcp(port), Client()
            held = [client.tcp(port) for _ in range(FLOOD_CONNECTIONS[port])]
            try:
                self.assertTrue(probes[port]())
            except OSError as error:
                self.fail(f"another address was not served: {error}")
            until("the address holds no more than its quota", lambda: count_open(held) <= quota)
            self.assertEqual((count_open(held), is_closed(older)), (quota, False))

        for port in reversed(probes):
            with self.subTest(port=port), open_sockets:
                flood(port)

    def test_many_anonymous_addresses_displace_no_user_or_host(self) -> None:
        user, quota = User(), QUOTAS["anonymous_connections"]
        user.wait_for_replication()
        tunnel = Stream(Client().tunnel(user.bearer))
        held = [Client().send("POST /v1/session/oidc/start", UNFINISHED, "{") for _ in range(quota + 16)]
        until("anonymous clients hold no more than their quota", lambda: count_open(held) <= quota)
        self.assertFalse(tunnel.has_ended())
        as_admin("GET /v1/vms")
        self.assert_serves_hosts_and_root(user)

    def test_hosts_and_root_are_served_when_users_hold_all_connections(self) -> None:
        user, client, per_address = User(), Client(), QUOTAS["connections_per_address"]
        image = user.image_ticket(shared_transfer("download"))
        user.wait_for_replication()
        open_sockets.close()
        for _ in range(per_address):
            admitted(lambda: client.request("GET /v1/session", user.bearer))
        for path in ("/v1/session", API, image):
            self.assert_busy(client.request(f"GET {path}", user.bearer), "connections_per_address")
        for _ in range(LIMITS[N1]["connections"] - per_address):
            admitted(lambda: Client().request("GET /v1/session", user.bearer))
        self.assert_busy(Client().request("GET /v1/session", user.bearer), "connections")
        self.assert_serves_hosts_and_root(user)
        open_sockets.close()
        admitted(lambda: client.request("GET /v1/session", user.bearer))

    def test_tunnels_are_limited_for_each_caller_and_host(self) -> None:
        per_caller = QUOTAS["streams_per_caller"]
        first, *others, last = [User() for _ in range(LIMITS[N1]["streams"] // per_caller + 1)]
        last.wait_for_replication()

        def fill_quota(user: User) -> list[Response]:
            return [admitted(lambda: Client().tunnel(user.bearer)) for _ in range(per_caller)]

        tunnels = fill_quota(first)
        for credentials in (first.bearer, first.browser):
            self.assert_busy(Client().tunnel(credentials), "streams_per_caller")
        for user in others:
            fill_quota(user)
        self.assert_busy(Client().tunnel(last.bearer), "streams")

        Client().request(f"PATCH /v1/users/{last.name}", first.bearer, {"full_name": "Written at the limit"}).json()
        self.assert_serves_hosts_and_root(last)
        self.assertEqual(count_open([tunnel.connection for tunnel in tunnels]), per_caller)
        tunnels[0].connection.close()
        admitted(lambda: Client().tunnel(first.bearer))

    def test_writes_have_a_rate_limit_except_for_site_admins(self) -> None:
        operator = User()
        operator.set_role("operator")
        admin = User()
        admin.wait_for_replication()

        def write_until_rejected(user: User) -> Response:
            for _ in range(100):
                response = Client(N3).request("POST /v1/vms/web/stop", user.bearer, {"dry_run": True})
                response.connection.close()
                if response.status != 200:
                    break
            return response

        self.assert_busy(write_until_rejected(operator), "writes_per_second")
        self.assertEqual(Client(N3).request("GET /v1/vms", operator.bearer).status, 200)
        self.assertEqual(write_until_rejected(admin).status, 200)

    def test_large_writes_are_limited_by_the_bytes_that_they_log(self) -> None:
        tenant = User()
        tenant.set_role("viewer")
        site().cli("vm create large --firmware bios --memory 64MiB --vcpus 1 --cpu host --size 1MiB --storage data")
        site().cli(f"role grant admin --user {tenant.name} --vm large")
        # A host that knows a later user also knows the role.
        User().wait_for_replication()

        def is_limited_by_bytes() -> bool:
            values = {f"test/key{key}": str(next(numbers)).ljust(1000, "x") for key in range(15)}
            response = Client(N3).request("PATCH /v1/vms/large/annotations", tenant.bearer, {"values": values})
            response.connection.close()
            self.assertIn(response.status, (200, 503), response.text)
            return "KiB of events" in response.text

        self.assertFalse(is_limited_by_bytes())
        until("the logged bytes reach their limit", is_limited_by_bytes)
