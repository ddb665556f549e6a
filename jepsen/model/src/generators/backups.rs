//! Repositories, backups, restores, drills and standby VMs.

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::backup::BackupObject;
use uuid::Uuid;

use super::{GeneratorContext, generators};
use crate::data::Backup;

const OTHER_SITE: Uuid = Uuid::from_u128(2);

generators! { draw;
    "Backup.RepositoryAdd" Infrastructure 2 => (repository_fields(&draw.random_name("repository")));
    "Backup.RepositoryChange" Admin 2 => {"name": draw.repository()?, "change": {"maintenance": draw.next_bool()}};
    "Backup.RepositoryConfigure" Admin 2 => {
        "name": draw.repository()?,
        "settings": {
            "bandwidth_mib_per_s": draw.maybe(100),
            "copy": draw.maybe(json!({"source": draw.repository()?, "keep": {"last": 3}, "zone": "UTC"})),
        },
    };
    "Backup.RepositoryKeyReplace" Admin 1 => {"name": draw.repository()?, "key": "sealed"};
    "Backup.RepositoryRemove" Infrastructure 1 => {"name": draw.repository()?};
    "Backup.ScheduleSet" Tenant 3 => {
        "name": draw.new_or_existing("schedule", &draw.state.backup_schedules),
        "definition": {
            "repository": draw.repository()?, "all": false, "vms": [draw.vm()?], "tags": [], "excluded": [],
            "timing": {"every": {"minutes": 120}}, "zone": "UTC", "keep": {"last": 2},
            "rpo_minutes": 240, "since_ms": 0,
        },
    };
    "Backup.GroupScheduleSet" Tenant 1 => {
        "name": draw.new_or_existing("schedule", &draw.state.backup_schedules),
        "definition": {
            "repository": draw.repository()?, "all": false, "vms": [draw.vm()?, draw.vm()?], "tags": [], "excluded": [],
            "timing": {"every": {"minutes": 120}}, "zone": "UTC", "keep": {"last": 2},
            "rpo_minutes": 240, "since_ms": 0,
        },
    };
    "Backup.ScheduleRemove" Tenant 2 => {"name": draw.pick_name(&draw.state.backup_schedules)?};
    "Backup.Create" Tenant 12 => {"vm": draw.vm()?, "repository": draw.repository()?};
    "Backup.CreateFull" Tenant 2 => {"vm": draw.vm()?, "repository": draw.repository()?};
    "Backup.GroupCreate" Tenant 6
        => {"vms": [draw.vm()?, draw.vm()?], "repository": draw.repository()?, "full": draw.next_bool()};
    "Backup.ObjectCreate" Tenant 6 => {"object": pick_backup_object(draw)?, "repository": draw.repository()?};
    "Backup.ObjectRestore" Admin 2 => {
        "repository": draw.repository()?, "backup": "0".repeat(64), "saved": draw.state.saved_object(pick_backup_object(draw)?)?,
        "name": draw.random_name("restored"), "domain": draw.domain(),
    };
    "Backup.DiskInclude" Tenant 2, vm = draw.vm()?
        => {"vm": vm, "device": draw.state.vms.get(&vm)?.spec.disks.last()?.id, "is_included": draw.next_bool()};
    "Backup.Annotate" Admin 1, it = pick_backup(draw)?
        => {"repository": it.repository, "backup": it.id, "is_protected": draw.next_bool()};
    "Backup.ReadBack" Admin 1, it = pick_backup(draw)?
        => {"repository": it.repository, "backup": it.id, "salvage": draw.next_bool()};
    "Backup.Maintain" Admin 1 => {"repository": draw.repository()?, "maintenance": {"expire": true, "prune": false}};
    "Backup.Delete" Admin 2, it = pick_backup(draw)? => {"repository": it.repository, "backup": it.id};
    "Backup.TaskCancel" Tenant 20 => {"task": draw.pick_key(&draw.state.backup_tasks)?};
    "Backup.Restore" Tenant 8 => (restore_fields(draw)?);
    "Backup.RestoreLive" Tenant 8 => (restore_fields(draw)?);
    "Backup.RestoreResume" Tenant 20 => {"vm": draw.vm_where(|_, vm| draw.state.runs_from_backup(&vm.spec))?};
    "Backup.DrillCreate" Tenant 6 => {"vm": pick_backup(draw)?.vm, "check": {}};
    "Backup.DrillCancel" Tenant 30 => {"vm": draw.pick_key(&draw.state.drills)?};
    "Backup.DrillDismiss" Tenant 3 => {"vm": draw.pick_key(&draw.state.last_drills)?};
    "Backup.Site.Request" Admin 1 => null;
    "Backup.Site.Resume" Infrastructure 1 => null;

    "Backup.Standby.Enable" Infrastructure 3
        => {"vms": {(draw.vm()?.to_string()): {"requests": [], "has_ended": false}}, "change": standby_change(draw)?};
    "Backup.Standby.Add" Infrastructure 3 => {
        "vms": {(pick_backup(draw)?.vm.to_string()): [draw.random_name("vm"), {"number": 1, "site": OTHER_SITE}]},
        "change": standby_change(draw)?,
    };
    "Backup.Standby.Disable" Infrastructure 2 => {"vms": [pick_replica(draw)?]};
    "Backup.Standby.Failover" Infrastructure 6 => {"vms": [pick_replica(draw)?], "source_is_off": draw.one_in(3)};
    "Backup.Standby.Cancel" Infrastructure 8 => {"vms": [pick_replica(draw)?]};
    "Backup.Standby.Unblock" Infrastructure 6 => null;

    "Backup.TaskAdvance" System 1 => (draw.pick_due_command()?);
    "Backup.GroupAdvance" System 1 => (draw.pick_due_command()?);
    "Backup.GroupReport" System 1 => (draw.pick_due_command()?);
    "Backup.DrillAdvance" System 1 => (draw.pick_due_command()?);
    "Backup.DrillReport" System 1 => (draw.pick_due_command()?);
    "Backup.Standby.Advance" System 1 => (draw.pick_due_command()?);
    "Backup.Report" System 20, (id, task) = draw.pick(draw.state.backup_tasks.iter())?, attempt = task.attempt()? => {
        "host": draw.report_as_host(attempt.host)?.host, "task": id, "token": attempt.attempt_id,
        "report": draw.pick([json!({"Interrupted": "timeout"}), json!({"Ended": {"failed": "no space"}})]),
    };
    "Backup.CopyReport" System 20,
        (id, task) = draw.pick(draw.state.backup_tasks.iter().filter(|(_, it)| it.work.is_maintenance()))?,
        attempt = task.attempt()?
        => {"host": draw.report_as_host(attempt.host)?.host, "task": id, "token": attempt.attempt_id, "backups": 0};
    "Backup.Site.Report" System 1 => {"repository": draw.repository()?, "head": draw.world.fold.head.seq};
    "Backup.Standby.Observe" System 6, (vm, it) = draw.pick(draw.state.replicas.iter())? => {
        "vm": vm,
        "claims": {"highest": it.claim, "requests": Vec::from_iter(draw.maybe(OTHER_SITE)), "has_ended": false},
    };
    "Backup.Standby.Checked" System 1 => {"repository": draw.repository()?, "boots": draw.state.host_boot_ids()};
    "Backup.Standby.Update" System 12, it = pick_backup(draw)?, replica = draw.state.replicas.get(&it.vm)? => {
        "vm": it.vm, "name": replica.name, "saved": it.saved,
        "point": {"backup": it.id,
        "claim": replica.claim.number, "at_ms": draw.world.clock_ms, "was_running": draw.next_bool()},
    };
    "Backup.Standby.UpdateFailed" System 10 => {"vm": pick_replica(draw)?, "why": "timeout"};
}

/// The fields of `RepositoryAdd`.
pub(crate) fn repository_fields(name: &str) -> Value {
    json!({"name": name, "definition": {
        "location": {"directory": {"path": format!("/backup/{name}")}}, "key": "sealed",
        "key_confirmed": true, "maintenance": false, "site_backup": true,
    }})
}

/// hostd checks who may read a backup, because only the repository records its owner.
fn pick_backup<'a>(draw: &GeneratorContext<'a>) -> Option<&'a Backup> {
    draw.pick(
        draw.world.data.backups.iter().filter(|it| draw.tenant.is_none_or(|tenant| tenant.owns_vm(draw.state, it.vm))),
    )
}

fn pick_backup_object(draw: &GeneratorContext<'_>) -> Option<BackupObject> {
    if draw.next_bool() { draw.template().map(BackupObject::Template) } else { draw.disk().map(BackupObject::Disk) }
}

fn restore_fields(draw: &GeneratorContext<'_>) -> Option<Value> {
    let Backup { id, repository, vm, saved, .. } = pick_backup(draw)?;
    let (cluster, domain) = (draw.maybe(draw.cluster()), draw.maybe(draw.domain()));
    let target = match draw.next_below(5) {
        0 => json!({"LostDisks": {"vm": vm, "domain": domain}}),
        1 => json!({"Disks": {"vm": vm, "devices": []}}),
        2 => json!({"Disks": {"vm": draw.vm()?, "devices": []}}),
        _ => {
            let is_copy = draw.state.vms.contains(vm);
            json!({"NewVm": {"name": draw.random_name("vm"), "is_copy": is_copy, "cluster": cluster, "domain": domain}})
        }
    };
    Some(json!({"repository": repository, "backup": id, "vm": saved, "target": target}))
}

fn pick_replica(draw: &GeneratorContext<'_>) -> Option<VmId> {
    draw.pick_named(draw.state.replicas.iter().map(|(vm, it)| (&it.name, *vm)))
}

fn standby_change(draw: &GeneratorContext<'_>) -> Option<Value> {
    let (cluster, domain) = (draw.maybe(draw.cluster()), draw.maybe(draw.domain()));
    Some(json!({"repository": draw.repository()?, "cluster": cluster, "domain": domain, "networks": {}}))
}
