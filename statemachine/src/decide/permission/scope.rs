//! The scope on which a user needs a role for a command. It follows from the command's effect: restoring or cloning a
//! definition needs the same role as setting it directly.

use std::collections::BTreeSet;

use crate::backup::BackupSchedule;
use crate::command::{CloneSource, DiskOrigin, NicSelector, ObjectRestoreParams, SavedObject, VmChange, VmSpecChange};
use crate::decide::Context;
use crate::decide::project::selection::source_of;
use crate::decide::storage::disk_settings::are_manager_editable;
use crate::ids::{ClusterId, DiskId, SnapshotId, VmId};
use crate::project::{OwnedObject, ProjectId};
use crate::settings::DiskSetting;
use crate::state::{PoolKey, Roles, RunOnce, Scope, State, UserRole, VmSpec};
use crate::storage::{DISK_PREFIX, DiskContent, JobId, JobKind, JobProduct};

/// The site is the scope of every command without a narrower one, and of commands whose object does not exist.
pub(super) fn required_scope(context: &Context<'_>, roles: &Roles) -> Scope {
    let rules = ScopeRules { state: context.state, roles, project: context.project };
    context.request.command.scope(&rules).unwrap_or(Scope::Site)
}

/// The methods of the `scope` column of the command tables. `None` means the site.
pub(in crate::decide) struct ScopeRules<'a> {
    state: &'a State,
    roles: &'a Roles,
    project: Option<ProjectId>,
}

impl ScopeRules<'_> {
    pub(in crate::decide) fn vm(&self, vm: VmId) -> Option<Scope> {
        Some(Scope::Vm(vm))
    }

    pub(in crate::decide) fn project_of(&self, vm: VmId) -> Option<Scope> {
        Some(self.state.project_scope(self.state.project_of_vm(vm)?))
    }

    /// The recorded owner of the object that the command changes.
    pub(in crate::decide) fn owner(&self) -> Option<Scope> {
        self.project.map(|project| self.state.project_scope(project))
    }

    /// The request's project, unless it is built in: an upgrade gives the admins of clusters no new permission.
    pub(in crate::decide) fn explicit_project(&self) -> Option<Scope> {
        self.project.filter(|project| self.state.projects.contains(project)).map(Scope::Project)
    }

    pub(in crate::decide) fn new_image(&self, from: &DiskOrigin) -> Option<Scope> {
        self.scope_with_objects(self.explicit_project()?, from.source_disk().map(OwnedObject::Disk))
    }

    pub(in crate::decide) fn new_template(&self, from: CloneSource) -> Option<Scope> {
        self.scope_with_objects(self.explicit_project()?, source_of(self.state, from))
    }

    pub(in crate::decide) fn floating_ip(&self, to: Option<&NicSelector>) -> Option<Scope> {
        self.scope_with_objects(self.explicit_project()?, to.map(|to| OwnedObject::Vm(to.vm)))
    }

    /// Drills are for site admins, because their guests are outside the quota.
    pub(in crate::decide) fn backup_schedule(&self, schedule: &BackupSchedule) -> Option<Scope> {
        let vms = schedule.vms.union(&schedule.excluded).map(|vm| OwnedObject::Vm(*vm));
        self.scope_with_objects(self.explicit_project().filter(|_| schedule.drill.is_none())?, vms)
    }

    /// The request's project is that of the first VM, and has to own the others too.
    pub(in crate::decide) fn backup_group(&self, vms: &BTreeSet<VmId>) -> Option<Scope> {
        self.owner().filter(|_| vms.iter().all(|vm| self.state.recorded_owner(&OwnedObject::Vm(*vm)) == self.project))
    }

    /// The VMs of any project may refer to the ID of a lost disk without a recorded owner.
    pub(in crate::decide) fn restored_object(&self, params: &ObjectRestoreParams) -> Option<Scope> {
        let keeps_id = params.name.is_none() && matches!(params.saved, SavedObject::Disk { .. });
        self.explicit_project().filter(|_| !keeps_id || params.existing_object(self.state).is_some())
    }

    /// `scope`, if the user also administers the owners of the objects.
    fn scope_with_objects(&self, scope: Scope, objects: impl IntoIterator<Item = OwnedObject>) -> Option<Scope> {
        let mut owners = objects.into_iter().map(|object| self.state.owner_scope(&object));
        owners.find(|owner| !self.is_admin(*owner)).or(Some(scope))
    }

    fn is_admin(&self, scope: Scope) -> bool {
        self.roles.role_on(self.state, scope) == Some(UserRole::Admin)
    }

    pub(in crate::decide) fn pool(&self, name: &str) -> Option<Scope> {
        Some(Scope::Pool(PoolKey::from_name(name)))
    }

    /// The admin of a VM may change what affects only its guest.
    pub(in crate::decide) fn edit(&self, vm: VmId, change: &VmChange) -> Option<Scope> {
        if change.affects_only_guest() { self.persistent_change(vm) } else { self.change(vm, &change.spec) }
    }

    /// Run once needs the same role as setting its values in the definition.
    pub(in crate::decide) fn run_once(&self, vm: VmId, settings: &RunOnce) -> Option<Scope> {
        if settings.cdroms.is_none() {
            return self.persistent_change(vm);
        }
        let (owner, vm) = (self.project_of(vm)?, self.state.vms.get(&vm)?);
        self.scope_for_attached_disks(owner, &vm.spec, &settings.applied_to(&vm.spec))
    }

    /// The user needs the role on both clusters, unless a created project owns the VM.
    pub(in crate::decide) fn move_vm(&self, vm: VmId, target: ClusterId) -> Option<Scope> {
        match self.project_of(vm)? {
            source @ Scope::Cluster(_) if self.is_admin(source) => Some(Scope::Cluster(target)),
            owner => Some(owner),
        }
    }

    pub(in crate::decide) fn job(&self, job: JobId) -> Option<Scope> {
        match self.state.jobs.get(&job).map(|job| (job.kind, job.product))? {
            (JobKind::Create, Some(JobProduct::Disk(disk))) => self.disk(disk),
            // The leader's own merges and cleanups, and the moves that empty a domain, are not for members to cancel.
            (JobKind::Merge | JobKind::CheckpointMerge | JobKind::Cleanup | JobKind::Move, _)
                if !self.state.job_owners.contains(&job) =>
            {
                None
            }
            _ => Some(self.state.owner_scope(&OwnedObject::Job(job))),
        }
    }

    /// The reset of a stateless pool VM keeps its definition and its snapshots. A change of those would reach the next
    /// user, so a role on that VM is not enough.
    pub(in crate::decide) fn persistent_change(&self, vm: VmId) -> Option<Scope> {
        match self.state.is_stateless(vm) {
            true => self.project_of(vm),
            false => Some(Scope::Vm(vm)),
        }
    }

    pub(in crate::decide) fn define(&self, cluster: Option<ClusterId>, spec: &VmSpec) -> Option<Scope> {
        self.scope_for_attached_disks(self.new_object(cluster)?, &VmSpec::default(), spec)
    }

    pub(in crate::decide) fn change(&self, vm: VmId, change: &VmSpecChange) -> Option<Scope> {
        let (owner, vm) = (self.project_of(vm)?, self.state.vms.get(&vm)?);
        self.scope_for_attached_disks(owner, &vm.spec, &change.applied_to(&vm.spec))
    }

    /// A restore replaces the whole definition, including what a cluster admin has changed since the snapshot.
    pub(in crate::decide) fn restore(&self, id: VmId, snapshot: SnapshotId) -> Option<Scope> {
        let (Some(vm), Some(snapshot)) = (self.state.vms.get(&id), self.state.snapshots.get(&(id, snapshot))) else {
            return Some(Scope::Vm(id));
        };
        let restricted = |spec: &VmSpec| restricted_fields(self.state, vm.cluster, spec);
        match restricted(&snapshot.restored_spec(&vm.spec)) == restricted(&vm.spec) {
            true => self.persistent_change(id),
            false => self.scope_for_attached_disks(self.project_of(id)?, &vm.spec, &snapshot.spec),
        }
    }

    /// The `isolation` column checks the role on a template.
    pub(in crate::decide) fn clone_vm(
        &self,
        target: Option<ClusterId>,
        from: CloneSource,
        change: &VmSpecChange,
    ) -> Option<Scope> {
        let (vm, snapshot) = match from {
            CloneSource::Vm(vm) => (vm, None),
            CloneSource::Snapshot(vm, snapshot) => (vm, Some(self.state.snapshots.get(&(vm, snapshot))?)),
            CloneSource::Template(template) => {
                let spec = &self.state.templates.get(&template)?.spec;
                return self.scope_for_attached_disks(self.new_object(target)?, spec, &change.applied_to(spec));
            }
        };
        let source = self.state.vms.get(&vm)?;
        if !self.is_admin(self.project_of(vm)?) {
            return self.project_of(vm);
        }
        let original = snapshot.map_or(&source.spec, |snapshot| &snapshot.spec);
        self.scope_for_attached_disks(
            self.new_object(target.or(Some(source.cluster)))?,
            &source.spec,
            &change.applied_to(original),
        )
    }

    /// `owner`, unless `after` adds a stored disk that the user does not manage. The site's ISO images are for all.
    fn scope_for_attached_disks(&self, owner: Scope, before: &VmSpec, after: &VmSpec) -> Option<Scope> {
        let state = self.state;
        let added_disks: Vec<DiskId> = after
            .volumes()
            .filter(|new| before.volumes().all(|old| old != *new))
            .filter_map(|new| state.find_disk(new.path.strip_prefix(DISK_PREFIX)?))
            .filter(|id| {
                self.roles.is_foreign(state, &OwnedObject::Disk(*id))
                    || state.disks.get(id).is_some_and(|disk| disk.content != DiskContent::Iso)
            })
            .collect();
        (!self.is_admin(owner) || self.roles.manages_disks(state, &added_disks)).then_some(owner)
    }

    pub(in crate::decide) fn disk(&self, disk: DiskId) -> Option<Scope> {
        let owner_scope = self.state.recorded_owner(&OwnedObject::Disk(disk)).map(|it| self.state.project_scope(it));
        // A member who is no admin is denied either way, and the denial should name the least role that suffices.
        if owner_scope.is_some_and(|owner| self.roles.role_on(self.state, owner).is_some() && !self.is_admin(owner)) {
            return owner_scope;
        }
        owner_scope.or_else(|| self.new_object(None)).filter(|_| self.roles.manages_disks(self.state, &[disk]))
    }

    pub(in crate::decide) fn disk_settings(&self, disk: DiskId, settings: &[DiskSetting]) -> Option<Scope> {
        if are_manager_editable(self.state, settings) { self.disk(disk) } else { self.owner() }
    }

    /// The project of a new VM or disk.
    pub(in crate::decide) fn new_object(&self, cluster: Option<ClusterId>) -> Option<Scope> {
        self.owner().or_else(|| cluster.or_else(|| self.default_cluster()).map(Scope::Cluster))
    }

    /// As in [`Context::cluster_or_default`].
    fn default_cluster(&self) -> Option<ClusterId> {
        self.roles.first_admin_cluster(self.state).or(self.state.default_cluster())
    }
}

/// `spec` without the fields that the admin of a VM may change (see `VmChange::affects_only_guest`). Fields that are
/// added later stay in, and so are restricted.
fn restricted_fields(state: &State, cluster: ClusterId, spec: &VmSpec) -> VmSpec {
    let defaults = VmSpec::default();
    let mut restricted = VmSpec {
        vcpus: defaults.vcpus,
        memory_mib: defaults.memory_mib,
        max_vcpus: defaults.max_vcpus,
        max_memory_mib: defaults.max_memory_mib,
        hotplugged: defaults.hotplugged,
        cmdline: defaults.cmdline,
        first_boot: defaults.first_boot,
        names_cards: defaults.names_cards,
        on_watchdog: defaults.on_watchdog,
        on_panic: defaults.on_panic,
        boot_order: defaults.boot_order,
        unattend: defaults.unattend,
        dns_search: defaults.dns_search,
        sysprep: defaults.sysprep,
        password: defaults.password,
        product_key: defaults.product_key,
        domain_password: defaults.domain_password,
        clipboard: defaults.clipboard,
        ..spec.clone()
    };
    if spec.machine.is_version_3() {
        restricted.fit_sockets_to_vcpus();
    }
    // A snapshot with memory stores the CPU model that the definition resolved to.
    restricted.cpu.model = state.resolved_cpu_model(cluster, spec.cpu.model);
    restricted
}
