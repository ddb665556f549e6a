//! Which stored disks a user manages. A disk has no role of its own: it belongs to its project, or else to the clusters
//! that use it.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{ClusterId, DiskId, VmId};
use crate::project::OwnedObject;
use crate::state::{Roles, Scope, State, UserRole};
use crate::storage::{DiskContent, DiskOwner, disks_of};

impl Roles {
    pub(super) fn is_cluster_admin(&self, state: &State, cluster: ClusterId) -> bool {
        self.role_on(state, Scope::Cluster(cluster)) == Some(UserRole::Admin)
    }

    /// The first cluster on which the user is admin.
    pub fn first_admin_cluster(&self, state: &State) -> Option<ClusterId> {
        self.admin_clusters(state).next()
    }

    pub(super) fn admin_clusters<'a>(&'a self, state: &'a State) -> impl Iterator<Item = ClusterId> + 'a {
        state.clusters.iter().map(|(id, _)| *id).filter(move |id| self.is_cluster_admin(state, *id))
    }

    /// The disks that the user may attach, resize and delete: never the site's ISO images or disks of templates.
    pub fn managed_disks(&self, state: &State) -> BTreeSet<DiskId> {
        let admin_projects = state.project_ids().filter(|it| self.role_on_project(state, *it) == Some(UserRole::Admin));
        let project_disks = admin_projects.flat_map(|it| state.objects_of(it)).filter_map(|object| match object {
            OwnedObject::Disk(disk) if self.manages_project_disk(state, *disk) => Some(*disk),
            _ => None,
        });
        let mut managed = self.managed_cluster_disks(state);
        managed.extend(project_disks);
        managed
    }

    /// Needs no pass over the site for the disks of projects.
    pub(super) fn manages_disks(&self, state: &State, disks: &[DiskId]) -> bool {
        let cluster_disks = std::cell::LazyCell::new(|| self.managed_cluster_disks(state));
        disks.iter().all(|disk| self.manages_project_disk(state, *disk) || cluster_disks.contains(disk))
    }

    fn manages_project_disk(&self, state: &State, disk: DiskId) -> bool {
        let owner = state.recorded_owner(&OwnedObject::Disk(disk));
        owner.is_some_and(|project| self.role_on_project(state, project) == Some(UserRole::Admin))
            && state.disks.get(&disk).is_some_and(|it| !matches!(it.owner, DiskOwner::Template(_)))
    }

    fn managed_cluster_disks(&self, state: &State) -> BTreeSet<DiskId> {
        if self.first_admin_cluster(state).is_none() {
            return BTreeSet::new();
        }
        let is_managed_vm = |vm: &VmId| state.vms.get(vm).is_some_and(|vm| self.is_cluster_admin(state, vm.cluster));
        // For each disk in use: whether all VMs that use it are in the user's clusters.
        let mut all_users_managed: BTreeMap<DiskId, bool> = BTreeMap::new();
        for (id, vm) in state.vms.iter() {
            for disk in state.specs_of(id, vm).flat_map(disks_of) {
                *all_users_managed.entry(disk).or_insert(true) &= is_managed_vm(id);
            }
        }
        for ((vm, _), snapshot) in state.snapshots.iter() {
            for disk in disks_of(&snapshot.spec).chain(snapshot.volumes.keys().copied()) {
                *all_users_managed.entry(disk).or_insert(true) &= is_managed_vm(vm);
            }
        }
        // An unused disk without a cluster may hold the data of any. The owner `Vm` does not prove that it is new,
        // because release 6b0a5d2 left that owner on disks that a restore had detached.
        let is_admin_of_all = state.clusters.iter().all(|(id, _)| self.is_cluster_admin(state, *id));
        let manages_unused = |disk: &DiskId| {
            state.disk_clusters.get(disk).map_or(is_admin_of_all, |cluster| self.is_cluster_admin(state, *cluster))
        };
        let managed = state.disks.iter().filter(|(id, disk)| match disk.owner {
            _ if disk.content == DiskContent::Iso || state.owners.contains(&OwnedObject::Disk(**id)) => false,
            DiskOwner::Template(_) => false,
            DiskOwner::Vm | DiskOwner::Nobody => {
                all_users_managed.get(*id).copied().unwrap_or_else(|| manages_unused(id))
            }
        });
        managed.map(|(id, _)| *id).collect()
    }
}
