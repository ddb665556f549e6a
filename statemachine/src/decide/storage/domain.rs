//! The lifecycle of storage domains, and the reports of hosts about them.
//!
//! ```text
//! add --> Uninitialized --> Active <--> Maintenance --> Detaching --> Detached --> remove
//!                              ^-----------------------------------------'
//! ```

use super::draft::{Draft, state_error, validate_new_name};
use super::job::{self, JobRequest};
use super::{RuleResult, ceph, registered_lun};
use crate::command::DomainChange;
use crate::decide::project::placement;
use crate::decide::validate;
use crate::event::{
    DomainDefined, DomainKeeperChanged, DomainObserved, DomainRemoved, DomainSpaceReported, StaleWriteRefused,
    TemplateDomainLost,
};
use crate::ids::{ClusterId, HostId, ProjectId};
use crate::mutant::SiteMutant;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Created, Sealed, UserRole};
use crate::storage::usage::VolumeUsage;
use crate::storage::{
    BlockLayout, Domain, DomainId, DomainPhase, DomainPlace, DomainStatus, Iscsi, JobKind, JobStep, LunName, Space,
    disks_of, exclusive_disks_of, extents,
};

const DEFAULT_WARNING_PERCENT: u8 = 10;
const MAX_ARGUMENT_BYTES: usize = 255;

/// One local domain for each host of a full site, and as many again.
const DOMAINS_MAX: usize = 1000;
const LUNS_MAX: usize = 64;
const PORTALS_MAX: usize = 16;
/// The most volumes that one cleanup job deletes.
const MAX_VOLUMES_PER_SWEEP: usize = 256;

pub(super) fn add(
    draft: &mut Draft<'_>,
    domain: DomainId,
    name: &str,
    location: &DomainPlace,
    secret: Option<Sealed>,
    generation: u64,
) -> RuleResult {
    if let Some(existing_domain) = draft.state.domains.get(&domain) {
        let why = reasons::domain_exists(&existing_domain.name);
        return Err(state_error(EntityKind::Domain, &existing_domain.name, why));
    }
    let name = validate_new_name(EntityKind::Domain, name, |name| draft.state.domain_by_name(name).is_some())?;
    if draft.state.domains.len() >= DOMAINS_MAX {
        return Err(validate::invalid("storage", reasons::too_many_domains(&DOMAINS_MAX)));
    }
    check_location(draft, domain, location)?;
    let (context, host) = (draft.context(), draft.base.request.origin);
    let definition = Domain {
        name,
        data_center: context.cluster(context.host(host)?.cluster)?.data_center,
        location: location.clone(),
        secret,
        phase: DomainPhase::Uninitialized,
        layout: BlockLayout::default(),
        required: location.local_host().is_none(),
        warning_percent: DEFAULT_WARNING_PERCENT,
        critical_bytes: None,
    };
    draft.emit(DomainDefined { domain, definition });
    draft.emit(DomainKeeperChanged { domain, host, generation });
    draft.set_created(Created::Domain(domain));
    Ok(())
}

/// Validates a domain's location. These values reach the command lines of mount, iscsiadm and LVM.
fn check_location(draft: &Draft<'_>, id: DomainId, location: &DomainPlace) -> RuleResult {
    if draft.state.is_witness(draft.base.request.origin) {
        return Err(validate::invalid("host", reasons::DOMAIN_ON_WITNESS));
    }
    match location {
        DomainPlace::Local { host, .. } if *host != draft.base.request.origin => {
            return Err(validate::invalid("host", reasons::LOCAL_DOMAIN_WRONG_HOST));
        }
        DomainPlace::Local { path, .. } | DomainPlace::Shared { path } => validate::path("directory", path)?,
        DomainPlace::Nfs { export, version } => check_nfs(export, version.as_deref())?,
        DomainPlace::Cephfs { ceph, file_system, path } => ceph::check_cephfs(ceph, file_system, path)?,
        DomainPlace::Rbd { ceph, pool, image } => ceph::check_rbd(ceph, pool, image)?,
        DomainPlace::Block { luns, iscsi } => {
            if !(1..=LUNS_MAX).contains(&luns.len()) {
                return Err(validate::invalid("lun", reasons::lun_count_out_of_range(&LUNS_MAX)));
            }
            for (index, lun) in luns.iter().enumerate() {
                match LunName::parse(lun) {
                    LunName::Wwid(_) => {}
                    LunName::Number(_) if iscsi.is_some() => {}
                    _ if lun.starts_with('/') => validate::path("lun", lun)?,
                    _ => {
                        let why = reasons::LUN_INVALID;
                        return Err(validate::invalid("lun", why));
                    }
                }
                if luns[..index].contains(lun) || lun.contains(',') {
                    return Err(validate::invalid("lun", reasons::lun_listed_twice(&lun)));
                }
            }
            if let Some(iscsi) = iscsi {
                check_iscsi(iscsi)?;
                let stored = draft.state.domains.get(&id).map(|domain| &domain.location);
                if !matches!(stored, Some(DomainPlace::Block { iscsi: Some(stored), .. }) if stored == iscsi) {
                    registered_lun::check_user_of_luns(&draft.state, None, iscsi)?;
                }
            }
        }
    }
    let is_same = |other: &DomainPlace| other == location || ceph::is_same_location(other, location);
    match draft.state.domains.iter().find(|(other, domain)| **other != id && is_same(&domain.location)) {
        Some((_, other)) => Err(state_error(EntityKind::Domain, &other.name, reasons::LOCATION_IN_USE)),
        None => Ok(()),
    }
}

pub(super) fn check_iscsi(iscsi: &Iscsi) -> RuleResult {
    check_portals(iscsi)?;
    check_argument("iSCSI target", &iscsi.target)?;
    iscsi.user.iter().try_for_each(|user| check_argument("CHAP user", user))
}

fn check_portals(iscsi: &Iscsi) -> RuleResult {
    let portals: Vec<_> = iscsi.portals().collect();
    if iscsi.portal.is_empty() || portals.len() > PORTALS_MAX {
        return Err(validate::invalid("portal", reasons::portal_count_out_of_range(&PORTALS_MAX)));
    }
    let parse_address = |portal: &str| portal.parse::<std::net::SocketAddr>().ok();
    for (index, portal) in portals.iter().enumerate() {
        validate::address(portal)?;
        if portals[..index].iter().any(|earlier| parse_address(earlier) == parse_address(portal)) {
            return Err(validate::invalid("portal", reasons::listed_twice(&portal)));
        }
    }
    Ok(())
}

pub(super) fn set_portals(draft: &mut Draft<'_>, domain: DomainId, portals: &[String]) -> RuleResult {
    let before = draft.domain(domain)?;
    let mut definition = before.clone();
    let DomainPlace::Block { iscsi: Some(iscsi), .. } = &mut definition.location else {
        return Err(state_error(EntityKind::Domain, &before.name, reasons::DOMAIN_NOT_ISCSI));
    };
    iscsi.portal = portals.join(",");
    check_location(draft, domain, &definition.location)?;
    if definition != before {
        draft.emit(DomainDefined { domain, definition });
    }
    Ok(())
}

pub(super) fn grow(draft: &mut Draft<'_>, domain: DomainId, extents: &[u32]) -> RuleResult {
    let before = draft.domain(domain)?;
    if !before.location.is_block() {
        return Err(state_error(EntityKind::Domain, &before.name, reasons::FILE_DOMAIN_NOT_EXTENDABLE));
    }
    let current_luns = &before.layout.luns;
    if current_luns.len() != extents.len()
        || current_luns.iter().zip(extents).any(|(lun, extents)| *extents < lun.extents)
    {
        return Err(state_error(EntityKind::Domain, &before.name, reasons::LUN_LAYOUT_MISMATCH));
    }
    let mut definition = before.clone();
    definition.layout.luns.iter_mut().zip(extents).for_each(|(lun, extents)| lun.extents = *extents);
    if definition != before {
        draft.emit(DomainDefined { domain, definition });
    }
    Ok(())
}

/// Adds LUNs to the layout. Existing LUNs cannot be removed or changed.
pub(super) fn set_layout(
    draft: &mut Draft<'_>,
    domain: DomainId,
    names: &[String],
    layout: &BlockLayout,
) -> RuleResult {
    let mut definition = draft.domain(domain)?;
    match &mut definition.location {
        DomainPlace::Block { luns, .. } => *luns = names.to_vec(),
        DomainPlace::Rbd { .. } if names.len() == 1 => {}
        DomainPlace::Rbd { .. } => {
            return Err(state_error(EntityKind::Domain, &definition.name, reasons::RBD_HAS_ONE_IMAGE));
        }
        _ => return Err(state_error(EntityKind::Domain, &definition.name, reasons::FILE_DOMAIN_NOT_EXTENDABLE)),
    }
    check_location(draft, domain, &definition.location)?;
    let only_adds =
        layout.luns.starts_with(&definition.layout.luns) && layout.reserved.starts_with(&definition.layout.reserved);
    if !only_adds || names.len() != layout.luns.len() || !extents::is_allocation_valid(&draft.state, domain, layout) {
        return Err(state_error(EntityKind::Domain, &definition.name, reasons::LUN_LAYOUT_MISMATCH));
    }
    draft.emit(DomainDefined { domain, definition: Domain { layout: layout.clone(), ..definition } });
    Ok(())
}

pub(super) fn change(draft: &mut Draft<'_>, domain: DomainId, change: &DomainChange) -> RuleResult {
    let before = draft.domain(domain)?;
    let mut definition = before.clone();
    if let Some(name) = &change.name {
        let is_taken = |name: &str| draft.state.domain_by_name(name).is_some_and(|other| other != domain);
        definition.name = validate_new_name(EntityKind::Domain, name, is_taken)?;
    }
    if change.warning_percent.is_some_and(|percent| percent > 100) {
        return Err(validate::invalid("warning", reasons::PERCENT_INVALID));
    }
    definition.required = change.required.unwrap_or(before.required);
    definition.warning_percent = change.warning_percent.unwrap_or(before.warning_percent);
    definition.critical_bytes = change.critical_bytes.or(before.critical_bytes);
    definition.secret = change.secret.clone().or(definition.secret);
    if let Some(requested_phase) = change.phase.filter(|phase| *phase != before.phase) {
        definition.phase = next_phase(draft, domain, &before, requested_phase)?;
    }
    if definition != before {
        draft.emit(DomainDefined { domain, definition });
    }
    Ok(())
}

fn next_phase(
    draft: &Draft<'_>,
    id: DomainId,
    domain: &Domain,
    requested_phase: DomainPhase,
) -> RuleResult<DomainPhase> {
    use DomainPhase::{Active, Detached, Detaching, Maintenance, Uninitialized};
    match (domain.phase, requested_phase) {
        (Uninitialized, _) => {
            let why = reasons::domain_uninitialized(&domain.name);
            Err(state_error(EntityKind::Domain, &domain.name, why))
        }
        (_, Uninitialized) => Err(validate::invalid("phase", reasons::DOMAIN_PHASE_INVALID)),
        (_, Active) => Ok(Active),
        (_, Maintenance) => check_unused(draft, id, domain).map(|()| Maintenance),
        (_, Detaching | Detached) if draft.state.domain_reservations.contains(&id) => {
            Err(state_error(EntityKind::Domain, &domain.name, reasons::reservations_prevent_detach(&domain.name)))
        }
        (_, Detaching | Detached) => {
            check_unused(draft, id, domain)?;
            super::backup::live::check_detachable(&draft.state, id)?;
            check_no_split_disk(draft, id, domain).map(|()| Detaching)
        }
    }
}

/// A disk is unreadable as soon as one of its layers leaves the site.
fn check_no_split_disk(draft: &Draft<'_>, id: DomainId, domain: &Domain) -> RuleResult {
    let split_disks = draft.state.split_disks().into_iter().filter(|(_, domains)| domains.contains(&id));
    let mut split_disks =
        split_disks.filter_map(|(disk, domains)| Some((disk, domains.into_iter().find(|other| *other != id)?)));
    let Some((disk, other)) = split_disks.next() else { return Ok(()) };
    let (disk, other) = (draft.disk(disk)?.name, draft.domain(other)?.name);
    let why = reasons::domain_has_split_disk(&disk, &other);
    Err(state_error(EntityKind::Domain, &domain.name, why))
}

fn check_unused(draft: &Draft<'_>, id: DomainId, domain: &Domain) -> RuleResult {
    check_no_guest(draft, id, domain)?;
    match draft.state.jobs.iter().find(|(_, job)| job.domains.contains(&id)) {
        Some((job_id, active_job)) => {
            Err(state_error(EntityKind::Domain, &domain.name, job::busy_message(&draft.state, (*job_id, active_job))))
        }
        None => Ok(()),
    }
}

fn check_no_guest(draft: &Draft<'_>, id: DomainId, domain: &Domain) -> RuleResult {
    let state = &draft.state;
    let vm_on_domain = state.vms.iter().find(|(vm, stored_vm)| {
        state
            .active_or_suspended_spec(vm, stored_vm)
            .is_some_and(|spec| state.domains_of_disks(disks_of(spec)).contains(&id))
    });
    match vm_on_domain {
        Some((_, vm)) => Err(state_error(EntityKind::Domain, &domain.name, reasons::domain_used_by_vm(&vm.name))),
        None => Ok(()),
    }
}

pub(super) fn remove(draft: &mut Draft<'_>, domain: DomainId, force: bool) -> RuleResult {
    let stored_domain = draft.domain(domain)?;
    if stored_domain.is_attached() && !force {
        let why = reasons::domain_attached(&stored_domain.name);
        return Err(state_error(EntityKind::Domain, &stored_domain.name, why));
    }
    // Release 6b0a5d2 detached such domains.
    if stored_domain.phase == DomainPhase::Detached && !force {
        check_no_split_disk(draft, domain, &stored_domain)?;
    }
    check_no_guest(draft, domain, &stored_domain)?;
    for (id, _) in draft.base.state.jobs.iter().filter(|(_, job)| job.domains.contains(&domain)) {
        job::end(draft, *id, Some(reasons::domain_removed(&stored_domain.name)));
    }
    for (id, template) in draft.state.templates.clone().iter() {
        if draft.state.domains_of_disks(exclusive_disks_of(&template.spec)).contains(&domain) {
            draft.emit(TemplateDomainLost {
                template: *id,
                name: template.name.clone(),
                domain_name: stored_domain.name.clone(),
            });
        }
    }
    draft.emit(DomainRemoved { domain, name: stored_domain.name });
    Ok(())
}

pub(super) fn delete_unused_volumes(draft: &mut Draft<'_>, domain: DomainId) -> RuleResult {
    let name = draft.domain(domain)?.name;
    let usage = VolumeUsage::from_state(draft.base.state);
    let unused = usage.unused_volumes().filter(|(_, volume)| volume.domain == domain);
    let unused = unused.filter(|(_, volume)| !(SiteMutant::WipedVolumesNotSwept.is_on() && volume.wipe));
    let volumes: Vec<_> = unused.map(|(id, _)| id).take(MAX_VOLUMES_PER_SWEEP).collect();
    match volumes.is_empty() {
        true => Ok(()),
        false => JobRequest::new(JobKind::Cleanup, &name).add_step(JobStep::Delete { volumes }).submit(draft),
    }
}

/// The domain for a new disk whose VM is not known yet.
pub(super) fn choose(draft: &Draft<'_>, requested: Option<DomainId>) -> RuleResult<DomainId> {
    choose_for_cluster(draft, requested, None)
}

/// The specified domain, else the shared one with the most free space, else a local one of the requesting host. It is
/// one that the disk's project may use, in the data center of the cluster or else of that host. A tenant's own domains
/// come first, and those that other tenants administer last.
pub(super) fn choose_for_cluster(
    draft: &Draft<'_>,
    requested: Option<DomainId>,
    cluster: Option<ClusterId>,
) -> RuleResult<DomainId> {
    let (state, origin) = (&draft.state, draft.base.request.origin);
    let project = draft.base.project.or(cluster.map(ProjectId::from));
    let cluster = cluster.or_else(|| state.project_clusters(project?).first().copied());
    let roles = draft.base.roles_unless_site_admin().filter(|_| draft.base.explicit_project().is_none());
    let usable_domains = state.domains.iter().filter(|(id, domain)| {
        let is_in_data_center = match cluster {
            Some(cluster) => state.data_center_of(cluster) == Some(domain.data_center),
            None => roles.is_some() || !state.is_outside_data_center(origin, domain.data_center),
        };
        is_in_data_center
            && roles.as_ref().is_none_or(|roles| roles.may_use_domain(state, **id))
            && project.is_none_or(|project| placement::may_use_domain(draft.base, project, **id))
            && state.domain_status(**id, domain) == DomainStatus::Active
            && domain.location.local_host().is_none_or(|host| host == origin)
    });
    let rank = |(id, domain): &(&DomainId, &Domain)| {
        let tenants = state.tenants_of_domain(**id);
        let owner = project.or_else(|| roles.as_ref()?.cluster_for_disk(state, **id).map(ProjectId::from));
        let is_owner_tenant = owner.is_some_and(|owner| tenants.contains_key(&owner));
        let is_private = is_owner_tenant || tenants.values().all(|role| *role != UserRole::Admin);
        (
            is_private,
            domain.location.local_host().is_none(),
            is_owner_tenant,
            state.domain_space(**id).map(|space| space.free_bytes),
        )
    };
    let no_domain_error = || match draft.base.explicit_project().and_then(|project| state.project_name(project)) {
        Some(name) => validate::invalid("storage", reasons::no_domain_for_project(&name)),
        None => validate::invalid("storage", reasons::NO_ACTIVE_DOMAIN),
    };
    requested.or_else(|| usable_domains.max_by_key(rank).map(|(id, _)| *id)).ok_or_else(no_domain_error)
}

pub(super) fn report_reachability(
    draft: &mut Draft<'_>,
    host: HostId,
    domain: DomainId,
    error: Option<String>,
) -> RuleResult {
    error.iter().try_for_each(|why| validate::text("error message", why, validate::DETAIL_MAX))?;
    let stored_domain = draft.domain(domain)?;
    let applies = stored_domain.is_attached() && !draft.state.is_outside_data_center(host, stored_domain.data_center);
    if applies && draft.state.domain_errors.get(&(host, domain)) != error.as_ref() {
        draft.emit(DomainObserved { domain, name: stored_domain.name, host, trouble: error });
    }
    Ok(())
}

pub(super) fn report_space(draft: &mut Draft<'_>, host: HostId, domain: DomainId, space: Space) -> RuleResult {
    let stored_domain = domain_owned_by(draft, host, domain)?;
    draft.emit(DomainSpaceReported {
        domain,
        space,
        level: stored_domain.space_level(space),
        name: stored_domain.name,
    });
    Ok(())
}

fn domain_owned_by(draft: &Draft<'_>, host: HostId, domain: DomainId) -> RuleResult<Domain> {
    let stored_domain = draft.domain(domain)?;
    (stored_domain.is_attached() && draft.state.metadata_owner(domain) == Some(host))
        .then_some(stored_domain)
        .ok_or(Rejection::StaleReport)
}

pub(super) fn renew_ownership(draft: &mut Draft<'_>, host: HostId, domain: DomainId) -> RuleResult {
    domain_owned_by(draft, host, domain)?;
    let generation = draft.state.facts_of_domain(domain).generation.saturating_add(1);
    draft.emit(DomainKeeperChanged { domain, host, generation });
    Ok(())
}

pub(super) fn report_detached(draft: &mut Draft<'_>, host: HostId, domain: DomainId, generation: u64) -> RuleResult {
    let stored_domain = domain_owned_by(draft, host, domain)?;
    if stored_domain.phase != DomainPhase::Detaching || draft.state.facts_of_domain(domain).generation != generation {
        return Err(Rejection::StaleReport);
    }
    draft.emit(DomainDefined { domain, definition: Domain { phase: DomainPhase::Detached, ..stored_domain } });
    Ok(())
}

pub(super) fn record_stale_write(draft: &mut Draft<'_>, host: HostId, domain: DomainId, generation: u64) -> RuleResult {
    draft.domain(domain)?;
    draft.emit(StaleWriteRefused { domain, host, token: generation, job: None });
    Ok(())
}

pub(super) fn check_nfs(export: &str, version: Option<&str>) -> RuleResult {
    let separator_index = export.find(":/").filter(|_| !export.starts_with("nfs://"));
    let separator_index = separator_index.ok_or_else(|| validate::invalid("nfs", reasons::NFS_PATH_INVALID))?;
    check_argument("NFS server", &export[..separator_index])?;
    if &export[separator_index..] != ":/" {
        validate::path("NFS path", &export[separator_index + 1..])?;
    }
    if version.is_some_and(|version| !["3", "4", "4.0", "4.1", "4.2"].contains(&version)) {
        return Err(validate::invalid("NFS version", reasons::NFS_VERSION_INVALID));
    }
    Ok(())
}

fn check_argument(field: &str, text: &str) -> RuleResult {
    let has_valid_chars =
        text.chars().all(|character| character.is_ascii_alphanumeric() || ".-_:[]@".contains(character));
    match has_valid_chars && (1..=MAX_ARGUMENT_BYTES).contains(&text.len()) && !text.starts_with('-') {
        true => Ok(()),
        false => Err(validate::invalid(field, reasons::STORAGE_ARGUMENT_INVALID)),
    }
}
