"""Injects one host fault at a time while the steps continue, and removes and rejoins hosts."""

import shutil
import signal
import time
from concurrent.futures import Future, ThreadPoolExecutor

from client import Client
from findings import Finding, wait_until_clear
from hosts import HOSTS, SITE, Hosts, execute

FAULTS = ("kill", "restart", "freeze", "partition", "power-cut")


class FaultInjector:
    def __init__(self, hosts: Hosts, client: Client) -> None:
        self.hosts, self.client = hosts, client
        self.executor = hosts.cleanup.enter_context(ThreadPoolExecutor(1))
        self.fault: Future[None] | None = None

    def avoid(self, host: str) -> None:
        self.heal()
        self.client.host = HOSTS[HOSTS.index(host) - 1]
        # The CLI must not read an older state from the next host.
        self.wait_for_agreement()

    def start(self, kind: str, host: str, delay_s: float, duration_s: float) -> None:
        self.avoid(host)
        self.fault = self.executor.submit(self.inject, kind, host, delay_s, duration_s)

    def inject(self, kind: str, host: str, delay_s: float, duration_s: float) -> None:
        time.sleep(delay_s)
        match kind:
            case "kill" | "restart":
                self.hosts.stop(host, signal.SIGKILL if kind == "kill" else signal.SIGTERM)
                time.sleep(duration_s)
                self.hosts.start(host)
            case "freeze":
                self.hosts.processes[host].send_signal(signal.SIGSTOP)
                time.sleep(duration_s)
                self.hosts.processes[host].send_signal(signal.SIGCONT)
            case "partition":
                execute("ip", "link", "set", host, "nomaster")
                time.sleep(duration_s)
                execute("ip", "link", "set", host, "master", "lan")
            case "power-cut":
                self.hosts.power_off(host)
                time.sleep(duration_s)
                self.hosts.boot(host)
            case _:
                raise ValueError(f"the fault {kind} is unknown; use one of {', '.join(FAULTS)}")

    def heal(self) -> None:
        if self.fault:
            self.fault.result()
            self.fault = None
            self.wait_for_agreement()

    def wait_for_agreement(self) -> None:
        wait_until_clear("hosts/recovery", self.disagreement)

    def disagreement(self) -> object:
        digests = [it.get("digest") for it in self.client.get("state/digest")["hosts"]]
        if not all(digests) or len({it["seq"] for it in digests}) > 1:
            return f"the hosts are at {digests}"
        if len({(it["digest"], it["head_hash"]) for it in digests}) > 1:
            raise Finding("hosts/digest", str(digests))
        return [
            f"{it['name']} is {it['status']}"
            for it in self.client.get("hosts?consistency=linearizable")["items"]
            if it["status"] in ("NonResponsive", "Connecting", "Down")
            or it["boot"] not in [(SITE / host / "boot").read_text().strip() for host in HOSTS]
        ]

    def join(self, host: str) -> None:
        def attempt() -> object:
            if self.client.get("status", f"root@{host}").get("member"):
                return None
            token = self.client.run("root", ["token", "create"], "table").output.strip()
            return self.client.run(f"root@{host}", ["join", token, "--no-wait"]).error or "the host has not joined"

        wait_until_clear("hosts/join", attempt)
        self.wait_for_agreement()

    def reinstall(self, host: str) -> None:
        self.hosts.power_off(host)
        shutil.rmtree(SITE / host / "data")
        self.hosts.boot(host)
        self.join(host)

    def wait_for_voters(self) -> None:
        def missing() -> object:
            voters = self.client.get("status")["member"]["voters"]
            return len(voters) < len(HOSTS) and f"the voters are {voters}"

        wait_until_clear("hosts/voters", missing)
