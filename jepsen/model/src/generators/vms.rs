//! VM definitions, guests, migration and scheduling.

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::command::{Actor, AffinityGroupChange, VmMetadataChange, VmSpecChange};
use statemachine::state::{Desired, GuestFacts, MigrationProgress, StopMode, Vm, VmSpec, bound_volumes};
use statemachine::storage::DiskContent;

use super::{Draw, generators};
use crate::checks::identity::ONE_TIME_USER;
use crate::kinds::{merged, with_defaults};

generators! { draw;
    "VmDefine" Tenant 12 => (definition(draw)?);
    "VmChange" Tenant 30, vm = draw.vm()? => {"vm": vm, "change": change(draw, vm)?};
    "VmSchedule" Tenant 4, vm = draw.vm()? => {
        "subject": draw.pick([
            json!({"Define": definition(draw)?}), json!({"Change": {"vm": vm, "change": change(draw, vm)?}}),
        ]),
        "scheduling": {"priority": 1 + draw.below(100), "eviction": draw.pick(["migrate", "migrate-or-restart"])},
    };
    "Atomic" Tenant 6, vm = draw.vm()? => {"parts": [
        {"VmDefinition": {"vm": vm, "change": change(draw, vm)?}},
        draw.pick([
            json!({"VmMetadata": {"vm": draw.vm()?, "change": metadata(draw)}}),
            json!({"VmCluster": {"vm": vm, "cluster": draw.cluster()?}}),
        ]),
    ]};
    "VmDelete" Tenant 8 => {"vm": draw.vm()?};
    "Inventory.CreateWithId" Admin 2, id = super::vm_imports::chosen_id(draw)
        => {"id": id, "object": {"Vm": merged(definition(draw)?, json!({"scheduling": {}}))}};
    "Inventory.VmClusterSet" Admin 4 => {"vm": draw.vm()?, "cluster": draw.cluster()?};
    "Inventory.VmMetadataSet" Tenant 4 => {"vm": draw.vm()?, "change": metadata(draw)};
    "Inventory.Annotate" Tenant 3 => {
        "object": draw.pick([json!({"vm": draw.vm()?}), json!({"disk": draw.disk()?})]),
        "values": {"note": draw.name("text")},
    };
    "Inventory.ExternalEventRecord" Admin 1 => {"event": {
        "origin": "monitor", "custom_id": draw.below(4), "severity": "warning", "message": "full", "vm": draw.vm()?,
    }};
    "Inventory.PoolVmAdd" Admin 2 => {
        "pool": draw.name_in(&draw.state.pools)?, "vm": draw.vm()?, "is_taken": draw.flag(), "allows_reset": true,
    };
    "Inventory.InstanceTypeSet" Admin 2 => {"name": draw.name("type"), "is_new": true, "vcpus": 1, "memory_mib": 128};
    "Inventory.InstanceTypeRemove" Admin 2 => {"name": draw.name_in(&draw.state.instance_types)?};

    "VmStart" Tenant 16 => {"vm": draw.vm()?};
    "Considered" Tenant 3 => {
        "placing": {(draw.pick(["Start", "Migrate"])?): {"vm": draw.vm()?}},
        "objections": [{"host": draw.host()?, "why": "a file is missing"}],
    };
    "VmRunOnce" Tenant 3, vm = draw.vm()?
        => {"vm": vm, "settings": {"boot_order": [device(draw, vm)?]}, "objections": []};
    "VmRunOnceInitialize" Tenant 4 => {
        "vm": draw.vm()?, "settings": {}, "objections": [],
        "initialization": {
            "first_boot": {"user": {"name": ONE_TIME_USER}, "user_data": "#cloud-config\n"},
            "secrets": [null, null, null],
        },
    };
    "VmStop" Tenant 12 => {"vm": draw.vm()?, "mode": draw.pick(["shutdown", "power_off"])};
    "VmShutdown" Tenant 2 => {"vm": draw.guest()?.0, "reboot": draw.flag(), "timeout_s": 600};
    "VmReset" Tenant 2 => {"vm": draw.guest()?.0};
    "Inventory.VmReboot" Tenant 2 => {"vm": draw.guest()?.0};
    "Inventory.GuestAccess" Tenant 1 => {"vm": draw.guest()?.0, "operation": "set_password", "guest_user": "root"};
    "VmPause" Tenant 3 => {"vm": draw.guest()?.0, "paused": draw.flag()};
    "VmMemory" Tenant 2 => {"vm": draw.guest()?.0, "mib": 128 + 64 * draw.below(2)};
    "VmSuspend" Tenant 8 => {"vm": draw.guest()?.0};
    "VmMigrate" Tenant 12 => {"vm": draw.guest()?.0, "host": draw.maybe(draw.host())};
    "VmCancelMigration" Tenant 40 => {"vm": draw.key(&draw.state.migrations)?};
    "VmRebind" Infrastructure 8 => (rebind(draw)?);

    "AffinityGroupCreate" Admin 4 => {"name": draw.name("affinity"), "change": affinity(draw)?};
    "AffinityGroupChange" Admin 3 => {"group": draw.key(&draw.state.affinity_groups)?, "change": affinity(draw)?};
    "AffinityGroupRemove" Admin 2 => {"group": draw.key(&draw.state.affinity_groups)?};

    "VmPlace" System 1 => (draw.due()?);
    "ReportVmStatus" System 1 => (draw.due()?);
    "ReportVmDevice" System 1 => (draw.due()?);
    "ReportVmSuspended" System 1 => (draw.due()?);
    "ReportMigrationLoaded" System 1 => (draw.due()?);
    "ReportVmExited" System 3
        => (guest_report(draw, json!({"reason": draw.pick(["guest_fault", "guest_powered_off"]), "detail": ""}))?);
    "VmUnwell" System 2 => (guest_report(draw, json!({"detail": "the probe timed out"}))?);
    "ReportVmPaths" System 20 => (paths_report(draw)?);
    "ReportVmGuest" System 2
        => (guest_report(draw, json!({"facts": with_defaults::<GuestFacts>(json!({"hostname": "guest"}))}))?);
    "ReportVmDiskFault" System 2
        => (guest_report(draw, json!({"fault": draw.maybe(json!({"disk": "d0", "what": "full", "no_space": true}))}))?);
    "ReportVmShutdownTimeout" System 60 => (shutdown_timeout(draw)?);
    "ReportVmReleaseClass" System 3, (vm, permit) = draw.guest()? => {
        "report": draw.report(permit.host)?, "vm": vm, "epoch": permit.epoch,
        "release": draw.pick(["lease", "power"]),
    };
    "ReportMigrationProgress" System 40 => (migration_report(draw, json!({"progress": MigrationProgress::default()}))?);
    "ReportMigrationFailed" System 40 => (migration_report(draw, json!({"detail": "connection reset"}))?);
    "HostNetwork.ReportBypass" System 40 => (migration_report(draw, json!({"why": "no route"}))?);
    "ReportSuspensionFailed" System 60, (vm, it) = draw.pick(draw.state.suspensions.iter())?
        => {"report": draw.report(it.host)?, "vm": vm, "suspension": it.id, "detail": "no space"};
}

fn shutdown_timeout(draw: &Draw<'_>) -> Option<Value> {
    let is_shutting_down = |vm: &Vm| vm.permit.is_some() && vm.desired == Desired::Stopped(StopMode::Shutdown);
    let (vm, known) = draw.pick(draw.state.vms.iter().filter(|(_, it)| is_shutting_down(it)))?;
    let (report, epoch) = (draw.report(known.permit?.host)?, known.permit?.epoch);
    Some(json!({"report": report, "vm": vm, "epoch": epoch, "desired_at": known.desired_at, "timeout_ms": 60_000}))
}

fn guest_report(draw: &Draw<'_>, fields: Value) -> Option<Value> {
    let (vm, permit) = draw.guest()?;
    Some(merged(json!({"report": draw.report(permit.host)?, "vm": vm, "epoch": permit.epoch}), fields))
}

fn paths_report(draw: &Draw<'_>) -> Option<Value> {
    let id = draw.vm_where(|_, vm| vm.permit.is_some() && has_writable_path(vm))?;
    let vm = draw.state.vms.get(&id)?;
    let (permit, path) = (vm.permit?, bound_volumes(&vm.spec).next()?.place());
    draw.send_as(Actor::Host(permit.host));
    let file = json!({"location": {"device": {"id": draw.name("wwid")}}, "content": null, "backing": []});
    Some(json!({"host": permit.host, "vm": id, "epoch": permit.epoch, "files": {path: file}}))
}

fn rebind(draw: &Draw<'_>) -> Option<Value> {
    let vm = draw.vm_where(|_, vm| has_writable_path(vm))?;
    let identify = |path: String| (path, json!({"location": {"device": {"id": "1f"}}, "content": null, "backing": []}));
    let files: serde_json::Map<_, _> = draw.state.volumes_to_rebind(vm).iter().map(|it| identify(it.place())).collect();
    Some(json!({"vm": vm, "host": draw.host()?, "files": files}))
}

fn has_writable_path(vm: &Vm) -> bool {
    bound_volumes(&vm.spec).next().is_some()
}

fn migration_report(draw: &Draw<'_>, fields: Value) -> Option<Value> {
    let (vm, it) = draw.pick(draw.state.all_moving())?;
    Some(merged(json!({"report": draw.report(it.from)?, "host": it.from, "vm": vm, "migration": it.id}), fields))
}

fn definition(draw: &Draw<'_>) -> Option<Value> {
    let boot = if draw.world.is_real {
        let VmSpec { machine, kernel, initrd, cmdline, memory_mib, .. } = &*draw.state.vms.get(&draw.vm()?)?.spec;
        json!({"machine": machine, "kernel": kernel, "initrd": initrd, "cmdline": cmdline, "memory_mib": memory_mib})
    } else if draw.one_in(3) {
        json!({"machine": "q-uefi-2", "tpm": true, "memory_mib": 256})
    } else {
        json!({"machine": "q-bios-3", "memory_mib": 256, "max_memory_mib": 512, "highly_available": draw.one_in(3)})
    };
    let spec = json!({
        "vcpus": 1,
        "disks": Vec::from_iter(disk(draw, "d0")),
        "nics": Vec::from_iter(nic(draw)),
        "smbios": {"serial": draw.name("serial"), "uuid": draw.maybe(draw.uuid())},
        "first_boot": draw.maybe(json!({"host_name": draw.name("guest")})),
    });
    Some(json!({
        "name": draw.name("vm"),
        "cluster": draw.maybe(draw.cluster()),
        "spec": with_defaults::<VmSpec>(merged(spec, boot)),
        "run_strategy": draw.pick(["Manual", "Manual", "Always", "Halted"]),
    }))
}

fn disk(draw: &Draw<'_>, id: &str) -> Option<Value> {
    if draw.one_in(8) && !draw.world.is_real {
        return Some(json!({"id": id, "path": draw.name("/srv/images/")}));
    }
    let may_be_attached = draw.one_in(5);
    let is_free = |disk| may_be_attached || draw.state.vms_with(disk).next().is_none();
    let disk = draw.disk_where(|id, it| it.content == DiskContent::Data && (it.shareable || is_free(id)))?;
    Some(json!({"id": id, "path": disk.path(), "shareable": draw.state.disks.get(&disk)?.shareable}))
}

/// Fixed addresses come from a small range, so that they collide.
fn nic(draw: &Draw<'_>) -> Option<Value> {
    let id = format!("n{}", draw.below(3));
    if draw.one_in(8) && !draw.world.is_real {
        return Some(json!({"id": id, "bridge": "br0"}));
    }
    let (network, offset) = (draw.network()?, 1 + draw.below(8) as u32);
    let ip = draw.state.networks.get(network).map(|it| std::net::Ipv4Addr::from_bits(it.gateway().to_bits() + offset));
    let profile = draw.pick(draw.state.physical_networks.get(network).iter().flat_map(|it| it.profiles.keys()));
    Some(json!({
        "id": id,
        "network": network,
        "ip": draw.maybe(ip),
        "mac": draw.one_in(4).then_some(format!("02:00:00:00:00:0{offset}")),
        "profile": profile.cloned().unwrap_or_default(),
        "security_groups": Vec::from_iter(draw.maybe(draw.name_in(&draw.state.security_groups)).flatten()),
    }))
}

fn device(draw: &Draw<'_>, vm: VmId) -> Option<String> {
    let spec = &draw.state.vms.get(&vm)?.spec;
    draw.pick(spec.disks.iter().map(|it| &it.id).chain(spec.nics.iter().map(|it| &it.id))).cloned()
}

fn change(draw: &Draw<'_>, vm: VmId) -> Option<Value> {
    let spec = match draw.below(9) {
        _ if !draw.world.is_real && !draw.state.device_mappings.is_empty() && draw.one_in(4) => {
            super::host_devices::request(draw, vm)?
        }
        0 | 1 => json!({"plug": {"disks": [disk(draw, &format!("d{}", draw.below(3)))?], "nics": []}}),
        2 | 3 => json!({"plug": {"disks": [], "nics": [nic(draw)?]}}),
        4 => json!({"nics": [nic(draw)?]}),
        5 => json!({"unplug": [device(draw, vm)?]}),
        6 => json!({"highly_available": draw.flag() && !draw.world.is_real}),
        7 => {
            json!({"machine": {"Later": {"cdroms": [draw.disk_where(|_, it| it.content == DiskContent::Iso)?.path()]}}})
        }
        _ if draw.world.is_real => json!({"vcpus": 1 + draw.below(2)}),
        _ => json!({"vcpus": 1 + draw.below(3), "memory_mib": draw.maybe(256 + 128 * draw.below(4))}),
    };
    Some(json!({"name": draw.one_in(8).then_some(draw.name("vm")), "spec": with_defaults::<VmSpecChange>(spec)}))
}

fn affinity(draw: &Draw<'_>) -> Option<Value> {
    Some(with_defaults::<AffinityGroupChange>(json!({
        "among_vms": draw.pick(["none", "apart", "prefer-together"]),
        "with_hosts": draw.pick(["together", "prefer-apart"]),
        "add_vms": [draw.vm()?],
        "add_hosts": [draw.host()?],
    })))
}

fn metadata(draw: &Draw<'_>) -> Value {
    with_defaults::<VmMetadataChange>(json!({"tags": [draw.name("tag")], "delete_protected": draw.one_in(4)}))
}
