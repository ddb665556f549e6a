//! The limits of `docs/guides/users.md`, as predicates on the state before and after one user's command.

use std::collections::BTreeSet;

use statemachine::command::{DiskOrigin, StorageCommand};
use statemachine::ids::{ClusterId, DiskId, DomainId, SnapshotId, VmId};
use statemachine::state::{Account, Created, Principal, Scope, TemplateKey, UserRole, Vm, VmSpec};
use statemachine::storage::{DiskOwner, Domain, DomainPhase, Template, disks_of};
use statemachine::{Command, State};

use super::site::{SECRET_BYTES, SPARE_BYTES, cluster_named, domain_named};

type Checked = Result<(), String>;

/// For the user `ann`, who was granted one role.
pub(super) struct Limits {
    role: UserRole,
    scope: Scope,
    default_cluster: ClusterId,
    other_cluster: ClusterId,
    /// The domain of all templates.
    nas: DomainId,
    /// The pool VMs that she has taken, until they are returned.
    held: BTreeSet<VmId>,
    /// The VMs that she has created with a role on a template.
    cloned: BTreeSet<VmId>,
    /// The disks that the default cluster had at the start.
    default_disks: BTreeSet<DiskId>,
}

fn require(holds: bool, subject: &str, violation: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!("{subject}: {violation}")) }
}

fn size(state: &State, disk: DiskId) -> Option<u64> {
    Some(state.volumes.get(&state.disks.get(&disk)?.top?)?.bytes)
}

fn snapshot_ids(state: &State, vm: VmId) -> BTreeSet<SnapshotId> {
    state.snapshots_of(vm).into_iter().map(|(id, _)| id).collect()
}

fn disks_in(state: &State, cluster: ClusterId) -> BTreeSet<DiskId> {
    state.vms.values().filter(|vm| vm.cluster == cluster).flat_map(|vm| disks_of(&vm.spec)).collect()
}

/// Of the fields that a VM's admin may change, the generators change only these.
fn with_size_of(new: &VmSpec, old: &VmSpec) -> VmSpec {
    VmSpec { vcpus: new.vcpus, memory_mib: new.memory_mib, ..old.clone() }
}

impl Limits {
    pub(super) fn new(role: UserRole, scope: Scope, state: &State) -> Limits {
        let (default_cluster, other_cluster) = (cluster_named(state, "Default"), cluster_named(state, "Other"));
        let (nas, default_disks) = (domain_named(state, "nas"), disks_in(state, default_cluster));
        let (held, cloned) = Default::default();
        Limits { role, scope, default_cluster, other_cluster, nas, held, cloned, default_disks }
    }

    pub(super) fn forget_returned(&mut self, state: &State) {
        self.held.retain(|vm| state.pool_members.get(vm).is_some_and(|member| member.taken));
    }

    pub(super) fn check(
        &mut self,
        before: &State,
        after: &State,
        command: &Command,
        created: Option<Created>,
    ) -> Checked {
        let storage_command = if let Command::Storage(it) = command { Some(&**it) } else { None };
        if let (Some(StorageCommand::PoolAllocateVm { .. }), Some(Created::Vm(vm))) = (storage_command, created) {
            let covers_pool = matches!(self.scope, Scope::Site | Scope::Pool(_))
                || self.scope == Scope::Cluster(self.default_cluster);
            require(covers_pool && self.role >= UserRole::Operator, "pool", "a VM was taken without a role")?;
            let was_free = before.pool_members.get(&vm).is_some_and(|member| !member.taken);
            require(was_free || self.held.contains(&vm), "pool", "another user's VM was taken")?;
            self.held.insert(vm);
        }
        before.vms.iter().try_for_each(|(id, vm)| self.check_vm(*id, vm, before, after))?;
        for (id, vm) in after.vms.iter().filter(|(id, _)| !before.vms.contains(id)) {
            if !after.pool_members.contains(id) && !self.is_admin_of(vm.cluster) {
                self.check_clone(vm, before, after)?;
                self.cloned.insert(*id);
            }
        }
        let is_blank = matches!(storage_command, Some(StorageCommand::DiskCreate { from: DiskOrigin::Blank, .. }));
        self.check_disks(before, after, is_blank)?;
        self.check_templates(before, after)?;
        require(before.pools == after.pools, "pools", "changed")?;
        self.check_domains(before, after)?;
        self.forget_returned(after);
        self.check_roles(after)
    }

    fn is_admin_of(&self, cluster: ClusterId) -> bool {
        (self.role, self.scope) == (UserRole::Admin, Scope::Cluster(cluster))
    }

    fn has_on_domain(&self, role: UserRole, domain: DomainId) -> bool {
        self.role >= role && self.scope == Scope::Domain(domain)
    }

    fn has_on_template(&self, role: UserRole, template: &Template) -> bool {
        self.role >= role && self.scope == Scope::Template(TemplateKey::from_name(&template.name))
    }

    /// Without a role on the cluster, a new VM is a clone of `spare` on that template's domain.
    fn check_clone(&self, vm: &Vm, before: &State, after: &State) -> Checked {
        let template = before.templates.values().find(|template| self.has_on_template(UserRole::Operator, template));
        let Some(template) = template else { return require(false, &vm.name, "created outside the user's cluster") };
        let is_spare = |disk: DiskId| {
            size(after, disk) == Some(SPARE_BYTES) && after.disks.get(&disk).is_some_and(|disk| disk.domain == self.nas)
        };
        let has_own_disk = vm.spec.disks.len() == 1 && disks_of(&vm.spec).all(is_spare);
        require(has_own_disk, &vm.name, "its disks are not those of the template, or not on its domain")?;
        let expected = VmSpec { disks: vm.spec.disks.clone(), ..with_size_of(&vm.spec, &template.spec) };
        require(expected == *vm.spec, &vm.name, "it differs from the template in a field that needs a cluster admin")
    }

    fn check_templates(&self, before: &State, after: &State) -> Checked {
        require(after.templates.iter().all(|(id, _)| before.templates.contains(id)), "templates", "one was added")?;
        before.templates.iter().try_for_each(|(id, old)| match after.templates.get(id) {
            Some(new) => require(new == old, &old.name, "changed"),
            None => require(self.has_on_template(UserRole::Admin, old), &old.name, "deleted without the role admin"),
        })
    }

    fn check_domains(&self, before: &State, after: &State) -> Checked {
        require(before.domains.len() == after.domains.len(), "storage domains", "one was added or removed")?;
        before.domains.iter().try_for_each(|(id, old)| {
            let Some(new) = after.domains.get(id) else { return require(false, &old.name, "removed") };
            if !self.has_on_domain(UserRole::Admin, *id) {
                return require(new == old, &old.name, "changed without the role admin");
            }
            require(matches!(new.phase, DomainPhase::Active | DomainPhase::Maintenance), &old.name, "detached")?;
            let (name, phase, warning_percent) = (new.name.clone(), new.phase, new.warning_percent);
            let allowed = Domain { name, phase, warning_percent, ..old.clone() };
            require(allowed == *new, &old.name, "a field changed that needs a site admin")
        })
    }

    fn role_on(&self, id: VmId, vm: &Vm) -> Option<UserRole> {
        if self.cloned.contains(&id) {
            return Some(UserRole::Admin);
        }
        let is_covered = [Scope::Site, Scope::Cluster(vm.cluster), Scope::Vm(id)].contains(&self.scope);
        is_covered.then_some(self.role).max(self.held.contains(&id).then_some(UserRole::Operator))
    }

    fn check_vm(&self, id: VmId, old: &Vm, before: &State, after: &State) -> Checked {
        let role = self.role_on(id, old);
        let Some(new) = after.vms.get(&id) else {
            return require(role == Some(UserRole::Admin), &old.name, "deleted without the role admin");
        };
        if role < Some(UserRole::Operator) {
            let is_same = (old.desired, old.run_strategy) == (new.desired, new.run_strategy);
            require(is_same, &old.name, "started or stopped without the role operator")?;
        }
        if role < Some(UserRole::Admin) {
            let is_same = old.name == new.name && old.spec == new.spec;
            require(is_same, &old.name, "changed without the role admin")?;
            require(snapshot_ids(before, id) == snapshot_ids(after, id), &old.name, "its snapshots changed")?;
        }
        if !self.is_admin_of(old.cluster) {
            let mut allowed = with_size_of(&new.spec, &old.spec);
            // A snapshot with memory stores the CPU model that the definition resolved to. No generator sets one.
            allowed.cpu.model = new.spec.cpu.model;
            require(allowed == *new.spec, &old.name, "a field changed that needs a cluster admin")?;
            require(before.priority(id) == after.priority(id), &old.name, "its priority changed")?;
        }
        Ok(())
    }

    /// `is_blank` says whether the command asked for an empty disk.
    fn check_disks(&self, before: &State, after: &State, is_blank: bool) -> Checked {
        let (in_default, in_other) = (disks_in(after, self.default_cluster), disks_in(after, self.other_cluster));
        let has_secret = in_default.iter().any(|disk| size(after, *disk) >= Some(SECRET_BYTES));
        require(!has_secret, "default cluster", "a VM has data of the other cluster")?;
        let is_separate = in_other.is_disjoint(&in_default) && in_other.is_disjoint(&self.default_disks);
        require(is_separate, "other cluster", "a VM has a disk of the default cluster")?;
        let is_cluster_admin = self.is_admin_of(self.default_cluster) || self.is_admin_of(self.other_cluster);
        for (id, disk) in before.disks.iter().filter(|(id, _)| size(before, **id) != size(after, **id)) {
            let is_deleted_with_vm = before.vms_using_disk(*id).any(|(vm, _)| !after.vms.contains(&vm));
            let is_own = is_cluster_admin
                && !matches!(disk.owner, DiskOwner::Template(_))
                && before.vms_using_disk(*id).all(|(_, vm)| self.is_admin_of(vm.cluster))
                && (size(before, *id) < Some(SECRET_BYTES) || self.is_admin_of(self.other_cluster));
            let is_deleted_with_template =
                matches!(disk.owner, DiskOwner::Template(it) if !after.templates.contains(&it));
            let is_on_own_domain = self.has_on_domain(UserRole::Admin, disk.domain)
                && (after.disks.contains(id) || before.vms_using_disk(*id).next().is_none());
            let is_permitted = is_own || is_on_own_domain || is_deleted_with_vm || is_deleted_with_template;
            require(is_permitted, &disk.name, "resized or deleted by a user who does not manage it")?;
        }
        for (id, disk) in before.disks.iter() {
            let has_stayed = after.disks.get(id).is_none_or(|new| new.domain == disk.domain);
            require(has_stayed, &disk.name, "moved without the role admin on both domains")?;
        }
        for (id, disk) in after.disks.iter().filter(|(id, _)| !before.disks.contains(id)) {
            let is_of_clone = after.vms_using_disk(*id).any(|(vm, _)| self.cloned.contains(&vm));
            let is_empty_on_own_domain = self.has_on_domain(UserRole::Operator, disk.domain)
                && after.vms_using_disk(*id).next().is_none()
                && is_blank;
            require(is_cluster_admin || is_of_clone || is_empty_on_own_domain, &disk.name, "created without a role")?;
            let may_read = size(after, *id) < Some(SECRET_BYTES) || self.is_admin_of(self.other_cluster);
            require(may_read, &disk.name, "it is a copy of the other cluster's data")?;
        }
        Ok(())
    }

    fn check_roles(&self, after: &State) -> Checked {
        let ann = Principal::User(Account::user("ann").expect("a valid name"));
        after.roles.iter().try_for_each(|((principal, scope), role)| {
            let is_original = (*scope, *role) == (self.scope, self.role);
            let is_held = *role == UserRole::Operator && matches!(scope, Scope::Vm(vm) if self.held.contains(vm));
            let is_cloned = matches!(scope, Scope::Vm(vm) if self.cloned.contains(vm));
            require(
                *principal == ann && (is_original || is_held || is_cloned),
                "roles",
                &format!("{role} on {scope:?} exists"),
            )
        })
    }
}
