//! Projects: the owners of VMs, disks and other objects (docs/adr/0063-projects-own-objects.md).
//!
//! Each cluster has a built-in project with the cluster's id, name, roles and quota. It has no stored entry.

mod events;
mod grants;
mod object;
mod visibility;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::object::{OwnedObject, Ownership};
pub use crate::ids::ProjectId;
use crate::ids::{ClusterId, DomainId};
use crate::quota::Quota;
use crate::state::{Scope, State};

/// A project that an administrator has created, with the parts of the site that it may use.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Project {
    pub name: String,
    pub description: String,
    pub quota: Quota,
    pub clusters: BTreeSet<ClusterId>,
    pub domains: BTreeSet<DomainId>,
    /// Networks of the site. The project may also use the networks that it owns.
    pub networks: BTreeSet<String>,
    pub repositories: BTreeSet<String>,
}

impl Project {
    pub const FEATURE_LEVEL: u32 = 13;
    pub const MAX: usize = 1000;
}

/// The cluster's built-in project. Both ids are seqs, and no batch creates both a cluster and a project.
impl From<ClusterId> for ProjectId {
    fn from(cluster: ClusterId) -> ProjectId {
        ProjectId(cluster.0)
    }
}

impl State {
    /// Whether any rule has to look beyond the built-in projects and their default objects.
    pub(crate) fn has_projects(&self) -> bool {
        !self.projects.is_empty() || !self.owners.is_empty()
    }

    /// Whether the site has a created project or an isolated cluster.
    pub fn has_tenants(&self) -> bool {
        self.project_ids().any(|project| self.is_isolated_project(project))
    }

    /// The cluster, if the project is a built-in one.
    pub fn built_in_cluster(&self, project: ProjectId) -> Option<ClusterId> {
        Some(ClusterId(project.0)).filter(|cluster| self.clusters.contains(cluster))
    }

    /// All projects, the built-in ones first.
    pub fn project_ids(&self) -> impl Iterator<Item = ProjectId> + '_ {
        self.clusters.iter().map(|(id, _)| ProjectId::from(*id)).chain(self.projects.iter().map(|(id, _)| *id))
    }

    pub fn project_name(&self, project: ProjectId) -> Option<&str> {
        let built_in = || self.clusters.get(&ClusterId(project.0)).map(|cluster| cluster.name.as_str());
        self.projects.get(&project).map(|it| it.name.as_str()).or_else(built_in)
    }

    /// Projects and clusters share one case-insensitive namespace.
    pub fn project_by_name(&self, name: &str) -> Option<ProjectId> {
        let name = crate::names::to_nfc(name).to_lowercase();
        self.project_ids().find(|id| self.project_name(*id).is_some_and(|it| it.to_lowercase() == name))
    }

    /// The scope on which the project's members have their roles.
    pub fn project_scope(&self, project: ProjectId) -> Scope {
        self.built_in_cluster(project).map_or(Scope::Project(project), Scope::Cluster)
    }

    pub fn project_quota(&self, project: ProjectId) -> Quota {
        let built_in = || self.quotas.get(&ClusterId(project.0)).copied();
        self.projects.get(&project).map(|it| it.quota).or_else(built_in).unwrap_or_default()
    }

    /// Whether members use only what was granted. Only a built-in project can be open to all of the site's objects.
    pub fn is_isolated_project(&self, project: ProjectId) -> bool {
        self.projects.contains(&project) || self.is_isolated(ClusterId(project.0))
    }
}
