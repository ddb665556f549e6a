"""Executes the lines of a script for two sites. Any subset of its lines after the first is a valid script."""

import random
import shutil

from backup_model import (
    COPY_JOB,
    OFFSITE,
    REPOSITORIES,
    SITES,
    VAULT,
    Backup,
    digest,
    other_site,
)
from backup_site import key_file, sheet_field
from findings import Finding, wait_until_clear
from hosts import FILES, SITE, execute
from retention import Rule
from two_sites import DISK_MIB, SCHEDULES, TAG, VMS, TwoSites

FIRST_LINE = "site pair"
MAX_WRITE_SECTORS = 256


def write(pair: TwoSites, vm: str, seed: str, stale_site: str | None = None) -> None:
    rng, model = random.Random(seed), pair.model.vms[vm]
    data = rng.randbytes(512 * rng.randint(1, MAX_WRITE_SECTORS))
    offset = 512 * rng.randrange((DISK_MIB << 11) - MAX_WRITE_SECTORS)
    site = pair.sites[stale_site or model.primary]
    site.write(vm, offset, data)
    if stale_site:
        model.all_digests.add(digest(site.read(vm)))
    else:
        model.change(model.primary, model.content[:offset] + data + model.content[offset + len(data) :])
        pair.observe()


def back_up(pair: TwoSites, vm: str, options: str = "") -> None:
    pair.sites[pair.model.vms[vm].primary].must(f"backup create {vm} --repository {VAULT} {options}")
    pair.observe()


def back_up_standby(pair: TwoSites, vm: str) -> bool:
    model = pair.model.vms[vm]
    line = f"backup create {vm} --repository {VAULT}"
    return model.is_replicated and pair.sites[other_site(model.primary)].run(line).is_accepted


def set_rule(pair: TwoSites, name: str, series: str, rule: Rule) -> None:
    model = pair.model.sites[name]
    model.set_rules(model.rules | {series: rule})
    if series == COPY_JOB:
        line = f"repository set {OFFSITE} --copy-from {VAULT} --copy-keep {rule.keep} --copy-zone {rule.zone}"
    else:
        selection = f"--repository {VAULT} --tag {TAG} {SCHEDULES[series][0]}"
        line = f"backup schedule set {series} {selection} --keep {rule.keep} --zone {rule.zone}"
    pair.sites[name].must(line)


def delete_schedule(pair: TwoSites, name: str, schedule: str) -> bool:
    model = pair.model.sites[name]
    if schedule not in model.rules:
        return False
    pair.sites[name].must(f"backup schedule delete {schedule}")
    model.set_rules({key: rule for key, rule in model.rules.items() if key != schedule})
    return True


def run_schedule(pair: TwoSites, name: str) -> bool:
    """A new interval schedule is due at once."""
    site, rule = pair.sites[name], pair.model.sites[name].rules.get("hourly")
    before = {it["name"]: it["last"] for it in site.statuses()}
    if not rule or not before:
        return False
    delete_schedule(pair, name, "hourly")
    set_rule(pair, name, "hourly", rule)
    # A failed backup delays the next one.
    wait_until_clear(
        "schedule/late", lambda: [it for it in site.statuses() if it["last"] == before[it["name"]] and not it["error"]]
    )
    return True


def set_clocks(pair: TwoSites, offsets_s: dict[str, int]) -> None:
    pair.read_clocks()
    for name, offset_s in offsets_s.items():
        pair.hosts.set_offset(name, offset_s)

    # A nightly schedule may have to wait for its time, but an hourly one catches up.
    def late() -> object:
        hourly = (it for site in pair.sites.values() for it in site.statuses() if "hourly" in it["schedules"])
        return [it for it in hourly if it["coverage"] != "protected" and not it["error"]]

    wait_until_clear("schedule/late", late)


def pick(pair: TwoSites, repository: str, vm: str, age: str) -> Backup | None:
    """An age of 0 is the backup that was made last."""
    listed = pair.model.listed(vm, (repository,))
    return listed[-1 - int(age) % len(listed)] if listed else None


def protect(pair: TwoSites, name: str, backup: Backup) -> bool:
    """Removes the protection of a backup that has one."""
    wanted = not backup.is_protected
    line = f"backup set {backup.id} --repository {backup.repository} --protected {str(wanted).lower()}"
    if is_accepted := pair.sites[name].run(line).is_accepted:
        backup.is_protected = wanted
    return is_accepted


def delete(pair: TwoSites, name: str, backup: Backup) -> bool:
    if not pair.sites[name].run(f"backup delete {backup.id} --repository {backup.repository}").is_accepted:
        return False
    if backup.is_protected and backup.state == "present":
        pair.report([Finding("delete/protected", f"{name} has deleted {backup}, which is protected")])
    backup.state = "removed"
    pair.model.sites[backup.checkpoint.site].needs_verification |= name != backup.checkpoint.site
    return True


def forget(pair: TwoSites, backup: Backup) -> bool:
    (password := FILES / "password").write_text(sheet_field(backup.repository, "Recovery key"))
    execute("restic", "-r", SITE / backup.repository, "--password-file", password, "--no-cache", "forget", backup.id)
    backup.state = "missing"
    pair.model.just_vanished.add(backup.id)
    pair.model.sites[backup.checkpoint.site].needs_verification = True
    # A restore must not depend on a verification.
    restore(pair, backup.checkpoint.site, backup.checkpoint.vm, "all")
    pair.check_protected([backup.checkpoint.vm])
    return True


def rebuild_ledger(pair: TwoSites, name: str, repository: str) -> None:
    outcome = pair.maintain(name, "rebuild-ledger", repository)
    # Its verification may be the first to notice the loss of the site's last backup.
    if not outcome.is_accepted and not (pair.model.sites[name].needs_verification and "is missing" in outcome.error):
        raise Finding("ledger/rebuild", f"{repository} on {name}: {outcome.error}")
    for backup in pair.model.missing(repository):
        backup.state = "removed"
    # A site that has found the loss suspends its retention until it has verified again.
    pair.verify(other_site(name))


def copy(pair: TwoSites, name: str) -> bool:
    known = set(pair.model.backups)
    is_accepted = pair.sites[name].run(f"repository copy {OFFSITE}").is_accepted
    pair.observe()
    if is_accepted:
        uncopied = [str(it) for it in pair.model.uncopied(name) if it.id in known]
        pair.check("complete copy", not uncopied, "copy/incomplete", f"the copy job of {name} has left out {uncopied}")
    return is_accepted


def restore(pair: TwoSites, name: str, vm: str, source: str) -> bool:
    repositories, options = (REPOSITORIES, "") if source == "all" else ((source,), f"--repository {source}")
    result, command = pair.restore_copy(name, vm, options)
    pair.check_latest(vm, repositories, result, command)
    return result is not None


def restore_in_place(pair: TwoSites, vm: str, line: str) -> bool:
    model = pair.model.vms[vm]
    site = pair.sites[model.primary]
    if (outcome := site.run(line)).is_accepted:
        model.change(site.name, site.read(vm))
    result = digest(model.content) if outcome.is_accepted else None
    pair.check_latest(vm, REPOSITORIES, result, f"`{line}` on {site.name} ({outcome.error or 'no warning'})")
    return outcome.is_accepted


def check_disk(pair: TwoSites, vm: str, kind: str, check: str) -> None:
    model = pair.model.vms[vm]
    actual = pair.sites[model.primary].read(vm)
    detail = f"{vm} on {model.primary} has {digest(actual)} instead of {digest(model.content)}"
    pair.check(kind, actual == model.content, check, detail)
    model.change(model.primary, actual)


def wait_for_roles(pair: TwoSites, vm: str) -> None:
    primary = pair.sites[pair.model.vms[vm].primary]

    def obstacle() -> object:
        replicas = [it.replica(vm) for it in pair.sites.values()]
        return [it for it in replicas if it.get("holder") != primary.id or not it["is_published"]]

    wait_until_clear("standby/claim", obstacle)


def replicate(pair: TwoSites, vm: str) -> None:
    """Gives the standby the primary's present content."""
    back_up(pair, vm)
    standby = pair.sites[other_site(pair.model.vms[vm].primary)]
    wanted = pair.model.latest(vm, (VAULT,))
    assert wanted

    def obstacle() -> object:
        replica = standby.replica(vm)
        applied = pair.model.backups.get(replica.get("backup") or "")
        is_current = applied and applied.checkpoint.serial >= wanted.checkpoint.serial
        # A backup that the model lacks is a later one.
        return not (is_current or (replica.get("backup") and not applied)) and f"{replica} lacks {wanted}"

    wait_until_clear("standby/behind", obstacle)
    pair.observe()


def add_standby(pair: TwoSites, vm: str) -> bool:
    model = pair.model.vms[vm]
    if model.is_replicated:
        return False
    primary, model.is_replicated = pair.sites[model.primary], True
    primary.must(f"standby enable {vm} --repository {VAULT}")
    back_up(pair, vm)
    wait_until_clear("standby/claim", lambda: not primary.replica(vm)["is_published"] and primary.replica(vm))
    pair.sites[other_site(model.primary)].must(f"standby create {vm} --repository {VAULT}")
    return True


def fail_over(pair: TwoSites, vm: str) -> None:
    model = pair.model.vms[vm]
    target = pair.sites[other_site(model.primary)]
    if not (replica := target.replica(vm))["has_copy"] or replica["error"]:
        replicate(pair, vm)
    target.must(f"standby failover {vm}")
    model.change(target.name, model.content)
    check_disk(pair, vm, "disk after a failover", "failover/planned")
    wait_for_roles(pair, vm)


def take_over(pair: TwoSites, vm: str, fault: str, seed: str) -> None:
    """The old primary is off, or is cut off and makes a backup of stale data when its link returns."""
    model = pair.model.vms[vm]
    old, new = pair.sites[model.primary], pair.sites[other_site(model.primary)]
    replicate(pair, vm)
    pair.online.remove(old.name)
    if fault == "off":
        pair.hosts.power_off(old.name)
    else:
        old.disconnect()
    pair.observe()
    new.must(f"standby failover {vm} --source-is-off")
    model.change(new.name, model.content)
    model.forget_recent()
    check_disk(pair, vm, "disk after a failover", "failover/unplanned")
    if int(seed) % 2:
        write(pair, vm, seed)
        back_up(pair, vm)
    if fault == "off":
        pair.hosts.boot(old.name)
        old.wait_until_up()
    else:
        write(pair, vm, f"stale {seed}", old.name)
        old.reconnect()
        old.run(f"backup create {vm} --repository {VAULT}")
    pair.online.add(old.name)
    wait_for_roles(pair, vm)
    pair.observe()
    restore(pair, SITES[int(seed) // 2 % 2], vm, "all")


def restore_site(pair: TwoSites, name: str, age: int, storage: str) -> bool:
    """`age` counts the observations back from the last one. The site's storage is `kept` or `lost`."""
    site, points = pair.sites[name], pair.model.sites[name].points
    primaries = [vm for vm, it in pair.model.vms.items() if it.primary == name]
    if storage == "lost":
        for vm in primaries:
            if not (latest := pair.model.latest(vm)) or latest.state != "present":
                back_up(pair, vm)
    site.must("site backup")
    pair.observe()
    pair.hosts.power_off(name)
    shutil.rmtree(SITE / name / "data")
    pair.hosts.power_on(name)
    source = f"--directory {SITE / VAULT} --key-file {key_file(VAULT)} --site {site.id}"
    line = f"site restore {source} --config {SITE / name}/hostd.toml --all-other-hosts-are-off"
    # Without its domain, a VM that the point lacks returns only under a new ID, which ends its replication.
    usable = [it for it in points if storage == "kept" or it.vms.issuperset(primaries)]
    point = usable[max(len(usable) - 1 - age, 0)]
    # After the clock has jumped ahead, the repository may no longer have the log of that time.
    if "its files begin at" in (outcome := site.run(f"{line} --at {point.seq}")).error:
        point, outcome = points[-1], site.run(line)
    if not outcome.is_accepted:
        raise Finding("site-restore/refused", f"{name} at seq {point.seq}: {outcome.error}")
    pair.model.restore_site(name, point)
    pair.hosts.start(name)
    site.wait_until_up()
    if storage == "lost":
        site.create_domain()
        for vm in primaries:
            if not restore_in_place(pair, vm, f"backup restore-lost {vm}"):
                raise Finding("site-restore/lost-disk", f"{vm} on {name} cannot be restored; see the trace")
    else:
        site.must(f"storage import data --shared {site.domain} --force")
        site.must("storage set data --critical 16MiB")
    site.must("site resume")
    for vm in primaries:
        check_disk(pair, vm, "disk after a site restore", "site-restore/disk")
    # The points of the hold have no storage, and the next restore needs a log of this history.
    pair.model.sites[name].points = [it for it in pair.model.sites[name].points if it.seq <= point.seq]
    if not site.run("site backup").is_accepted:
        status = site.client.get("backup-status")["item"]["site"]
        pair.report([Finding("site-restore/site-backup", f"{name} cannot store its log: {status['repositories']}")])
    pair.check_protected(primaries)
    return point is not points[-1]


def on_backup(pair: TwoSites, kind: str, name: str, backup: Backup | None) -> bool:
    if not backup or (backup.state != "present" and kind != "delete"):
        return False
    match kind:
        case "protect":
            return protect(pair, name, backup)
        case "delete":
            return delete(pair, name, backup)
        case "forget":
            return forget(pair, backup)
        case _:
            return pair.restore_by_id(name, backup, "restore by ID", "restore/content")


def perform(pair: TwoSites, words: list[str]) -> bool:
    """Returns whether the step has done what its name promises."""
    match words:
        case ["site", "pair"]:
            pair.create()
        case ["write", vm, seed]:
            write(pair, vm, seed)
        case ["backup", vm, *options]:
            back_up(pair, vm, " ".join(options))
        case ["backup-standby", vm]:
            return back_up_standby(pair, vm)
        case ["retention", name, series, keep, zone]:
            set_rule(pair, name, series, Rule(keep, zone))
        case ["run-schedule", name]:
            return run_schedule(pair, name)
        case ["delete-schedule", name, schedule]:
            return delete_schedule(pair, name, schedule)
        case ["prune", name, repository]:
            return pair.maintain(name, "prune", repository).is_accepted
        case ["copy", name]:
            return copy(pair, name)
        case ["protect" | "delete" | "forget" | "restore-id" as kind, name, repository, vm, age]:
            return on_backup(pair, kind, name, pick(pair, repository, vm, age))
        case ["rebuild-ledger", name, repository]:
            rebuild_ledger(pair, name, repository)
        case ["clock-forward" | "clock-back" as kind, minutes]:
            jump_s = int(minutes) * (60 if kind == "clock-forward" else -60)
            pair.common_offset_s += jump_s
            set_clocks(pair, {name: offset_s + jump_s for name, offset_s in pair.hosts.offsets_s.items()})
        case ["clock-skew", name, seconds]:
            set_clocks(pair, {name: pair.common_offset_s + int(seconds)})
        case ["restore", name, vm, source]:
            return restore(pair, name, vm, source)
        case ["overwrite", vm]:
            return restore_in_place(pair, vm, f"backup restore {vm} --overwrite")
        case ["check-protected"]:
            return pair.check_protected(VMS)
        case ["add-standby", vm]:
            return add_standby(pair, vm)
        case ["failover" | "takeover", vm, *_] if not pair.model.vms[vm].is_replicated:
            return False
        case ["failover", vm]:
            fail_over(pair, vm)
        case ["takeover", vm, "off" | "cut-off" as fault, seed]:
            take_over(pair, vm, fault, seed)
        case ["restore-site", name, age, "kept" | "lost" as storage]:
            return restore_site(pair, name, int(age), storage)
        case _:
            raise ValueError(f"`{' '.join(words)}` is not a step; see jepsen/site/backup_steps.py")
    return True


def execute_step(pair: TwoSites, line: str) -> bool:
    """Even a step that fails may have had an effect, so each stays in the script."""
    words = line.split()
    pair.statistics.count(words[0], perform(pair, words))
    pair.observe()
    return True
