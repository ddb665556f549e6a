"""One table of denied, revoked and rate-limited requests: each listener gives the same outcome and the same events."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from clients import (
    API,
    WEBSOCKET,
    Case,
    Client,
    Response,
    User,
    bearer,
    browser,
    open_sockets,
    shared_transfer,
)
from harness import N2, QUOTAS, print_table, site, until

LISTENERS = ["/v1 bearer", "portal cookie", "oVirt API", "imageio", "VNC"]
SIGN_IN_FAILURES_MAX = 10
ANONYMOUS, NAMED, SIGN_IN = "RequestFailed(anonymous)", "RequestFailed(user)", "SignInFailed"


class Caller(User):
    """A user who obtained every kind of ticket while still an admin."""

    def __init__(self, has_password: bool) -> None:
        super().__init__(has_password)
        self.upload = self.image_ticket(shared_transfer("upload"))
        self.download = self.image_ticket(shared_transfer("download"))
        self.vnc_password = self.console_ticket()

    def mistype(self) -> None:
        def changed(secret: str) -> str:
            return secret[:-5] + ("b" if secret[-5] == "a" else "a") + secret[-4:]

        self.password = self.password and changed(self.password)
        self.token, self.cookie, self.vnc_password = map(changed, (self.token, self.cookie, self.vnc_password))
        self.upload, self.download = changed(self.upload), changed(self.download)

    def demote(self) -> None:
        self.set_role("viewer")

    def fill_stream_quota(self) -> None:
        for _ in range(QUOTAS["streams_per_caller"]):
            assert Client().request("GET /v1/events", self.bearer).status == 200


def sso(client: Client, user: str, password: str | None) -> Response:
    form = f"grant_type=password&username={user}@internal&password={password}"
    headers = {"Content-Type": "application/x-www-form-urlencoded"}
    return client.request("POST /ovirt-engine/sso/oauth/token", headers, form)


def websocket_console(client: Client, caller: Caller) -> Response:
    """A browser cannot read the status of a failed upgrade, so the host may send it in a close frame, plus 4000."""
    response = client.request("GET /v1/vms/web/screen", caller.browser | WEBSOCKET)
    if response.status == 101 and (frame := response.connection.recv(4))[0] == 0x88:
        response.status = int.from_bytes(frame[2:]) - 4000
    return response


# A listener is absent if its protocol has no such request.
REQUESTS: dict[str, dict[str, Callable[[Client, Caller], Response]]] = {
    "write": {
        "/v1 bearer": lambda client, it: client.request("POST /v1/vms/web/reset", it.bearer, {}),
        "portal cookie": lambda client, it: client.request("POST /v1/vms/web/reset", it.browser, {}),
        "oVirt API": lambda client, it: client.request(f"POST {API}/vms/{site().vm}/reset", it.bearer, {}),
        "imageio": lambda client, it: client.request(f"PUT {it.upload}", {}, "data"),
    },
    "stream": {
        "/v1 bearer": lambda client, it: client.request("GET /v1/disks/source/content", it.bearer),
        "portal cookie": websocket_console,
        "imageio": lambda client, it: client.request(f"GET {it.download}", {}),
        "VNC": lambda client, it: client.vnc(it.vnc_password),
        # Last, because a new ticket replaces the one for VNC.
        "oVirt API": lambda client, it: client.request(f"POST {API}/vms/{site().vm}/ticket", it.bearer, {}),
    },
    "password sign-in": {
        "/v1 bearer": lambda client, it: client.request("POST /v1/session/login", {}, it.sign_in_body),
        "portal cookie": lambda client, it: client.request("POST /v1/session/password", browser(), it.sign_in_body),
        "oVirt API": lambda client, it: sso(client, it.name, it.password),
    },
    "token sign-in": {
        "/v1 bearer": lambda client, it: client.request("POST /v1/session", {}, {"secret": it.token}),
        "portal cookie": lambda client, it: client.request("POST /v1/session", browser(), {"secret": it.token}),
        "oVirt API": lambda client, it: sso(client, it.name, it.token),
        "VNC": lambda client, it: client.vnc(it.vnc_password),
    },
}


@dataclass
class Row:
    request: str
    condition: str
    prepare: Callable[[Caller], None] | None
    outcome: str
    event: str = ""
    without: str = ""


TABLE = [
    Row("write", "valid", None, "allowed"),
    Row("write", "wrong secret", Caller.mistype, "denied", ANONYMOUS),
    Row("write", "revoked token", Caller.revoke_token, "denied", ANONYMOUS),
    Row("write", "disabled user", Caller.disable, "denied", ANONYMOUS),
    Row("write", "lost role", Caller.demote, "denied", NAMED),
    Row("stream", "valid", None, "allowed"),
    # The VNC handshake is a sign-in, so its invalid credentials are in those rows.
    Row("stream", "wrong secret", Caller.mistype, "denied", ANONYMOUS, without="VNC"),
    Row("stream", "revoked token", Caller.revoke_token, "denied", ANONYMOUS, without="VNC"),
    Row("stream", "lost role", Caller.demote, "denied", NAMED),
    # A console ticket takes no stream until it is used.
    Row("stream", "full quota", Caller.fill_stream_quota, "busy", without="oVirt API"),
    Row("password sign-in", "wrong secret", Caller.mistype, "denied", SIGN_IN),
    Row("token sign-in", "valid", None, "allowed"),
    Row("token sign-in", "wrong secret", Caller.mistype, "denied", SIGN_IN),
    Row("token sign-in", "revoked token", Caller.revoke_token, "denied", SIGN_IN),
    Row("token sign-in", "blocked address", None, "limited", SIGN_IN),
]


def outcome(response: Response) -> str:
    status, text = response.status, response.text
    # VNC has one status for all failures.
    if status == 1:
        return "busy" if "limits." in text else "limited" if "too many" in text else "denied"
    # OAuth requires 400 (RFC 6749, 5.2).
    if status in (401, 403) or (status == 400 and "access_denied" in text):
        return "denied"
    return "allowed" if status < 300 else {429: "limited", 503: "busy"}.get(status, text)


def failure_events() -> list[Any]:
    """A host writes its audit records in order, so all earlier ones are in the log once a last failure is."""
    last = Client()
    assert last.request("POST /v1/vms/missing/start", bearer(site().token), {}).status == 404

    def complete() -> list[Any] | None:
        lines = site().cli("-o json events --from oldest --kind RequestFailed,SignInFailed").splitlines()
        events = [json.loads(line) for line in lines]
        return events if any(event["data"].get("address") == last.address for event in events) else None

    return until("the audit records are written", complete)


def describe(event: Any, caller: Caller) -> str:
    if event["kind"] == SIGN_IN:
        return SIGN_IN
    is_named = event["data"].get("user") == f"{caller.name}@local"
    return NAMED if is_named else f"RequestFailed({event['data']['caller']})"


def send_row(row: Row) -> tuple[Caller, dict[str, tuple[Client, Response]]]:
    caller, cells = Caller(has_password=row.request == "password sign-in"), {}
    if row.prepare:
        row.prepare(caller)
    for listener, send in REQUESTS[row.request].items():
        if listener == row.without:
            continue
        client = Client()
        for _ in range(earlier_failures(row)):
            assert client.request("POST /v1/session", {}, {"secret": "wrong"}).status == 401
        cells[listener] = client, send(client, caller)
    open_sockets.close()
    return caller, cells


def earlier_failures(row: Row) -> int:
    """A host records 60 failed sign-ins a minute, which leaves room for only one row of blocked addresses."""
    return SIGN_IN_FAILURES_MAX if row.condition == "blocked address" else 0


class Listeners(Case):
    def test_every_listener_gives_the_same_outcome_and_events(self) -> None:
        results, events = [send_row(row) for row in TABLE], failure_events()
        printed, differences = [["request", "condition", *LISTENERS]], []
        for row, (caller, cells) in zip(TABLE, results, strict=True):
            texts, expected = dict.fromkeys(LISTENERS, "-"), f"{row.outcome} {row.event}".strip()
            for listener, (client, response) in cells.items():
                own = [describe(event, caller) for event in events if event["data"].get("address") == client.address]
                observed = " ".join([outcome(response), *own[earlier_failures(row) :]])
                texts[listener] = f"{response.status} {observed}"
                if observed != expected:
                    cell = f"{row.request}, {row.condition}, {listener}"
                    differences.append(f"{cell}: expected `{expected}`, got `{observed}` {response.text[:120]!r}")
            printed.append([row.request, row.condition, *texts.values()])
            tickets = [path.removeprefix("/images/") for path in (caller.upload, caller.download)]
            for secret in (caller.token, caller.vnc_password, *tickets):
                self.assertNotIn(secret, json.dumps(events))
        print_table(printed)
        if differences:
            self.fail("\n".join(["the listeners differ:", *differences]))

    def test_failures_on_all_ports_count_toward_one_sign_in_limit(self) -> None:
        # On n2, because the table needs most of n1's audit records.
        client, user = Client(N2), User()
        user.revoke_token()
        self.assertEqual(outcome(client.vnc("12345678")), "denied")
        for _ in range(SIGN_IN_FAILURES_MAX - 1):
            self.assertEqual(outcome(sso(client, user.name, user.token)), "denied")
        statuses = [it.request("POST /v1/session", {}, {"secret": site().token}).status for it in (client, Client(N2))]
        self.assertEqual(statuses, [429, 200])

    def test_an_ovirt_write_with_an_invalid_header_is_audited(self) -> None:
        client = Client()
        for header in ({"Correlation-Id": "two words"}, {"Host": "two words"}):
            self.assertEqual(client.request(f"POST {API}/vms", bearer(site().token) | header, {}).status, 400)
        kinds = [event["kind"] for event in failure_events() if event["data"].get("address") == client.address]
        self.assertEqual(kinds, ["RequestFailed"] * 2)
