//! Which shared objects a user's command may bring into a project (ADR 42, ADR 63). In an isolated one each needs a grant
//! or a role, and the files and bridges of hosts need `admin` on the site. What a VM already has stays, whoever added it.

use ipnet::Ipv4Net;
use pnet_base::MacAddr;

use super::nics::NicRules;
use crate::command::{
    CloneSource, NicDestination, NicPolicyChange, ObjectRestoreParams, RestoreParams, RestoreTarget, SavedObject,
    SavedVm, VmSchedulingChange, VmSpecChange,
};
use crate::decide::Context;
use crate::decide::network::nic_move;
use crate::ids::{ClusterId, DomainId, SnapshotId, TemplateId, VmId};
use crate::project::{OwnedObject, ProjectId};
use crate::reasons;
use crate::state::{Nic, NicPolicy, Probe, Roles, Scope, State, TemplateKey, UserRole, Vm, VmSpec};
use crate::storage::{DISK_PREFIX, DiskContent, exclusive_disks_of};

/// The error is the reason for the denial.
pub(super) type CheckResult = Result<(), String>;

/// For a user who is not a site admin, and whose role permits the command. Objects that do not exist are left to the
/// command's rule.
pub(super) fn check(context: &Context<'_>, roles: &Roles) -> CheckResult {
    context.request.command.check_isolation(&Isolation { context, state: context.state, roles })
}

/// The methods of the `isolation` column of the command tables.
pub(in crate::decide) struct Isolation<'a> {
    context: &'a Context<'a>,
    state: &'a State,
    roles: &'a Roles,
}

/// Where a VM is, or will be.
#[derive(Clone, Copy)]
struct VmLocation {
    project: ProjectId,
    cluster: ClusterId,
}

impl Isolation<'_> {
    fn new_vm_location(&self, cluster: Option<ClusterId>) -> Option<VmLocation> {
        let cluster = self.context.cluster_or_default(cluster).ok()?;
        Some(VmLocation { project: self.context.project.unwrap_or(cluster.into()), cluster })
    }

    fn existing_vm(&self, vm: VmId) -> Option<(&Vm, VmLocation)> {
        let stored_vm = self.state.vms.get(&vm)?;
        Some((stored_vm, VmLocation { project: self.state.project_of_vm(vm)?, cluster: stored_vm.cluster }))
    }

    pub(in crate::decide) fn define(&self, cluster: Option<ClusterId>, spec: &VmSpec) -> CheckResult {
        let Some(location) = self.new_vm_location(cluster) else { return Ok(()) };
        self.check_additions(location.project, &VmSpec::default(), spec)?;
        self.check_macs(location, spec, |_, _| false)
    }

    pub(in crate::decide) fn change(&self, vm: VmId, apply_change: impl FnOnce(&VmSpec) -> VmSpec) -> CheckResult {
        let Some((stored_vm, location)) = self.existing_vm(vm) else { return Ok(()) };
        let after = apply_change(&stored_vm.spec);
        self.check_definition_change(vm, stored_vm, location, &after)?;
        // The running or suspended guest follows the policy of a changed NIC, but may have it on another network.
        let Some(held_spec) = self.state.active_or_suspended_spec(&vm, stored_vm) else { return Ok(()) };
        let mut changed_nics = after.nics.iter().filter(|nic| !stored_vm.spec.nics.contains(nic));
        changed_nics.try_for_each(|nic| self.check_nic_policy(location.project, held_spec, &nic.id, |_| nic.policy()))
    }

    fn check_definition_change(&self, vm: VmId, stored_vm: &Vm, location: VmLocation, after: &VmSpec) -> CheckResult {
        self.check_additions(location.project, &stored_vm.spec, after)?;
        self.check_changed_macs(vm, location, &stored_vm.spec, after)
    }

    fn check_changed_macs(&self, vm: VmId, location: VmLocation, before: &VmSpec, after: &VmSpec) -> CheckResult {
        let had_mac =
            |nic: &Nic, mac| before.nics.iter().any(|old| old.network == nic.network && old.effective_mac(vm) == mac);
        self.check_macs(location, after, |nic, mac| {
            had_mac(nic, mac) || Nic { mac: None, ..nic.clone() }.effective_mac(vm) == mac
        })
    }

    pub(in crate::decide) fn define_with_probes(
        &self,
        cluster: Option<ClusterId>,
        spec: &VmSpec,
        scheduling: &VmSchedulingChange,
    ) -> CheckResult {
        self.define(cluster, spec)?;
        self.check_probes(
            self.new_vm_location(cluster).map(|location| location.project),
            &[],
            scheduling.probes.as_deref().unwrap_or_default(),
        )
    }

    pub(in crate::decide) fn change_with_probes(
        &self,
        vm: VmId,
        change: &VmSpecChange,
        scheduling: &VmSchedulingChange,
    ) -> CheckResult {
        self.change(vm, |spec| change.applied_to(spec))?;
        self.check_probes(
            self.state.project_of_vm(vm),
            self.probes_of(vm),
            scheduling.probes.as_deref().unwrap_or_default(),
        )
    }

    pub(in crate::decide) fn restore(&self, vm: VmId, snapshot: SnapshotId) -> CheckResult {
        let Some(snapshot) = self.state.snapshots.get(&(vm, snapshot)) else { return Ok(()) };
        self.change(vm, |_| VmSpec::clone(&snapshot.spec))
    }

    /// Like a snapshot, a backup does not bring back what a site admin has removed from its VM, or lift a later filter.
    pub(in crate::decide) fn restore_backup(&self, params: &RestoreParams) -> CheckResult {
        self.repository(&params.repository)?;
        let (RestoreTarget::NewVm { .. }, Some(project)) = (&params.target, self.context.project) else {
            return Ok(());
        };
        let (saved, original) = (&params.vm, self.find_original_vm(project, &params.vm));
        self.check_probes(Some(project), original.map_or(&[], |(id, _)| self.probes_of(id)), &saved.scheduling.probes)?;
        let baseline_spec = baseline_after_deletion(&saved.spec);
        self.check_additions(project, original.map_or(&baseline_spec, |(_, vm)| &vm.spec), &saved.spec)
    }

    /// A template that gets its lost disks keeps its definition.
    pub(in crate::decide) fn restore_object(&self, params: &ObjectRestoreParams) -> CheckResult {
        self.repository(&params.repository)?;
        self.domain(params.domain)?;
        match (&params.saved, self.context.project) {
            (SavedObject::Template { definition, .. }, Some(project))
                if params.existing_object(self.state).is_none() =>
            {
                self.check_additions(project, &baseline_after_deletion(&definition.spec), &definition.spec)
            }
            _ => Ok(()),
        }
    }

    fn find_original_vm(&self, project: ProjectId, saved: &SavedVm) -> Option<(VmId, &Vm)> {
        self.state.vms_of(project).find(|(id, vm)| {
            saved.spec.smbios.uuid == Some(vm.spec.smbios.effective_uuid(*id))
                || exclusive_disks_of(&vm.spec).any(|disk| saved.disks.contains_key(&disk))
        })
    }

    pub(in crate::decide) fn repository(&self, name: &str) -> CheckResult {
        match self.context.project.is_some_and(|project| self.state.project_may_use_repository(project, name)) {
            true => Ok(()),
            false => Err(reasons::grant_required(&reasons::SCOPE_REPOSITORY)),
        }
    }

    /// A VM of a created project keeps its owner in any cluster.
    pub(in crate::decide) fn move_vm(&self, vm: VmId, target: ClusterId) -> CheckResult {
        let changes_owner =
            |stored_vm: &&Vm| stored_vm.cluster != target && !self.state.owners.contains(&OwnedObject::Vm(vm));
        let Some(stored_vm) = self.state.vms.get(&vm).filter(changes_owner) else { return Ok(()) };
        self.check_probes(Some(target.into()), &[], self.probes_of(vm))?;
        self.check_additions(target.into(), &VmSpec::default(), &stored_vm.spec)
    }

    pub(in crate::decide) fn change_policy(&self, vm: VmId, nic: &str, change: &NicPolicyChange) -> CheckResult {
        let Some((stored_vm, location)) = self.existing_vm(vm) else { return Ok(()) };
        self.state
            .specs_of(&vm, stored_vm)
            .try_for_each(|spec| self.check_nic_policy(location.project, spec, nic, |old| change.applied_to(old)))
    }

    /// The guest may have the NIC with restrictions, or with a MAC address, that the definition has lost.
    pub(in crate::decide) fn move_nic(&self, vm: VmId, nic: &str, to: &NicDestination) -> CheckResult {
        let Some((stored_vm, location)) = self.existing_vm(vm) else { return Ok(()) };
        let after = nic_move::spec_with_moved_nic(self.state, &stored_vm.spec, nic, to);
        self.check_definition_change(vm, stored_vm, location, &after)?;
        let Some((rules, held_spec)) =
            self.nic_rules(location.project).zip(self.state.active_or_suspended_spec(&vm, stored_vm))
        else {
            return Ok(());
        };
        let matching_nics = |spec: &VmSpec| spec.nics.iter().filter(|it| it.id == nic).cloned().collect::<Vec<_>>();
        let (old, new) = (matching_nics(held_spec), matching_nics(&after));
        if old.iter().zip(&new).any(|(old, new)| old.effective_mac(vm) != new.effective_mac(vm)) {
            self.check_changed_macs(
                vm,
                location,
                held_spec,
                &nic_move::spec_with_moved_nic(self.state, held_spec, nic, to),
            )?;
        }
        rules.check_restrictions_kept(&old, &new)
    }

    /// With a further address, a guest can take the traffic of others, or pass their security groups.
    pub(in crate::decide) fn further_addresses(&self, vm: VmId, id: &str, ranges: &[Ipv4Net]) -> CheckResult {
        let Some((stored_vm, location)) = self.existing_vm(vm) else { return Ok(()) };
        let Some((rules, nic)) =
            self.nic_rules(location.project).zip(stored_vm.spec.nics.iter().find(|nic| nic.id == id))
        else {
            return Ok(());
        };
        let current_ranges = self.state.additional_addresses_of(vm, nic);
        if ranges.iter().all(|range| current_ranges.contains(range)) {
            Ok(())
        } else {
            rules.require_role(UserRole::Admin, nic)
        }
    }

    fn check_nic_policy(
        &self,
        project: ProjectId,
        spec: &VmSpec,
        id: &str,
        new_policy: impl Fn(&Nic) -> NicPolicy,
    ) -> CheckResult {
        let (Some(rules), Some(old)) = (self.nic_rules(project), spec.nics.iter().find(|nic| nic.id == id)) else {
            return Ok(());
        };
        let mut new = old.clone();
        new.set_policy(new_policy(old));
        rules.check_nic_changes(std::slice::from_ref(old), &[new])
    }

    fn probes_of(&self, vm: VmId) -> &[Probe] {
        self.state.vm_scheduling.get(&vm).map_or(&[], |it| &it.probes)
    }

    /// The host sends a TCP or HTTP probe from its own network, where it reaches other tenants and BMCs.
    fn check_probes(&self, project: Option<ProjectId>, before: &[Probe], after: &[Probe]) -> CheckResult {
        let is_new = |probe: &Probe| probe.uses_host_network() && !before.contains(probe);
        match project.is_some_and(|it| self.state.is_isolated_project(it)) && after.iter().any(is_new) {
            true => Err(reasons::ISOLATION_PROBE.to_owned()),
            false => Ok(()),
        }
    }

    /// A template or a pool needs the roles of a clone.
    pub(in crate::decide) fn copy(&self, from: CloneSource, domain: Option<DomainId>) -> CheckResult {
        self.clone_vm(None, from, domain, &VmSpecChange::default())
    }

    pub(in crate::decide) fn clone_vm(
        &self,
        target: Option<ClusterId>,
        from: CloneSource,
        domain: Option<DomainId>,
        change: &VmSpecChange,
    ) -> CheckResult {
        self.domain(domain)?;
        let (vm, snapshot) = match from {
            CloneSource::Vm(vm) => (vm, None),
            CloneSource::Snapshot(vm, snapshot) => (vm, self.state.snapshots.get(&(vm, snapshot))),
            CloneSource::Template(id) => return self.clone_template(target, id, domain, change),
        };
        let Some((source, from)) = self.existing_vm(vm) else { return Ok(()) };
        let Some(location) = self.new_vm_location(target.or(self.context.cluster_of_clone(source))) else {
            return Ok(());
        };
        let (original, empty_spec) = (snapshot.map_or(&source.spec, |snapshot| &snapshot.spec), VmSpec::default());
        let after = change.applied_to(original);
        self.check_copy_domains(location.project, domain, original)?;
        self.check_additions(
            location.project,
            if location.project == from.project { &source.spec } else { &empty_spec },
            &after,
        )?;
        self.nic_rules(from.project)
            .map_or(Ok(()), |rules| rules.check_restrictions_kept(&source.spec.nics, &after.nics))?;
        // A clone has only the addresses that the change sets.
        self.check_macs(location, &change.applied_to(&empty_spec), |_, _| false)
    }

    fn clone_template(
        &self,
        target: Option<ClusterId>,
        id: TemplateId,
        domain: Option<DomainId>,
        change: &VmSpecChange,
    ) -> CheckResult {
        let (Some(template), Some(location)) = (self.state.templates.get(&id), self.new_vm_location(target)) else {
            return Ok(());
        };
        let key = TemplateKey::from_name(&template.name);
        let owner = self.state.owner_of(&OwnedObject::Template(key));
        if owner.is_some() || self.state.is_isolated_project(location.project) {
            self.require_role(UserRole::Operator, Scope::Template(key), reasons::SCOPE_TEMPLATE)?;
        }
        self.check_copy_domains(location.project, domain, &template.spec)?;
        // The role on another's template includes its files, but not the networks of its NICs.
        let mut baseline_spec = VmSpec::clone(&template.spec);
        baseline_spec.nics.retain(|_| owner == Some(location.project));
        self.check_additions(location.project, &baseline_spec, &change.applied_to(&template.spec))?;
        self.check_macs(location, &change.applied_to(&VmSpec::default()), |_, _| false)
    }

    /// Without a named domain, each disk of a clone is on the domain of its original.
    fn check_copy_domains(
        &self,
        project: ProjectId,
        requested_domain: Option<DomainId>,
        original: &VmSpec,
    ) -> CheckResult {
        let mut disks = exclusive_disks_of(original)
            .filter(|_| requested_domain.is_none() && self.state.is_isolated_project(project));
        disks.try_for_each(|disk| {
            let id = self.state.disks.get(&disk).map(|it| it.domain);
            let domain = self.context.explicit_project().and(id).and_then(|id| self.state.domains.get(&id));
            self.domain(id).map_err(|why| domain.map_or(why, |it| reasons::domain_not_granted(&it.name)))
        })
    }

    pub(in crate::decide) fn domain(&self, requested_domain: Option<DomainId>) -> CheckResult {
        let Some(domain) = requested_domain.filter(|id| self.state.domains.contains(id)) else { return Ok(()) };
        match self.context.explicit_project() {
            Some(project) if self.state.project_may_use_domain(project, domain) => Ok(()),
            Some(_) => Err(reasons::grant_required(&reasons::SCOPE_DOMAIN)),
            None if self.roles.may_use_domain(self.state, domain) => Ok(()),
            None => Err(reasons::role_required(&"operator", &reasons::SCOPE_DOMAIN)),
        }
    }

    fn check_additions(&self, project: ProjectId, before: &VmSpec, after: &VmSpec) -> CheckResult {
        let Some(nic_rules) = self.nic_rules(project) else { return Ok(()) };
        let is_new = |path: Option<&str>, old: Option<&str>| path.is_some_and(|path| !path.is_empty()) && path != old;
        let mut adds_host_file = is_new(Some(&after.kernel), Some(&before.kernel))
            || is_new(after.initrd.as_deref(), before.initrd.as_deref());
        for volume in after.volumes().filter(|new| before.volumes().all(|old| old != *new)) {
            let Some(name) = volume.path.strip_prefix(DISK_PREFIX) else {
                adds_host_file = true;
                continue;
            };
            let id = self.state.find_disk(name).filter(|id| !self.roles.can_view_project_disk(self.state, *id));
            if let Some(iso) = id.and_then(|id| self.state.disks.get(&id)).filter(|it| it.content == DiskContent::Iso) {
                self.require_role(UserRole::Viewer, Scope::Domain(iso.domain), reasons::SCOPE_ISO_DOMAIN)?;
            }
        }
        if adds_host_file {
            return Err(reasons::ISOLATION_HOST_FILE.to_owned());
        }
        nic_rules.check_nic_changes(&before.nics, &after.nics)
    }

    fn check_macs(
        &self,
        location: VmLocation,
        spec: &VmSpec,
        is_own_mac: impl Fn(&Nic, MacAddr) -> bool,
    ) -> CheckResult {
        let custom_mac_nics = spec.nics.iter().filter(|nic| nic.mac.is_some_and(|mac| !is_own_mac(nic, mac)));
        self.nic_rules(location.project)
            .map_or(Ok(()), |rules| rules.check_custom_macs(location.cluster, custom_mac_nics))
    }

    /// `None` if the project is not isolated.
    fn nic_rules(&self, project: ProjectId) -> Option<NicRules<'_>> {
        self.state.is_isolated_project(project).then_some(NicRules { state: self.state, roles: self.roles, project })
    }

    fn require_role(&self, needed: UserRole, scope: Scope, object: &str) -> CheckResult {
        match self.roles.role_on(self.state, scope) >= Some(needed) {
            true => Ok(()),
            false => Err(reasons::isolation_role_required(&needed, &object)),
        }
    }
}

/// A deleted VM or template returns with the filters and limits that it had.
fn baseline_after_deletion(saved: &VmSpec) -> VmSpec {
    let on_networks = saved.nics.iter().filter(|nic| nic.is_on_network());
    let nics = on_networks.map(|nic| Nic { mirror: false, profile: Default::default(), ..nic.clone() }).collect();
    VmSpec { nics, ..VmSpec::default() }
}
