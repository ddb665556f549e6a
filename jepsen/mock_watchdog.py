"""Replaces quorate-watchdog for a test host, which must not arm the machine's device: mock_watchdog.py RUN_DIR

The mock follows the rules of hostd/watchdog: it acknowledges the failover terms, polls each guest that has a lease, and
pings once a second unless a guest has overrun its lease. A ping appends the time to RUN_DIR/watchdog/pings, so a gap
longer than the timeout shows that a device would have reset the host. The mock itself resets nothing.
"""

import contextlib
import fcntl
import json
import os
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

DEFAULT_TERMS = {"lease_ms": 12_500, "drain_ms": 5_000, "timeout_ms": 10_000}
PING_INTERVAL_S = 1.0
POLL_INTERVAL_S = 0.5
# As in quorate-watchdog.service.
NICE = -20


def boottime_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def call_vmm(connection: socket.socket, method: str) -> Any:
    """Returns the result of one request on a VMM's control socket, and skips the notices before it."""
    connection.sendall(json.dumps({"id": 1, "method": method}).encode() + b"\n")
    with connection.makefile("rb") as lines:
        for line in lines:
            # The previous call may have read the first part of a notice.
            with contextlib.suppress(ValueError):
                if "id" in (message := json.loads(line)):
                    return message.get("result")
    raise ConnectionError("the VMM closed its control socket")


class GuestMonitor(threading.Thread):
    """Tracks the lease of one guest, and ends when its VMM has exited."""

    def __init__(self, directory: Path, terms: dict[str, Any]) -> None:
        super().__init__(daemon=True)
        self.directory, self.terms = directory, terms
        self.deadline_s = boottime_s() + terms["lease_ms"] / 1000
        self.is_quiesced = False

    def is_overdue(self) -> bool:
        return not self.is_quiesced and boottime_s() >= self.deadline_s + self.terms["drain_ms"] / 1000

    def run(self) -> None:
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self.directory / "vmm/control.sock"))
            while True:
                if status := call_vmm(connection, "status"):
                    self.deadline_s = (status["deadline_ns"] or 0) / 1e9 or self.deadline_s
                    self.is_quiesced = status["quiesced"]
                lead_s = (DEFAULT_TERMS["drain_ms"] - self.terms["drain_ms"]) / 1000
                time.sleep(max(POLL_INTERVAL_S, self.deadline_s - lead_s - boottime_s()))


def has_lease(guest: Path) -> bool:
    try:
        return bool(json.loads((guest / "config.json").read_text())["release"] == "lease")
    except (OSError, ValueError):
        return False


def acknowledge_terms(directory: Path) -> dict[str, Any]:
    try:
        terms: dict[str, Any] = json.loads((directory / "terms.json").read_text())
    except FileNotFoundError:
        return DEFAULT_TERMS
    (directory / "applied.new").write_text(json.dumps({"terms": terms, "timeout_ms": terms["timeout_ms"]}))
    (directory / "applied.new").rename(directory / "terms-applied.json")
    return terms


def report_armed(path: Path) -> None:
    status = {"armed": {"device": "/dev/none", "timeout_ms": DEFAULT_TERMS["timeout_ms"]}}
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    # hostd takes a closed connection for a stopped watchdog.
    connections = []
    while True:
        connections.append(listener.accept()[0])
        connections[-1].sendall(json.dumps(status).encode() + b"\n")


def main(run_dir: Path) -> None:
    # A container may not raise priorities, which only makes a late ping more likely.
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
    directory = run_dir / "watchdog"
    directory.mkdir()
    terms: dict[str, Any] = dict(DEFAULT_TERMS)
    monitors: dict[Path, GuestMonitor] = {}
    with (directory / "terms.lock").open("w") as lock, (directory / "pings").open("w") as pings:
        fcntl.flock(lock, fcntl.LOCK_EX)
        threading.Thread(target=report_armed, args=[run_dir / "watchdog.sock"], daemon=True).start()
        while True:
            terms.update(acknowledge_terms(directory))
            monitors = {guest: monitor for guest, monitor in monitors.items() if monitor.is_alive()}
            for guest in (run_dir / "vm").iterdir():
                if guest not in monitors and has_lease(guest):
                    monitors[guest] = GuestMonitor(guest, terms)
                    monitors[guest].start()
            if not any(monitor.is_overdue() for monitor in monitors.values()):
                print(f"{boottime_s():.3f}", file=pings, flush=True)
            time.sleep(PING_INTERVAL_S)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
