//! What roles on storage domains and templates allow. These roles only add to those on the site and on clusters, and
//! none of them reads or attaches a disk, or names a path or an address that hosts would open.

use crate::command::{Command, DiskOrigin, DomainChange, Original, StorageCommand, VmChange};
use crate::ids::{DiskId, DomainId, TemplateId};
use crate::state::{Roles, Scope, State, TemplateKey, UserRole};
use crate::storage::DomainPhase;

/// The roles that together permit `command`. `None` if no role on a domain or a template does.
pub(super) fn required(state: &State, command: &Command) -> Option<Vec<(Scope, UserRole)>> {
    let Command::Storage(command) = command else { return None };
    let operator = |domain: DomainId| (Scope::Domain(domain), UserRole::Operator);
    let admin = |domain: DomainId| (Scope::Domain(domain), UserRole::Admin);
    let template = |id: &TemplateId| state.templates.get(id).map(|it| Scope::Template(TemplateKey::of(&it.name)));
    match &**command {
        StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank } => Some(vec![operator(disk.domain?)]),
        StorageCommand::DiskResize { disk, .. } | StorageCommand::DiskRemove { disk } => {
            Some(domains_of(state, *disk)?.map(admin).collect())
        }
        StorageCommand::DiskMove { disk, domain } => {
            Some(domains_of(state, *disk)?.chain([*domain]).map(admin).collect())
        }
        StorageCommand::DomainChange { domain, change } => {
            is_routine_change(state.domains.get(domain)?.phase, change).then(|| vec![admin(*domain)])
        }
        StorageCommand::TemplateRemove { template: id } => Some(vec![(template(id)?, UserRole::Admin)]),
        // The creator becomes the admin of the clone, so the clone may differ only in what that role could change later.
        StorageCommand::VmClone { from: Original::Template(id), domain, change, .. } => {
            let needed = [(template(id)?, UserRole::Operator)].into_iter().chain(domain.map(operator));
            let change = VmChange { spec: (**change).clone(), ..VmChange::default() };
            change.is_of_the_guest_alone().then(|| needed.collect())
        }
        _ => None,
    }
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
    required.is_none() && secret.is_none() && phase.is_none_or(|wanted| is_attached(current) && is_attached(wanted))
}

impl Roles {
    /// Cluster admins see every domain, because they may create disks on each.
    pub fn sees_domain(&self, state: &State, domain: DomainId) -> bool {
        self.on(state, Scope::Domain(domain)).is_some() || self.first_admin_cluster(state).is_some()
    }

    /// Cluster admins see every template, because they may clone each. `name` is the template's name as it is stored.
    pub fn sees_template(&self, state: &State, name: &str) -> bool {
        self.first_admin_cluster(state).is_some() || self.on(state, Scope::Template(TemplateKey::of(name))).is_some()
    }

    /// The role on the domain of the disk. Such a role shows the disk, but never its contents.
    pub fn on_domain_of(&self, state: &State, disk: DiskId) -> Option<UserRole> {
        self.on(state, Scope::Domain(state.disks.get(&disk)?.domain))
    }

    pub fn highest_on_domains(&self, state: &State) -> Option<UserRole> {
        state.domains.iter().filter_map(|(id, _)| self.on(state, Scope::Domain(*id))).max()
    }

    pub fn highest_on_templates(&self, state: &State) -> Option<UserRole> {
        state.templates.values().filter_map(|it| self.on(state, Scope::Template(TemplateKey::of(&it.name)))).max()
    }
}
