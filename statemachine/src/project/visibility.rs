//! What a user sees through roles on projects.

use std::collections::BTreeSet;

use super::{OwnedObject, Project};
use crate::ids::{ClusterId, DiskId, ProjectId};
use crate::state::{NetworkKey, Roles, Scope, State, UserRole};
use crate::storage::DiskContent;

impl Roles {
    pub fn role_on_project(&self, state: &State, project: ProjectId) -> Option<UserRole> {
        self.role_on(state, state.project_scope(project))
    }

    /// The role on the object's project, or on the site if the site owns it.
    pub fn role_on_owner(&self, state: &State, object: &OwnedObject) -> Option<UserRole> {
        self.role_on(state, state.owner_scope(object))
    }

    /// The highest role that the user has directly on a created project.
    pub fn highest_project_role(&self) -> Option<UserRole> {
        self.memberships().map(|(_, role)| role).max()
    }

    /// The owner of what the user creates without naming a project: the only project that they administer. Admins of the
    /// site or of a cluster have none, so joining a project does not change what their commands do.
    pub fn default_project(&self, state: &State) -> Option<ProjectId> {
        let mut admin_projects = self.memberships().filter(|(_, role)| *role == UserRole::Admin);
        let (first, _) = admin_projects.next()?;
        (admin_projects.next().is_none() && self.first_admin_cluster(state).is_none()).then_some(first)
    }

    pub(crate) fn any_project(&self, state: &State, matches: impl Fn(&Project) -> bool) -> bool {
        self.memberships().filter_map(|(id, _)| state.projects.get(&id)).any(matches)
    }

    /// Whether the object has a recorded owner on which the user has no role.
    pub fn is_foreign(&self, state: &State, object: &OwnedObject) -> bool {
        state.recorded_owner(object).is_some_and(|project| self.role_on_project(state, project).is_none())
    }

    pub fn can_view_cluster(&self, state: &State, cluster: ClusterId) -> bool {
        self.role_on(state, Scope::Cluster(cluster)).is_some()
            || self.any_project(state, |it| it.clusters.contains(&cluster))
    }

    pub fn can_view_repository(&self, state: &State, name: &str) -> bool {
        self.role_on(state, Scope::Site).is_some() || self.any_project(state, |it| it.repositories.contains(name))
    }

    pub fn can_view_network(&self, state: &State, name: &str) -> bool {
        let object = OwnedObject::network(name);
        let is_shared =
            || self.administers_shared_cluster(state) || self.any_project(state, |it| it.networks.contains(name));
        self.role_on(state, Scope::Network(NetworkKey::from_name(name))).is_some()
            || self.role_on_owner(state, &object).is_some()
            || state.owner_of(&object).is_none() && is_shared()
    }

    /// Whether one of the user's projects owns the disk, or it is an ISO image of the site on one of their domains.
    pub fn can_view_project_disk(&self, state: &State, disk: DiskId) -> bool {
        match state.recorded_owner(&OwnedObject::Disk(disk)) {
            Some(project) => self.role_on_project(state, project).is_some(),
            None => state.disks.get(&disk).is_some_and(|disk| {
                disk.content == DiskContent::Iso && self.any_project(state, |it| it.domains.contains(&disk.domain))
            }),
        }
    }

    /// The security groups whose rules the user may read. A tenant does not see a group of the site that only the VMs
    /// of others use. It takes one pass over the site's VMs.
    pub fn visible_groups(&self, state: &State) -> BTreeSet<String> {
        self.visible_groups_for(state, self.administers_a_network())
    }

    fn visible_groups_for(&self, state: &State, assigns_groups: bool) -> BTreeSet<String> {
        let (mut on_visible_vms, mut on_hidden_vms) = (BTreeSet::new(), BTreeSet::new());
        for (id, vm) in state.vms.iter() {
            for group in state.specs_of(id, vm).flat_map(|spec| &spec.nics).flat_map(|nic| &nic.security_groups) {
                if self.can_view_vm(state, *id) { &mut on_visible_vms } else { &mut on_hidden_vms }.insert(group);
            }
        }
        on_visible_vms.extend(
            state
                .required_groups
                .iter()
                .filter(|(network, _)| self.can_view_network(state, network))
                .map(|(_, group)| group),
        );
        let can_view_all = self.administers_shared_cluster(state) || assigns_groups && !self.is_tenant(state);
        let is_visible = |name: &&String| {
            let object = OwnedObject::security_group(name);
            let is_shared =
                can_view_all || on_visible_vms.contains(*name) || assigns_groups && !on_hidden_vms.contains(*name);
            self.role_on_owner(state, &object).is_some() || state.owner_of(&object).is_none() && is_shared
        };
        state.security_groups.iter().map(|(name, _)| name).filter(is_visible).cloned().collect()
    }

    fn can_view_all_address_sets(&self, state: &State) -> bool {
        self.role_on(state, Scope::Site).is_some() || self.administers_shared_cluster(state)
    }

    /// The address sets that the user may read and use in rules. A tenant has only those of the groups that it owns or
    /// uses, because a set can list the addresses of another tenant, also before that tenant uses its group.
    pub fn visible_address_sets(&self, state: &State) -> BTreeSet<String> {
        if self.can_view_all_address_sets(state) {
            return state.address_sets.iter().map(|(name, _)| name.clone()).collect();
        }
        let groups = self.visible_groups_for(state, self.administers_a_network() && !self.is_tenant(state));
        let rules = groups.iter().flat_map(|group| state.extended_rules_of(group));
        rules.filter_map(|rule| rule.address_set.clone()).collect()
    }
}
