//! Showing and restoring a backup.

use std::collections::BTreeMap;

use backup_protocol::{
    Access, BackupInfo, Manifest, ManifestDisk, OBJECT_KEY, Operation, Response, SALVAGE_KEY, Salvage,
};
use hostd_api::Problem;
use hostd_api::backup::{BackupDetails, BackupDisk, BackupGap, BackupRestore, RestoreMode, RestoreResponse};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List};
use hostd_api::write::WriteResponse;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use statemachine::backup::BackupSchedule;
use statemachine::command::{
    BackupCommand, ObjectRestoreParams, RestoreParams, RestoreTarget, SavedDisk, SavedObject, SavedVm, VmCopy,
};
use statemachine::project::OwnedObject;
use statemachine::reasons;
use statemachine::state::{Disk, Nic, VmSpec};
use statemachine::storage::{DiskId, exclusive_disks_of, without_excluded_disks};
use statemachine::{State, VmId};

use super::ledger::view;
pub use super::ledger::{list_whole_vm_backups as list, remove};
use super::owner::{BackupOrigin, VisibleBackups};
use super::{objects, worker};
use crate::auth::Right;
use crate::operations::{Reader, Writer};

const PARSE_ERROR_BYTES_MAX: usize = 1024;

const MESSAGE_BYTES_MAX: usize = 512;

/// The gaps of a salvaged backup that a restore names.
const GAP_WARNINGS_MAX: usize = 20;

/// The last value is the whole definition, which also has the ids of the owner.
pub(super) async fn read_vm_backup(
    access: &Access,
    backup: &str,
) -> Result<(BackupInfo, Vec<ManifestDisk>, SavedVm, Value), Problem> {
    let (info, disks, definition) = read_manifest(access, backup).await?;
    if definition.get(OBJECT_KEY).is_some() {
        let message = format!("backup {:.8} is of a template or a disk, and not of a VM", info.id);
        return Err(Problem::new(Code::BadRequest, message).action("see `quorate backup list`"));
    }
    let saved = parse_definition(&info, &definition)?;
    Ok((info, disks, saved, definition))
}

async fn read_manifest(access: &Access, backup: &str) -> Result<(BackupInfo, Vec<ManifestDisk>, Value), Problem> {
    let Response::Manifest { info, manifest } =
        worker::call(access, Operation::Show { backup: backup.to_owned() }).await?
    else {
        return Err(worker::unexpected_response());
    };
    let Manifest { disks, definition, .. } = *manifest;
    Ok((info, disks, definition))
}

pub(super) fn parse_definition<T: DeserializeOwned>(info: &BackupInfo, definition: &Value) -> Result<T, Problem> {
    serde_json::from_value(definition.clone()).map_err(|error| {
        let message = crate::text::one_line(
            &format!("cannot read the definition in backup {}: {error}", info.id),
            PARSE_ERROR_BYTES_MAX,
        );
        Problem::new(Code::StorageFailed, message).action("if a newer release made the backup, upgrade this host")
    })
}

pub async fn show(reader: &Reader, repository: &str, backup: &str) -> Result<Item<BackupDetails>, Problem> {
    let visible = VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, repository).await?;
    let (backup, name) = (visible.resolve_if_restricted(backup).await?, visible.repository);
    let (info, disks, definition) = read_manifest(&visible.access, &backup).await?;
    // The last value is the device of a disk that the spec does not list.
    let (cluster, spec, fallback_device) = match objects::parse_saved_object(&info, &definition)? {
        Some(SavedObject::Disk { .. }) => {
            (String::new(), VmSpec { vcpus: 0, memory_mib: 0, ..VmSpec::default() }, "disk")
        }
        Some(SavedObject::Template { definition, .. }) => (String::new(), VmSpec::clone(&definition.spec), "efivars"),
        None => parse_definition(&info, &definition).map(|it: SavedVm| (it.cluster, it.spec, "efivars"))?,
    };
    let disk = |ManifestDisk { id, name, size_bytes }| {
        let device =
            spec.disks.iter().find(|disk| DiskId::from_path(&disk.path).is_some_and(|it| it.to_string() == id));
        let device = device.map_or(fallback_device, |disk| &disk.id).to_owned();
        BackupDisk { device, name, size_bytes, path: format!("/disks/{id}") }
    };
    let fold = reader.host.member.current_fold();
    let item = BackupDetails {
        backup: view(&fold.state, &name, info),
        cluster,
        vcpus: spec.vcpus,
        memory_mib: spec.memory_mib,
        disks: disks.into_iter().map(disk).collect(),
        networks: spec.nics.iter().map(|nic| network_of(nic).to_owned()).collect(),
    };
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn list_gaps(reader: &Reader, repository: &str, backup: &str) -> Result<List<BackupGap>, Problem> {
    let visible = VisibleBackups::open(&reader.host, reader.caller, reader.project, Right::Read, repository).await?;
    let (.., definition) = read_manifest(&visible.access, &visible.resolve_if_restricted(backup).await?).await?;
    Ok(List { applied_seq: reader.host.member.current_fold().head.seq, items: parse_gaps(&definition) })
}

fn parse_gaps(definition: &Value) -> Vec<BackupGap> {
    let gaps = Salvage::deserialize(&definition[SALVAGE_KEY]).map(|it| it.gaps).unwrap_or_default();
    gaps.into_iter().map(|it| BackupGap { disk: it.disk, offset_bytes: it.offset, length_bytes: it.length }).collect()
}

fn gap_warnings(backup: &str, definition: &Value) -> Vec<String> {
    let gaps = parse_gaps(definition);
    let warning = |gap: &BackupGap| reasons::restore_gap(&gap.disk, &gap.length_bytes, &gap.offset_bytes);
    let listed_warnings = gaps.iter().take(GAP_WARNINGS_MAX).map(warning);
    let overflow_warning =
        (gaps.len() > GAP_WARNINGS_MAX).then(|| reasons::restore_gaps_total(&gaps.len(), &format!("{backup:.8}")));
    listed_warnings.chain(overflow_warning).collect()
}

pub async fn restore(
    writer: &Writer,
    repository: &str,
    backup: &str,
    body: BackupRestore,
) -> Result<RestoreResponse, Problem> {
    writer.require_site_or_project_admin()?;
    check_options(&body)?;
    let keep_tpm = body.keep_tpm;
    let visible =
        VisibleBackups::open(&writer.host, writer.caller, writer.project, Right::Administer, repository).await?;
    let (backup, repository) = (visible.resolve_if_restricted(backup).await?, visible.repository);
    let (info, _, definition) = read_manifest(&visible.access, &backup).await?;
    let is_from_other_site = info.label.site != writer.host.member.site().to_string();
    let mut backup_warnings = gap_warnings(&info.id, &definition);
    backup_warnings.extend(is_from_other_site.then(|| reasons::backup_from_other_site(&info.label.site)));
    let level = writer.host.member.current_fold().state.feature_level();
    if let Some(mut saved) = objects::parse_saved_object(&info, &definition)? {
        backup_warnings.extend(match &mut saved {
            SavedObject::Disk { disk, .. } => reset_unsupported_settings([disk], level),
            SavedObject::Template { disks, .. } => reset_unsupported_settings(disks.values_mut(), level),
        });
        if keep_tpm {
            let message = format!("backup {:.8} is of a template or a disk, whose copy cannot keep TPM keys", info.id);
            return Err(Problem::new(Code::BadRequest, message).action("restore it without --keep-tpm"));
        }
        let order = ObjectRestoreParams { repository, backup: info.id.clone(), saved, name: None, domain: None };
        return objects::restore(writer, order, (&info, &definition), body, backup_warnings).await;
    }
    let mut vm: SavedVm = parse_definition(&info, &definition)?;
    let settings_warnings = reset_unsupported_settings(vm.disks.values_mut(), level);
    // An overwritten disk keeps its own settings.
    if body.mode != RestoreMode::Overwrite {
        backup_warnings.extend(settings_warnings);
    }
    let lost_documents =
        Box::pin(hostd_node::guest_documents::encrypt_saved_documents(&writer.host.member, &mut vm.spec, None)).await?;
    let (name, fold) = (body.name.unwrap_or_else(|| info.label.vm_name.clone()), writer.host.member.current_fold());
    let origin = BackupOrigin::identify(&fold.state, &info.label, &definition);
    if matches!(body.mode, RestoreMode::Lost | RestoreMode::Overwrite) && name == info.label.vm_name {
        origin.check_same_owner(&fold.state, writer.project, &info.label, writer.resolve_vm(&name).await?)?;
    }
    let backup = info.id;
    let (is_live, is_encrypted) = (body.live, definition[backup_protocol::ENCRYPTED_KEY] == true);
    let command = |vm, target| {
        let order = Box::new(RestoreParams { repository, backup, vm, target });
        VmCopy::Restore { order, is_live }.into_command(keep_tpm).encrypted_if(is_encrypted)
    };
    if body.mode == RestoreMode::Lost {
        let id = writer.resolve_vm(&name).await?;
        let stays_lost = |id: DiskId| !fold.state.disks.contains(&id) && !vm.disks.contains_key(&id);
        let disks = fold.state.vms.get(&id).into_iter().flat_map(|current_vm| &current_vm.spec.disks);
        let unrestored_disks = disks.filter(|disk| DiskId::from_path(&disk.path).is_some_and(stays_lost));
        let vm_name = fold.state.vms.get(&id).map_or(&name, |current_vm| &current_vm.name);
        let warning = |disk: &Disk| {
            format!(
                "its lost disk {0} is not in the backup; to start the VM without it, run \
                 `quorate vm hotunplug {vm_name} {0}`",
                disk.id
            )
        };
        let mut warnings: Vec<_> = unrestored_disks.map(warning).collect();
        let advice = warnings.join("; ");
        let surviving_disks = vm.disks.keys().filter_map(|id| fold.state.disks.get(id));
        warnings.extend(
            surviving_disks.map(|disk| format!("disk {} has survived, and is newer than the restored ones", disk.name)),
        );
        if body.storage.is_none() && fold.state.domains.values().all(|domain| domain.location.local_host().is_some()) {
            warnings.push("the site has no shared storage domain, so the disks are local to this host".to_owned());
        }
        warnings.extend(backup_warnings);
        let command_for_domain = |domain| command(vm, RestoreTarget::LostDisks { vm: id, domain });
        let write =
            writer.write_on_domain(body.storage.as_deref(), command_for_domain).await.map_err(|mut problem| {
                if !advice.is_empty() {
                    problem.detail = problem.detail.replace(reasons::NO_LOST_DISK_IN_BACKUP, &advice);
                }
                problem
            })?;
        return Ok(RestoreResponse { write, warnings });
    }
    if body.mode == RestoreMode::Overwrite {
        if body.live {
            check_leader_keeps_old_disks(&writer.host.member)?;
        }
        let id = writer.resolve_vm(&name).await?;
        let current_vm = fold.state.vms.get(&id).filter(|_| body.disks.is_empty());
        if let Some(current_vm) = current_vm.filter(|_| info.label.vm_id == id.to_string()) {
            check_same_disks(&current_vm.spec, &vm.spec)?;
        }
        let mut warnings =
            current_vm.map(|current_vm| kept_disk_warnings(&current_vm.spec, &vm.spec)).unwrap_or_default();
        warnings.extend(backup_warnings);
        let target = RestoreTarget::Disks { vm: id, devices: body.disks };
        return Ok(RestoreResponse { write: writer.write(command(vm, target)).await?, warnings });
    }
    let is_copy = body.mode == RestoreMode::Copy;
    let mut warnings = remove_excluded_disks(&mut vm.spec);
    warnings.extend(remove_missing_disks(&fold.state, &mut vm.spec, is_copy));
    warnings.extend(backup_warnings);
    for document in lost_documents {
        warnings.push(format!(
            "the VM's {} in the backup cannot be decrypted, so the VM does not start until you set it again or remove \
             it with `quorate vm set`",
            document.field_name()
        ));
    }
    if vm.spec.has_secrets() {
        vm.spec.remove_secrets();
        let message = "backups have no first-boot passwords or product keys; if the guest has not applied them yet, set \
                   them again with `quorate vm set`, or `$AdminPassword$` in its unattend file is a blank password";
        warnings.push(message.to_owned());
    }
    if !is_copy {
        keep_instance_id(&mut vm.spec, &info.label.vm_id);
    }
    map_networks(&mut vm.spec, &body.networks)?;
    let cluster = match &body.cluster {
        Some(cluster) => Some(writer.resolve_cluster(cluster).await?),
        None => None,
    };
    let (project, cluster) = origin.restore_target(&fold.state, writer.project, cluster)?;
    if project.is_none() && cluster.is_none() {
        warnings.push(reasons::restore_cluster_missing(&vm.cluster));
    }
    let schedule_covers_vm = |(name, it): (&String, &BackupSchedule)| {
        let owner = fold.state.recorded_owner(&OwnedObject::BackupSchedule(name.clone()));
        (owner.is_none() || owner == project) && (it.all || !it.tags.is_disjoint(&vm.metadata.tags))
    };
    if !is_copy && !fold.state.backup_schedules.iter().any(schedule_covers_vm) {
        warnings.push(reasons::RESTORE_UNSCHEDULED.to_owned());
    }
    let command_for_domain = |domain| {
        let command = command(vm, RestoreTarget::NewVm { name, is_copy, cluster, domain });
        match project {
            Some(project) => command.in_project(project),
            None => command,
        }
    };
    let write =
        writer.write_on_domain(body.storage.as_deref(), command_for_domain).await.map_err(with_restore_advice)?;
    Ok(RestoreResponse { write, warnings })
}

/// Returns a warning for each disk that loses its settings.
fn reset_unsupported_settings<'a>(disks: impl IntoIterator<Item = &'a mut SavedDisk>, level: u32) -> Vec<String> {
    let mut warnings = Vec::new();
    for disk in disks {
        if disk.reset_settings_above(level) {
            warnings.push(format!(
                "disk {} is restored without its delete protection and comment, because the site is at feature level \
                 {level}; upgrade all hosts, then set them with `quorate disk set`",
                disk.name.as_deref().unwrap_or("-")
            ));
        }
    }
    warnings
}

/// The restored VM gets another ID, for which cloud-init would replace the SSH host keys and run the first-boot scripts
/// again.
fn keep_instance_id(spec: &mut VmSpec, original: &str) {
    if let Some(original) = original.parse::<VmId>().ok().filter(|_| spec.first_boot.is_some()) {
        spec.instance_id = spec.effective_instance_id(original);
    }
}

/// The general advice is to choose another MAC address, for which a restore has no option.
fn with_restore_advice(mut problem: Problem) -> Problem {
    if problem.code() == "mac-in-use"
        && let (Some(mac), Some(holder)) = (problem.params.get("mac"), problem.params.get("holder"))
    {
        problem.detail = format!(
            "MAC address {mac} of the backup is in use by VM {holder}; change that VM's NIC, or restore with --as NAME"
        );
    }
    problem
}

pub async fn resume(writer: &Writer, vm: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_or_project_admin()?;
    writer.write(BackupCommand::RestoreResume { vm: writer.resolve_vm(vm).await? }.into()).await
}

fn check_options(body: &BackupRestore) -> Result<(), Problem> {
    let places_vm = body.cluster.is_some() || body.storage.is_some() || !body.networks.is_empty();
    let message = match body.mode {
        RestoreMode::Overwrite if places_vm => "overwriting keeps the VM's cluster, storage domains and networks",
        RestoreMode::Lost if body.cluster.is_some() || !body.networks.is_empty() => {
            "restoring lost disks keeps the VM's cluster and networks"
        }
        RestoreMode::Recreate | RestoreMode::Copy | RestoreMode::Lost if !body.disks.is_empty() => {
            "only overwriting can restore single disks"
        }
        RestoreMode::Copy if body.name.is_none() => "a copy needs a name",
        _ => return Ok(()),
    };
    Err(Problem::new(Code::BadRequest, message))
}

/// The leader's rules decide, and those of release 0.4 discard the old disks as soon as the guest starts.
fn check_leader_keeps_old_disks(member: &crate::member::Member) -> Result<(), Problem> {
    const FALLBACK_SNAPSHOT_LEVEL: u32 = 14;
    let fold = member.current_fold();
    let leader = member.raft_view().leader.and_then(|id| fold.state.hosts.get(&id));
    let Some(leader) = leader.filter(|it| it.facts.feature_level < FALLBACK_SNAPSHOT_LEVEL) else { return Ok(()) };
    let message =
        format!("the leader {} runs an earlier release, whose live restore would not keep the old disks", leader.name);
    Err(Problem::new(Code::BadRequest, message).action("restore without --live, or upgrade that host"))
}

/// Another disk that was attached under the id of a device in the backup is overwritten only if the user names it.
fn check_same_disks(current: &VmSpec, saved: &VmSpec) -> Result<(), Problem> {
    let backed_up_disks = || saved.disks.iter().filter(|saved_disk| !saved_disk.no_backup);
    let mut writable = current.disks.iter().filter(|disk| !disk.is_excluded_from_backups());
    match writable
        .find(|disk| backed_up_disks().any(|saved_disk| saved_disk.id == disk.id && saved_disk.path != disk.path))
    {
        Some(disk) => Err(Problem::new(Code::BadRequest, reasons::restore_disk_differs(&disk.id))
            .action("name the devices to overwrite with --disk")),
        None => Ok(()),
    }
}

fn kept_disk_warnings(current: &VmSpec, saved: &VmSpec) -> Vec<String> {
    let is_saved = |id: &str| saved.disks.iter().any(|disk| disk.id == id && !disk.is_excluded_from_backups());
    let unrestored_disks =
        current.disks.iter().filter(|disk| !disk.read_only && (disk.no_backup || !is_saved(&disk.id)));
    let warning = |disk: &Disk| match disk.no_backup {
        true => reasons::restore_disk_kept_excluded(&disk.id),
        false => reasons::restore_disk_kept(&disk.id),
    };
    unrestored_disks.map(warning).collect()
}

/// Returns a warning for each.
fn remove_excluded_disks(spec: &mut VmSpec) -> Vec<String> {
    let filtered_spec = without_excluded_disks(spec);
    let saved = std::mem::replace(spec, filtered_spec);
    let removed = saved.disks.iter().filter(|disk| !spec.has_device(&disk.id));
    removed.map(|disk| reasons::restore_disk_excluded(&disk.id)).collect()
}

/// Removes the devices whose content neither the backup nor the site has, and returns a warning for each.
pub(super) fn remove_missing_disks(state: &State, spec: &mut VmSpec, is_copy: bool) -> Vec<String> {
    let saved_disks: Vec<DiskId> = exclusive_disks_of(spec).collect();
    let is_missing =
        |path: &str| DiskId::from_path(path).is_some_and(|id| !saved_disks.contains(&id) && !state.disks.contains(&id));
    let removed = spec.disks.extract_if(.., |disk| is_missing(&disk.path) || is_copy && disk.shareable);
    let warning = |id: String| reasons::restore_disk_omitted(&id);
    let mut warnings: Vec<_> = removed.map(|disk| warning(disk.id)).collect();
    for path in spec.cdroms.iter_mut().filter(|path| is_missing(path)) {
        path.clear();
        warnings.push(reasons::RESTORE_ISO_MISSING.to_owned());
    }
    spec.prune_boot_order();
    warnings
}

fn network_of(nic: &Nic) -> &str {
    if nic.network.is_empty() { &nic.bridge } else { &nic.network }
}

/// A NIC that changes its network loses its fixed address and its profile, which belong to the old one.
fn map_networks(spec: &mut VmSpec, networks: &BTreeMap<String, String>) -> Result<(), Problem> {
    if let Some(unused) = networks.keys().find(|old| spec.nics.iter().all(|nic| network_of(nic) != *old)) {
        let message = crate::text::one_line(&format!("no NIC in the backup is on {unused}"), MESSAGE_BYTES_MAX);
        return Err(Problem::new(Code::BadRequest, message).action("see `quorate backup show`"));
    }
    for nic in &mut spec.nics {
        if let Some(network) = networks.get(network_of(nic)) {
            (nic.bridge, nic.ip, nic.profile) = Default::default();
            nic.network.clone_from(network);
        }
    }
    Ok(())
}
