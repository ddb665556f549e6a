"""Every kind of revocation ends every kind of open stream, and leaves the streams of other users open."""

import subprocess
import time
from collections.abc import Callable

from clients import (
    WEBSOCKET,
    Case,
    Client,
    User,
    new_transfer,
    new_upload,
    shared_transfer,
)
from harness import N1, N2, V1_PORT, print_table, site, until
from streams import Stream, run_streams

# Streams end within 5 s. The rest is for a loaded machine, and the table has the measured times.
END_TIMEOUT_S = 20
DOWNLOAD = "GET /v1/disks/source/content"
# CURLE_PARTIAL_FILE and CURLE_HTTP2_STREAM. A reset of the connection has another exit status.
CURL_STREAM_ENDED = (18, 92)
UNAFFECTED = "another user"
REVOCATIONS: dict[str, Callable[[User], None]] = {
    "revoked token": User.revoke_token,
    "disabled user": User.disable,
    "logout": User.log_out,
    "lost role": lambda user: user.set_role(None),
}


def open_streams(user: User) -> dict[str, Stream]:
    user.wait_for_replication()
    return {
        "download": Stream(Client().request(DOWNLOAD, user.bearer)),
        "download, never read": Stream(Client().request(DOWNLOAD, user.bearer), is_read=False),
        "download, portal": Stream(Client().request(DOWNLOAD, user.browser)),
        "download, through n2": Stream(Client(N2).request(DOWNLOAD, user.bearer)),
        "download, imageio": Stream(Client().request(f"GET {user.image_ticket(shared_transfer('download'))}", {})),
        "upload": Stream(Client().upload(new_upload(), user.bearer)),
        "upload, through n2": Stream(Client(N2).upload(new_upload(), user.bearer)),
        "upload, imageio": Stream(Client().upload(user.image_ticket(new_transfer("upload")), {})),
        "events": Stream(Client().request("GET /v1/events", user.bearer)),
        "console, portal": Stream(Client().request("GET /v1/vms/web/console", user.browser | WEBSOCKET)),
        "console, VNC": Stream(Client().vnc(user.console_ticket())),
        "tunnel": Stream(Client().tunnel(user.bearer)),
        "tunnel, through n2": Stream(Client(N2).tunnel(user.bearer)),
    }


class Revocation(Case):
    def test_a_revocation_ends_every_open_stream(self) -> None:
        users = {cause: User(has_password=cause == "logout") for cause in [*REVOCATIONS, UNAFFECTED]}
        streams = {(kind, cause): it for cause, user in users.items() for kind, it in open_streams(user).items()}
        self.assertEqual([key for key, it in streams.items() if it.has_ended()], [], "ended before the revocation")

        revoked_at = {UNAFFECTED: time.monotonic()}
        for cause, revoke in REVOCATIONS.items():
            revoke(users[cause])
            revoked_at[cause] = time.monotonic()

        def unexpected() -> list[str]:
            return [": ".join(key) for key, it in streams.items() if bool(it.ended_at) == (key[1] == UNAFFECTED)]

        def duration(kind: str, cause: str) -> str:
            ended_at = streams[kind, cause].ended_at
            return f"{ended_at - revoked_at[cause]:.1f} s" if ended_at else "open"

        run_streams(streams.values(), lambda: not unexpected(), END_TIMEOUT_S)
        kinds = [kind for kind, cause in streams if cause == UNAFFECTED]
        print_table([["stream", *users], *([kind, *(duration(kind, cause) for cause in users)] for kind in kinds)])
        self.assertFalse(unexpected(), "exactly the streams of the other user must stay open")

    def test_canceling_an_image_transfer_ends_only_its_download(self) -> None:
        user, transfers = User(), [new_transfer("download"), shared_transfer("download")]
        canceled, other = (Stream(Client().request(f"GET {user.image_ticket(it)}", {})) for it in transfers)
        Client(N2).request(f"POST {transfers[0]}/cancel", user.bearer, {}).json()
        run_streams([canceled, other], lambda: bool(canceled.ended_at), END_TIMEOUT_S)
        self.assertEqual((bool(canceled.ended_at), bool(other.ended_at)), (True, False))

    def test_a_revocation_ends_an_http2_download(self) -> None:
        user = User()
        command = ["curl", "--http2", "--silent", "--include", "--noproxy", "*", "--max-time", "120"]
        command += ["--cacert", str(site().dir / "n1/data/identity/ca.pem"), "--oauth2-bearer", user.token]
        command += [f"https://{N1}:{V1_PORT}/v1/disks/source/content"]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as curl:
            assert curl.stdout
            read = curl.stdout.read
            self.assertEqual(read(1 << 20)[:10], b"HTTP/2 200")
            user.revoke_token()
            # Too slow to reach the end of the disk, and fast enough for curl to reply to pings.
            until("the download ends", lambda: not read(256 << 10))
            self.assertIn(curl.wait(), CURL_STREAM_ENDED)
