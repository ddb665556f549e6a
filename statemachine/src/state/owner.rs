//! The objects that state entries belong to. `maps!` in `image.rs` names the owners of each map.

use super::{Account, Principal, Scope, State};
use crate::ids::{ClusterId, DataCenterId, HostId, TokenId, VmId};
use crate::project::{OwnedObject, ProjectId};
use crate::storage::{DiskId, DomainId, JobId, VolumeId};

/// An object that state entries must not outlive. Otherwise they leak, or a later object with the same name or id
/// inherits them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum EntryOwner<'a> {
    DataCenter(&'a DataCenterId),
    Cluster(&'a ClusterId),
    Host(&'a HostId),
    Vm(&'a VmId),
    /// The VM's permit to run, across migrations.
    Permit(&'a VmId),
    Token(&'a TokenId),
    User(&'a Account),
    Directory(&'a str),
    Principal(&'a Principal),
    Scope(&'a Scope),
    CustomRole(&'a String),
    Webhook(&'a String),
    Domain(&'a DomainId),
    Disk(&'a DiskId),
    Volume(&'a VolumeId),
    TemplateVersion(&'a crate::ids::TemplateId),
    Pool(&'a String),
    /// An active job, or an ended one that is still listed.
    Job(&'a JobId),
    /// An overlay network, by its VNI.
    Network(&'a u32),
    PhysicalNetwork(&'a String),
    Repository(&'a String),
    Project(&'a ProjectId),
    Object(&'a OwnedObject),
}

impl EntryOwner<'_> {
    pub(crate) fn exists(self, state: &State) -> bool {
        match self {
            Self::DataCenter(id) | Self::Scope(Scope::DataCenter(id)) => state.data_centers.contains(id),
            Self::Cluster(id) | Self::Scope(Scope::Cluster(id)) => state.clusters.contains(id),
            Self::Project(id) | Self::Scope(Scope::Project(id)) => state.project_name(*id).is_some(),
            // A disk keeps its project while its domain is removed, because an import can bring it back.
            Self::Object(OwnedObject::Disk(_)) => true,
            Self::Object(object) => object.exists(state),
            Self::Host(id) => state.hosts.contains(id),
            Self::Vm(id) | Self::Scope(Scope::Vm(id)) => state.vms.contains(id),
            Self::Permit(id) => state.vms.get(id).is_some_and(|vm| vm.permit.is_some()),
            Self::Token(id) => state.tokens.contains(id),
            Self::User(name) => state.users.contains(name),
            Self::Directory(name) => name == Account::LOCAL || state.directories.get(name).is_some(),
            Self::Principal(Principal::User(name)) if name.is_local() => state.users.contains(name),
            // A group is only a name, and a user of a directory can have roles before their first sign-in.
            Self::Principal(principal) => EntryOwner::Directory(principal.account().directory()).exists(state),
            Self::Scope(Scope::Site) => true,
            Self::Scope(Scope::Network(key)) => state.network_name(*key).is_some(),
            Self::Scope(Scope::Pool(key)) => state.pool_name(*key).is_some(),
            Self::Scope(Scope::Template(key)) => state.has_template(*key),
            Self::CustomRole(name) => state.custom_roles.contains(name),
            Self::Webhook(name) => state.webhooks.contains(name),
            Self::Domain(id) | Self::Scope(Scope::Domain(id)) => state.domains.contains(id),
            Self::Disk(id) => state.disks.contains(id),
            Self::TemplateVersion(id) => state.templates.contains(id),
            Self::Volume(id) => state.volumes.contains(id),
            Self::Pool(name) => state.pools.contains(name),
            Self::Job(id) => state.jobs.contains(id) || state.ended_jobs.contains(id),
            Self::Network(vni) => state.networks.values().any(|network| network.vni == *vni),
            Self::PhysicalNetwork(name) => state.physical_networks.contains(name),
            Self::Repository(name) => state.repositories.contains(name),
        }
    }
}

/// The part of [`State::remove_owned_by`] for one owner of one map.
macro_rules! remove_entries {
    ($map:expr, $owner:ident, cascade $kind:ident) => {
        if let EntryOwner::$kind(key) = $owner {
            $map.remove(key);
        }
    };
    ($map:expr, $owner:ident, cascade $kind:ident(|$key:pat_param, $value:pat_param| $id:expr)) => {
        if let EntryOwner::$kind(_) = $owner {
            $map.retain(|$key, $value| EntryOwner::$kind($id) != $owner);
        }
    };
    ($map:expr, $owner:ident, requires $($rest:tt)*) => {};
    ($map:expr, $owner:ident, outlives $kind:ident) => {};
}

/// The part of [`State::visit_owners`] for one owner of one map.
macro_rules! visit_entries {
    ($map:expr, $name:expr, $visit:ident, outlives $kind:ident) => {};
    ($map:expr, $name:expr, $visit:ident, $policy:ident $kind:ident) => {
        visit_entries!($map, $name, $visit, $policy $kind(|key, _| key))
    };
    ($map:expr, $name:expr, $visit:ident, $policy:ident $kind:ident(|$key:pat_param, $value:pat_param| $id:expr)) => {
        for entry in $map.iter() {
            #[allow(irrefutable_let_patterns, reason = "in most maps, every entry has this kind of owner")]
            if let ($key, $value) = entry {
                $visit($name, EntryOwner::$kind($id));
            }
        }
    };
}

pub(super) use {remove_entries, visit_entries};
