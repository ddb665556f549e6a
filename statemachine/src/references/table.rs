//! The table of references. If several rows reject a command, the first one gives the reason.
//!
//! Entries that are part of an object, such as a VM's snapshot schedule or the roles on it, have no row: `maps!` in
//! `state/image.rs` names their owners.

use super::OnDelete::{Cascade, Derived, Reject, RejectOrWarn, Warn};
use super::OnMove::{Allow, SameCluster, SameDataCenter};
use super::{Conflict, Referrer, Relation, Target};
use crate::ids::HostId;
use crate::names::snapshot_argument;
use crate::state::{Affinity, AffinityGroup, State, VmSpec};
use crate::storage::{DiskId, Domain, VmPool, disks_of};
use crate::{names, reasons};

/// A row is `Referrer in map => Target, |state, key, value| targets, on delete, on move;`.
macro_rules! relations {
    ($(
        $from:ident in $map:ident => $to:ident, |$state:pat_param, $key:pat_param, $value:pat_param| $targets:expr,
        $on_delete:expr, $on_move:expr;
    )*) => {
        pub(crate) static TABLE: &[Relation] = &[$(Relation {
            visit: |state, from, visit| {
                let (all, one) = match from {
                    None => (Some(state.$map.iter()), None),
                    Some(Referrer::$from(key)) => (None, state.$map.get(key).map(|value| (key, value))),
                    Some(_) => return,
                };
                for (key, value) in all.into_iter().flatten().chain(one) {
                    let ($state, $key, $value) = (state, key, value);
                    IntoIterator::into_iter($targets).for_each(|id| visit(Referrer::$from(key), Target::$to(id)));
                }
            },
            has_target_kind: |target| matches!(target, Target::$to(_)),
            on_delete: $on_delete,
            on_move: $on_move,
        }),*];
    };
}

relations! {
    Cluster in clusters => DataCenter, |_, _, cluster| [cluster.data_center],
        Reject(|it| reasons::data_center_has_cluster(&it.name())), Allow;
    Domain in domains => DataCenter, |_, _, domain| [domain.data_center],
        Reject(|it| reasons::data_center_has_domain(&it.name())), Allow;

    Vm in vms => Cluster, |_, _, vm| [vm.cluster], Reject(|it| reasons::cluster_has_vm(&it.name())), Allow;
    Host in hosts => Cluster, |_, _, host| [host.cluster], Reject(|it| reasons::cluster_has_host(&it.name())), Allow;
    AffinityGroup in affinity_groups => Cluster, |_, _, group| [group.cluster],
        Reject(|it| reasons::cluster_has_affinity_group(&it.name())), Allow;
    // Without its cluster, a disk would be available to a user who administers all the others.
    Disk in disk_clusters => Cluster, |_, _, cluster| [*cluster],
        Reject(|it| reasons::cluster_has_disk(&it.name())), Allow;

    Vm in pool_members => Pool, |_, _, member| [&member.pool],
        Cascade, SameCluster(|it| reasons::cluster_change_vm_in_pool(&it.target.name(it.state)));
    AffinityGroup in affinity_groups => Vm, |_, _, group| group.vms.iter().copied(), Cascade, SameCluster(in_group_reason);
    BackupSchedule in backup_schedules => Vm, |_, _, it| it.vms.union(&it.excluded).copied(), Cascade, Allow;

    Vm in suspensions => Host, |_, _, suspension| [suspension.host],
        Reject(|it| reasons::host_has_suspended_vm(&it.name())),
        SameCluster(|it| reasons::cluster_change_vm_suspended(&it.name()));
    Domain in domains => Host, |_, _, domain| domain.location.local_host(),
        RejectOrWarn(|it| reasons::host_has_local_domain(&it.name())), Allow;
    AffinityGroup in affinity_groups => Host, |_, _, group| group.hosts.iter().copied(), Cascade, SameCluster(in_group_reason);
    AffinityGroup in affinity_groups => Host, |_, _, group| only_allowed_host(group),
        Reject(|it| reasons::affinity_group_last_host(&it.name())), Allow;
    Domain in domains => Host, |state, _, domain| last_host(state, domain),
        Reject(stranded_domain_reason), SameDataCenter(stranded_domain_reason);
    Vm in vms => Host, |state, _, vm| local_hosts(state, &vm.spec), Derived, SameCluster(local_disk_reason);
    Pool in pools => Host, |state, _, pool| spec_of(state, pool).flat_map(|spec| local_hosts(state, spec)),
        Derived, SameCluster(local_disk_reason);
    Network in physical_networks => Host, |_, _, it| it.host_uplinks.iter().map(|(host, _)| *host), Cascade, Allow;

    // Only a partly moved disk outlives its domain.
    Disk in disks => Domain, |_, _, disk| [disk.domain], Warn, Allow;
    Pool in pools => Domain, |state, _, pool| state.domains_of_disks(spec_of(state, pool).flat_map(disks_of)),
        Derived, SameDataCenter(|it| reasons::data_center_change_pool_template(&it.name()));
    Pool in pools => Template, |_, _, pool| [pool.template],
        RejectOrWarn(|it| reasons::template_used_by_pool(&it.name())), Allow;

    // `specs_of` includes the spec of a running or suspended guest, and with it the run-once media.
    Vm in vms => Disk, |state, id, vm| state.specs_of(id, vm).flat_map(disks_of), RejectOrWarn(disk_attached_reason), Allow;
    Snapshot in snapshots => Disk, |_, _, it| it.volumes.keys().copied().chain(required_disks(&it.spec)),
        RejectOrWarn(|it| reasons::disk_in_snapshot(&it.qualifier(), &snapshot_argument(&it.name()))), Allow;
    Template in templates => Disk, |_, _, template| required_disks(&template.spec),
        RejectOrWarn(|it| reasons::disk_in_template(&it.name(), &it.qualifier())), Allow;
    Pool in pools => Disk, |state, _, pool| spec_of(state, pool).flat_map(required_disks), Warn, Allow;

    // A snapshot does not count, because it has no data on the LUN.
    Vm in vms => Lun, |state, id, vm| state.wwids_of(*id, vm).filter_map(|wwid| Some(state.lun_with_wwid(wwid)?.0)),
        Reject(|it| reasons::lun_in_use(&it.name())), Allow;

    Vm in vms => Network, |state, id, vm| state.specs_of(id, vm).flat_map(networks), RejectOrWarn(used_by_spec_reason), Allow;
    Template in templates => Network, |_, _, it| networks(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    Snapshot in snapshots => Network, |_, _, it| networks(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    FloatingIp in floating_ips => Network, |_, _, floating| [&floating.network],
        Reject(|it| reasons::network_has_floating_ips(&it.name())), Allow;

    Vm in vms => Profile, |state, id, vm| state.specs_of(id, vm).flat_map(profiles), RejectOrWarn(used_by_spec_reason), Allow;
    Template in templates => Profile, |_, _, it| profiles(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    Snapshot in snapshots => Profile, |_, _, it| profiles(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;

    Vm in vms => SecurityGroup, |state, id, vm| state.specs_of(id, vm).flat_map(groups),
        RejectOrWarn(used_by_spec_reason), Allow;
    Template in templates => SecurityGroup, |_, _, it| groups(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    Snapshot in snapshots => SecurityGroup, |_, _, it| groups(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    SecurityGroup in security_groups => SecurityGroup,
        |_, name, group| group.rules.iter().filter_map(|rule| rule.group.as_ref()).filter(|peer| *peer != name),
        RejectOrWarn(used_by_rule_reason), Allow;
    SecurityGroup in extended_rules => SecurityGroup,
        |_, name, rules| rules.iter().filter_map(|rule| rule.traffic.group.as_ref()).filter(|peer| *peer != name),
        Reject(used_by_rule_reason), Allow;
    SecurityGroup in extended_rules => AddressSet, |_, _, rules| rules.iter().filter_map(|it| it.address_set.as_ref()),
        Reject(used_by_rule_reason), Allow;

    Vm in drills => Repository, |_, _, drill| [&drill.repository],
        RejectOrWarn(|_| reasons::backup_in_use(&reasons::READER_DRILL, &"it")), Allow;
    Volume in backup_volumes => Repository, |_, _, source| [&source.repository],
        RejectOrWarn(|_| reasons::backup_in_use(&reasons::READER_LIVE_RESTORE, &"it")), Allow;
    BackupSchedule in backup_schedules => Repository, |_, _, schedule| [&schedule.repository],
        Reject(|it| reasons::repository_used_by_schedule(&it.name())), Allow;
    Vm in replicas => Repository, |_, _, replica| [&replica.settings.repository],
        RejectOrWarn(|_| reasons::REPOSITORY_USED_BY_STANDBY.to_owned()), Allow;
    Repository in repository_settings => Repository, |_, _, settings| settings.copy.iter().map(|job| &job.source),
        Reject(|it| reasons::repository_used_by_copy_job(&it.name())), Allow;
    BackupTask in backup_tasks => Repository, |_, _, task| [&task.repository],
        Reject(|it| reasons::repository_used_by_task(&it.name())), Allow;
    Job in jobs => Repository, |_, _, job| job.backup_sources().map(|source| &source.repository),
        RejectOrWarn(|it| reasons::repository_used_by_job(&it.name())), Allow;

    Owned in owners => Project, |state, object, it| (!object.is_task() && object.exists(state)).then_some(it.project),
        Reject(owns_objects_reason), Allow;
    Project in projects => Cluster, |_, _, project| project.clusters.iter().copied(), Cascade, Allow;
    Project in projects => Domain, |_, _, project| project.domains.iter().copied(), Cascade, Allow;
    Project in projects => Network, |_, _, project| &project.networks, Cascade, Allow;
    Project in projects => Repository, |_, _, project| &project.repositories, Cascade, Allow;
    Network in required_groups => SecurityGroup, |_, _, group| [group],
        Reject(|it| reasons::group_still_required(&it.name())), Allow;

    Vm in vms => DeviceMapping, |state, id, vm| state.specs_of(id, vm).flat_map(mappings),
        RejectOrWarn(used_by_spec_reason), Allow;
    Template in templates => DeviceMapping, |_, _, it| mappings(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    Snapshot in snapshots => DeviceMapping, |_, _, it| mappings(&it.spec), RejectOrWarn(used_by_spec_reason), Allow;
    Network in vf_profiles => DeviceMapping, |_, _, profiles| profiles.values(),
        Reject(|it| reasons::mapping_used_by_profile(&it.name())), Allow;
    DeviceMapping in device_mappings => Host, |_, _, it| it.devices.iter().map(|entry| entry.host), Cascade, Allow;
    DeviceMapping in device_mappings => Project, |_, _, it| it.projects.iter().copied(), Cascade, Allow;

    Grant in custom_grants => CustomRole, |_, key, _| [&key.2],
        Reject(|it| reasons::role_in_use(&it.name(), &it.target.name(it.state))), Allow;
}

fn networks(spec: &VmSpec) -> impl Iterator<Item = &String> {
    spec.nics.iter().filter(|nic| nic.is_on_network()).map(|nic| &nic.network)
}

fn profiles(spec: &VmSpec) -> impl Iterator<Item = (&String, &String)> {
    spec.nics.iter().filter(|nic| !nic.profile.is_empty()).map(|nic| (&nic.network, &nic.profile))
}

fn groups(spec: &VmSpec) -> impl Iterator<Item = &String> {
    spec.nics.iter().flat_map(|nic| &nic.security_groups)
}

fn mappings(spec: &VmSpec) -> impl Iterator<Item = &String> {
    spec.host_devices().map(|device| &device.mapping)
}

/// Omits ISO images, because a restore or a clone leaves the drive of a deleted image empty.
fn required_disks(spec: &VmSpec) -> impl Iterator<Item = DiskId> {
    disks_of(spec).filter(|disk| spec.cdroms.iter().all(|path| DiskId::from_path(path) != Some(*disk)))
}

fn spec_of<'a>(state: &'a State, pool: &VmPool) -> impl Iterator<Item = &'a VmSpec> {
    state.templates.get(&pool.template).map(|template| &*template.spec).into_iter()
}

/// The disks with a layer on a local domain, each with the host of that domain.
fn local_disks(state: &State, spec: &VmSpec) -> impl Iterator<Item = (DiskId, HostId)> {
    disks_of(spec).flat_map(move |disk| {
        let domains = state.present_and_target_domains([disk].into_iter()).into_iter();
        domains.filter_map(move |id| Some((disk, state.domains.get(&id)?.location.local_host()?)))
    })
}

fn local_hosts(state: &State, spec: &VmSpec) -> impl Iterator<Item = HostId> {
    local_disks(state, spec).map(|(_, host)| host)
}

/// The host without which the group's VMs could start nowhere.
fn only_allowed_host(group: &AffinityGroup) -> Option<HostId> {
    group.hosts.first().copied().filter(|_| group.hosts.len() == 1 && group.with_hosts == Affinity::Together)
}

/// The only host that can detach a shared domain.
fn last_host(state: &State, domain: &Domain) -> Option<HostId> {
    let mut hosts = state
        .hosts
        .iter()
        .filter(|(id, it)| !it.is_witness() && !state.is_outside_data_center(**id, domain.data_center));
    let (first, _) = hosts.next()?;
    (domain.is_attached() && domain.location.local_host().is_none() && hosts.next().is_none()).then_some(*first)
}

impl Conflict<'_> {
    fn name(&self) -> String {
        self.first_referrer.name(self.state)
    }

    fn qualifier(&self) -> String {
        self.first_referrer.qualifier(self.state)
    }
}

fn owns_objects_reason(conflict: &Conflict<'_>) -> String {
    const MAX_SHOWN: usize = 5;
    let labels: Vec<String> = conflict.referrers.iter().take(MAX_SHOWN).map(|it| it.label(conflict.state)).collect();
    match conflict.referrers.len() {
        1 => reasons::project_still_owns(&labels[0]),
        count => reasons::project_owns_many(&count, &labels.join(", "), &conflict.target.name(conflict.state)),
    }
}

fn in_group_reason(conflict: &Conflict<'_>) -> String {
    reasons::cluster_change_vm_in_group(&conflict.name())
}

fn stranded_domain_reason(conflict: &Conflict<'_>) -> String {
    reasons::data_center_last_host(&conflict.name())
}

fn local_disk_reason(conflict: &Conflict<'_>) -> String {
    let Conflict { state, target, first_referrer, .. } = *conflict;
    let spec = match first_referrer {
        Referrer::Vm(id) => state.vms.get(id).map(|vm| &*vm.spec),
        Referrer::Pool(name) => state.pools.get(name).and_then(|pool| spec_of(state, pool).next()),
        _ => None,
    };
    let disk = spec.and_then(|spec| local_disks(state, spec).find(|(_, host)| Target::Host(*host) == target));
    let disk = disk.map(|(disk, _)| Target::Disk(disk).name(state)).unwrap_or_default();
    reasons::cluster_change_local_disk(&first_referrer.label(state), &disk)
}

fn disk_attached_reason(conflict: &Conflict<'_>) -> String {
    let Conflict { state, target, first_referrer, .. } = *conflict;
    let has_disk = |spec: &VmSpec| disks_of(spec).any(|disk| Target::Disk(disk) == target);
    match first_referrer {
        Referrer::Vm(id)
            if state.has_run_once_media(*id) && state.vms.get(id).is_some_and(|vm| !has_disk(&vm.spec)) =>
        {
            reasons::disk_used_by_run_once(&conflict.name())
        }
        _ => reasons::disk_attached(&conflict.name(), &target.name(state)),
    }
}

fn used_by_spec_reason(conflict: &Conflict<'_>) -> String {
    let usage_text = |advice: &str| match conflict.first_referrer {
        Referrer::Template(_) => reasons::used_by_template(&conflict.name(), &conflict.qualifier()),
        Referrer::Snapshot(_) => reasons::used_by_snapshot(&conflict.qualifier(), &snapshot_argument(&conflict.name())),
        _ => {
            let vms: Vec<String> = conflict.referrers.iter().map(|vm| vm.name(conflict.state)).collect();
            reasons::used_by_vms(&names::format_vm_list(vms.iter().map(String::as_str)).unwrap_or_default(), &advice)
        }
    };
    match conflict.target {
        Target::Profile((_, name)) => reasons::profile_in_use(name, &usage_text(reasons::MOVE_NICS_TO_PROFILE)),
        Target::SecurityGroup(_) => reasons::object_in_use(&usage_text(reasons::REMOVE_GROUP_FROM_NICS)),
        Target::DeviceMapping(_) => reasons::object_in_use(&usage_text(reasons::REMOVE_HOST_DEVICES)),
        _ => reasons::object_in_use(&usage_text(reasons::MOVE_NICS_TO_NETWORK)),
    }
}

fn used_by_rule_reason(conflict: &Conflict<'_>) -> String {
    let (group, name) = (conflict.name(), Some(conflict.target.name(conflict.state)));
    let rule = conflict.state.rules_of(&group).into_iter().find(|rule| match conflict.target {
        Target::AddressSet(_) => rule.address_set == name,
        _ => rule.traffic.group == name,
    });
    reasons::security_group_referenced(&rule.map(|rule| rule.to_string()).unwrap_or_default(), &group)
}
