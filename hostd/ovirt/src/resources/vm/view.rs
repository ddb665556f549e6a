//! The elements of a VM.

use hostd_api::project::ProjectObjectKind;
use hostd_api::storage::{JobStatus, JobView};
use jiff::Timestamp;
use serde_json::{Value, json};
use statemachine::state::{CpuModel, OsKind, VmSpec};
use statemachine::storage::JobKind;
use statemachine::view::VmStatus;

use super::settings::{
    self, BIOS_TYPES, CPU_POLICIES, I440FX, INSTANCE_TYPE_KEY, MAX_MEMORY_KEY, OS_TYPE_KEY, SERIAL_POLICY_KEY,
    TEMPLATE_KEY,
};
use super::{Vm, boot, initialization, placement, time_zone};
use crate::Result;
use crate::call::Call;
use crate::resources::{MIB, ZERO_ID, data_centers, option_name, pools, quotas};
use crate::wire::{Tree, reference, time};

pub(super) const STATUSES: &str = "up down paused suspended migrating unknown powering_up powering_down wait_for_launch \
                                   saving_state restoring_state image_locked reboot_in_progress \
                                   not_responding unassigned";

async fn status(call: &Call, vm: &Vm) -> Result<&'static str> {
    Ok(match vm.status {
        // Fence agents take `down` as proof. A host without a leader may have missed the start.
        VmStatus::Down if !call.environment.is_state_current => "unknown",
        VmStatus::Unknown => "unknown",
        _ if vm.rebooting => "reboot_in_progress",
        VmStatus::Down => {
            let locks_image = |job: &JobView| {
                matches!(job.status, JobStatus::Waiting | JobStatus::Running)
                    && matches!(job.kind, JobKind::Clone | JobKind::Template | JobKind::Restore)
                    && (job.vm == Some(vm.id) || job.kind == JobKind::Clone && job.subject == vm.name)
            };
            if call.read_list("jobs").await?.iter().any(locks_image) { "image_locked" } else { "down" }
        }
        VmStatus::WaitForLaunch => "wait_for_launch",
        VmStatus::PoweringUp => "powering_up",
        VmStatus::Up => "up",
        VmStatus::Paused => "paused",
        VmStatus::PoweringDown => "powering_down",
        VmStatus::MigratingFrom | VmStatus::MigratingTo => "migrating",
        VmStatus::SavingState => "saving_state",
        VmStatus::Suspended => "suspended",
        VmStatus::RestoringState => "restoring_state",
    })
}

fn render_definition(vm: &Vm) -> Value {
    let spec: &VmSpec = &vm.spec;
    let (memory, is_windows) = (spec.memory_mib * MIB, spec.os == OsKind::Windows);
    let os = vm.annotation(OS_TYPE_KEY).filter(|name| name.starts_with("windows") == is_windows);
    let max = match spec.machine.is_version_3() {
        true => (spec.max_memory_mib.max(spec.effective_max_memory_mib()) * MIB) as i64,
        false => {
            vm.annotation(MAX_MEMORY_KEY).and_then(|text| text.parse::<i64>().ok()).unwrap_or(0).max(memory as i64)
        }
    };
    let stored_guarantee = settings::guarantee_without_balloon(vm);
    let guaranteed =
        Some(stored_guarantee.unwrap_or(spec.guaranteed_memory_mib)).filter(|mib| (1..=spec.memory_mib).contains(mib));
    let firmware = option_name(BIOS_TYPES, (spec.machine.has_uefi_variables(), spec.secure_boot));
    let policy = vm.annotation(SERIAL_POLICY_KEY).filter(|name| ["host", "none"].contains(name)).unwrap_or("vm");
    let non_empty = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let is_passthrough = matches!(spec.cpu.model, CpuModel::Host | CpuModel::HostNested);
    let serial = Some(&spec.smbios.serial).filter(|serial| !serial.is_empty());
    // Clients of a VM that got transitional devices in another way have always seen Q35.
    let is_i440fx = spec.virtio_transitional && vm.annotation(settings::CHIPSET_KEY) == Some(I440FX);
    json!({
        "memory": memory, "_memory_mib": spec.memory_mib, "cpu_shares": settings::cpu_shares(vm),
        "memory_policy": {
            "guaranteed": guaranteed.map_or(memory, |mib| mib * MIB), "max": max, "ballooning": stored_guarantee.is_none(),
        },
        "sso": {"methods": {}},
        "cpu": {"topology": spec.topology(), "mode": is_passthrough.then_some("host_passthrough")},
        "cpu_pinning_policy": option_name(CPU_POLICIES, spec.cpu_policy),
        "os": {
            "type": os.unwrap_or(if is_windows { "windows_2022" } else { "other" }),
            "boot": {"devices": {"device": boot::effective_kinds(vm)}},
            "kernel": non_empty(&spec.kernel), "initrd": spec.initrd, "cmdline": non_empty(&spec.cmdline),
        },
        "bios": {"type": if is_i440fx { Some(I440FX) } else { firmware }}, "tpm_enabled": spec.tpm,
        "high_availability": {"enabled": spec.highly_available, "priority": vm.scheduling.priority},
        "time_zone": time_zone::render(vm),
        "serial_number": {"policy": serial.map_or(policy, |_| "custom"), "value": serial},
        "initialization": initialization::render(vm),
    })
}

fn render_runtime(call: &Call, vm: &Vm) -> Value {
    let guest = vm.guest.clone().unwrap_or_default();
    let reported = guest.interfaces.iter().flat_map(|it| &it.addresses).map(|it| it.addr());
    let addresses: Vec<_> = reported.chain(vm.addresses.iter().map(|it| it.ip.into())).collect();
    let last_start = vm.started.or(vm.created).unwrap_or(Timestamp::UNIX_EPOCH);
    let has_screen = vm.spec.machine.has_firmware();
    let vnc = call.environment.vnc_endpoint.as_ref().filter(|_| has_screen && vm.host.is_some());
    let pause_reason = vm.disk_fault.as_ref().map_or("noerr", |fault| if fault.no_space { "enospc" } else { "eio" });
    let guest_os = guest.os.as_ref().map(|os| {
        json!({
            "distribution": os.pretty_name, "version": {"full_version": os.version_id},
            "family": if os.id.as_deref() == Some("mswindows") { "Windows" } else { "Linux" },
            "kernel": {"version": {"full_version": os.kernel}},
        })
    });
    json!({
        "status_detail": (vm.status == VmStatus::Paused).then_some(pause_reason), "run_once": vm.run_once.is_some(),
        "host": vm.host.map(|id| call.host_reference(id)), "_host": vm.host_name,
        "start_time": vm.started.filter(|_| vm.host.is_some()).map(time),
        // The state has the time of the last start only. Clients compare this value to detect a run.
        "stop_time": (vm.status == VmStatus::Down).then(|| time(last_start)),
        "next_run_configuration_exists": vm.spec_pending,
        "display": {
            "address": vnc.map(|(address, _)| address), "port": vnc.map(|(_, port)| *port), "copy_paste_enabled": vm.spec.clipboard,
        },
        "_has_screen": has_screen,
        "fqdn": guest.hostname, "guest_operating_system": guest_os, "_addresses": addresses,
    })
}

pub(super) async fn render(call: &Call, vm: &Vm) -> Result<Value> {
    let (status, templates) = (status(call, vm).await?, call.items_by_id("templates").await?);
    let (pool, quota) = (
        pools::pool_of_vm(call, &vm.name).await?,
        quotas::reference_for_object(call, ProjectObjectKind::Vm, &vm.id.to_string()).await?,
    );
    let template = pool.as_ref().and_then(|it| it["_template"].as_str()).or(vm.annotation(TEMPLATE_KEY));
    let template = template.and_then(|id| templates.get(id)).or(templates.get(ZERO_ID));
    let instance_type = match vm.annotation(INSTANCE_TYPE_KEY) {
        Some(id) => call.items_by_id("instancetypes").await?.contains_key(id).then(|| reference("instancetypes", id)),
        None => None,
    };
    let data_center = data_centers::find_by_cluster(call, &vm.cluster_name).await?.map(|it| it.name);
    let identity = json!({
        "id": vm.id, "name": vm.name, "status": status, "description": vm.metadata.description,
        "comment": vm.metadata.comment, "delete_protected": vm.metadata.delete_protected,
        // Inventories fail without it, and VMs from before feature level 12 have none.
        "creation_time": time(vm.created.unwrap_or(Timestamp::UNIX_EPOCH)),
        "cluster": call.cluster_reference(vm.cluster), "_cluster": vm.cluster_name, "_data_center": data_center,
        "template": template.map(|it| reference("templates", it.id())), "_template": template.map(|it| &it["name"]),
        "quota": quota.unwrap_or(json!({"id": quotas::id_of_cluster(call.cluster_reference(vm.cluster).id())})),
        "vm_pool": pool,
        "original_template": template.map(|it| reference("templates", it.id())), "_annotations": vm.annotations,
        "cpu_profile": reference("cpuprofiles", call.cluster_reference(vm.cluster).id()),
        "instance_type": instance_type, "_tags": vm.metadata.tags, "_labels": vm.scheduling.labels,
    });
    Ok(identity
        .merged(render_definition(vm))
        .merged(render_runtime(call, vm))
        .merged(placement::render(call, vm).await?))
}
