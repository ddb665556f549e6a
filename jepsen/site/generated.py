"""Submits the commands of the generators in jepsen/model, through the test socket of a debug hostd."""

import json
import socket
import subprocess
from contextlib import suppress

from client import COMMAND_TIMEOUT_S
from findings import Finding, Unavailable
from hosts import SITE, execute
from session import Session

LOG = SITE / "batches"
RECORD_HEADER_BYTES = 12


def kinds(session: Session) -> list[str]:
    """Returns nothing for a release build, or for programs without the generators."""
    program = session.client.programs / "jepsen-model"
    is_supported = program.exists() and (SITE / session.client.host / "commands.sock").exists()
    return execute(program, "kinds", "--real").split() if is_supported else []


def download_log(session: Session) -> None:
    log, position, seq = LOG.read_bytes() if LOG.exists() else b"", 0, 0
    while True:
        while position < len(log):
            position += RECORD_HEADER_BYTES + int.from_bytes(log[position + 4 : position + 8], "little")
            seq += 1
        status, batches = session.client.request(f"/v1/log?after={seq}")
        if status != 200 or not log + batches:
            raise Unavailable(f"GET /v1/log: {batches!r}")
        if not batches:
            break
        log += batches
    LOG.write_bytes(log)


def run_model(session: Session, *arguments: str) -> str:
    download_log(session)
    command = [str(session.client.programs / "jepsen-model"), *arguments, "--log", str(LOG)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        session.report([Finding(f"model/{arguments[0]}", done.stderr.strip())])
    return done.stdout


def check(session: Session) -> None:
    with suppress(Unavailable):
        if kinds(session):
            run_model(session, "check")


def submit(session: Session, kind: str, seed: str) -> bool:
    """Does not wait for the command's effect, so jobs overlap. Returns whether it was accepted."""
    session.is_modeled = False
    with suppress(Unavailable, OSError), socket.socket(socket.AF_UNIX) as connection:
        if not (line := run_model(session, "next", "--only", kind, "--seed", seed)):
            return False
        command = json.loads(line)
        connection.settimeout(COMMAND_TIMEOUT_S)
        # Root acts only through its own host.
        host = session.view.find("hosts", command["actor"].get("Root")).get("name", session.client.host)
        connection.connect(f"{SITE}/{host}/commands.sock")
        connection.sendall(bytes.fromhex(command.pop("request")))
        connection.shutdown(socket.SHUT_WR)
        problem = json.loads(connection.makefile().read() or '{"status": 0}')
        print(f"    {json.dumps(command)} -> {problem or 'ok'}", file=session.trace)
        if problem and problem["status"] == 500:
            session.report([Finding("api/500", f"{kind}: {problem['detail']}")])
        return problem is None
    return False
