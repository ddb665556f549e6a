//! The scope on which a user needs a role for a command. It follows from the command's effect: restoring or cloning a
//! definition needs the same role as setting it directly.

use crate::command::{CloneSource, VmChange, VmSpecChange};
use crate::decide::Context;
use crate::ids::{ClusterId, DiskId, SnapshotId, VmId};
use crate::state::{PoolKey, Roles, RunOnce, Scope, State, VmSpec};
use crate::storage::{DISK_PREFIX, DiskContent, JobId, JobKind, JobProduct};

/// The site is the scope of every command without a narrower one, and of commands whose object does not exist.
pub(super) fn required(context: &Context<'_>, roles: &Roles) -> Scope {
    let rules = ScopeRules { state: context.state, roles };
    context.request.command.scope(&rules).unwrap_or(Scope::Site)
}

/// The methods of the `scope` column of the command tables. `None` means the site.
pub(in crate::decide) struct ScopeRules<'a> {
    state: &'a State,
    roles: &'a Roles,
}

impl ScopeRules<'_> {
    pub(in crate::decide) fn vm(&self, vm: VmId) -> Option<Scope> {
        Some(Scope::Vm(vm))
    }

    pub(in crate::decide) fn cluster_of(&self, vm: VmId) -> Option<Scope> {
        Some(Scope::Cluster(self.state.vms.get(&vm)?.cluster))
    }

    pub(in crate::decide) fn pool(&self, name: &str) -> Option<Scope> {
        Some(Scope::Pool(PoolKey::of(name)))
    }

    /// The admin of a VM may change what affects only its guest.
    pub(in crate::decide) fn edit(&self, vm: VmId, change: &VmChange) -> Option<Scope> {
        if change.is_of_the_guest_alone() { self.lasting_change(vm) } else { self.change(vm, &change.spec) }
    }

    /// Run once needs the same role as setting its values in the definition.
    pub(in crate::decide) fn run_once(&self, vm: VmId, settings: &RunOnce) -> Option<Scope> {
        if settings.cdroms.is_none() {
            return self.lasting_change(vm);
        }
        let vm = self.state.vms.get(&vm)?;
        self.attach(vm.cluster, &vm.spec, &settings.over(&vm.spec))
    }

    /// The user needs the role on both clusters.
    pub(in crate::decide) fn move_vm(&self, vm: VmId, target: ClusterId) -> Option<Scope> {
        let source = self.state.vms.get(&vm)?.cluster;
        Some(Scope::Cluster(if self.roles.is_cluster_admin(self.state, source) { target } else { source }))
    }

    pub(in crate::decide) fn created_disk(&self, job: JobId) -> Option<Scope> {
        match self.state.jobs.get(&job).map(|job| (job.kind, job.product))? {
            (JobKind::Create, Some(JobProduct::Disk(disk))) => self.disk(disk),
            _ => None,
        }
    }

    /// The reset of a stateless pool VM keeps its definition and its snapshots. A change of those would reach the next
    /// user, so a role on that VM is not enough.
    pub(in crate::decide) fn lasting_change(&self, vm: VmId) -> Option<Scope> {
        match self.state.is_stateless(vm) {
            true => self.cluster_of(vm),
            false => Some(Scope::Vm(vm)),
        }
    }

    pub(in crate::decide) fn define(&self, cluster: Option<ClusterId>, spec: &VmSpec) -> Option<Scope> {
        self.attach(cluster.or(self.default_cluster())?, &VmSpec::default(), spec)
    }

    pub(in crate::decide) fn change(&self, vm: VmId, change: &VmSpecChange) -> Option<Scope> {
        let vm = self.state.vms.get(&vm)?;
        self.attach(vm.cluster, &vm.spec, &change.over(&vm.spec))
    }

    /// A restore replaces the whole definition, including what a cluster admin has changed since the snapshot.
    pub(in crate::decide) fn restore(&self, id: VmId, snapshot: SnapshotId) -> Option<Scope> {
        let (Some(vm), Some(snapshot)) = (self.state.vms.get(&id), self.state.snapshots.get(&(id, snapshot))) else {
            return Some(Scope::Vm(id));
        };
        let restricted = |spec: &VmSpec| restricted_fields(self.state, vm.cluster, spec);
        match restricted(&snapshot.spec) == restricted(&vm.spec) {
            true => self.lasting_change(id),
            false => self.attach(vm.cluster, &vm.spec, &snapshot.spec),
        }
    }

    /// Only site admins create templates, which publishes them to every cluster.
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
                return self.attach(target.or(self.default_cluster())?, spec, &change.over(spec));
            }
        };
        let source = self.state.vms.get(&vm)?;
        if !self.roles.is_cluster_admin(self.state, source.cluster) {
            return Some(Scope::Cluster(source.cluster));
        }
        let original = snapshot.map_or(&source.spec, |snapshot| &snapshot.spec);
        self.attach(target.unwrap_or(source.cluster), &source.spec, &change.over(original))
    }

    /// The cluster, unless `after` adds a stored disk that the user does not manage. ISO images are for all clusters.
    fn attach(&self, cluster: ClusterId, before: &VmSpec, after: &VmSpec) -> Option<Scope> {
        let state = self.state;
        let added: Vec<DiskId> = after
            .volumes()
            .filter(|new| before.volumes().all(|old| old != *new))
            .filter_map(|new| state.find_disk(new.path.strip_prefix(DISK_PREFIX)?))
            .filter(|id| state.disks.get(id).is_some_and(|disk| disk.content != DiskContent::Iso))
            .collect();
        if added.is_empty() || !self.roles.is_cluster_admin(state, cluster) {
            return Some(Scope::Cluster(cluster));
        }
        let managed = self.roles.managed_disks(state);
        added.iter().all(|disk| managed.contains(disk)).then_some(Scope::Cluster(cluster))
    }

    pub(in crate::decide) fn disk(&self, disk: DiskId) -> Option<Scope> {
        self.any_cluster().filter(|_| self.roles.managed_disks(self.state).contains(&disk))
    }

    /// For a command that the admin of any cluster may send.
    pub(in crate::decide) fn any_cluster(&self) -> Option<Scope> {
        self.default_cluster().map(Scope::Cluster)
    }

    /// As in [`Context::cluster_or_default`].
    fn default_cluster(&self) -> Option<ClusterId> {
        self.roles.first_admin_cluster(self.state).or(self.state.default_cluster())
    }
}

/// `spec` without the fields that the admin of a VM may change (see `VmChange::is_of_the_guest_alone`). Fields that are
/// added later stay in, and so are restricted.
fn restricted_fields(state: &State, cluster: ClusterId, spec: &VmSpec) -> VmSpec {
    let unset = VmSpec::default();
    let mut restricted = VmSpec {
        vcpus: unset.vcpus,
        memory_mib: unset.memory_mib,
        cmdline: unset.cmdline,
        first_boot: unset.first_boot,
        names_cards: unset.names_cards,
        on_watchdog: unset.on_watchdog,
        on_panic: unset.on_panic,
        boot_order: unset.boot_order,
        unattend: unset.unattend,
        ..spec.clone()
    };
    // A snapshot with memory stores the CPU model that the definition resolved to.
    restricted.cpu.model = state.settled_model(cluster, spec.cpu.model);
    restricted
}
