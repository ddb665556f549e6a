//! Changes of several parts of one object, as one command.

use hostd_api::Problem;
use hostd_api::cluster::{ClusterPatch, MemoryPolicyPatch};
use hostd_api::host::HostPatch;
use hostd_api::inventory::ClusterBody;
use hostd_api::power_saving::PowerSavingPatch;
use hostd_api::problem::Code;
use hostd_api::update::{ClusterUpdate, HostUpdate, VmUpdate, VmUpdateResponse};
use hostd_api::vm::VmPatch;
use hostd_api::write::WriteResponse;
use statemachine::command::{AtomicPart, Command, HostChange};
use statemachine::state::Vm;

use super::guest_secrets::{self, EncryptedGuestSecrets};
use super::{Writer, image_check, vms};

pub async fn update_vm(writer: &Writer, name: &str, update: VmUpdate) -> Result<VmUpdateResponse, Problem> {
    let vm = writer.resolve_vm(name).await?;
    let secret_texts = update.definition.as_ref().and_then(|patch| patch.spec.as_ref()).map(|spec| spec.secrets());
    let (writer, secrets) =
        EncryptedGuestSecrets::encrypt(writer, secret_texts.unwrap_or_default(), &(vm, &update)).await?;
    let (writer, mut parts, mut paths) = (&writer, Vec::new(), Vec::new());
    let plugged = update.definition.as_ref().map(plugged_ids).unwrap_or_default();
    if let Some(mut patch) = update.definition {
        let mut disks = patch.spec.as_ref().and_then(|spec| spec.disks.clone()).unwrap_or_default();
        paths.extend(patch.spec.iter().flat_map(vms::disk_paths));
        if let Some(plug) = &patch.plug {
            paths.extend(plug.disks.iter().map(|disk| disk.path.clone()));
            disks.extend_from_slice(&plug.disks);
        }
        image_check::check(writer, disks.iter()).await?;
        if let Some(spec) = &mut patch.spec {
            guest_secrets::encrypt_documents(writer, &mut spec.first_boot, &mut spec.unattend, Some(vm)).await?;
        }
        let scheduling = patch.scheduling.take().map(|body| Box::new(body.into()));
        let mut change = Box::new(patch.into_change());
        secrets.apply_to(&mut change.spec.fields);
        if update.defer_resize == Some(true) {
            change.spec.defer_resize();
        }
        parts.push(AtomicPart::VmDefinition { vm, change, scheduling });
    }
    if let Some(patch) = update.metadata {
        // One request may turn delete protection off and detach a disk.
        let index = if patch.delete_protected == Some(false) { 0 } else { parts.len() };
        parts.insert(index, AtomicPart::VmMetadata { vm, change: patch.into() });
    }
    if let Some(cluster) = update.cluster {
        parts.push(AtomicPart::VmCluster { vm, cluster: writer.resolve_cluster(&cluster).await? });
    }
    let result = writer.mask_hidden_disk_errors(paths, write_atomically(writer, parts)).await;
    let fold = writer.host.member.current_fold();
    let vm_record = fold.state.vms.get(&vm);
    let response = result.map_err(|problem| match vm_record {
        Some(vm_record) => with_plug_advice(problem, vm_record, &plugged),
        None => problem,
    })?;
    // After a dry run, the state does not have the change.
    let changed_vm = vm_record.filter(|_| response.events.is_none());
    let reasons = changed_vm.map(|vm_record| statemachine::resize::pending_reasons(&fold.state, vm, vm_record));
    Ok(VmUpdateResponse { write: response, pending_reasons: reasons.unwrap_or_default() })
}

/// The IDs of the devices that `patch` adds, unless it may also free those IDs.
fn plugged_ids(patch: &VmPatch) -> Vec<String> {
    let Some(plug) = patch.plug.as_ref().filter(|_| patch.spec.is_none()) else { return Vec::new() };
    let ids = plug.disks.iter().map(|disk| &disk.id).chain(plug.nics.iter().map(|nic| &nic.id));
    ids.filter(|id| !patch.unplug.contains(id)).cloned().collect()
}

/// The state machine validates the combined device list, so it reports an existing ID as listed twice.
fn with_plug_advice(mut problem: Problem, vm: &Vm, plugged: &[String]) -> Problem {
    if matches!(problem.param("why.code"), Some("disk-listed-twice" | "nic-listed-twice" | "device-name-duplicate"))
        && let Some(id) = plugged.iter().find(|id| vm.spec.has_device(id))
    {
        let name = &vm.name;
        let kind = if vm.spec.disks.iter().any(|disk| disk.id == *id) { "disk" } else { "NIC" };
        problem.detail = format!("cannot add {id}: VM {name} already has a {kind} with the ID {id}");
        problem.action = Some(format!("choose another ID, or first remove it with `quorate vm hotunplug {name} {id}`"));
    }
    problem
}

pub async fn update_host(writer: &Writer, name: &str, update: HostUpdate) -> Result<WriteResponse, Problem> {
    let (host, mut parts) = (writer.host(name).await?, Vec::new());
    if let Some(cluster) = update.cluster {
        parts.push(AtomicPart::HostCluster { host, cluster: writer.resolve_cluster(&cluster).await? });
    }
    if let Some(HostPatch { spm_priority, failure_domain, name, address, labels }) = update.settings {
        parts.extend(address.map(|address| AtomicPart::HostAddress { host, address }));
        parts.extend(name.map(|name| AtomicPart::HostName { host, name }));
        parts.extend(labels.map(|labels| AtomicPart::HostLabels { host, labels }));
        let change = HostChange { spm_priority, failure_domain };
        if parts.is_empty() || change != HostChange::default() {
            parts.push(AtomicPart::HostSettings { host, change });
        }
    }
    write_atomically(writer, parts).await
}

pub async fn update_cluster(writer: &Writer, name: &str, update: ClusterUpdate) -> Result<WriteResponse, Problem> {
    let (cluster, mut parts) = (writer.resolve_cluster(name).await?, Vec::new());
    let ClusterPatch { migration, scheduling } = update.policies.unwrap_or_default();
    parts.extend(scheduling.map(|body| AtomicPart::ClusterScheduling { cluster, change: body.into() }));
    if let Some(migration) = migration {
        let current_policy =
            writer.host.member.current_fold().state.migration_policies.get(&cluster).copied().unwrap_or_default();
        parts.push(AtomicPart::ClusterMigration { cluster, policy: migration.or(current_policy) });
    }
    if let Some(MemoryPolicyPatch { ballooning, ksm }) = update.memory {
        parts.push(AtomicPart::ClusterMemory { cluster, ballooning, ksm });
    }
    if let Some(PowerSavingPatch { power_off_idle_hosts, hosts_in_reserve }) = update.power_saving {
        parts.push(AtomicPart::ClusterPowerSaving { cluster, power_off_idle_hosts, hosts_in_reserve });
    }
    if let Some(ClusterBody { name, description, cpu_model, isolated, data_center }) = update.settings {
        if data_center.is_some() {
            let problem = Problem::new(Code::BadRequest, "a cluster cannot change its data center");
            return Err(problem.action("create a cluster there, and move the hosts and VMs into it"));
        }
        parts.push(AtomicPart::ClusterSettings { cluster, name, description, cpu_model, isolated });
    }
    write_atomically(writer, parts).await
}

async fn write_atomically(writer: &Writer, mut parts: Vec<AtomicPart>) -> Result<WriteResponse, Problem> {
    let command = match parts.len() {
        0 => return Err(Problem::new(Code::BadRequest, "the request body specifies nothing to change")),
        1 => parts.remove(0).into(),
        _ => Command::Atomic { parts },
    };
    writer.write(command).await
}
