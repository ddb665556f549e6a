"""Two sites that share their repositories, and the checks that compare them with the model."""

import os
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TextIO

from backup_model import (
    COPY_JOB,
    OFFSITE,
    REPOSITORIES,
    SITES,
    VAULT,
    Backup,
    BackupModel,
    RestorePoint,
    Vm,
    digest,
    other_site,
)
from backup_site import BackupSite, key_file
from client import Json, Outcome
from findings import Finding, Timeout, Unavailable
from hosts import SITE
from retention import Rule
from session import Statistics
from view import current_seq
from wall_clock import HostsWithClocks

# The first site of each VM.
VMS = {"ops-vm1": "h1", "ops-vm2": "h1", "ops-vm3": "h2"}
DISK_MIB = 3
# The schedules select this tag, which a restored copy lacks.
TAG = "scheduled"
RESTORED_COPY = "restored"
# The timing of each schedule, and its default recovery point objective in seconds.
SCHEDULES = {"hourly": ("--interval 1h", 90 * 60), "nightly": ("--daily 02:00", 36 * 3600)}
CHECKS = (
    *("new backup", "ledger equals files", "expired backup", "expired copy", "complete copy"),
    *("restore of the latest state", "restore by ID", "refusal to restore an older state"),
    *("protected in the model", "protected by a restore", "disk after a failover", "disk after a site restore"),
)


def repository_files(directory: str) -> set[str]:
    paths = (SITE / it / directory for it in REPOSITORIES)
    return {name for path in paths if path.exists() for name in os.listdir(path)}


class TwoSites:
    def __init__(
        self, scratch: Path, cleanup: ExitStack, programs: Path, statistics: Statistics, trace: TextIO
    ) -> None:
        self.hosts, self.model = HostsWithClocks(scratch, cleanup, SITES), BackupModel()
        self.statistics, self.trace = statistics, trace
        self.findings: dict[str, Finding] = {}
        self.sites = {it: BackupSite(it, self.hosts, programs, statistics, trace) for it in SITES}
        for site in self.sites.values():
            site.findings = self.findings
        # The sites that are on and reach the repositories.
        self.online = set(SITES)
        self.statuses: dict[str, list[Json]] = {}
        self.known_files: set[str] = set()
        # The part of the clocks' offsets that both share.
        self.common_offset_s = 0

    def report(self, findings: Iterable[Finding]) -> None:
        for finding in findings:
            self.findings.setdefault(finding.check, finding)

    def check(self, kind: str, is_met: object, name: str, detail: str) -> None:
        assert kind in CHECKS
        self.statistics.checks[kind] += 1
        if not is_met:
            self.report([Finding(name, detail)])

    def create(self) -> None:
        first, second = self.sites.values()
        for site in (first, second):
            site.require("init --no-network --wait")
            site.create_domain()
            site.id = site.client.get("status")["member"]["site"]
        for name in REPOSITORIES:
            first.require(f"repository create {name} --directory {SITE / name}")
            first.save_output(f"repository key {name}", key_file(name).name)
            first.require(f"repository confirm {name} --key-file {key_file(name)}")
            second.require(f"repository import {name} --directory {SITE / name} --key-file {key_file(name)}")
        second.require(f"repository set {VAULT} --site-backup true")
        for name, site in self.sites.items():
            site.require(f"repository set {OFFSITE} --copy-from {VAULT} --copy-keep 3,2d --copy-zone UTC")
            self.model.sites[name].set_rules({COPY_JOB: Rule("3,2d", "UTC")})
            for vm in (it for it in VMS if VMS[it] == name):
                site.require(f"vm create {vm} --size {DISK_MIB}MiB --storage data --firmware bios --nic none")
                site.require(f"vm set {vm} --add-tag {TAG}")
                self.model.vms[vm] = Vm(name, bytes(DISK_MIB << 20))
                self.model.vms[vm].change(name, bytes(DISK_MIB << 20))
            site.must("site backup")

    def read_clocks(self) -> None:
        for name, site in self.model.sites.items():
            site.latest_time = max(site.latest_time, self.hosts.now(name))

    def observe(self) -> None:
        """Waits until the sites are idle, and checks all that has happened since the last call."""
        sites = [self.sites[it] for it in sorted(self.online)]
        for _ in Timeout.polls():
            with suppress(Unavailable):
                seqs, times = {it.name: it.settle().seq for it in sites}, {it: self.hosts.now(it) for it in SITES}
                files = repository_files("snapshots") | repository_files("ledger")
                paths = [f"repositories/{it}/ledger?removed=true" for it in REPOSITORIES if files != self.known_files]
                entries = [entry for path in paths for entry in sites[0].client.get(path)["items"]]
                self.statuses = {it.name: it.statuses() for it in sites}
                if all(current_seq(it.client) == seqs[it.name] for it in sites):
                    break
        else:
            raise Finding("site/unavailable", "the sites never become idle, or their ledger cannot be read")
        self.known_files = files
        self.read_clocks()
        self.compare_ledger(entries, files)
        for name, statuses in self.statuses.items():
            for status in statuses:
                self.compare_status(name, status, times[name])
        for vm in self.model.vms.values():
            vm.forget_recent()
        for name, seq in seqs.items():
            site = self.model.sites[name]
            site.recent_rules, site.latest_time = [site.rules], times[name]
            has_only_own_vms = all(it["name"] in VMS for it in self.statuses[name])
            if has_only_own_vms and not (site.points and site.points[-1].seq == seq):
                vms = frozenset(it["name"] for it in self.sites[name].client.get("vms")["items"])
                site.points.append(RestorePoint(seq, len(self.model.backups), site.rules, vms))

    def compare_ledger(self, entries: list[Json], files: set[str]) -> None:
        names, backups = {it.id: it.name for it in self.sites.values()}, self.model.backups

        def order(entry: Json) -> tuple[bool, bool]:
            """A copy follows its original, and the first backup of a new primary follows the handover."""
            return bool(entry["original"]), names[entry["site"]] == self.model.vms[entry["vm"]].primary

        for entry in sorted((it for it in entries if it["id"] not in backups), key=order):
            self.model.add(entry, site := names[entry["site"]])
            made = (backup := backups[entry["id"]]).checkpoint
            content = " or ".join(made.digests) if made.is_real else "not from the primary"
            print(f"    new {backup}: {backup.series}, {entry['at']}, {content}", file=self.trace)
            is_plausible = entry["original"] or made.time <= self.model.sites[site].latest_time
            self.check("new backup", is_plausible, "backup/time", f"{backup} is dated after the clock of its site")
        gone = [it for it in backups.values() if it.state == "present" and it.id not in files]
        for backup in gone:
            print(f"    expired {backup}", file=self.trace)
            self.statistics.checks["expired backup" if backup.repository == VAULT else "expired copy"] += 1
        self.report(self.model.expire(gone))
        states = {it["id"]: "missing" if it["missing"] else "present" for it in entries if not it["removed"]}
        if entries:
            wrong = [f"{it} is {it.state}" for it in backups.values() if states.get(it.id, "removed") != it.state]
            wrong += [f"{it} is not listed" for it in (repository_files("snapshots") & files) - states.keys()]
            self.check("ledger equals files", not wrong, "ledger/presence", f"unlike in the ledger, {wrong}")

    def protection(self, status: Json) -> Backup | None:
        """The backup that justifies `protected`: the one that the status names, or else a copy or a later one."""
        named, latest = self.model.backups[status["last"]["id"]], self.model.latest(status["name"])
        if named.state == "present":
            return named
        is_substitute = latest and latest.state == "present" and latest.checkpoint.serial >= named.checkpoint.serial
        return latest if is_substitute else None

    def compare_status(self, site: str, status: Json, now: float) -> None:
        if status["coverage"] != "protected" or self.model.sites[site].needs_verification:
            return
        backup, subject = self.protection(status), f"{status['name']} is protected on {site}"
        self.check("protected in the model", backup, "protected/no-backup", f"{subject}, but {status['last']} is gone")
        if backup:
            age_s = now - self.model.backups[status["last"]["id"]].checkpoint.time
            # The status was read some time after `now`, which only makes the backup younger.
            if age_s > min(SCHEDULES[it][1] for it in status["schedules"]):
                self.report([Finding("protected/overdue", f"{subject}, but {backup} is {age_s:.0f} s old")])

    def maintain(self, name: str, command: str, repository: str) -> Outcome:
        """Only one site may verify or prune a repository, so this moves the maintenance there first."""
        site, other = self.sites[name], self.sites[other_site(name)]
        if not any(it["name"] == repository and it["maintenance"] for it in site.client.get("repositories")["items"]):
            other.must(f"repository set {repository} --maintenance false")
            other.settle()
            site.must(f"repository set {repository} --maintenance true")
        return site.run(f"repository {command} {repository}")

    def verify(self, name: str) -> None:
        for repository in REPOSITORIES:
            outcome = self.maintain(name, "verify", repository)
            # A site reports once that its last backup was removed without its knowledge.
            if not outcome.is_accepted and "is missing" in outcome.error and not self.model.missing(repository):
                outcome = self.maintain(name, "verify", repository)
            if not outcome.is_accepted and not self.model.missing(repository):
                self.report([Finding("verify/damage", f"{repository} on {name}: {outcome.error}")])
        self.model.sites[name].needs_verification = False

    def restore_copy(self, name: str, vm: str, options: str) -> tuple[str | None, str]:
        """Returns the digest of the restored disk or None, and the command with its messages."""
        site = self.sites[name]
        outcome = site.run(line := f"backup restore {vm} --as {RESTORED_COPY} {options}")
        result = digest(site.read(RESTORED_COPY)) if outcome.is_accepted else None
        if site.settle().find("vms", RESTORED_COPY):
            site.must(f"vm delete {RESTORED_COPY}")
        return result, f"`{line.strip()}` on {name} ({outcome.error or 'no warning'})"

    def restore_by_id(self, name: str, backup: Backup, kind: str, check: str) -> bool:
        options = f"--backup {backup.id} --repository {backup.repository}"
        result, command = self.restore_copy(name, backup.checkpoint.vm, options)
        self.observe()
        # A retention may have removed the backup meanwhile.
        if result or backup.state == "present":
            self.check(kind, result in backup.checkpoint.digests, check, f"{command} gave {result} for {backup}")
        return result is not None

    def check_latest(self, vm: str, repositories: tuple[str, ...], result: str | None, command: str) -> None:
        """Follows a restore that chose the backup itself. A backup that has ended meanwhile is correct too."""
        before = self.model.latest(vm, repositories)
        expected = [before if before and before.state == "present" else None]
        self.observe()
        after = self.model.latest(vm, repositories)
        expected.append(after if after and after.state == "present" else None)
        if result is None:
            kind = "refusal to restore an older state" if None in expected else "restore of the latest state"
            self.check(kind, None in expected, "restore/refused", f"{command} failed, but {after} is the latest")
            return
        is_latest = any(it and result in it.checkpoint.digests for it in (before, after))
        sources = [str(it) for it in self.model.listed(vm, repositories) if result in it.checkpoint.digests]
        check = "restore/not-latest" if any(expected) else "restore/silent-fallback"
        detail = f"{command} gave {result}, as in {sources}, but the latest is {after} ({after and after.state})"
        self.check("restore of the latest state", is_latest, check, detail)

    def check_protected(self, vms: Iterable[str]) -> bool:
        """Restores each of the VMs that counts as protected, after the verifications that are due."""
        for name in (it for it in SITES if self.model.sites[it].needs_verification):
            self.verify(name)
        self.observe()
        restored = []
        for vm in vms:
            name = self.model.vms[vm].primary
            for status in (it for it in self.statuses[name] if it["name"] == vm and it["coverage"] == "protected"):
                if backup := self.protection(status):
                    restored.append(self.restore_by_id(name, backup, "protected by a restore", "protected/restore"))
        return any(restored)
