//! No tenant changes or uses the objects of another project, or learns their names from a rejection.

use serde_json::{Value, json};
use statemachine::command::Actor;
use statemachine::ids::DiskId;
use statemachine::project::OwnedObject;
use statemachine::state::{AnnotatedObject, Scope, TemplateKey};
use statemachine::{ProjectId, Rejection, State, VmId};

use super::{Check, CheckResult};

/// A user with a role on a project or an isolated cluster.
#[derive(Clone, Copy)]
pub(crate) struct Tenant {
    pub project: ProjectId,
}

impl Tenant {
    pub(crate) fn from_actor(state: &State, actor: &Actor) -> Option<Tenant> {
        let Actor::User { name, .. } = actor else { return None };
        state.roles.iter().filter(|(key, _)| key.0.account() == name).find_map(|(key, _)| match key.1 {
            Scope::Project(project) => Some(Tenant { project }),
            Scope::Cluster(cluster) if state.is_isolated_project(cluster.into()) => {
                Some(Tenant { project: cluster.into() })
            }
            _ => None,
        })
    }

    pub(crate) fn owns_vm(self, state: &State, vm: VmId) -> bool {
        state.owner_of(&OwnedObject::Vm(vm)) == Some(self.project)
    }

    pub(crate) fn owns_disk(self, state: &State, disk: DiskId) -> bool {
        state.owner_of(&OwnedObject::Disk(disk)) == Some(self.project)
    }

    /// A site administrator can attach one disk to the VMs of several clusters, which then share it.
    fn uses_shared_disk(self, state: &State, object: &OwnedObject) -> bool {
        let OwnedObject::Disk(disk) = object else { return false };
        state.recorded_owner(object).is_none() && state.vms_using_disk(*disk).any(|(vm, _)| self.owns_vm(state, vm))
    }

    fn is_of_other_project(self, state: &State, object: &OwnedObject) -> bool {
        state.owner_of(object).is_some_and(|owner| owner != self.project) && !self.uses_shared_disk(state, object)
    }
}

pub(crate) fn named_objects(state: &State) -> Vec<(&String, OwnedObject)> {
    let mut objects: Vec<_> = state.vms.iter().map(|(id, it)| (&it.name, OwnedObject::Vm(*id))).collect();
    objects.extend(state.disks.iter().map(|(id, it)| (&it.name, OwnedObject::Disk(*id))));
    objects.extend(state.templates.values().map(|it| (&it.name, OwnedObject::template(&it.name))));
    objects.extend(state.pools.iter().map(|(name, _)| (name, OwnedObject::pool(name))));
    objects.extend(state.networks.iter().map(|(name, _)| (name, OwnedObject::network(name))));
    let layer2 = state.physical_networks.iter().filter(|(_, it)| it.is_layer2_overlay());
    objects.extend(layer2.map(|(name, _)| (name, OwnedObject::network(name))));
    objects.extend(state.security_groups.iter().map(|(name, _)| (name, OwnedObject::security_group(name))));
    objects.extend(state.backup_schedules.iter().map(|(name, _)| (name, OwnedObject::BackupSchedule(name.clone()))));
    objects
}

fn mentions(text: &str, word: &str) -> bool {
    text.split(|it: char| !it.is_alphanumeric() && it != '-').any(|it| it == word)
}

pub(crate) fn check_rejection(state: &State, actor: &Actor, fields: &Value, rejection: &Rejection) -> CheckResult {
    let Some(tenant) = Tenant::from_actor(state, actor) else { return Ok(()) };
    let message = rejection.to_string();
    for (name, object) in named_objects(state).into_iter().filter(|(name, _)| message.contains(*name)) {
        if mentions(&message, name)
            && tenant.is_of_other_project(state, &object)
            && !mentions(&fields.to_string(), name)
        {
            return Check::TenantDisclosure.fail(format!("a rejection names {name} of another project: {message}"));
        }
    }
    Ok(())
}

pub(crate) fn check_effects(before: &State, after: &State, actor: &Actor, fields: &Value) -> CheckResult {
    let Some(tenant) = Tenant::from_actor(before, actor) else { return Ok(()) };
    let (command, existing) = (fields.to_string(), all_objects(before));
    // A backup records the ids that its disks had, and they may have a new owner.
    let is_restore = mentions(&command, "backup");
    for object in existing.iter().filter(|it| tenant.is_of_other_project(before, it)) {
        let is_used = !is_restore && identifiers(before, object).iter().any(|it| mentions(&command, it));
        if is_used || before.owner_of(object) != after.owner_of(object) || has_changed(before, after, object) {
            let name = object.name(before).unwrap_or_default();
            return Check::TenantEffect.fail(format!("a tenant has used or changed {name} of another project"));
        }
    }
    let mut created = named_objects(after).into_iter().filter(|(_, it)| !existing.contains(it));
    match created.find(|(_, it)| after.owner_of(it) != Some(tenant.project)) {
        Some((name, _)) => Check::TenantEffect.fail(format!("a tenant has created {name} outside their project")),
        None => Ok(()),
    }
}

fn all_objects(state: &State) -> Vec<OwnedObject> {
    let mut owned_objects: Vec<_> = named_objects(state).into_iter().map(|(_, object)| object).collect();
    owned_objects.extend(state.floating_ips.iter().map(|(ip, _)| OwnedObject::FloatingIp(*ip)));
    owned_objects.extend(state.jobs.iter().map(|(id, _)| OwnedObject::Job(*id)));
    owned_objects.extend(state.backup_tasks.iter().map(|(id, _)| OwnedObject::BackupTask(*id)));
    owned_objects
}

/// The words by which a command refers to the object.
fn identifiers(state: &State, object: &OwnedObject) -> Vec<String> {
    match object {
        OwnedObject::Vm(id) => vec![id.to_string()],
        OwnedObject::Disk(id) => vec![id.to_string()],
        OwnedObject::Template(key) => {
            let versions = state.templates.iter().filter(|(_, it)| TemplateKey::from_name(&it.name) == *key);
            versions.map(|(id, _)| id.to_string()).collect()
        }
        OwnedObject::FloatingIp(_) | OwnedObject::Job(_) | OwnedObject::BackupTask(_) => Vec::new(),
        _ => Vec::from_iter(object.name(state)),
    }
}

fn has_changed(before: &State, after: &State, object: &OwnedObject) -> bool {
    macro_rules! differs {
        ($key:expr => $($map:ident),*) => { $(before.$map.get($key) != after.$map.get($key))||* };
    }
    let name = object.name(before).unwrap_or_default();
    match object {
        OwnedObject::Vm(id) => {
            differs!(id => vms, vm_addresses, vm_metadata, vm_scheduling, migrations, suspensions, pool_members)
                || differs!(&AnnotatedObject::Vm(*id) => annotations)
                || before.snapshots_of(*id) != after.snapshots_of(*id)
                || inbound_settings(before, *id) != inbound_settings(after, *id)
        }
        OwnedObject::Disk(id) => {
            differs!(id => disks) || after.job_of_disk(*id).is_some_and(|(job, _)| !before.jobs.contains(&job))
        }
        OwnedObject::Template(_) => before.versions_of(&name) != after.versions_of(&name),
        OwnedObject::FloatingIp(ip) => differs!(ip => floating_ips),
        OwnedObject::Job(id) => differs!(id => jobs),
        OwnedObject::BackupTask(id) => differs!(id => backup_tasks),
        _ => {
            differs!(&name => pools, networks, physical_networks, profile_options, security_groups, extended_rules, backup_schedules)
        }
    }
}

/// The port forwards, and the floating and further addresses of a VM.
pub(super) fn inbound_settings(state: &State, vm: VmId) -> Vec<Value> {
    let forwards = state.port_forwards.iter().filter(|(key, _)| key.0 == vm).map(|it| json!(it));
    let floating = state.floating_attachments.iter().filter(|(key, _)| key.0 == vm).map(|it| json!(it));
    let extra_addresses = state.further_addresses.iter().filter(|(key, _)| key.0 == vm).map(|it| json!(it));
    forwards.chain(floating).chain(extra_addresses).collect()
}
