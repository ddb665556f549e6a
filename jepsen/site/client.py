"""Runs the CLI and reads the API, as root or as a tenant."""

import http.client
import json
import re
import socket
import ssl
import subprocess
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from findings import Finding, Unavailable
from hosts import API_PORT, FILES, HOSTS, SITE, address

Json = dict[str, Any]
# A command or read that takes longer is indeterminate, which is not a finding.
COMMAND_TIMEOUT_S = 120
READ_TIMEOUT_S = 30
EXIT_USAGE, EXIT_NOT_FOUND, EXIT_TIMEOUT, EXIT_PANIC = 2, 3, 5, 101


@dataclass(frozen=True)
class Outcome:
    exit_code: int
    output: str = ""
    error: str = ""
    http_status: int = 0

    @property
    def is_accepted(self) -> bool:
        return self.exit_code == 0

    @property
    def is_rejected(self) -> bool:
        """A command that is neither accepted nor rejected may have had any part of its effect."""
        return 400 <= self.http_status < 500 or self.exit_code in (EXIT_USAGE, EXIT_NOT_FOUND)


SKIPPED = Outcome(EXIT_NOT_FOUND, error="the step does not apply")


class Client:
    def __init__(self, programs: Path) -> None:
        self.programs = programs
        self.host = HOSTS[0]

    def command_line(self, actor: str) -> list[str]:
        """`actor` is `root`, `root@HOST` or a tenant."""
        user, _, host = actor.partition("@")
        program = str(self.programs / "quorate")
        if user == "root":
            return [program, f"--socket={SITE}/{host or self.host}/run/hostd.sock"]
        server = f"https://{address(self.host)}:{API_PORT}"
        return [program, f"--server={server}", f"--ca={SITE}/ca.pem", f"--token-file={SITE}/{user}.token"]

    def run(self, actor: str, words: Sequence[str], output: str = "json") -> Outcome:
        command = [*self.command_line(actor), "-o", output, *words]
        try:
            done = subprocess.run(
                command, input="", capture_output=True, text=True, cwd=FILES, timeout=COMMAND_TIMEOUT_S, check=False
            )
        except subprocess.TimeoutExpired:
            return Outcome(EXIT_TIMEOUT, error="the command timed out")
        failure: Json = {}
        if done.returncode and (start := re.search(r'^\{\s*"error"', done.stderr, re.MULTILINE)):
            failure = json.JSONDecoder().raw_decode(done.stderr, start.start())[0]
        status = failure.get("problem", {}).get("status", 0)
        return Outcome(done.returncode, done.stdout, failure.get("error", done.stderr.strip()), status)

    def request(self, path: str, actor: str = "root") -> tuple[int, bytes]:
        user, _, host = actor.partition("@")
        headers = {}
        try:
            with closing(http.client.HTTPConnection(address(self.host), API_PORT, READ_TIMEOUT_S)) as connection:
                if user == "root":
                    connection.sock = socket.socket(socket.AF_UNIX)
                    connection.sock.settimeout(READ_TIMEOUT_S)
                    connection.sock.connect(f"{SITE}/{host or self.host}/run/hostd.sock")
                else:
                    headers["Authorization"] = f"Bearer {(SITE / f'{user}.token').read_text().strip()}"
                    connection.connect()
                    context = ssl.create_default_context(cafile=SITE / "ca.pem")
                    connection.sock = context.wrap_socket(connection.sock, server_hostname=connection.host)
                connection.request("GET", path, headers=headers)
                response = connection.getresponse()
                is_stream = "event-stream" in response.getheader("Content-Type", "")
                body = b"" if is_stream else response.read()
        except (OSError, http.client.HTTPException) as error:
            raise Unavailable(f"GET {path}: {error}") from error
        if response.status == 500:
            raise Finding("api/500", f"GET {path} as {actor}: {body!r}")
        return response.status, body

    def get(self, path: str, actor: str = "root") -> Json:
        status, body = self.request(f"/v1/{path}", actor)
        if status != 200:
            raise Unavailable(f"GET /v1/{path} as {actor}: {body!r}")
        return json.loads(body)
