"""What each backup must contain, which one is a VM's real latest state, and which ones a rule keeps.

The sites also work in the background. The model therefore collects all that was true since the last observation, and
accepts a new or a removed backup if any of that explains it.
"""

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from client import Json
from findings import Finding
from retention import Rule

SITES = ("h1", "h2")
# Both sites back up to the first repository, and copy their backups to the second.
VAULT, OFFSITE = REPOSITORIES = ("vault", "offsite")
# The name of the copy job among the schedules of a site.
COPY_JOB = "copy-job"
Rules = dict[str, Rule]


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:12]


def other_site(site: str) -> str:
    return SITES[1 - SITES.index(site)]


@dataclass
class Vm:
    primary: str
    content: bytes
    is_replicated: bool = False
    # Each content that any site has had.
    all_digests: set[str] = field(default_factory=set)
    # The primaries and their contents since the last observation.
    recent_primaries: set[str] = field(default_factory=set)
    recent_digests: set[str] = field(default_factory=set)

    def change(self, primary: str, content: bytes) -> None:
        self.primary, self.content = primary, content
        self.recent_primaries.add(primary)
        self.recent_digests.add(digest(content))
        self.all_digests.add(digest(content))

    def forget_recent(self) -> None:
        self.recent_primaries, self.recent_digests = {self.primary}, {digest(self.content)}


@dataclass
class Checkpoint:
    """What a backup shares with its copies."""

    # The real order, whatever the clocks were.
    serial: int
    vm: str
    site: str
    time: float
    # Several if a write overlapped the backup.
    digests: set[str]
    # False if the site had a standby, or had lost the VM without knowing it.
    is_real: bool
    # The site was restored to an earlier point.
    is_abandoned: bool = False


@dataclass
class Backup:
    id: str
    repository: str
    checkpoint: Checkpoint
    # The schedule or the copy job whose retention applies, and its rules while the backup was made.
    series: str | None
    made_under: list[Rule]
    state: Literal["present", "missing", "removed"] = "present"
    is_protected: bool = False

    def __str__(self) -> str:
        made = self.checkpoint
        return f"{self.repository}/{self.id:.8} (number {made.serial}, of {made.vm} on {made.site})"


@dataclass(frozen=True)
class RestorePoint:
    seq: int
    next_serial: int
    rules: Rules
    vms: frozenset[str]


@dataclass
class SiteModel:
    rules: Rules = field(default_factory=dict)
    # The rules and the highest time since the last observation.
    recent_rules: list[Rules] = field(default_factory=list)
    latest_time: float = 0
    points: list[RestorePoint] = field(default_factory=list)
    # A backup has vanished without the site's knowledge, which only a verification can notice.
    needs_verification: bool = False

    def set_rules(self, rules: Rules) -> None:
        self.rules = rules
        self.recent_rules.append(rules)

    def recent(self, series: str | None) -> list[Rule]:
        return [it[series] for it in self.recent_rules if series in it]


class BackupModel:
    def __init__(self) -> None:
        self.vms: dict[str, Vm] = {}
        self.sites = {it: SiteModel() for it in SITES}
        self.backups: dict[str, Backup] = {}
        # The IDs of those that have vanished since the last observation. A retention may have counted them before.
        self.just_vanished: set[str] = set()
        self.comparisons = 0

    def add(self, entry: Json, site: str) -> None:
        """Takes only the labels from a ledger entry, and not its provenance."""
        vm, series = self.vms[entry["vm"]], entry["schedule"]
        if entry["original"]:
            checkpoint, series = self.backups[entry["original"]].checkpoint, series and COPY_JOB
            # A new copy replaces one that has vanished.
            for vanished in self.missing(entry["repository"]):
                if vanished.checkpoint is checkpoint:
                    vanished.state = "removed"
        else:
            is_real, time = site in vm.recent_primaries, datetime.fromisoformat(entry["at"]).timestamp()
            digests = set(vm.recent_digests if is_real else vm.all_digests)
            checkpoint = Checkpoint(len(self.backups), entry["vm"], site, time, digests, is_real)
        made_under = self.sites[site].recent(series)
        self.backups[entry["id"]] = Backup(entry["id"], entry["repository"], checkpoint, series, made_under)

    def listed(self, vm: str, repositories: tuple[str, ...] = REPOSITORIES) -> list[Backup]:
        """The present and the missing backups, oldest first."""
        found = (it for it in self.backups.values() if it.checkpoint.vm == vm and it.repository in repositories)
        return sorted((it for it in found if it.state != "removed"), key=lambda it: it.checkpoint.serial)

    def missing(self, repository: str) -> list[Backup]:
        return [it for it in self.backups.values() if it.repository == repository and it.state == "missing"]

    def latest(self, vm: str, repositories: tuple[str, ...] = REPOSITORIES) -> Backup | None:
        """The backup that a restore must use. If it is missing, the restore must fail and not take an older one."""
        real = (it for it in self.listed(vm, repositories) if it.checkpoint.is_real)
        return max(real, key=lambda it: (it.checkpoint.serial, it.state == "present"), default=None)

    def series_of(self, backup: Backup) -> list[Checkpoint]:
        listed = self.listed(backup.checkpoint.vm, (backup.repository,))
        present = (it for it in listed if it.state == "present" or it.id in self.just_vanished)
        same_series = (it.checkpoint for it in present if it.series == backup.series)
        return [it for it in same_series if it.site == backup.checkpoint.site]

    def reason_to_keep(self, backup: Backup) -> tuple[str, str] | None:
        """Returns the name of a check and the reason."""
        site, series = self.sites[backup.checkpoint.site], self.series_of(backup)
        position, times = series.index(backup.checkpoint) if backup.series else 0, [it.time for it in series]

        def all_keep(rules: list[Rule]) -> bool:
            return all(position in it.kept(times, site.latest_time) for it in rules)

        if backup.is_protected:
            return "protected", "it is protected"
        if not (rules := site.recent(backup.series)):
            return "no-rule", "no schedule or copy job applies to it"
        if all_keep(rules):
            return "kept", f"{rules[-1]} keeps position {position} of {times} at {site.latest_time}"
        if backup.checkpoint.is_abandoned and all_keep(backup.made_under):
            return "abandoned", f"it is newer than the site's restore point, and was made under {backup.made_under}"
        if backup is self.latest(backup.checkpoint.vm, (backup.repository,)):
            return "latest", "it has the VM's real latest state"
        return None

    def expire(self, gone: list[Backup]) -> Iterator[Finding]:
        """Judges all against the same series, which is sound because a further backup never makes a rule keep more."""
        for backup in gone:
            if reason := self.reason_to_keep(backup):
                yield Finding(f"retention/{reason[0]}", f"{backup} was removed, but {reason[1]}")
        for backup in gone:
            backup.state = "removed"
        self.just_vanished.clear()

    def uncopied(self, name: str) -> Iterator[Backup]:
        """The backups of a site that its copy job must keep, but that have no copy."""
        site = self.sites[name]
        for vm in self.vms:
            own = [it for it in self.listed(vm) if it.state == "present" and it.checkpoint.site == name]
            copied = {it.checkpoint.serial for it in own if it.repository == OFFSITE}
            times = {it.checkpoint.serial: it.checkpoint.time for it in own if it.series}
            kept = {list(times)[it] for it in site.rules[COPY_JOB].kept(list(times.values()), site.latest_time)}
            wanted = (it for it in own if not it.series or it.checkpoint.serial in kept)
            yield from (it for it in wanted if it.checkpoint.serial not in copied)

    def restore_site(self, name: str, point: RestorePoint) -> None:
        """See "What a restore changes" in docs/guides/site-restore.md."""
        site = self.sites[name]
        site.rules = {it: site.rules[it].with_higher_counts(point.rules[it]) for it in site.rules if it in point.rules}
        site.recent_rules = [site.rules]
        site.points = [it for it in site.points if it.seq <= point.seq]
        site.needs_verification = True
        for made in (it.checkpoint for it in self.backups.values()):
            made.is_abandoned |= made.site == name and made.serial >= point.next_serial
