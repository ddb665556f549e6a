"""The soak test of `host-loss --minutes`: loads the machine of a running site, and fails if the site fails over.

The verdict comes from the event log, the VMM processes and the pings of the mock watchdogs.
"""

import argparse
import http.client
import itertools
import json
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from mock_watchdog import DEFAULT_TERMS, boottime_s, call_vmm

MIB = 1 << 20
LOAD_FILE_MIB = 256
SYNC_INTERVAL_MIB = 4
# Without a limit, an hour writes terabytes to an SSD.
DEFAULT_LOAD_MIB_S = 100
COMMIT_INTERVAL_S = 1.0
REQUEST_TIMEOUT_S = 30
STOP_DELAY_S = 5
# A VMM counts its lease pauses itself, but that count is lost when it exits.
VMM_SCAN_INTERVAL_S = 5
FAILOVER_EVENTS = ("HostUnreachable", "HostFenced", "VmPermitReleased", "VmPermitGranted", "VmObservedExit")
COUNTED_EVENTS = ("HostSuspected", "LeaderChanged")


def request(host: Path, method: str, path: str, body: object = None) -> str:
    connection = http.client.HTTPConnection("hostd")
    with socket.socket(socket.AF_UNIX) as stream:
        stream.settimeout(REQUEST_TIMEOUT_S)
        stream.connect(str(host / "run/hostd.sock"))
        connection.sock = stream
        connection.request(method, path, json.dumps(body) if body else None, {"content-type": "application/json"})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise OSError(f"{method} {path} failed on {host.name} with status {response.status}: {text}")
    return text


@dataclass(frozen=True)
class LoadCounters:
    """The kernel's counters for the whole machine, which include the work of other programs."""

    time_s: float
    idle_ticks: int
    all_ticks: int
    # Empty if the kernel has no pressure stall information.
    stalled_us: dict[str, int]

    @staticmethod
    def read() -> "LoadCounters":
        ticks = [int(field) for field in Path("/proc/stat").read_text().split()[1:9]]
        try:
            lines = {name: Path("/proc/pressure", name).read_text().splitlines()[0] for name in ("cpu", "io")}
        except OSError:
            lines = {}
        stalled_us = {name: int(line.rpartition("=")[2]) for name, line in lines.items()}
        idle, iowait = ticks[3:5]
        return LoadCounters(boottime_s(), idle + iowait, sum(ticks), stalled_us)

    def busy_since(self, start: "LoadCounters") -> float:
        return 1 - (self.idle_ticks - start.idle_ticks) / max(1, self.all_ticks - start.all_ticks)

    def describe_since(self, start: "LoadCounters") -> str:
        elapsed_us = (self.time_s - start.time_s) * 1e6
        shares = [f"{name} {(us - start.stalled_us[name]) / elapsed_us:.1%}" for name, us in self.stalled_us.items()]
        return f"CPU {self.busy_since(start):.1%} busy, pressure {' '.join(shares) or 'unknown'}"


class DiskWriter(threading.Thread):
    """Appends to a file and truncates it, so that each fsync also commits the file system's journal."""

    def __init__(self, path: Path, limit_mib_s: float) -> None:
        super().__init__(name="the disk writer", daemon=True)
        self.path, self.limit_mib_s = path, limit_mib_s
        self.written_mib = 0

    def run(self) -> None:
        chunk = os.urandom(SYNC_INTERVAL_MIB * MIB)
        with self.path.open("ab") as file:
            # The space is freed however this process ends.
            self.path.unlink()
            while True:
                started_s = boottime_s()
                if self.written_mib % LOAD_FILE_MIB == 0:
                    file.truncate(0)
                file.write(chunk)
                file.flush()
                os.fsync(file.fileno())
                self.written_mib += SYNC_INTERVAL_MIB
                time.sleep(max(0, started_s + SYNC_INTERVAL_MIB / self.limit_mib_s - boottime_s()))


class CommitClient(threading.Thread):
    """Changes the description of a VM, through each host in turn."""

    def __init__(self, hosts: list[Path], vm: str) -> None:
        super().__init__(name="the commit client", daemon=True)
        self.hosts, self.vm = hosts, vm
        self.succeeded = self.failed = 0
        self.slowest_s = 0.0

    def run(self) -> None:
        for number, host in enumerate(itertools.cycle(self.hosts)):
            started_s = boottime_s()
            try:
                request(host, "PATCH", f"/v1/vms/{self.vm}/metadata", {"description": f"commit {number}"})
                self.succeeded += 1
            except (OSError, http.client.HTTPException) as error:
                self.failed += 1
                print(f"a commit through {host.name} failed: {error}", flush=True)
            elapsed_s = boottime_s() - started_s
            self.slowest_s = max(self.slowest_s, elapsed_s)
            time.sleep(max(0, COMMIT_INTERVAL_S - elapsed_s))


@dataclass(frozen=True)
class VmmIdentity:
    name: str
    host: str
    pid: int
    epoch: int


def scan_vmms(hosts: list[Path]) -> dict[VmmIdentity, int]:
    """Returns the VMMs that respond, each with the number of times that its lease has expired."""
    found = {}
    for host in hosts:
        for guest in (host / "run/vm").iterdir():
            try:
                with socket.socket(socket.AF_UNIX) as connection:
                    connection.settimeout(REQUEST_TIMEOUT_S)
                    connection.connect(str(guest / "vmm/control.sock"))
                    pid, _, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
                    name = json.loads((guest / "config.json").read_text())["name"]
                    identity = VmmIdentity(name, host.name, pid, call_vmm(connection, "hello")["epoch"])
                    found[identity] = call_vmm(connection, "metrics")["lease_expired"]
            except OSError:
                continue
    return found


def ping_gaps_s(host: Path, since_s: float) -> list[float]:
    """The last gap is still open, so a mock that has stopped counts too."""
    pings = [float(line) for line in (host / "run/watchdog/pings").read_text().split("\n")[:-1]]
    times = [since_s, *(ping for ping in pings if ping > since_s), boottime_s()]
    return [later - earlier for earlier, later in itertools.pairwise(times)]


def watchdog_timeout_s(host: Path) -> float:
    applied = host / "run/watchdog/terms-applied.json"
    terms = json.loads(applied.read_text()) if applied.exists() else DEFAULT_TERMS
    return float(terms["timeout_ms"]) / 1000


class SiteObserver:
    """Compares the site with its state at the start."""

    def __init__(self, hosts: list[Path]) -> None:
        self.hosts = hosts
        self.started_s = boottime_s()
        self.seq = self.linearizable_seq()
        self.first_term = self.term()
        self.first_vmms = scan_vmms(hosts)
        self.last_vmms = dict(self.first_vmms)
        self.log_offsets = {host: (host / "log").stat().st_size for host in hosts}
        self.events: Counter[str] = Counter()

    def linearizable_seq(self) -> int:
        """Also makes the first host apply all commits. Retries, because an election is no failure of the test."""
        deadline_s = boottime_s() + REQUEST_TIMEOUT_S
        while True:
            try:
                return int(json.loads(request(self.hosts[0], "GET", "/v1/spm?consistency=linearizable"))["applied_seq"])
            except OSError:
                if boottime_s() > deadline_s:
                    raise
                time.sleep(1)

    def term(self) -> int:
        return int(re.findall(r"\nquorate_raft_term (\d+)", request(self.hosts[0], "GET", "/metrics"))[0])

    def new_events(self) -> list[dict[str, Any]]:
        self.linearizable_seq()
        query = f"after_seq={self.seq}&follow=false&kind={','.join(FAILOVER_EVENTS + COUNTED_EVENTS)}"
        lines = request(self.hosts[0], "GET", f"/v1/events?{query}").splitlines()
        *messages, end = (json.loads(line.removeprefix("data:")) for line in lines if line.startswith("data:"))
        self.seq = end["seq"]
        return [message for message in messages if "kind" in message]

    def observe_until(self, end_s: float) -> None:
        while (remaining_s := end_s - boottime_s()) > 0:
            self.last_vmms |= scan_vmms(self.hosts)
            time.sleep(min(remaining_s, VMM_SCAN_INTERVAL_S))

    def check(self) -> list[str]:
        """Returns the signs of a failover."""
        events, vmms = self.new_events(), scan_vmms(self.hosts)
        self.events.update(event["kind"] for event in events)
        self.last_vmms |= vmms
        findings = [f"{it['at']} {it['kind']} {it['data']}" for it in events if it["kind"] in FAILOVER_EVENTS]
        findings += [f"{vmm} has exited or does not respond" for vmm in self.first_vmms if vmm not in vmms]
        findings += [f"{vmm} has started" for vmm in vmms if vmm not in self.first_vmms]
        findings += [f"the watchdog of {host.name} has expired" for host in self.hosts if self.watchdog_expiries(host)]
        return findings

    def watchdog_expiries(self, host: Path) -> int:
        timeout_s = watchdog_timeout_s(host)
        return sum(gap_s >= timeout_s for gap_s in ping_gaps_s(host, self.started_s))

    def lease_pauses(self) -> int:
        return sum(self.last_vmms.values()) - sum(self.first_vmms.values())

    def count_log_lines(self, pattern: bytes) -> int:
        logs = ((host / "log").read_bytes()[offset:] for host, offset in self.log_offsets.items())
        return sum(len(re.findall(pattern, log)) for log in logs)

    def summary(self) -> dict[str, object]:
        longest_gap_s = max(max(ping_gaps_s(host, self.started_s)) for host in self.hosts)
        return {
            "hosts suspected": self.events["HostSuspected"],
            "hosts lost": self.events["HostUnreachable"],
            "hosts fenced": self.events["HostFenced"],
            "guests restarted": f"{len(self.last_vmms) - len(self.first_vmms)} of {len(self.first_vmms)}",
            "lease pauses": self.lease_pauses(),
            "watchdog expiries": sum(map(self.watchdog_expiries, self.hosts)),
            "longest gap between pings": f"{longest_gap_s:.2f} s, timeout {watchdog_timeout_s(self.hosts[0]):g} s",
            "elections (Raft terms)": self.term() - self.first_term,
            "leader changes": self.events["LeaderChanged"],
            "leadership transfers": self.count_log_lines(rb"transferring (?:the )?leadership"),
            "stalls that hostd logged": self.count_log_lines(rb"hostd was stalled"),
        }


def stop_hostd(host: Path, seconds: float) -> None:
    pid = int((host / "pid").read_text())
    print(f"stopping hostd of {host.name} for {seconds:g} s", flush=True)
    os.kill(pid, signal.SIGSTOP)
    time.sleep(seconds)
    os.kill(pid, signal.SIGCONT)


def parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("site", type=Path)
    parser.add_argument("--guests", type=int, required=True)
    parser.add_argument("--minutes", type=int, required=True)
    parser.add_argument("--load-processes", type=int, default=len(os.sched_getaffinity(0)))
    parser.add_argument("--load-nice", type=int, default=0)
    parser.add_argument("--load-mib-s", type=float, default=DEFAULT_LOAD_MIB_S)
    parser.add_argument("--stop-hostd", type=float, default=0)
    return parser.parse_args()


def main() -> None:
    args = parse_args()
    hosts = sorted(args.site.glob("h[0-9]"))
    site = SiteObserver(hosts)
    if not site.first_vmms or len(site.first_vmms) != args.guests:
        sys.exit(f"soak: {len(site.first_vmms)} of {args.guests} VMMs respond at the start; see the hosts' logs")

    # The load ends with the PID namespace of host-loss, even if this process is killed.
    busy_loop = ["nice", "-n", str(args.load_nice), "sh", "-c", "while :; do :; done"]
    processes = [subprocess.Popen(busy_loop) for _ in range(args.load_processes)]
    writer, client = DiskWriter(args.site / "disk/load", args.load_mib_s), CommitClient(hosts, "db1")
    writer.start()
    client.start()
    print(f"{args.minutes} min with {args.load_processes} busy processes at nice {args.load_nice}", flush=True)
    loads = [LoadCounters.read()]
    if args.stop_hostd:
        threading.Timer(STOP_DELAY_S, stop_hostd, [hosts[-1], args.stop_hostd]).start()

    findings: list[str] = []
    errors: list[str] = []
    while len(loads) <= args.minutes and not findings and not errors:
        commits, written_mib = client.succeeded, writer.written_mib
        site.observe_until(loads[0].time_s + 60 * len(loads))
        loads.append(LoadCounters.read())
        findings = site.check()
        errors = [f"{thread.name} has stopped" for thread in (writer, client) if not thread.is_alive()]
        errors += [f"load process {process.pid} has exited" for process in processes if process.poll() is not None]
        errors += ["no commit succeeded for a minute"] if client.succeeded == commits else []
        print(
            f"minute {len(loads) - 1}: {loads[-1].describe_since(loads[-2])}, {writer.written_mib - written_mib} MiB; "
            f"so far {client.succeeded} commits, slowest {client.slowest_s:.2f} s, {site.lease_pauses()} lease pauses, "
            f"{site.events['LeaderChanged']} leader changes",
            flush=True,
        )
    for process in processes:
        process.kill()

    least_busy = min(later.busy_since(earlier) for earlier, later in itertools.pairwise(loads))
    summary = site.summary() | {
        "commits": f"{client.succeeded}, and {client.failed} failed",
        "slowest commit": f"{client.slowest_s:.3f} s",
        "load": loads[-1].describe_since(loads[0]),
        "least busy minute": f"CPU {least_busy:.1%} busy",
        "written with fsync": f"{writer.written_mib} MiB",
    }
    for name, value in summary.items():
        print(f"{name:<27}{value}")
    failures = [f"soak: false failover: {it}" for it in findings] + [f"soak: invalid run: {it}" for it in errors]
    if failures:
        sys.stdout.flush()
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
