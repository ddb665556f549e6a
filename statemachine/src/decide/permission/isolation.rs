//! Which shared objects a user's command may bring into a cluster (ADR 42). In an isolated cluster each needs a role,
//! and the files and bridges of hosts need `admin` on the site. What a VM already has stays, whoever added it.

use crate::command::{Command, InventoryCommand, Original, StorageCommand, TrafficCommand, VmSpecChange, VmSubject};
use crate::decide::Context;
use crate::ids::{ClusterId, DomainId, VmId};
use crate::state::{NetworkKey, Nic, Roles, Scope, State, TemplateKey, UserRole, VmSpec};
use crate::storage::{DISK_PREFIX, DiskContent};

/// The error is the reason for the denial.
type Checked = Result<(), String>;

/// For a user who is not a site admin, and whose role permits the command. Objects that do not exist are left to the
/// command's rule.
pub(super) fn check(context: &Context<'_>, roles: &Roles) -> Checked {
    let rules = Isolation { context, state: context.state, roles };
    match &context.request.command {
        Command::VmDefine { cluster, spec, .. } => rules.define(*cluster, spec),
        Command::VmSchedule { subject: VmSubject::Define { cluster, spec, .. }, .. } => rules.define(*cluster, spec),
        Command::VmChange { vm, change } => rules.change(*vm, |spec| change.spec.over(spec)),
        Command::VmSchedule { subject: VmSubject::Change { vm, change }, .. } => {
            rules.change(*vm, |spec| change.spec.over(spec))
        }
        Command::VmRunOnce { vm, settings, .. } => rules.change(*vm, |spec| settings.over(spec)),
        Command::Traffic(command) => match &**command {
            TrafficCommand::NicChange { vm, nic, change } => rules.change(*vm, |spec| {
                let mut spec = spec.clone();
                for changed in spec.nics.iter_mut().filter(|it| it.id == *nic) {
                    changed.mirror |= change.mirror == Some(true);
                    changed.security_groups.extend(change.security_groups.iter().flatten().cloned());
                }
                spec
            }),
            _ => Ok(()),
        },
        Command::Inventory(command) => match &**command {
            InventoryCommand::VmClone { cluster, from, domain, change, .. } => {
                rules.clone_vm(Some(*cluster), *from, *domain, change)
            }
            _ => Ok(()),
        },
        Command::Storage(command) => match &**command {
            StorageCommand::VmClone { from, domain, change, .. } => rules.clone_vm(None, *from, *domain, change),
            StorageCommand::DiskCreate { disk, .. } => rules.domain(disk.domain),
            StorageCommand::SnapshotRestore { vm, snapshot, .. } => {
                match context.state.snapshots.get(&(*vm, *snapshot)) {
                    Some(snapshot) => rules.change(*vm, |_| VmSpec::clone(&snapshot.spec)),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

struct Isolation<'a> {
    context: &'a Context<'a>,
    state: &'a State,
    roles: &'a Roles,
}

impl Isolation<'_> {
    fn define(&self, cluster: Option<ClusterId>, spec: &VmSpec) -> Checked {
        let Ok(cluster) = self.context.cluster_or_default(cluster) else { return Ok(()) };
        self.additions(cluster, &VmSpec::default(), spec)
    }

    fn change(&self, vm: VmId, changed: impl FnOnce(&VmSpec) -> VmSpec) -> Checked {
        self.state.vms.get(&vm).map_or(Ok(()), |vm| self.additions(vm.cluster, &vm.spec, &changed(&vm.spec)))
    }

    fn clone_vm(
        &self,
        target: Option<ClusterId>,
        from: Original,
        domain: Option<DomainId>,
        change: &VmSpecChange,
    ) -> Checked {
        self.domain(domain)?;
        let (vm, snapshot) = match from {
            Original::Vm(vm) => (vm, None),
            Original::Snapshot(vm, snapshot) => (vm, self.state.snapshots.get(&(vm, snapshot))),
            Original::Template(id) => {
                let (Some(template), Ok(cluster)) =
                    (self.state.templates.get(&id), self.context.cluster_or_default(target))
                else {
                    return Ok(());
                };
                if self.state.is_isolated(cluster) {
                    self.require(UserRole::Operator, Scope::Template(TemplateKey::of(&template.name)), "the template")?;
                }
                // The role on a template includes its files, but not the networks of its NICs.
                let included = VmSpec { nics: Vec::new(), ..VmSpec::clone(&template.spec) };
                return self.additions(cluster, &included, &change.over(&template.spec));
            }
        };
        let Some(source) = self.state.vms.get(&vm) else { return Ok(()) };
        let original = snapshot.map_or(&source.spec, |snapshot| &snapshot.spec);
        self.additions(target.unwrap_or(source.cluster), &source.spec, &change.over(original))
    }

    fn domain(&self, named: Option<DomainId>) -> Checked {
        match named.filter(|id| self.state.domains.contains(id) && !self.roles.may_use_domain(self.state, *id)) {
            Some(_) => Err("it needs the role operator on the storage domain".to_owned()),
            None => Ok(()),
        }
    }

    fn additions(&self, cluster: ClusterId, before: &VmSpec, after: &VmSpec) -> Checked {
        if !self.state.is_isolated(cluster) {
            return Ok(());
        }
        let is_new = |path: Option<&str>, old: Option<&str>| path.is_some_and(|path| !path.is_empty()) && path != old;
        let mut names_file = is_new(Some(&after.kernel), Some(&before.kernel))
            || is_new(after.initrd.as_deref(), before.initrd.as_deref());
        for volume in after.volumes().filter(|new| before.volumes().all(|old| old != *new)) {
            let Some(name) = volume.path.strip_prefix(DISK_PREFIX) else {
                names_file = true;
                continue;
            };
            let disk = self.state.find_disk(name).and_then(|id| self.state.disks.get(&id));
            if let Some(iso) = disk.filter(|disk| disk.content == DiskContent::Iso) {
                self.require(UserRole::Viewer, Scope::Domain(iso.domain), "the storage domain of the ISO image")?;
            }
        }
        if names_file {
            return Err("the cluster is isolated, so only a site admin can use files of its hosts; use a stored disk or ISO image".to_owned());
        }
        after.nics.iter().try_for_each(|nic| self.nic(before.nics.iter().find(|old| old.id == nic.id), nic))
    }

    fn nic(&self, before: Option<&Nic>, nic: &Nic) -> Checked {
        let before = before.filter(|old| (&old.bridge, &old.network) == (&nic.bridge, &nic.network));
        let plain = Nic::default();
        let old = before.unwrap_or(&plain);
        // A profile can lift the MAC filter, a mirror sees the frames of others, and rules admit a group's members.
        let reaches_further = nic.profile_name() != old.profile_name()
            || nic.mirror && !old.mirror
            || !nic.security_groups.is_subset(&old.security_groups);
        let needed = match (reaches_further, before) {
            (true, _) => UserRole::Admin,
            (false, None) => UserRole::Operator,
            (false, Some(_)) => return Ok(()),
        };
        match nic.is_on_network() {
            true => self.require(needed, Scope::Network(NetworkKey::of(&nic.network)), "the network of the NIC"),
            false => {
                Err("the cluster is isolated, so only a site admin can use bridges of its hosts; use a network"
                    .to_owned())
            }
        }
    }

    fn require(&self, needed: UserRole, scope: Scope, object: &str) -> Checked {
        match self.roles.on(self.state, scope) >= Some(needed) {
            true => Ok(()),
            false => Err(format!("the cluster is isolated, so it needs the role {needed} on {object}")),
        }
    }
}
