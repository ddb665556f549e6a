//! Enforces the table of references on the events of every command (ADR 64). Only a reference that the command breaks
//! rejects it, so a site with dangling references can still change everything else.

use super::storage::attach;
use super::{Context, validate};
use crate::command::{Actor, Command, StorageCommand};
use crate::event::{Event, VmSpecChanged};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::{DiskId, DomainId, SnapshotId, TemplateId, VmId};
use crate::project::OwnedObject;
use crate::reasons;
use crate::references::{self, Conflict, ConflictFormatter, OnDelete, OnMove, Referrer, TABLE, Target};
use crate::rejection::{EntityKind, Rejection};
use crate::state::{PoolKey, Roles, Scope, State};
use crate::storage::disks_of;

type CheckResult = Result<(), Rejection>;

/// Events of other kinds, which include all reports of hosts, cost one comparison each.
pub(super) fn check(context: &Context<'_>, events: &[Event]) -> CheckResult {
    let state = context.state;
    for (index, event) in events.iter().enumerate() {
        // The deletion itself is left out, because `evolve` would drop some of the references that reject it.
        let check_deletion = |target| {
            let state = &state_with_events(context, events[..index].iter().chain(&events[index + 1..]));
            check_unreferenced(&Context { state, ..*context }, target)
        };
        match event {
            Event::DataCenterRemoved(e) => check_deletion(Target::DataCenter(e.data_center)),
            Event::ClusterRemoved(e) => check_deletion(Target::Cluster(e.cluster))
                .and_then(|()| check_deletion(Target::Project(e.cluster.into()))),
            Event::ProjectRemoved(e) => check_deletion(Target::Project(e.project)),
            Event::NetworkRemoved(e) => check_deletion(Target::Network(&e.name)),
            Event::SecurityGroupRemoved(e) => check_deletion(Target::SecurityGroup(&e.name)),
            Event::AddressSetRemoved(e) => check_deletion(Target::AddressSet(&e.name)),
            Event::RepositoryRemoved(e) => check_deletion(Target::Repository(&e.name)),
            Event::CustomRoleRemoved(e) => check_deletion(Target::CustomRole(&e.name)),
            Event::DeviceMappingRemoved(e) => check_deletion(Target::DeviceMapping(&e.name)),
            Event::LunRemoved(e) => check_deletion(Target::Lun(e.lun)),
            // A recovery removes hosts that are already lost.
            Event::HostRemoved(e) if !matches!(context.request.command, Command::SiteRecover { .. }) => {
                check_deletion(Target::Host(e.host))
            }
            // The product of a failed job has no data to keep.
            Event::TemplateRemoved(e) if !events.iter().any(|it| matches!(it, Event::JobEnded(_))) => {
                check_deletion(Target::Template(e.template))
            }
            // A disk that is deleted with its VM, template or job is exclusive to that, so no scan is needed.
            Event::DiskRemoved(e) if events.len() == 1 => check_deletion(Target::Disk(e.disk)),
            Event::PhysicalNetworkDefined(e) => {
                let old_profiles = state.physical_networks.get(&e.name).into_iter().flat_map(|it| it.profiles.keys());
                let mut removed_profiles = old_profiles.filter(|name| !e.definition.profiles.contains_key(*name));
                removed_profiles.try_for_each(|name| check_deletion(Target::Profile((&e.name, name))))?;
                check_name_capture(context, Target::Network(&e.name))
            }
            Event::NetworkDefined(e) => check_name_capture(context, Target::Network(&e.name)),
            Event::SecurityGroupDefined(e) => check_name_capture(context, Target::SecurityGroup(&e.name)),
            Event::HostClusterChanged(e) => check_move(context, events, Referrer::Host(&e.host), Target::Host(e.host)),
            Event::VmClusterChanged(e) => check_move(context, events, Referrer::Vm(&e.vm), Target::Vm(e.vm)),
            Event::DomainDefined(e)
                if state.domains.get(&e.domain).is_some_and(|it| it.data_center != e.definition.data_center) =>
            {
                check_move(context, events, Referrer::Domain(&e.domain), Target::Domain(e.domain))
            }
            Event::VmSpecChanged(e) => check_added_disks(context, e),
            _ => Ok(()),
        }?;
    }
    // The result of a job arrives in a host's report, which is too late for a rejection.
    let Command::Storage(command) = &context.request.command else { return Ok(()) };
    match **command {
        StorageCommand::DiskMove { disk, domain } if !events.is_empty() => check_disk_move(state, disk, domain),
        StorageCommand::SnapshotRestore { vm, snapshot, memory: true, .. } => check_resumable(state, (vm, snapshot)),
        _ => Ok(()),
    }
}

fn state_with_events<'a>(context: &Context<'_>, events: impl Iterator<Item = &'a Event>) -> State {
    let mut state = context.state.clone();
    events.for_each(|event| evolve(&mut state, event, BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms }));
    state
}

pub(super) fn check_unreferenced(context: &Context<'_>, target: Target<'_>) -> CheckResult {
    TABLE.iter().try_for_each(|row| match row.on_delete {
        OnDelete::Reject(explain) | OnDelete::RejectOrWarn(explain) => {
            reject_if_broken(context, target, row.references_to(context.state, target), explain)
        }
        OnDelete::Cascade | OnDelete::Warn | OnDelete::Derived => Ok(()),
    })
}

/// `referrer` and `target` are both the moved object.
fn check_move(context: &Context<'_>, events: &[Event], referrer: Referrer<'_>, target: Target<'_>) -> CheckResult {
    let (before, after) = (context.state, state_with_events(context, events.iter()));
    for row in TABLE {
        let (OnMove::SameCluster(explain) | OnMove::SameDataCenter(explain)) = row.on_move else { continue };
        let is_satisfied = |state: &State, from: Referrer<'_>, to: Target<'_>| match row.on_move {
            OnMove::SameCluster(_) => from.cluster(state) == to.cluster(state),
            _ => from.data_center(state) == to.data_center(state),
        };
        let mut broken_references =
            [row.select(before, Some(referrer), |_| true), row.references_to(before, target)].concat();
        broken_references.retain(|(from, to)| is_satisfied(before, *from, *to) && !is_satisfied(&after, *from, *to));
        reject_if_broken(context, target, broken_references, explain)?;
    }
    Ok(())
}

/// NICs store names, so a new object takes over the dangling references to its name. That repairs the requester's own
/// objects, but must not give control over the traffic of others.
fn check_name_capture(context: &Context<'_>, target: Target<'_>) -> CheckResult {
    let state = context.state;
    let Some(roles) = context.roles_unless_site_admin().filter(|_| !target.exists(state)) else { return Ok(()) };
    let mut dangling_references = TABLE.iter().flat_map(|row| row.references_to(state, target));
    match dangling_references.all(|(referrer, _)| is_visible(state, &roles, referrer)) {
        true => Ok(()),
        false => Err(rejection(state, target, reasons::NAME_STILL_REFERENCED.to_owned())),
    }
}

fn check_added_disks(context: &Context<'_>, change: &VmSpecChanged) -> CheckResult {
    let Context { state, request, .. } = context;
    // An import recovers what exists, and hosts and leader tasks only finish what was accepted before.
    let is_import =
        matches!(&request.command, Command::Storage(it) if matches!(**it, StorageCommand::DomainImportRecords { .. }));
    if state.clusters.len() == 1 || is_import || matches!(request.actor, Actor::Host(_) | Actor::LeaderTask(_)) {
        return Ok(());
    }
    let Some(vm) = state.vms.get(&change.vm) else { return Ok(()) };
    let added = disks_of(&change.spec).filter(|disk| disks_of(&vm.spec).all(|old| old != *disk));
    attach::check_in_cluster(state, vm.cluster, state.present_and_target_domains(added))
}

fn check_disk_move(state: &State, disk: DiskId, domain: DomainId) -> CheckResult {
    if state.domains.get(&domain).is_none_or(|it| it.location.local_host().is_none()) {
        return Ok(());
    }
    state.vms_using_disk(disk).try_for_each(|(_, vm)| attach::check_in_cluster(state, vm.cluster, [domain]))
}

/// The devices of a suspended guest cannot be changed, so all that they refer to must exist, including ISO images.
fn check_resumable(state: &State, key: (VmId, SnapshotId)) -> CheckResult {
    let Some(snapshot) = state.snapshots.get(&key).filter(|it| it.memory.is_some()) else { return Ok(()) };
    let dangling = references::unresolved_references(state, Some(Referrer::Snapshot(&key))).map(|(_, target)| target);
    let missing = dangling.chain(disks_of(&snapshot.spec).map(Target::Disk)).find(|it| !it.exists(state));
    missing.map_or(Ok(()), |target| {
        let why = reasons::snapshot_memory_needs_object(&target.label(state));
        Err(Rejection::StorageState { noun: EntityKind::Snapshot, name: snapshot.name.clone(), why })
    })
}

/// Rejects a new use of a template whose disks were removed with their storage domain.
pub(super) fn check_template_disks(state: &State, template: TemplateId) -> CheckResult {
    let referrer = Referrer::Template(&template);
    let missing =
        references::unresolved_references(state, Some(referrer)).find(|(_, target)| matches!(target, Target::Disk(_)));
    missing.map_or(Ok(()), |(_, disk)| {
        Err(rejection(state, Target::Template(template), references::missing_reason(state, referrer, disk)))
    })
}

fn reject_if_broken(
    context: &Context<'_>,
    subject: Target<'_>,
    mut broken_references: Vec<(Referrer<'_>, Target<'_>)>,
    explain: ConflictFormatter,
) -> CheckResult {
    let state = context.state;
    if broken_references.is_empty() {
        return Ok(());
    }
    if let Some(roles) = context.roles_unless_site_admin() {
        broken_references.retain(|(referrer, _)| is_visible(state, &roles, *referrer));
    }
    let why = match broken_references.first() {
        Some(&(first_referrer, target)) => explain(&Conflict {
            state,
            target,
            first_referrer,
            referrers: broken_references.iter().map(|it| it.0).collect(),
        }),
        None => reasons::USED_BY_HIDDEN_OBJECT.to_owned(),
    };
    Err(rejection(state, subject, why))
}

fn is_visible(state: &State, roles: &Roles, referrer: Referrer<'_>) -> bool {
    let scope = match referrer {
        Referrer::Vm(vm) | Referrer::Snapshot((vm, _)) => Some(Scope::Vm(*vm)),
        Referrer::Template(id) => {
            return state.templates.get(id).is_some_and(|it| roles.can_view_template(state, &it.name));
        }
        Referrer::Owned(object) => Some(state.owner_scope(object)),
        Referrer::Disk(id) => Some(state.owner_scope(&OwnedObject::Disk(*id))),
        Referrer::Network(name) => Some(state.owner_scope(&OwnedObject::network(name))),
        Referrer::SecurityGroup(name) => Some(state.owner_scope(&OwnedObject::security_group(name))),
        Referrer::Pool(name) => Some(Scope::Pool(PoolKey::from_name(name))),
        Referrer::Domain(id) => Some(Scope::Domain(*id)),
        _ => referrer.cluster(state).map(Scope::Cluster),
    };
    scope.into_iter().chain([Scope::Site]).any(|scope| roles.role_on(state, scope).is_some())
}

/// Each kind of object has its own problem code.
fn rejection(state: &State, subject: Target<'_>, why: String) -> Rejection {
    let name = subject.name(state);
    let noun = match subject {
        Target::Cluster(_) => return Rejection::ClusterState { name, why },
        Target::Host(_) => return Rejection::HostState { name, why },
        Target::Vm(_) => return Rejection::VmState { name, why },
        Target::Network(name) | Target::Profile((name, _)) => {
            return Rejection::NetworkState { name: name.clone(), why };
        }
        Target::SecurityGroup(_) => return Rejection::SecurityGroupState { name, why },
        Target::CustomRole(_) => return validate::invalid("role", why),
        Target::AddressSet(_) => return validate::invalid("address set", why),
        Target::DataCenter(_) => EntityKind::DataCenter,
        Target::Domain(_) => EntityKind::Domain,
        Target::Disk(_) => EntityKind::Disk,
        Target::Template(_) => EntityKind::Template,
        Target::Project(_) => EntityKind::Project,
        Target::Pool(_) => EntityKind::Pool,
        Target::DeviceMapping(_) => EntityKind::DeviceMapping,
        Target::Lun(_) => EntityKind::Lun,
        Target::Repository(_) => EntityKind::Repository,
    };
    Rejection::StorageState { noun, name, why }
}
