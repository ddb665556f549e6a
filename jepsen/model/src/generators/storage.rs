//! Domains, disks, snapshots, templates, pools and jobs.

use serde_json::{Value, json};
use statemachine::command::{Actor, CloneSource, VmSpecChange};
use statemachine::storage::{DiskId, DomainPhase, GIB, JobKind, MIB};

use super::vms::spec_change;
use super::{GeneratorContext, generators};
use crate::kinds::merged;

generators! { draw;
    "Storage.DomainAdd" Infrastructure 4
        => {"domain": draw.uuid(), "name": draw.random_name("domain"), "place": domain_location(draw)?, "generation": 1};
    "Storage.DomainLayOut" Infrastructure 40 => {
        "domain": draw.domain_where(|it| it.location.is_block() && it.layout.luns.is_empty())?, "luns": ["1"],
        "layout": {"luns": [{"id": draw.random_name("lun"), "start": MIB, "extents": 4000}], "reserved": []},
    };
    "Storage.DomainStock" Infrastructure 40, domain = draw.domain_where(|it| {
        it.phase == DomainPhase::Uninitialized && it.location.is_block() != it.layout.luns.is_empty()
    })? => {"domain": domain, "items": []};
    "Storage.DomainGrow" Infrastructure 3
        => {"domain": draw.domain_where(|it| it.location.is_block())?, "extents": [4000 + draw.next_below(1000)]};
    "Storage.DomainSetPortals" Infrastructure 3
        => {"domain": draw.domain_where(|it| it.location.is_block())?, "portals": ["192.0.2.201:3260"]};
    "Storage.DomainSetReservations" Infrastructure 2
        => {"domain": draw.domain_where(|it| it.location.is_block())?, "is_enabled": draw.next_bool()};
    // A real site needs dm-crypt for encrypted volumes, and real keys.
    "Storage.DomainSetEncryption" Infrastructure 2
        => {"domain": draw.domain()?, "by_default": draw.next_bool() && !draw.world.is_real_site};
    "Storage.DomainSetKey" Infrastructure 1 => {
        "domain": draw.domain().filter(|_| !draw.world.is_real_site)?, "key": {"fingerprint": "0".repeat(32), "secret": "sealed"},
    };
    "Storage.DomainChange" Infrastructure 6 => (match draw.domain_where(|it| it.phase != DomainPhase::Active) {
        Some(domain) => json!({"domain": domain, "change": {"phase": "active"}}),
        None => json!({"domain": draw.domain()?, "change": {
            "name": draw.random_name("domain"), "phase": draw.maybe(draw.pick(["maintenance", "detached"])),
            "warning_percent": draw.rarely(30), "required": draw.rarely(draw.next_bool()), "secret": draw.rarely("sealed"),
        }}),
    });
    "Storage.DomainRemove" Infrastructure 2 => {"domain": draw.domain()?, "force": draw.one_in(3)};
    "Inventory.DomainDataCenterSet" Infrastructure 20
        => {"domain": draw.domain_where(|it| !it.is_attached())?, "data_center": draw.data_center()?};

    "Storage.DiskCreate" Tenant 16 => (new_disk(draw)?);
    "Encrypted" Tenant 3
        => {"command": {"Storage": {"DiskCreate": new_disk(draw).filter(|_| !draw.world.is_real_site)?}}};
    "Storage.DiskChange" Tenant 3 => {"disk": draw.disk()?, "name": draw.maybe(draw.random_name("disk")), "wipe": draw.next_bool()};
    "Storage.DiskSettingsChange" Tenant 2
        => {"disk": draw.disk()?, "settings": [{"delete_protected": draw.one_in(3)}]};
    "Storage.DiskResize" Tenant 4 => {"disk": draw.disk()?, "bytes": (4 + draw.next_below(12)) * MIB};
    "Storage.DiskSparsify" Tenant 3 => {"disk": draw.disk()?};
    "Storage.DiskMove" Tenant 8 => {"disk": draw.disk()?, "domain": draw.domain()?};
    "Storage.DiskRemove" Tenant 6 => {"disk": draw.disk()?};
    "Storage.DiskAdopt" Infrastructure 8
        => {"vm": draw.vm_where(|_, vm| vm.spec.disks.iter().any(|it| DiskId::from_path(&it.path).is_none()))?};
    "Storage.DiskOverwrite" Infrastructure 3 => {"disk": draw.disk()?};
    "Storage.DiskOverwriteWith" Infrastructure 3 => {"disk": draw.disk()?, "mode": "InPlace"};
    "Storage.DiskRemoveWithSnapshots" Tenant 3
        => {"disk": draw.disk_where(|id, _| draw.state.vms_using_disk(id).next().is_none() || draw.one_in(4))?};
    "Storage.DiskOverwriteCommit" Infrastructure 20
        => {"job": draw.pick(draw.state.jobs.iter().filter(|(_, it)| it.kind == JobKind::Overwrite))?.0};

    "Storage.SnapshotCreate" Tenant 16
        => {"vm": draw.vm()?, "name": draw.random_name("snapshot"), "note": "", "memory": draw.one_in(3)};
    "Storage.SnapshotCreatePartial" Tenant 4, vm = draw.vm()? => {
        "vm": vm, "name": draw.random_name("snapshot"), "note": "", "memory": false,
        "disks": Vec::from_iter(draw.pick(statemachine::storage::exclusive_disks_of(&draw.state.vms.get(&vm)?.spec))),
    };
    "Storage.SnapshotRemoveDisk" Tenant 4, (vm, snapshot) = draw.snapshot()? => {
        "vm": vm, "snapshot": snapshot, "disk": draw.pick(draw.state.snapshots.get(&(vm, snapshot))?.volumes.keys())?,
    };
    "Storage.SnapshotRestore" Tenant 14, (vm, snapshot) = draw.snapshot()?
        => {"vm": vm, "snapshot": snapshot, "preview": draw.next_bool(), "memory": draw.next_bool()};
    "Storage.SnapshotRemove" Tenant 6, (vm, snapshot) = draw.snapshot()? => {"vm": vm, "snapshot": snapshot};
    "Storage.SnapshotSchedule" Tenant 3
        => {"vm": draw.vm()?, "schedule": draw.maybe(json!({"every_minutes": 60, "keep": 1}))};

    "Storage.TemplateCreate" Tenant 6 => {
        "name": draw.random_name("template"), "note": "", "from": clone_source(draw)?, "domain": draw.maybe(draw.domain()),
        "seal": draw.next_bool() && !draw.world.is_real_site,
    };
    "Storage.TemplateRemove" Tenant 3 => {"template": draw.template()?};
    "Storage.VmClone" Tenant 6 => (clone_fields(draw)?);
    "KeepTpm" Tenant 3 => {"copy": {"Clone": clone_fields(draw)?}};
    "Inventory.VmClone" Tenant 3 => (merged(clone_fields(draw)?, json!({"cluster": draw.cluster()?})));
    "Storage.PoolSet" Tenant 5 => {
        "name": draw.new_or_existing("pool", &draw.state.pools),
        "pool": {
            "template": draw.template()?, "size": 1 + draw.next_below(2), "prestarted": draw.next_below(2),
            "stateless": !draw.one_in(3),
        },
    };
    "Storage.PoolTake" Tenant 4 => {"name": draw.pick_name(&draw.state.pools)?};
    "Storage.PoolRemove" Tenant 2 => {"name": draw.pick_name(&draw.state.pools)?};
    "Storage.JobCancel" Tenant 20 => {"job": draw.pick_key(&draw.state.jobs)?};

    "Storage.DomainSweep" System 1 => (draw.pick_due_command()?);
    "Storage.DiskMerge" System 1 => (draw.pick_due_command()?);
    "Storage.PoolFill" System 1 => (draw.pick_due_command()?);
    "Storage.PoolRefresh" System 1 => (draw.pick_due_command()?);
    "Storage.Report" System 40 => (storage_report(draw)?);
}

fn domain_location(draw: &GeneratorContext<'_>) -> Option<Value> {
    Some(match draw.next_below(3) {
        0 => json!({"shared": {"path": draw.random_name("/srv/")}}),
        1 => {
            json!({"block": {"luns": ["1"], "iscsi": {"portal": "192.0.2.200:3260", "target": draw.random_name("iqn.")}}})
        }
        _ => {
            let host = draw.host()?;
            draw.set_actor(Actor::Root(host));
            json!({"local": {"host": host, "path": draw.random_name("/srv/")}})
        }
    })
}

fn new_disk(draw: &GeneratorContext<'_>) -> Option<Value> {
    let (from, bytes) = match draw.next_below(6) {
        0 => (json!({"Copy": draw.disk()?}), None),
        1 if !draw.world.is_real_site => {
            (json!({"Upload": {"format": draw.pick(["qcow2", "iso"]), "bytes": MIB}}), None)
        }
        2 => (json!("BlankIso"), Some(MIB)),
        _ => (json!("Blank"), Some((1 + draw.next_below(4)) * MIB)),
    };
    Some(json!({"from": from, "disk": {
        "name": draw.random_name("disk"), "domain": draw.maybe(draw.domain()), "bytes": bytes,
        "allocation": draw.maybe(draw.pick(["sparse", "preallocated"])),
        "shareable": draw.one_in(8), "wipe": draw.one_in(4), "with_vm": draw.next_bool(),
    }}))
}

fn clone_source(draw: &GeneratorContext<'_>) -> Option<CloneSource> {
    match draw.next_below(4) {
        0 => draw.template().map(CloneSource::Template),
        1 => draw.snapshot().map(|(vm, snapshot)| CloneSource::Snapshot(vm, snapshot)),
        _ => draw.vm().map(CloneSource::Vm),
    }
}

fn clone_fields(draw: &GeneratorContext<'_>) -> Option<Value> {
    let unchanged = json!(VmSpecChange::default());
    Some(json!({
        "name": draw.random_name("vm"), "from": clone_source(draw)?, "full": draw.next_bool(), "domain": draw.maybe(draw.domain()),
        "change": draw.rarely(draw.vm()).flatten().and_then(|vm| spec_change(draw, vm)).unwrap_or(unchanged),
    }))
}

fn storage_report(draw: &GeneratorContext<'_>) -> Option<Value> {
    let domain = draw.domain()?;
    let (host, report) = match draw.next_below(30) {
        0 => (draw.host()?, json!({"Reach": {"domain": domain, "trouble": "timeout"}})),
        1 => (draw.state.metadata_owner(domain)?, json!({"Keep": {"domain": domain}})),
        2 => {
            let space = json!({"total_bytes": 100 * GIB, "free_bytes": (20 + draw.next_below(80)) * GIB});
            (draw.state.metadata_owner(domain)?, json!({"Space": {"domain": domain, "space": space}}))
        }
        3..10 => draw.pick_key(&draw.state.domain_errors).map(|it| (it.0, json!({"Reach": {"domain": it.1}})))?,
        10..14 => {
            let (token, attempt) = draw.pick(draw.state.attempts.iter())?;
            let progress = json!({"done_bytes": MIB / 2, "total_bytes": MIB});
            (attempt.host, json!({"Progress": {"token": token, "progress": progress}}))
        }
        _ => {
            let (token, attempt) = draw.pick(draw.state.attempts.iter())?;
            let outcome = draw.pick([json!("Interrupted"), json!("TooLarge"), json!({"Failed": "I/O error"})]);
            (attempt.host, json!({"Ended": {"token": token, "outcome": outcome}}))
        }
    };
    Some(json!({"host": draw.report_as_host(host)?.host, "report": report}))
}
