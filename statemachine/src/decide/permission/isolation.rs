//! Which shared objects a user's command may bring into a cluster (ADR 42). In an isolated cluster each needs a role,
//! and the files and bridges of hosts need `admin` on the site. What a VM already has stays, whoever added it.

use crate::command::{CloneSource, NicPolicyChange, VmSchedulingChange, VmSpecChange};
use crate::decide::Context;
use crate::ids::{ClusterId, DomainId, SnapshotId, VmId};
use crate::reasons;
use crate::state::{NetworkKey, Nic, Probe, Roles, Scope, State, TemplateKey, UserRole, VmSpec};
use crate::storage::{DISK_PREFIX, DiskContent, own_disks_of};

/// The error is the reason for the denial.
type Checked = Result<(), String>;

/// For a user who is not a site admin, and whose role permits the command. Objects that do not exist are left to the
/// command's rule.
pub(super) fn check(context: &Context<'_>, roles: &Roles) -> Checked {
    context.request.command.check_isolation(&Isolation { context, state: context.state, roles })
}

/// The methods of the `isolation` column of the command tables.
pub(in crate::decide) struct Isolation<'a> {
    context: &'a Context<'a>,
    state: &'a State,
    roles: &'a Roles,
}

impl Isolation<'_> {
    pub(in crate::decide) fn define(&self, cluster: Option<ClusterId>, spec: &VmSpec) -> Checked {
        let Ok(cluster) = self.context.cluster_or_default(cluster) else { return Ok(()) };
        self.additions(cluster, &VmSpec::default(), spec)
    }

    pub(in crate::decide) fn change(&self, vm: VmId, changed: impl FnOnce(&VmSpec) -> VmSpec) -> Checked {
        let Some(known) = self.state.vms.get(&vm) else { return Ok(()) };
        let after = changed(&known.spec);
        self.additions(known.cluster, &known.spec, &after)?;
        // The running or suspended guest follows the policy of a changed NIC, but may have it on another network.
        let Some(held) = self.state.held_spec(&vm, known) else { return Ok(()) };
        let mut changed_nics = after.nics.iter().filter(|nic| !known.spec.nics.contains(nic));
        changed_nics.try_for_each(|nic| self.policy(known.cluster, held, nic))
    }

    pub(in crate::decide) fn define_with_probes(
        &self,
        cluster: Option<ClusterId>,
        spec: &VmSpec,
        scheduling: &VmSchedulingChange,
    ) -> Checked {
        self.define(cluster, spec)?;
        self.probes(self.context.cluster_or_default(cluster).ok(), &[], scheduling)
    }

    pub(in crate::decide) fn change_with_probes(
        &self,
        vm: VmId,
        change: &VmSpecChange,
        scheduling: &VmSchedulingChange,
    ) -> Checked {
        self.change(vm, |spec| change.over(spec))?;
        let before = self.state.vm_scheduling.get(&vm).map_or(&[][..], |it| &it.probes);
        self.probes(self.state.vms.get(&vm).map(|vm| vm.cluster), before, scheduling)
    }

    pub(in crate::decide) fn restore(&self, vm: VmId, snapshot: SnapshotId) -> Checked {
        let Some(snapshot) = self.state.snapshots.get(&(vm, snapshot)) else { return Ok(()) };
        self.change(vm, |_| VmSpec::clone(&snapshot.spec))
    }

    pub(in crate::decide) fn move_vm(&self, vm: VmId, target: ClusterId) -> Checked {
        let Some(known) = self.state.vms.get(&vm).filter(|vm| vm.cluster != target) else { return Ok(()) };
        let probes = self.state.vm_scheduling.get(&vm).map(|it| it.probes.clone());
        self.probes(Some(target), &[], &VmSchedulingChange { probes, ..VmSchedulingChange::default() })?;
        self.additions(target, &VmSpec::default(), &known.spec)
    }

    pub(in crate::decide) fn change_policy(&self, vm: VmId, nic: &str, change: &NicPolicyChange) -> Checked {
        let Some(known) = self.state.vms.get(&vm) else { return Ok(()) };
        let (mirror, security_groups) =
            (change.mirror == Some(true), change.security_groups.clone().unwrap_or_default());
        let wanted = Nic { id: nic.to_owned(), mirror, security_groups, ..Nic::default() };
        self.state.specs_of(&vm, known).try_for_each(|spec| self.policy(known.cluster, spec, &wanted))
    }

    /// Checks that the NIC of `spec` with the id of `wanted` may get its mirroring and its security groups.
    fn policy(&self, cluster: ClusterId, spec: &VmSpec, wanted: &Nic) -> Checked {
        let Some(old) = spec.nics.iter().find(|nic| nic.id == wanted.id && self.state.is_isolated(cluster)) else {
            return Ok(());
        };
        self.nic(
            Some(old),
            &Nic { mirror: wanted.mirror, security_groups: wanted.security_groups.clone(), ..old.clone() },
        )
    }

    /// The host sends a TCP or HTTP probe from its own network, where it reaches other tenants and BMCs.
    fn probes(&self, cluster: Option<ClusterId>, before: &[Probe], change: &VmSchedulingChange) -> Checked {
        let is_new = |probe: &Probe| probe.uses_host_network() && !before.contains(probe);
        match cluster.is_some_and(|it| self.state.is_isolated(it)) && change.probes.iter().flatten().any(is_new) {
            true => Err(reasons::ISOLATION_PROBE.to_owned()),
            false => Ok(()),
        }
    }

    pub(in crate::decide) fn clone_vm(
        &self,
        target: Option<ClusterId>,
        from: CloneSource,
        domain: Option<DomainId>,
        change: &VmSpecChange,
    ) -> Checked {
        self.domain(domain)?;
        let (vm, snapshot) = match from {
            CloneSource::Vm(vm) => (vm, None),
            CloneSource::Snapshot(vm, snapshot) => (vm, self.state.snapshots.get(&(vm, snapshot))),
            CloneSource::Template(id) => {
                let (Some(template), Ok(cluster)) =
                    (self.state.templates.get(&id), self.context.cluster_or_default(target))
                else {
                    return Ok(());
                };
                if self.state.is_isolated(cluster) {
                    self.require(
                        UserRole::Operator,
                        Scope::Template(TemplateKey::of(&template.name)),
                        reasons::SCOPE_TEMPLATE,
                    )?;
                }
                self.domains_of_copies(cluster, domain, &template.spec)?;
                // The role on a template includes its files, but not the networks of its NICs.
                let included = VmSpec { nics: Vec::new(), ..VmSpec::clone(&template.spec) };
                return self.additions(cluster, &included, &change.over(&template.spec));
            }
        };
        let Some(source) = self.state.vms.get(&vm) else { return Ok(()) };
        let original = snapshot.map_or(&source.spec, |snapshot| &snapshot.spec);
        let (cluster, nothing) = (target.unwrap_or(source.cluster), VmSpec::default());
        self.domains_of_copies(cluster, domain, original)?;
        self.additions(cluster, if cluster == source.cluster { &source.spec } else { &nothing }, &change.over(original))
    }

    /// Without a named domain, each disk of a clone is on the domain of its original.
    fn domains_of_copies(&self, cluster: ClusterId, named: Option<DomainId>, original: &VmSpec) -> Checked {
        let mut disks = own_disks_of(original).filter(|_| named.is_none() && self.state.is_isolated(cluster));
        disks.try_for_each(|disk| self.domain(self.state.disks.get(&disk).map(|it| it.domain)))
    }

    pub(in crate::decide) fn domain(&self, named: Option<DomainId>) -> Checked {
        match named.filter(|id| self.state.domains.contains(id) && !self.roles.may_use_domain(self.state, *id)) {
            Some(_) => Err(reasons::role_required(&"operator", &reasons::SCOPE_DOMAIN)),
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
                self.require(UserRole::Viewer, Scope::Domain(iso.domain), reasons::SCOPE_ISO_DOMAIN)?;
            }
        }
        if names_file {
            return Err(reasons::ISOLATION_HOST_FILE.to_owned());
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
            true => self.require(needed, Scope::Network(NetworkKey::of(&nic.network)), reasons::SCOPE_NIC_NETWORK),
            false => Err(reasons::ISOLATION_HOST_BRIDGE.to_owned()),
        }
    }

    fn require(&self, needed: UserRole, scope: Scope, object: &str) -> Checked {
        match self.roles.on(self.state, scope) >= Some(needed) {
            true => Ok(()),
            false => Err(reasons::isolation_role_required(&needed, &object)),
        }
    }
}
