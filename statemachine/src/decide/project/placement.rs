//! The check that keeps objects within their projects, whoever acts. It compares what each touched object uses before
//! and after a decision, so it needs no rule for each command, and a withdrawn grant blocks only additions.

use std::collections::BTreeSet;

use super::{describe, state_error};
use crate::command::{Actor, Command, StorageCommand};
use crate::decide::Context;
use crate::event::Event;
use crate::ids::{ClusterId, DomainId};
use crate::project::{OwnedObject, ProjectId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Scope, State, UserRole, VmSpec};
use crate::storage::{DiskContent, Job, JobStep, StepEffect, disks_of, exclusive_disks_of};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    Cluster(ClusterId),
    Domain(DomainId),
    Network(String),
    Repository(String),
    /// An object that must belong to the same project.
    Private(OwnedObject),
    /// An object that may also belong to the site.
    Shared(OwnedObject),
    /// A NIC without the security group that its network requires, which is never allowed.
    UnfilteredNic {
        nic: String,
        network: String,
        group: String,
    },
}

pub(in crate::decide) fn check(context: &Context<'_>, events: &[Event]) -> Result<(), Rejection> {
    let state = context.state;
    let mut objects: BTreeSet<_> = events.iter().filter_map(affected_object).collect();
    let moved: BTreeSet<_> = events.iter().filter_map(|event| moved_object(context, event)).collect();
    let has_tenants = || state.has_projects() || state.has_tenants();
    let has_rules =
        || context.project.is_some() || !moved.is_empty() || !state.required_groups.is_empty() || has_tenants();
    if objects.is_empty() || is_exempt(context) || !has_rules() {
        return Ok(());
    }
    let after = context.state_after(events);
    // A disk follows its VM to another cluster without an event of its own.
    let vms = objects.iter().filter_map(|it| if let OwnedObject::Vm(id) = it { after.vms.get(id) } else { None });
    let disks: Vec<_> = vms.flat_map(|vm| disks_of(&vm.spec)).map(OwnedObject::Disk).collect();
    objects.extend(disks);
    if !moved.is_empty() {
        objects.extend(possible_referrers(state));
    }
    let check = PlacementCheck { context, after: &after, moved };
    objects.iter().try_for_each(|object| check.check_new_dependencies(object, dependencies(&after, object)))?;
    events
        .iter()
        .try_for_each(|event| if let Event::JobOrdered(e) = event { check.check_job(&e.definition) } else { Ok(()) })
}

/// The object whose dependencies or quota usage the event can raise.
pub(in crate::decide) fn affected_object(event: &Event) -> Option<OwnedObject> {
    Some(match event {
        Event::VmSpecChanged(e) => OwnedObject::Vm(e.vm),
        Event::VmClusterChanged(e) => OwnedObject::Vm(e.vm),
        Event::VmRunOnceChanged(e) => OwnedObject::Vm(e.vm),
        Event::NicPolicyChanged(e) => OwnedObject::Vm(e.vm),
        Event::NicNetworkChanged(e) => OwnedObject::Vm(e.vm),
        Event::ExtendedRulesDefined(e) => OwnedObject::security_group(&e.name),
        Event::SnapshotScheduleChanged(e) => OwnedObject::Vm(e.vm),
        Event::DiskClusterAssigned(e) => OwnedObject::Disk(e.disk),
        Event::FloatingIpAttached(e) => OwnedObject::FloatingIp(e.ip),
        Event::OwnerChanged(e) => e.object.clone(),
        _ => return OwnedObject::defined_by(event),
    })
}

fn moved_object(context: &Context<'_>, event: &Event) -> Option<OwnedObject> {
    matches!(context.request.command, Command::Project(_)).then(|| affected_object(event)).flatten()
}

/// Hosts only finish what was accepted before, and an import recovers existing data unless it names a project.
fn is_exempt(context: &Context<'_>) -> bool {
    matches!(context.request.actor, Actor::Host(_)) || is_import(context) && context.project.is_none()
}

pub(super) fn is_import(context: &Context<'_>) -> bool {
    matches!(&context.request.command, Command::Storage(it) if matches!(**it, StorageCommand::DomainImportRecords { .. }))
}

fn possible_referrers(state: &State) -> Vec<OwnedObject> {
    let mut referrers: Vec<_> = state.vms.iter().map(|(id, _)| OwnedObject::Vm(*id)).collect();
    referrers.extend(state.templates.values().map(|it| OwnedObject::template(&it.name)));
    referrers.extend(state.pools.iter().map(|(name, _)| OwnedObject::pool(name)));
    referrers.extend(state.security_groups.iter().map(|(name, _)| OwnedObject::security_group(name)));
    referrers.extend(state.required_groups.iter().map(|(name, _)| OwnedObject::network(name)));
    referrers.extend(state.floating_ips.iter().map(|(ip, _)| OwnedObject::FloatingIp(*ip)));
    referrers.extend(state.backup_schedules.iter().map(|(name, _)| OwnedObject::BackupSchedule(name.clone())));
    referrers
}

/// Empty if the object does not exist.
fn dependencies(state: &State, object: &OwnedObject) -> Vec<Dependency> {
    let Some(name) = object.name(state) else { return Vec::new() };
    // The site's own schedules and floating addresses serve the VMs of any project.
    let owner = state.recorded_owner(object);
    let mut object_dependencies = Vec::new();
    match object {
        OwnedObject::Vm(id) => {
            let Some(vm) = state.vms.get(id) else { return object_dependencies };
            object_dependencies.push(Dependency::Cluster(vm.cluster));
            object_dependencies.extend(state.specs_of(id, vm).flat_map(|spec| guest_dependencies(state, spec)));
            let snapshot_disks = state.snapshots_of(*id).into_iter().flat_map(|(_, it)| it.volumes.keys().copied());
            let snapshot_disks =
                snapshot_disks.chain(state.spec_before_preview(*id).into_iter().flat_map(exclusive_disks_of));
            object_dependencies.extend(snapshot_disks.map(|disk| Dependency::Private(OwnedObject::Disk(disk))));
            object_dependencies
                .extend(state.pool_members.get(id).map(|it| Dependency::Private(OwnedObject::pool(&it.pool))));
        }
        OwnedObject::Disk(id) => {
            object_dependencies.extend(state.domains_of_disks([*id].into_iter()).into_iter().map(Dependency::Domain))
        }
        OwnedObject::Template(_) => object_dependencies
            .extend(state.versions_of(&name).iter().flat_map(|(_, it)| spec_dependencies(state, &it.spec))),
        OwnedObject::Pool(_) => {
            let Some(template) = state.pools.get(&name).and_then(|it| state.templates.get(&it.template)) else {
                return object_dependencies;
            };
            object_dependencies.push(Dependency::Shared(OwnedObject::template(&template.name)));
            object_dependencies.extend(state.default_cluster_of(owner).map(Dependency::Cluster));
            object_dependencies
                .extend(state.domains_of_disks(exclusive_disks_of(&template.spec)).into_iter().map(Dependency::Domain));
            object_dependencies.extend(
                spec_dependencies(state, &template.spec).into_iter().filter(|it| !matches!(it, Dependency::Private(_))),
            );
        }
        OwnedObject::Network(_) => object_dependencies
            .extend(state.required_groups.get(&name).map(|it| Dependency::Shared(OwnedObject::security_group(it)))),
        OwnedObject::SecurityGroup(_) => {
            let peers = state.rules_of(&name).into_iter().filter_map(|rule| rule.traffic.group);
            object_dependencies.extend(peers.map(OwnedObject::SecurityGroup).map(Dependency::Private));
        }
        OwnedObject::FloatingIp(ip) => {
            let Some(floating) = owner.and(state.floating_ips.get(ip)) else { return object_dependencies };
            object_dependencies.push(Dependency::Network(floating.network.clone()));
            object_dependencies.extend(floating.vm.map(OwnedObject::Vm).map(Dependency::Private));
        }
        OwnedObject::BackupSchedule(_) => {
            let Some(schedule) = owner.and(state.backup_schedules.get(&name)) else { return object_dependencies };
            object_dependencies.push(Dependency::Repository(schedule.repository.clone()));
            object_dependencies
                .extend(schedule.vms.union(&schedule.excluded).map(|vm| Dependency::Private(OwnedObject::Vm(*vm))));
        }
        OwnedObject::Job(_) | OwnedObject::BackupTask(_) => {}
    }
    object_dependencies
}

fn spec_dependencies(state: &State, spec: &VmSpec) -> Vec<Dependency> {
    let disks = disks_of(spec).filter_map(|id| match state.disks.get(&id)?.content {
        DiskContent::Iso => Some(Dependency::Shared(OwnedObject::Disk(id))),
        DiskContent::Data | DiskContent::Variables => Some(Dependency::Private(OwnedObject::Disk(id))),
    });
    let networks =
        spec.nics.iter().filter(|nic| nic.is_on_network()).map(|nic| Dependency::Network(nic.network.clone()));
    let groups = spec.nics.iter().flat_map(|nic| &nic.security_groups);
    disks.chain(networks).chain(groups.map(|name| Dependency::Shared(OwnedObject::security_group(name)))).collect()
}

fn guest_dependencies(state: &State, spec: &VmSpec) -> Vec<Dependency> {
    let unfiltered = spec.nics.iter().filter_map(|nic| {
        let group = state.required_groups.get(&nic.network).filter(|it| !nic.security_groups.contains(*it))?.clone();
        Some(Dependency::UnfilteredNic { nic: nic.id.clone(), network: nic.network.clone(), group })
    });
    spec_dependencies(state, spec).into_iter().chain(unfiltered).collect()
}

struct PlacementCheck<'a> {
    context: &'a Context<'a>,
    after: &'a State,
    /// The objects that the request assigns to another project. Existing references to them count as additions.
    moved: BTreeSet<OwnedObject>,
}

impl PlacementCheck<'_> {
    /// A job takes effect in a host's report, which is too late for a rejection.
    fn check_job(&self, job: &Job) -> Result<(), Rejection> {
        job.steps.iter().try_for_each(|step| match (step, job.vm) {
            (JobStep::Move { disk, domain }, _) => {
                self.check_new_dependencies(&OwnedObject::Disk(*disk), vec![Dependency::Domain(*domain)])
            }
            (JobStep::CreateVolumes { effect: StepEffect::Restore { snapshot, .. }, .. }, Some(vm)) => {
                let restored =
                    self.after.snapshots.get(&(vm, *snapshot)).map(|it| guest_dependencies(self.after, &it.spec));
                self.check_new_dependencies(&OwnedObject::Vm(vm), restored.unwrap_or_default())
            }
            _ => Ok(()),
        })
    }

    fn check_new_dependencies(&self, object: &OwnedObject, new_dependencies: Vec<Dependency>) -> Result<(), Rejection> {
        let before = self.context.state;
        let keeps_owner = before.owner_of(object) == self.after.owner_of(object);
        let existing = BTreeSet::from_iter(if keeps_owner { dependencies(before, object) } else { Vec::new() });
        let has_moved = |dependency: &Dependency| match dependency {
            Dependency::Private(dependency_object) | Dependency::Shared(dependency_object) => {
                self.moved.contains(dependency_object)
            }
            Dependency::Network(name) => self.moved.contains(&OwnedObject::network(name)),
            _ => false,
        };
        new_dependencies
            .iter()
            .filter(|it| !existing.contains(*it) || has_moved(it))
            .try_for_each(|it| self.check_dependency(object, it))
    }

    fn check_dependency(&self, object: &OwnedObject, dependency: &Dependency) -> Result<(), Rejection> {
        let (state, owner) = (self.after, self.after.owner_of(object));
        let require = |is_granted: bool, project, kind, name: &str| match is_granted {
            true => Ok(()),
            false => Err(not_granted_error(state, project, kind, name)),
        };
        match (dependency, owner) {
            (Dependency::UnfilteredNic { nic, network, group }, _) => Err(Rejection::NetworkState {
                name: network.clone(),
                why: reasons::nic_lacks_required_group(nic, group),
            }),
            (Dependency::Shared(other), _) if !state.owners.contains(other) => Ok(()),
            (Dependency::Shared(other) | Dependency::Private(other), _) => self.check_same_owner(object, other),
            (Dependency::Network(name), _) if state.owners.contains(&OwnedObject::network(name)) => {
                self.check_same_owner(object, &OwnedObject::network(name))
            }
            (_, None) => Ok(()),
            (Dependency::Cluster(cluster), Some(project)) => check_cluster(state, project, *cluster),
            (Dependency::Domain(id), Some(project)) => {
                let Some(domain) = state.domains.get(id) else { return Ok(()) };
                require(may_use_domain(self.context, project, *id), project, EntityKind::Domain, &domain.name)
            }
            (Dependency::Network(name), Some(project)) => {
                require(state.project_may_use_network(project, name), project, EntityKind::Network, name)
            }
            (Dependency::Repository(name), Some(project)) => {
                let is_granted =
                    state.built_in_cluster(project).is_some() || state.project_may_use_repository(project, name);
                require(is_granted, project, EntityKind::Repository, name)
            }
        }
    }

    /// Clusters may share disks, as they could before projects existed, but an assignment never separates a disk from
    /// its VM.
    fn check_same_owner(&self, object: &OwnedObject, other: &OwnedObject) -> Result<(), Rejection> {
        let state = self.after;
        let is_recorded = state.owners.contains(object) || state.owners.contains(other);
        let is_assigned =
            matches!((object, other), (OwnedObject::Vm(_), OwnedObject::Disk(_))) && self.moved.contains(other);
        if !(is_recorded || is_assigned) || state.owner_of(object) == state.owner_of(other) {
            return Ok(());
        }
        let Some(description) = describe(state, other) else { return Ok(()) };
        let is_visible =
            self.context.roles_unless_site_admin().is_none_or(|roles| roles.role_on_owner(state, other).is_some());
        let why = match (object, other) {
            _ if is_visible => reasons::cross_project_reference(&description),
            // The user has written this name in a rule.
            (OwnedObject::SecurityGroup(_), OwnedObject::SecurityGroup(name)) => reasons::group_unavailable(name),
            _ => reasons::cross_project_reference(&format!("{} (hidden)", other.kind().label())),
        };
        Err(state_error(object.kind(), &object.name(state).unwrap_or_default(), why))
    }
}

/// A built-in project's grants are the roles of its members, however the requesting one has obtained theirs.
pub(in crate::decide) fn may_use_domain(context: &Context<'_>, project: ProjectId, domain: DomainId) -> bool {
    let state = context.state;
    let has_roles = || {
        context.roles_unless_site_admin().is_some_and(|roles| {
            roles.role_on_project(state, project) == Some(UserRole::Admin)
                && roles.role_on(state, Scope::Domain(domain)) >= Some(UserRole::Operator)
        })
    };
    state.project_may_use_domain(project, domain) || !state.projects.contains(&project) && has_roles()
}

pub(in crate::decide) fn check_cluster(state: &State, project: ProjectId, cluster: ClusterId) -> Result<(), Rejection> {
    match state.clusters.get(&cluster).filter(|_| !state.project_may_use_cluster(project, cluster)) {
        Some(stored_cluster) => Err(not_granted_error(state, project, EntityKind::Cluster, &stored_cluster.name)),
        None => Ok(()),
    }
}

fn not_granted_error(state: &State, project: ProjectId, kind: EntityKind, name: &str) -> Rejection {
    let owner = state.project_name(project).unwrap_or_default();
    let why = match (state.projects.contains(&project), kind) {
        (true, _) => reasons::not_granted_to_project(&owner),
        (false, EntityKind::Domain) => reasons::domain_of_other_tenant(&owner),
        (false, _) => reasons::built_in_project_cluster(&owner),
    };
    state_error(kind, name, why)
}
