//! What roles on storage domains and templates allow. These roles only add to those on the site and on clusters, and
//! none of them reads or attaches a disk, or names a path or an address that hosts would open.

use crate::command::{CloneSource, DomainChange, VmChange, VmSpecChange};
use crate::decide::storage::disk_settings::are_manager_editable;
use crate::ids::{ClusterId, DiskId, DomainId, TemplateId};
use crate::project::OwnedObject;
use crate::settings::DiskSetting;
use crate::state::{Roles, Scope, State, TemplateKey, UserRole};
use crate::storage::{DiskContent, DomainPhase};

/// Roles that together permit a command.
pub(in crate::decide) type ScopedRoles = Vec<(Scope, UserRole)>;

/// The methods of the `storage_roles` column of the command tables. `None` means that no role on a domain or a template
/// permits the command.
pub(in crate::decide) struct StorageRoles<'a> {
    pub(super) state: &'a State,
}

impl StorageRoles<'_> {
    pub(in crate::decide) fn create_disk(&self, domain: Option<DomainId>) -> Option<ScopedRoles> {
        Some(vec![operator_on(domain?)])
    }

    pub(in crate::decide) fn manage_disk(&self, disk: DiskId) -> Option<ScopedRoles> {
        Some(domains_of(self.state, disk)?.map(admin_on).collect())
    }

    pub(in crate::decide) fn change_disk_settings(
        &self,
        disk: DiskId,
        settings: &[DiskSetting],
    ) -> Option<ScopedRoles> {
        self.manage_disk(disk).filter(|_| are_manager_editable(self.state, settings))
    }

    pub(in crate::decide) fn move_disk(&self, disk: DiskId, target: DomainId) -> Option<ScopedRoles> {
        Some(domains_of(self.state, disk)?.chain([target]).map(admin_on).collect())
    }

    pub(in crate::decide) fn change_domain(&self, domain: DomainId, change: &DomainChange) -> Option<ScopedRoles> {
        is_routine_change(self.state.domains.get(&domain)?.phase, change).then(|| vec![admin_on(domain)])
    }

    pub(in crate::decide) fn manage_template(&self, template: TemplateId) -> Option<ScopedRoles> {
        Some(vec![(self.template(template)?, UserRole::Admin)])
    }

    /// The creator becomes the admin of the clone, so the clone may differ only in what that role could change later.
    pub(in crate::decide) fn clone_vm(
        &self,
        from: CloneSource,
        domain: Option<DomainId>,
        change: &VmSpecChange,
    ) -> Option<ScopedRoles> {
        let CloneSource::Template(template) = from else { return None };
        let required_roles =
            [(self.template(template)?, UserRole::Operator)].into_iter().chain(domain.map(operator_on));
        let change = VmChange { spec: change.clone(), ..VmChange::default() };
        change.affects_only_guest().then(|| required_roles.collect())
    }

    fn template(&self, id: TemplateId) -> Option<Scope> {
        self.state.templates.get(&id).map(|it| Scope::Template(TemplateKey::from_name(&it.name)))
    }
}

fn operator_on(domain: DomainId) -> (Scope, UserRole) {
    (Scope::Domain(domain), UserRole::Operator)
}

fn admin_on(domain: DomainId) -> (Scope, UserRole) {
    (Scope::Domain(domain), UserRole::Admin)
}

/// Every domain with a layer of the disk or of its snapshots. `None` if the disk does not exist.
fn domains_of(state: &State, disk: DiskId) -> Option<impl Iterator<Item = DomainId> + use<>> {
    let mut domains = state.split_disks().remove(&disk).unwrap_or_default();
    domains.insert(state.disks.get(&disk)?.domain);
    Some(domains.into_iter())
}

/// Whether the change affects only the domain itself. `required` can stop hosts from accepting guests, the password is
/// a credential of the hosts, and attaching or detaching decides which site owns the data.
fn is_routine_change(current: DomainPhase, change: &DomainChange) -> bool {
    let DomainChange { name: _, warning_percent: _, critical_bytes: _, phase, required, secret } = change;
    let is_attached = |phase: DomainPhase| matches!(phase, DomainPhase::Active | DomainPhase::Maintenance);
    required.is_none()
        && secret.is_none()
        && phase.is_none_or(|new_phase| is_attached(current) && is_attached(new_phase))
}

impl Roles {
    /// Whether the user administers a cluster that is not isolated, and so may use every network and template.
    pub fn administers_shared_cluster(&self, state: &State) -> bool {
        self.admin_clusters(state).any(|cluster| !state.is_isolated(cluster))
    }

    /// Whether the user may create disks on the domain.
    pub(crate) fn may_use_domain(&self, state: &State, domain: DomainId) -> bool {
        let data_center = state.domains.get(&domain).map(|domain| domain.data_center);
        self.role_on(state, Scope::Domain(domain)) >= Some(UserRole::Operator)
            || self.admin_clusters(state).any(|it| !state.is_isolated(it) && state.data_center_of(it) == data_center)
    }

    /// The cluster that the user's new disk on the domain belongs to, until it is attached.
    pub(crate) fn cluster_for_disk(&self, state: &State, domain: DomainId) -> Option<ClusterId> {
        let data_center = state.domains.get(&domain).map(|domain| domain.data_center);
        let in_same_data_center =
            self.admin_clusters(state).find(|cluster| state.data_center_of(*cluster) == data_center);
        in_same_data_center.or_else(|| self.first_admin_cluster(state))
    }

    pub fn can_view_domain(&self, state: &State, domain: DomainId) -> bool {
        self.role_on(state, Scope::Domain(domain)).is_some()
            || self.may_use_domain(state, domain)
            || self.any_project(state, |it| it.domains.contains(&domain))
    }

    /// `name` is the template's name as it is stored.
    pub fn can_view_template(&self, state: &State, name: &str) -> bool {
        let owner = state.owner_of(&OwnedObject::template(name));
        self.role_on(state, Scope::Template(TemplateKey::from_name(name))).is_some()
            || owner.map_or_else(
                || self.administers_shared_cluster(state),
                |project| self.role_on_project(state, project).is_some(),
            )
    }

    /// The role on the domain of the disk. Such a role shows the disk, but never its contents. Only `admin` shows the
    /// disks of an isolated cluster to others, or the disks of others to a user of an isolated cluster.
    pub fn role_on_disk_domain(&self, state: &State, disk: DiskId) -> Option<UserRole> {
        let stored_disk = state.disks.get(&disk)?;
        let is_private =
            || state.disk_clusters.get(&disk).is_some_and(|it| state.is_isolated(*it)) || self.is_tenant(state);
        self.role_on(state, Scope::Domain(stored_disk.domain)).filter(|role| {
            *role == UserRole::Admin
                || !self.is_foreign(state, &OwnedObject::Disk(disk))
                    && (stored_disk.content == DiskContent::Iso || !is_private())
        })
    }

    pub fn highest_on_domains(&self, state: &State) -> Option<UserRole> {
        state.domains.iter().filter_map(|(id, _)| self.role_on(state, Scope::Domain(*id))).max()
    }

    pub fn highest_on_templates(&self, state: &State) -> Option<UserRole> {
        state
            .templates
            .values()
            .filter_map(|it| self.role_on(state, Scope::Template(TemplateKey::from_name(&it.name))))
            .max()
    }
}
