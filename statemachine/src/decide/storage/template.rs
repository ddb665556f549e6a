//! Templates and clones: copies of a VM definition with their own disks.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::draft::{Draft, state_error, validate_new_name};
use super::job::{self, JobRequest};
use super::{RuleResult, attach, disk, snapshot};
use crate::command::{Actor, CloneSource, VmSpecChange};
use crate::decide::{references, validate, vm};
use crate::event::{DiskRemoved, RoleGranted, TemplateDefined, TemplateRemoved};
use crate::ids::{ClusterId, VmId};
use crate::mutant::SiteMutant;
use crate::reasons;
use crate::rejection::EntityKind;
use crate::settings::Derivation;
use crate::state::{Created, Principal, RunStrategy, Scope, UserRole, VmSpec};
use crate::storage::direct_lun::is_exclusive_direct_lun;
use crate::storage::{
    DiskContent, DiskId, DiskOwner, DomainId, JobKind, JobProduct, NewVolume, Source, StepEffect, StoredDisk, Template,
    TemplateId, VolumeId, disk_paths_mut, exclusive_disks_of, without_excluded_disks,
};

const TEMPLATES_MAX: usize = 2000;

pub(super) fn create(
    draft: &mut Draft<'_>,
    name: &str,
    note: &str,
    from: CloneSource,
    domain: Option<DomainId>,
    seal: bool,
) -> RuleResult {
    let name = validate_new_name(EntityKind::Template, name, |_| false)?;
    validate::text("note", note, validate::NOTE_MAX)?;
    check_limit(draft)?;
    let version = draft.state.versions_of(&name).last().map_or(1, |(_, last)| last.version.saturating_add(1));
    let template = TemplateId(draft.new_id());
    let mut plan = ClonePlan::from_source(draft, JobKind::Template, from)?;
    plan.define_disks(draft, &format!("{name}.{version}"), DiskOwner::Template(template), domain, false)?;
    let definition = Template { name: name.clone(), version, note: note.to_owned(), spec: Arc::new(plan.spec.clone()) };
    draft.emit(TemplateDefined { template, definition });
    draft.set_created(Created::Template(template));
    plan.submit(draft, &name, JobProduct::Template(template), if seal { StepEffect::Seal } else { StepEffect::Nothing })
        .map(|()| super::tpm::reset(draft))
}

pub(super) fn check_limit(draft: &Draft<'_>) -> RuleResult {
    if draft.state.templates.len() >= TEMPLATES_MAX {
        return Err(validate::invalid("template", reasons::too_many_templates(&TEMPLATES_MAX)));
    }
    Ok(())
}

/// Thin clones keep their backing volumes for as long as they need them.
pub(super) fn remove(draft: &mut Draft<'_>, template: TemplateId) -> RuleResult {
    let stored_template = draft.template(template)?;
    for disk in exclusive_disks_of(&stored_template.spec) {
        job::check_unlocked(&draft.state, disk)?;
        if let Some(template_disk) = draft.disk(disk).ok().filter(|it| it.owner == DiskOwner::Template(template)) {
            draft.emit(DiskRemoved { disk, name: template_disk.name });
        }
    }
    draft.emit(TemplateRemoved { template, name: stored_template.name });
    Ok(())
}

/// Without `cluster`, the clone of a VM is in the cluster of that VM. The caller decides whether to reset its TPM.
pub(super) fn clone(
    draft: &mut Draft<'_>,
    cluster: Option<ClusterId>,
    name: &str,
    from: CloneSource,
    full: bool,
    domain: Option<DomainId>,
    change: &VmSpecChange,
) -> RuleResult<VmId> {
    let mut plan = ClonePlan::from_source(draft, JobKind::Clone, from)?;
    plan.define_disks(draft, name, DiskOwner::Vm, domain, !full && matches!(from, CloneSource::Template(_)))?;
    let spec = change.applied_to(&plan.spec);
    validate::new_ssh_keys(&spec, Some(&plan.spec))?;
    if spec.machine != plan.spec.machine
        || !exclusive_disks_of(&plan.spec).all(|own_disk| exclusive_disks_of(&spec).any(|it| it == own_disk))
    {
        return Err(validate::invalid("clone", reasons::CLONE_DIFFERS_FROM_SOURCE));
    }
    let cluster = match from {
        CloneSource::Vm(vm) | CloneSource::Snapshot(vm, _) => cluster.or(draft.base.cluster_of_clone(&draft.vm(vm)?)),
        CloneSource::Template(_) => cluster,
    };
    draft.apply_rule(|context| vm::define(context, name, cluster, &spec, RunStrategy::Manual))?;
    let vm = vm::new_id(draft.base);
    draft.set_created(Created::Vm(vm));
    plan.submit(draft, name, JobProduct::Vm(vm), StepEffect::Nothing).map(|()| vm)
}

/// Makes a user who cloned with only a role on the template the admin of the clone, which they could not use otherwise.
pub(super) fn grant_to_creator(draft: &mut Draft<'_>, vm: VmId) {
    let Actor::User { name, token: Some(token), .. } = &draft.base.request.actor else { return };
    let (principal, scope) = (Principal::User(name.clone()), Scope::Vm(vm));
    if draft.base.project.is_none()
        && draft.context().roles_of(*token).role_on(&draft.state, scope) < Some(UserRole::Admin)
    {
        draft.emit(RoleGranted { principal, scope, role: UserRole::Admin });
    }
}

struct ClonePlan {
    spec: VmSpec,
    /// The source volume for each disk of the original.
    sources: BTreeMap<DiskId, VolumeId>,
    job_request: JobRequest,
    /// The disks of a running guest, which get an overlay for the duration of the copy.
    disks_to_merge: Vec<DiskId>,
    volumes: Vec<NewVolume>,
}

impl ClonePlan {
    fn from_source(draft: &Draft<'_>, kind: JobKind, from: CloneSource) -> RuleResult<ClonePlan> {
        let top_volumes = |spec: &VmSpec| -> RuleResult<BTreeMap<DiskId, VolumeId>> {
            let top =
                |disk| job::check_unlocked(&draft.state, disk).and_then(|()| Ok((disk, draft.top_volume(disk)?.0)));
            exclusive_disks_of(spec).map(top).collect()
        };
        let (spec, sources, mut job_request) = match from {
            CloneSource::Template(id) => {
                references::check_template_disks(&draft.state, id)?;
                let spec = draft.template(id)?.spec;
                (spec.clone(), top_volumes(&spec)?, JobRequest::new(kind, ""))
            }
            // Lock the VM, so that its backing chains are not merged during the copy.
            CloneSource::Snapshot(vm, id) => {
                let (snapshot, mut job_request) = (draft.snapshot(vm, id)?, JobRequest::on_vm(draft, kind, vm)?);
                // A checkpoint also lacks the excluded disks that are files.
                let lacks_excluded =
                    snapshot.is_checkpoint() && without_excluded_disks(&snapshot.spec).disks != snapshot.spec.disks;
                let lacks_disks = snapshot.spec.disks.iter().any(is_exclusive_direct_lun)
                    || !exclusive_disks_of(&snapshot.spec).all(|disk| snapshot.volumes.contains_key(&disk));
                if lacks_excluded || lacks_disks {
                    return Err(state_error(EntityKind::Snapshot, &snapshot.name, reasons::SNAPSHOT_INCOMPLETE));
                }
                job_request.0.locks.extend(snapshot.volumes.keys());
                (snapshot.spec, snapshot.volumes, job_request)
            }
            CloneSource::Vm(id) => {
                let (vm, job_request) = (draft.vm(id)?, JobRequest::on_vm(draft, kind, id)?);
                snapshot::stored_disks(&vm)?;
                (vm.spec.clone(), top_volumes(&vm.spec)?, job_request)
            }
        };
        let mut layered_disks = Vec::new();
        if job_request.0.live && matches!(from, CloneSource::Vm(_)) {
            layered_disks
                .extend(sources.keys().filter(|id| draft.disk(**id).is_ok_and(|it| it.content == DiskContent::Data)));
            job_request = job_request.create_volumes(
                layered_disks.iter().map(|disk| job::new_overlay(draft, *disk)).collect::<RuleResult<_>>()?,
                StepEffect::Nothing,
            );
        }
        Ok(ClonePlan {
            spec: without_identity(&attach::without_lost_media(&draft.state, &spec)),
            sources,
            job_request,
            disks_to_merge: layered_disks,
            volumes: Vec::new(),
        })
    }

    /// An overlay is on the same domain as its backing volume, so that each domain is self-contained.
    fn define_disks(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
        owner: DiskOwner,
        domain: Option<DomainId>,
        thin: bool,
    ) -> RuleResult {
        let device_ids: Vec<String> = self.spec.disks.iter().map(|disk| disk.id.clone()).collect();
        for (index, (path, content)) in disk_paths_mut(&mut self.spec).enumerate() {
            let Some((&original, &source)) = DiskId::from_path(path).and_then(|id| self.sources.get_key_value(&id))
            else {
                continue;
            };
            let source_volume = draft.volume(source)?;
            let domain = domain.unwrap_or(source_volume.domain);
            let name =
                format!("{name}-{}", device_ids.get(index).map_or(attach::UEFI_VARIABLES_DEVICE, String::as_str));
            let disk = disk::define(
                draft,
                StoredDisk { wipe: source_volume.wipe, ..disk::new_empty_disk(&name, content, domain, owner) },
            )?;
            let derivation =
                if matches!(owner, DiskOwner::Template(_)) { Derivation::Template } else { Derivation::Clone };
            super::disk_settings::inherit(draft, disk, &draft.base.state.settings_of_disk(original), derivation)?;
            *path = disk.path();
            let layer = snapshot::derived_volume(draft, disk, source)?;
            self.volumes.push(match thin && domain == source_volume.domain {
                true => layer,
                false => NewVolume { domain, source: Source::Copy(source), ..layer },
            });
        }
        Ok(())
    }

    fn submit(self, draft: &mut Draft<'_>, name: &str, product: JobProduct, effect: StepEffect) -> RuleResult {
        if self.volumes.is_empty() {
            return Ok(());
        }
        let mut job_request = self.job_request.create_volumes(self.volumes, effect).merge(self.disks_to_merge);
        (job_request.0.subject, job_request.0.product) = (name.to_owned(), Some(product));
        job_request.submit(draft)
    }
}

/// `spec` without the settings that two VMs must not share.
pub(super) fn without_identity(spec: &VmSpec) -> VmSpec {
    let mut spec = spec.clone().into_definition();
    spec.disks.retain(|disk| !disk.shareable);
    spec.prune_boot_order();
    // Disk serials stay, because the copied system may mount its disks by them.
    spec.smbios.uuid = None;
    spec.instance_id = Default::default();
    if !SiteMutant::CopyKeepsSerial.is_on() {
        spec.smbios.serial.clear();
    }
    spec.nics.iter_mut().for_each(|nic| (nic.mac, nic.ip) = (None, None));
    // Variables that are only kept for a switch back to UEFI may hold TPM keys.
    spec.uefi_variables.take_if(|_| !spec.machine.has_uefi_variables());
    if let Some(first_boot) = &mut spec.first_boot {
        first_boot.host_name.clear();
        for mut interface in std::mem::take(&mut first_boot.interfaces) {
            interface.addresses.retain(|address| crate::state::Interface::is_ipv6_method(address));
            interface.gateway = None;
            if !first_boot.interfaces.contains(&interface) {
                first_boot.interfaces.push(interface);
            }
        }
    }
    if spec.sysprep.is_set() {
        crate::state::Sysprep::ANY_NAME.clone_into(&mut spec.sysprep.computer_name);
    }
    spec
}
