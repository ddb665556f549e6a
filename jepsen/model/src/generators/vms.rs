//! VM definitions, guests, migration and scheduling.

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::command::{Actor, AffinityGroupChange, VmMetadataChange, VmSpecChange};
use statemachine::state::{Desired, GuestFacts, MigrationProgress, StopMode, Vm, VmSpec, bound_volumes};
use statemachine::storage::{DiskContent, MIB};

use super::{GeneratorContext, generators};
use crate::checks::identity::ONE_TIME_USER;
use crate::kinds::{merged, with_defaults};

generators! { draw;
    "VmDefine" Tenant 12 => (vm_definition(draw)?);
    "VmChange" Tenant 30, vm = draw.vm()? => {"vm": vm, "change": vm_change(draw, vm)?};
    "VmSchedule" Tenant 4, vm = draw.vm()? => {
        "subject": draw.pick([
            json!({"Define": vm_definition(draw)?}), json!({"Change": {"vm": vm, "change": vm_change(draw, vm)?}}),
        ]),
        "scheduling": {
            "priority": draw.rarely(draw.next_below(110)).unwrap_or(1 + draw.next_below(100)),
            "eviction": draw.rarely("restart").or(draw.pick(["migrate", "migrate-or-restart"])),
            "labels": draw.rarely(super::hosts::labels(draw)), "probes": draw.rarely(["agent"]),
        },
    };
    "Atomic" Tenant 6, vm = draw.vm()? => {"parts": [
        {"VmDefinition": {"vm": vm, "change": vm_change(draw, vm)?}},
        draw.pick([
            json!({"VmMetadata": {"vm": draw.vm()?, "change": metadata_change(draw)}}),
            json!({"VmCluster": {"vm": vm, "cluster": draw.cluster()?}}),
        ]),
    ]};
    "VmDelete" Tenant 8 => {"vm": draw.vm()?};
    "Inventory.CreateWithId" Admin 2, id = super::vm_imports::chosen_id(draw)
        => {"id": id, "object": {"Vm": merged(vm_definition(draw)?, json!({"scheduling": {}}))}};
    "Inventory.VmClusterSet" Admin 4 => {"vm": draw.vm()?, "cluster": draw.cluster()?};
    "Inventory.VmMetadataSet" Tenant 4 => {"vm": draw.vm()?, "change": metadata_change(draw)};
    "Inventory.Annotate" Tenant 3 => {
        "object": draw.pick([json!({"vm": draw.vm()?}), json!({"disk": draw.disk()?})]),
        "values": {"note": draw.random_name("text")},
    };
    "Inventory.ExternalEventRecord" Admin 1 => {"event": {
        "origin": "monitor", "custom_id": draw.next_below(4), "severity": "warning", "message": "full", "vm": draw.vm()?,
    }};
    "Inventory.PoolVmAdd" Admin 2 => {
        "pool": draw.pick_name(&draw.state.pools)?, "vm": draw.vm()?, "is_taken": draw.next_bool(), "allows_reset": true,
    };
    "Inventory.InstanceTypeSet" Admin 2 => {"name": draw.random_name("type"), "is_new": true, "vcpus": 1, "memory_mib": 128};
    "Inventory.InstanceTypeRemove" Admin 2 => {"name": draw.pick_name(&draw.state.instance_types)?};

    "VmStart" Tenant 16 => {"vm": draw.vm()?, "host": draw.rarely(draw.host())};
    "Considered" Tenant 3 => {
        "placing": {(draw.pick(["Start", "Migrate"])?): {"vm": draw.vm()?}},
        "objections": [{"host": draw.host()?, "why": "a file is missing"}],
    };
    "VmRunOnce" Tenant 3, vm = draw.vm()? => {
        "vm": vm, "objections": [],
        "settings": {"boot_order": [pick_device_id(draw, vm)?], "cdroms": draw.rarely(["/srv/rescue.iso"])},
    };
    "VmRunOnceInitialize" Tenant 4 => {
        "vm": draw.vm()?, "settings": {}, "objections": [],
        "initialization": {
            "first_boot": {"user": {"name": ONE_TIME_USER}, "user_data": "#cloud-config\n"},
            "secrets": [null, null, null],
        },
    };
    "VmStop" Tenant 12 => {"vm": draw.vm()?, "mode": draw.pick(["shutdown", "power_off"])};
    "VmShutdown" Tenant 2 => {"vm": draw.vm_with_permit()?.0, "reboot": draw.next_bool(), "timeout_s": 600};
    "VmReset" Tenant 2 => {"vm": draw.vm_with_permit()?.0};
    "Inventory.VmReboot" Tenant 2 => {"vm": draw.vm_with_permit()?.0};
    "Inventory.GuestAccess" Tenant 1 => {"vm": draw.vm_with_permit()?.0, "operation": "set_password", "guest_user": "root"};
    "VmPause" Tenant 3 => {"vm": draw.vm_with_permit()?.0, "paused": draw.next_bool()};
    "VmMemory" Tenant 2 => {"vm": draw.vm_with_permit()?.0, "mib": 128 + 64 * draw.next_below(2)};
    "VmSuspend" Tenant 8 => {"vm": draw.vm_with_permit()?.0};
    "VmMigrate" Tenant 12 => {"vm": draw.vm_with_permit()?.0, "host": draw.maybe(draw.host())};
    "VmCancelMigration" Tenant 40 => {"vm": draw.pick_key(&draw.state.migrations)?};
    "VmRebind" Infrastructure 8 => (rebind_fields(draw)?);

    "AffinityGroupCreate" Admin 4 => {"name": draw.random_name("affinity"), "change": affinity_change(draw)?};
    "AffinityGroupChange" Admin 3 => {"group": draw.pick_key(&draw.state.affinity_groups)?, "change": affinity_change(draw)?};
    "AffinityGroupRemove" Admin 2 => {"group": draw.pick_key(&draw.state.affinity_groups)?};

    "VmPlace" System 2 => (draw.pick_due_command_or(|| Some(json!({"vm": draw.vm()?})))?);
    "ReportVmStatus" System 6, status = draw.pick(["powering_up", "up", "paused_lease", "powering_down"])
        => (guest_report(draw, json!({"status": status}))?);
    "ReportVmDevice" System 20 => (device_report(draw)?);
    "ReportVmSuspended" System 20 => (suspension_report(draw, json!({"bytes": MIB}))?);
    "ReportMigrationLoaded" System 20 => (migration_report(draw, json!({}))?);
    "ReportVmExited" System 6,
        reason = draw.pick(["guest_fault", "guest_powered_off", "powered_off", "lost", "start_failed"])
        => (guest_report(draw, json!({"reason": reason, "detail": ""}))?);
    "VmUnwell" System 2 => (guest_report(draw, json!({"detail": "the probe timed out"}))?);
    "ReportVmPaths" System 20 => (paths_report(draw)?);
    "ReportVmGuest" System 2
        => (guest_report(draw, json!({"facts": with_defaults::<GuestFacts>(json!({"hostname": "guest"}))}))?);
    "ReportVmDiskFault" System 2
        => (guest_report(draw, json!({"fault": draw.maybe(json!({"disk": "d0", "what": "full", "no_space": true}))}))?);
    "ReportVmShutdownTimeout" System 60 => (shutdown_timeout_report(draw)?);
    "ReportVmReleaseClass" System 3, (vm, permit) = draw.vm_with_permit()? => {
        "report": draw.report_as_host(permit.host)?, "vm": vm, "epoch": permit.epoch,
        "release": draw.pick(["lease", "power"]),
    };
    "ReportMigrationProgress" System 40 => (migration_report(draw, json!({"progress": MigrationProgress::default()}))?);
    "ReportMigrationFailed" System 40 => (migration_report(draw, json!({"detail": "connection reset"}))?);
    "HostNetwork.ReportBypass" System 40 => (migration_report(draw, json!({"why": "no route"}))?);
    "ReportSuspensionFailed" System 60 => (suspension_report(draw, json!({"detail": "no space"}))?);
}

fn shutdown_timeout_report(draw: &GeneratorContext<'_>) -> Option<Value> {
    let is_shutting_down = |vm: &Vm| vm.permit.is_some() && vm.desired == Desired::Stopped(StopMode::Shutdown);
    let (vm, stored_vm) = draw.pick(draw.state.vms.iter().filter(|(_, it)| is_shutting_down(it)))?;
    let (report, epoch) = (draw.report_as_host(stored_vm.permit?.host)?, stored_vm.permit?.epoch);
    Some(json!({"report": report, "vm": vm, "epoch": epoch, "desired_at": stored_vm.desired_at, "timeout_ms": 60_000}))
}

fn guest_report(draw: &GeneratorContext<'_>, fields: Value) -> Option<Value> {
    let (vm, permit) = draw.vm_with_permit()?;
    Some(merged(json!({"report": draw.report_as_host(permit.host)?, "vm": vm, "epoch": permit.epoch}), fields))
}

fn paths_report(draw: &GeneratorContext<'_>) -> Option<Value> {
    let id = draw.vm_where(|_, vm| vm.permit.is_some() && has_writable_path(vm))?;
    let vm = draw.state.vms.get(&id)?;
    let (permit, path) = (vm.permit?, bound_volumes(&vm.spec).next()?.normalized_path());
    draw.set_actor(Actor::Host(permit.host));
    let file = json!({"location": {"device": {"id": draw.random_name("wwid")}}, "content": null, "backing": []});
    Some(json!({"host": permit.host, "vm": id, "epoch": permit.epoch, "files": {path: file}}))
}

fn rebind_fields(draw: &GeneratorContext<'_>) -> Option<Value> {
    let vm = draw.vm_where(|_, vm| has_writable_path(vm))?;
    let identify = |path: String| (path, json!({"location": {"device": {"id": "1f"}}, "content": null, "backing": []}));
    let files: serde_json::Map<_, _> =
        draw.state.volumes_to_rebind(vm).iter().map(|it| identify(it.normalized_path())).collect();
    Some(json!({"vm": vm, "host": draw.host()?, "files": files}))
}

fn has_writable_path(vm: &Vm) -> bool {
    bound_volumes(&vm.spec).next().is_some()
}

fn migration_report(draw: &GeneratorContext<'_>, fields: Value) -> Option<Value> {
    let (vm, it) = draw.pick(draw.state.active_migrations())?;
    let host = draw.pick([it.from, it.to])?;
    Some(merged(json!({"report": draw.report_as_host(host)?, "host": host, "vm": vm, "migration": it.id}), fields))
}

fn suspension_report(draw: &GeneratorContext<'_>, fields: Value) -> Option<Value> {
    let (vm, it) = draw.pick(draw.state.suspensions.iter())?;
    Some(merged(json!({"report": draw.report_as_host(it.host)?, "vm": vm, "suspension": it.id}), fields))
}

fn device_report(draw: &GeneratorContext<'_>) -> Option<Value> {
    let (vm, plugs) = draw.pick(draw.state.hotplugs.iter())?;
    let (permit, device) =
        (draw.state.vms.get(vm)?.permit?, draw.pick(plugs.unplugging.iter().chain(&plugs.plugging))?);
    let plug_result =
        draw.pick([json!("plugged"), json!("unplugged"), json!({"not_plugged": "busy"}), json!({"kept": "busy"})]);
    Some(
        json!({"report": draw.report_as_host(permit.host)?, "vm": vm, "epoch": permit.epoch, "device": device, "word": plug_result}),
    )
}

fn vm_definition(draw: &GeneratorContext<'_>) -> Option<Value> {
    let boot = if draw.world.is_real_site {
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
        "smbios": {"serial": draw.random_name("serial"), "uuid": draw.maybe(draw.uuid())},
        "first_boot": draw.maybe(json!({"host_name": draw.random_name("guest")})),
    });
    let (name, cluster) = (vm_name(draw), draw.maybe(draw.cluster()));
    let rare_overrides = [draw.rarely(direct_boot(draw)), draw.rarely(resource_demands(draw)?)];
    let spec = rare_overrides.into_iter().flatten().fold(merged(spec, boot), merged);
    Some(json!({
        "name": name, "cluster": cluster, "spec": with_defaults::<VmSpec>(spec),
        "run_strategy": draw.pick(["Manual", "Manual", "Always", "Halted"]),
    }))
}

/// Sometimes a name that is taken.
fn vm_name(draw: &GeneratorContext<'_>) -> String {
    let existing_name = draw.pick_name(&draw.state.vm_names).filter(|_| draw.one_in(12));
    existing_name.cloned().unwrap_or_else(|| draw.random_name("vm"))
}

fn direct_boot(draw: &GeneratorContext<'_>) -> Value {
    let disks = [Some(contended_file(draw, "d0")), named_disk(draw, "d1")].into_iter().flatten();
    json!({
        "machine": "q-direct-1", "kernel": "/srv/vmlinuz", "tpm": false, "max_memory_mib": 0,
        "disks": Vec::from_iter(disks.filter(|_| draw.next_bool())),
    })
}

/// Resources that a host runs out of, at the start or when the guest grows.
fn resource_demands(draw: &GeneratorContext<'_>) -> Option<Value> {
    draw.pick([
        json!({"vcpus": 8 * draw.next_below(4)}),
        json!({"memory_mib": 2048 << draw.next_below(4), "max_memory_mib": 0}),
        json!({"memory_mib": 4096, "max_memory_mib": 0, "guaranteed_memory_mib": 1024 << draw.next_below(3)}),
        json!({"max_memory_mib": 32 * 1024}),
        merged(json!({"vcpus": 1 + draw.next_below(4)}), pinning(draw)),
    ])
}

fn pinning(draw: &GeneratorContext<'_>) -> Value {
    json!({"cpu_policy": "dedicated", "numa_nodes": draw.next_below(2), "max_memory_mib": 0})
}

/// One of few files, so that two VMs write the same one, or one writes the backing file of another.
fn contended_file(draw: &GeneratorContext<'_>, id: &str) -> Value {
    let (path, slot) = (format!("/srv/disk{}", draw.next_below(4)), draw.rarely(draw.next_below(25)));
    match draw.next_below(4) {
        0 => json!({"id": id, "path": path, "shareable": true}),
        1 => json!({
            "id": id, "path": draw.random_name("/srv/top"), "format": "qcow2", "backing": [{"path": path, "format": "raw"}],
        }),
        _ => json!({"id": id, "path": path, "slot": slot}),
    }
}

/// Any stored disk, by its name instead of its ID.
fn named_disk(draw: &GeneratorContext<'_>, id: &str) -> Option<Value> {
    let disk = draw.disk()?;
    Some(
        json!({"id": id, "path": format!("disk:{}", draw.state.disks.get(&disk)?.name), "read_only": draw.next_bool()}),
    )
}

fn disk(draw: &GeneratorContext<'_>, id: &str) -> Option<Value> {
    if draw.one_in(8) && !draw.world.is_real_site {
        return Some(json!({"id": id, "path": draw.random_name("/srv/images/")}));
    }
    let may_be_attached = draw.one_in(5);
    let is_free = |disk| may_be_attached || draw.state.vms_using_disk(disk).next().is_none();
    let disk = draw.disk_where(|id, it| it.content == DiskContent::Data && (it.shareable || is_free(id)))?;
    Some(json!({"id": id, "path": disk.path(), "shareable": draw.state.disks.get(&disk)?.shareable}))
}

/// Fixed addresses come from a small range, so that they collide.
fn nic(draw: &GeneratorContext<'_>) -> Option<Value> {
    let id = format!("n{}", draw.next_below(3));
    if draw.one_in(8) && !draw.world.is_real_site {
        return Some(json!({"id": id, "bridge": "br0"}));
    }
    let (network, offset) = (draw.network()?, 1 + draw.next_below(8) as u32);
    let ip = draw.state.networks.get(network).map(|it| std::net::Ipv4Addr::from_bits(it.gateway().to_bits() + offset));
    let profile = draw.pick(draw.state.physical_networks.get(network).iter().flat_map(|it| it.profiles.keys()));
    Some(json!({
        "id": id,
        "network": network,
        "ip": draw.maybe(ip),
        "mac": draw.one_in(4).then_some(format!("02:00:00:00:00:0{offset}")),
        "profile": profile.cloned().unwrap_or_default(),
        "security_groups": Vec::from_iter(draw.maybe(draw.pick_name(&draw.state.security_groups)).flatten()),
    }))
}

fn pick_device_id(draw: &GeneratorContext<'_>, vm: VmId) -> Option<String> {
    let spec = &draw.state.vms.get(&vm)?.spec;
    draw.pick(spec.disks.iter().map(|it| &it.id).chain(spec.nics.iter().map(|it| &it.id))).cloned()
}

fn vm_change(draw: &GeneratorContext<'_>, vm: VmId) -> Option<Value> {
    Some(json!({
        "spec": spec_change(draw, vm)?, "name": draw.one_in(8).then_some(vm_name(draw)),
        "run_strategy": draw.rarely(draw.pick(["Manual", "Always", "Halted"])),
    }))
}

pub(super) fn spec_change(draw: &GeneratorContext<'_>, vm: VmId) -> Option<Value> {
    let id = format!("d{}", draw.next_below(3));
    let spec = match draw.next_below(if draw.world.is_real_site { 9 } else { 16 }) {
        _ if !draw.world.is_real_site && !draw.state.device_mappings.is_empty() && draw.one_in(4) => {
            super::host_devices::device_spec_change(draw, vm)?
        }
        0 | 1 => json!({"plug": {"disks": [disk(draw, &id)?], "nics": []}}),
        2 | 3 => json!({"plug": {"disks": [], "nics": [nic(draw)?]}}),
        4 => json!({"nics": [nic(draw)?]}),
        5 => json!({"unplug": [pick_device_id(draw, vm)?]}),
        6 => json!({"highly_available": draw.next_bool() && !draw.world.is_real_site}),
        7 => {
            json!({"machine": {"Later": {"cdroms": [draw.disk_where(|_, it| it.content == DiskContent::Iso)?.path()]}}})
        }
        9 => json!({"plug": {"disks": [contended_file(draw, &id)], "nics": []}}),
        10 => json!({"plug": {"disks": [named_disk(draw, &id)?], "nics": []}}),
        11 => draw.pick([
            json!({"kernel": draw.random_name("/srv/vmlinuz")}),
            json!({"cpu": {"cap_percent": draw.maybe(50)}}),
            json!({"disks": [contended_file(draw, &id)]}),
        ])?,
        12 => json!({"memory_mib": 1024 << draw.next_below(5)}),
        13 => json!({"fields": pinning(draw)}),
        _ if draw.world.is_real_site => json!({"vcpus": 1 + draw.next_below(2)}),
        _ => json!({"vcpus": 1 + draw.next_below(3), "memory_mib": draw.maybe(256 + 128 * draw.next_below(4))}),
    };
    Some(with_defaults::<VmSpecChange>(spec))
}

fn affinity_change(draw: &GeneratorContext<'_>) -> Option<Value> {
    let rules = ["none", "together", "apart", "prefer-together", "prefer-apart"];
    let (among_vms, with_hosts) = (draw.pick(rules)?, draw.pick(rules)?);
    Some(with_defaults::<AffinityGroupChange>(json!({
        "among_vms": among_vms,
        "with_hosts": with_hosts,
        "priority": draw.rarely(draw.next_below(110)),
        "add_vms": Vec::from_iter(draw.vm().into_iter().chain(draw.maybe(draw.vm()).flatten())),
        "remove_vms": Vec::from_iter(draw.rarely(draw.vm()?)),
        // The checks take a group that allows no host for one whose last host was removed.
        "add_hosts": Vec::from_iter(draw.host().filter(|_| draw.next_bool() || with_hosts == "together")),
    })))
}

fn metadata_change(draw: &GeneratorContext<'_>) -> Value {
    with_defaults::<VmMetadataChange>(json!({"tags": [draw.random_name("tag")], "delete_protected": draw.one_in(4)}))
}
