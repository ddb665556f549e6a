"""One site with its model. Every command goes through `Session.command`, which runs all checks on its result."""

import os
import shlex
import shutil
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TextIO

import guest
import invariants
import tenants
from client import EXIT_PANIC, SKIPPED, Client, Outcome
from disks import DiskModel
from faults import FaultInjector
from findings import Finding, Timeout, Unavailable, wait_until_clear
from hosts import DOMAINS, ENCRYPTION_VARIABLE, HOSTS, SITE, Hosts
from view import View, current_seq, read_view


@dataclass
class Statistics:
    attempted: Counter[str] = field(default_factory=Counter)
    accepted: Counter[str] = field(default_factory=Counter)
    checks: Counter[str] = field(default_factory=Counter)
    disk_comparisons: int = 0

    def count(self, kind: str, is_accepted: bool) -> None:
        self.attempted[kind] += 1
        self.accepted[kind] += is_accepted


class Session:
    view: View

    def __init__(self, hosts: Hosts, client: Client, statistics: Statistics, trace: TextIO) -> None:
        self.hosts, self.client, self.statistics, self.trace = hosts, client, statistics, trace
        self.faults, self.model = FaultInjector(hosts, client), DiskModel()
        self.findings: dict[str, Finding] = {}
        self.lost_disks: set[str] = set()
        self.vm_ids: set[str] = set()
        self.tenancy = ""
        self.routes: list[str] = []
        # Generated commands change names, roles and disks in ways that the model does not follow.
        self.is_modeled = True

    def report(self, findings: Iterable[Finding]) -> None:
        for finding in findings:
            self.findings.setdefault(finding.check, finding)

    def require(self, line: str, actor: str = "root") -> str:
        """Repeats a command of the setup until it has had its effect."""
        may_have_succeeded = False
        for _ in Timeout.polls():
            outcome = self.client.run(actor, line.split())
            if outcome.is_accepted or (may_have_succeeded and outcome.http_status == 409):
                return outcome.output
            may_have_succeeded |= not outcome.is_rejected
        raise Finding("site/setup", f"{line}: {outcome.error}")

    def save_output(self, line: str, file: str) -> None:
        def attempt() -> object:
            outcome = self.client.run("root", line.split(), "table")
            (SITE / file).write_text(outcome.output)
            return not outcome.is_accepted and f"{line}: {outcome.error}"

        wait_until_clear("site/setup", attempt)

    def create_site(self, tenancy: str) -> None:
        self.tenancy = tenancy
        guest.build_kernel()
        self.require("init --no-network --wait")
        for host in HOSTS[1:]:
            self.faults.join(host)
        self.faults.wait_for_voters()
        shutil.copy(SITE / "h1/data/identity/ca.pem", SITE)
        for domain in ("data", "ops-store", "red-store", "blue-store", "ops-local"):
            (DOMAINS / domain).mkdir(exist_ok=True)
            kind = "--path" if domain == "ops-local" else "--shared"
            self.require(f"storage create {domain} {kind} {DOMAINS / domain}", "root@h2")
            self.require(f"storage set {domain} --critical 16MiB")
            if ENCRYPTION_VARIABLE in os.environ:
                self.require(f"storage set {domain} --encrypt true")
        self.require(f"repository create vault --directory {SITE}/vault")
        self.save_output("repository key vault", "vault.key")
        self.require(f"repository confirm vault --key-file {SITE}/vault.key")
        self.require("cluster create ops-cluster")
        for name in ("ops", *tenants.TENANTS):
            self.require(f"network create {name}-net --encrypt off")
        for tenant in tenants.TENANTS:
            for line in tenants.setup_commands(tenant, tenancy):
                self.require(line)
            self.save_output(f"user token {tenant}", f"{tenant}.token")
        self.view = self.settle()

    def settle(self) -> View:
        """Waits until every job, backup, start, stop and migration has ended."""
        for _ in Timeout.polls():
            self.report(self.hosts.crashes())
            view = read_view(self.client)
            self.vm_ids |= set(view.snapshots)
            if not (activity := list(view.activity())):
                return view
            for job in view.active_jobs():
                # An interrupted upload waits for its client for days.
                if job["kind"] == "upload" and job["status"] == "waiting":
                    self.client.run("root", ["job", "cancel", str(job["id"])])
        alarms = [it["message"]["text"] for it in self.client.get("health")["alarms"]]
        raise Finding("job/stuck", f"{'; '.join(activity)}; alarms: {alarms}")

    def submit(self, actor: str, words: list[str]) -> Outcome:
        """Runs a command without waiting for its effect."""
        outcome = self.client.run(actor, words)
        result = "ok" if outcome.is_accepted else f"exit {outcome.exit_code}: {outcome.error}"
        print(f"    {actor} {shlex.join(words)} -> {result}", file=self.trace)
        if outcome.http_status == 500 or outcome.exit_code == EXIT_PANIC:
            self.report([Finding("api/500", f"{shlex.join(words)}: {outcome.error}")])
        return outcome

    def command(self, actor: str, line: str) -> Outcome:
        words, before, has_fault = shlex.split(line), self.view, self.faults.fault is not None
        self.model.create_images(words)
        outcome = self.submit(actor, words)
        if outcome.is_rejected and "is in progress" in outcome.error:
            # A merge starts some time after the step that made it possible.
            self.settle()
            outcome = self.submit(actor, words)
        self.statistics.count("import" if words[0] == "import" else " ".join(words[:2]), outcome.is_accepted)
        if not outcome.is_accepted and not outcome.is_rejected:
            # A frozen or partitioned host may still hold the request.
            self.faults.heal()
            self.faults.wait_for_agreement()
        after = self.view = self.settle()
        if words[:2] == ["storage", "delete"]:
            self.lost_disks |= {it["id"] for it in before["disks"] if not after.find("disks", it["id"])}
        self.model.apply(words, outcome, before, after)
        self.report(invariants.check_references(after, self.lost_disks))
        self.report(invariants.check_transition(words, before, after))
        self.report(tenants.check_ownership(self.client, before, after))
        if not has_fault:
            self.report(invariants.check_job_failures(before, after))
        if actor in tenants.TENANTS:
            self.report(tenants.check_command(actor, words, outcome, before, after))
            self.report(tenants.check_restrictions(self.client, actor, before, after))
        self.check_disks()
        self.report(invariants.check_identities(self.view, self.model))
        return outcome

    def check_disks(self) -> None:
        for _ in Timeout.polls():
            findings, actual_disks = self.model.compare(self.view)
            with suppress(Unavailable):
                if current_seq(self.client) == self.view.seq:
                    self.report(findings)
                    self.model.disks |= actual_disks
                    return
            self.view = self.settle()

    def guest_request(self, kind: str, vm_name: str, device: str, sector: int, count: int) -> Outcome:
        vm = self.view.find("vms", vm_name)
        disk = self.view.disks_of(vm).get(device)
        if not disk or vm["status"] != "Up" or vm["devices"] or vm["spec_pending"] or not vm["spec"].get("kernel"):
            return SKIPPED
        if (sector + count) * guest.SECTOR_BYTES > disk["bytes"]:
            return SKIPPED
        response = guest.submit(self.client, vm_name, guest.disk_slots(vm["spec"])[device], kind, sector, count)
        print(f"    {response}", file=self.trace)
        if response and response.status == guest.STATUS_NO_DEVICE:
            return SKIPPED
        is_done = response is not None and response.status == guest.STATUS_OK
        data = (guest.pattern(sector, count) if kind == "write" else bytes(16)) * (count * guest.SECTOR_BYTES // 16)
        self.model.write(disk, sector * guest.SECTOR_BYTES, data, is_done and kind != "discard")
        if not response:
            # Otherwise the request could complete during a later step.
            self.faults.heal()
            self.require(f"vm stop {vm_name} --power-off --wait")
        elif response.sectors * guest.SECTOR_BYTES != disk["bytes"]:
            self.report([Finding("guest/capacity", f"{vm_name} sees {response.sectors} sectors of {disk['name']}")])
        elif response.status == guest.STATUS_UNSUPPORTED and response.features & guest.FEATURE_BITS[kind]:
            self.report([Finding("guest/unsupported", f"{disk['name']} of {vm_name} offers {kind}, but rejects it")])
        self.view = self.settle()
        self.check_disks()
        return Outcome(0 if is_done else 1)

    def audit(self) -> None:
        """The checks that need all hosts, or are too slow for every step."""
        self.faults.heal()
        self.faults.wait_for_agreement()
        wait_until_clear("guest/vmm-count", lambda: invariants.vmm_mismatch(self.client))
        self.view = self.settle()
        with suppress(Unavailable):
            if not self.routes:
                paths = self.client.get("openapi.json")["paths"]
                self.routes = [it for it in paths if "get" in paths[it] and "openapi" not in it]
            for host in HOSTS:
                lines = self.client.request("/metrics", f"root@{host}")[1].decode().splitlines()
                self.report(Finding("api/500", f"{host}: {it}") for it in lines if 'status="500"' in it)
        if self.is_modeled:
            self.report(tenants.check_visibility(self.client, self.routes, self.view))
