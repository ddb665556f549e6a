//! `/v1/vms`: requests to create, change, start and stop VMs, their views, and placement explanations.

use std::collections::BTreeSet;
use std::fmt;
use std::num::NonZeroU32;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::command::{VmChange, VmSchedulingChange, VmSpecChange};
use statemachine::ids::{JobId, MigrationId};
use statemachine::network::NicAddress;
use statemachine::redact::Redact;
use statemachine::scheduler::Explanation;
use statemachine::state::{
    Desired, DeviceReport, Devices, Disk, DiskFault, Eviction, ExitReason, FirstBoot, GuestFacts, GuestStatus,
    Migration, MigrationProgress, Nic, PendingHotplugs, Pinning, Probe, ReleaseClass, RunOnce, RunStrategy, StopMode,
    Suspension, SuspensionPhase, Vm, VmMetadata, VmScheduling, VmSpec,
};
use statemachine::view::{VmStatus, vm_status};
use statemachine::{ClusterId, Epoch, HostId, Seq, State, VmId};
use utoipa::ToSchema;

use crate::inventory::ChosenId;
use crate::secret::SecretText;
use crate::spec::{DiskBody, VmSpecBody, normalize_path};
use crate::time;

/// `POST /v1/vms`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmCreate {
    pub name: String,
    /// Default: the first cluster that the caller administers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub cluster: Option<ClusterId>,
    /// `Always`, `Manual` (default) or `Halted`.
    #[serde(default = "default_run_strategy")]
    #[schema(value_type = String, example = "Manual")]
    pub run_strategy: RunStrategy,
    pub spec: VmSpecBody,
    /// Scheduling settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<VmSchedulingBody>,
    /// The id of the new object, which only a site admin may choose. Default: a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<uuid::Uuid>)]
    pub id: Option<ChosenId>,
}

/// The stored hash of a request with a password covers this output, followed by `id`. A host of 0.4 must compute the
/// same hash for a retry.
impl fmt::Debug for VmCreate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let VmCreate { name, cluster, run_strategy, spec, scheduling, id: _ } = self;
        formatter
            .debug_struct("VmCreate")
            .field("name", name)
            .field("cluster", cluster)
            .field("run_strategy", run_strategy)
            .field("spec", spec)
            .field("scheduling", scheduling)
            .finish()
    }
}

/// Omitted fields are unchanged, or get their defaults in a new VM.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmSchedulingBody {
    /// 1 to 100, default 50. When capacity is short, VMs with higher priority start first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Replaces all required labels. The VM runs only on hosts that have every label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeSet<String>>,
    /// How the VM leaves a host that enters maintenance. Default: `migrate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction: Option<Eviction>,
    /// Replaces all liveness probes, which run every ten seconds. A guest that has responded before and then fails
    /// three times is reset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<Vec<Probe>>,
}

impl From<VmSchedulingBody> for VmSchedulingChange {
    fn from(body: VmSchedulingBody) -> VmSchedulingChange {
        let VmSchedulingBody { priority, labels, eviction, probes } = body;
        VmSchedulingChange { priority, labels, eviction, probes }
    }
}

fn default_run_strategy() -> RunStrategy {
    RunStrategy::Manual
}

/// `PATCH /v1/vms/{id}`. Omitted fields are unchanged. A changed spec takes effect at the next start, but disks and
/// NICs of a running guest are hot-plugged and unplugged immediately.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmPatch {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub run_strategy: Option<RunStrategy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<VmSpecBody>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<VmSchedulingBody>,
    /// Disks and NICs to add.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plug: Option<PlugBody>,
    /// Ids of disks and NICs to remove. The guest is requested to release them first. Disk contents are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unplug: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PlugBody {
    pub disks: Vec<DiskBody>,
    pub nics: Vec<Nic>,
}

impl VmPatch {
    pub fn into_change(self) -> VmChange {
        let plug = self.plug.unwrap_or_default();
        let spec = VmSpecChange {
            plug: Devices { disks: plug.disks.into_iter().map(Disk::from).collect(), nics: plug.nics },
            unplug: self.unplug,
            ..self.spec.unwrap_or_default().into()
        };
        VmChange { name: self.name, run_strategy: self.run_strategy, spec }
    }
}

/// `POST /v1/vms/{id}/start`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmStart {
    /// Name or id of the host to run on. By default, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// `POST /v1/vms/{id}/run-once`. At least one field besides `host` is required.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
// The stored request hash includes the name of this type, so another name would break retries between versions.
#[schema(as = VmRunOnce)]
pub struct VmRunOnceBody {
    /// Name or id of the host to run on. By default, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The only devices that the firmware boots, in order: IDs of disks and NICs, and `CD1` to `CD4`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub boot_order: Option<Vec<String>>,
    /// The ISO images for the drives from `CD1` on, each a path on the hosts, `disk:NAME`, or an empty string for no
    /// medium. Missing drives are added, and further drives keep their media.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cdroms: Option<Vec<String>>,
    /// Replaces all cloud-init settings; `{}` for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_boot: Option<FirstBoot>,
    /// Replaces the Windows unattend file; an empty string for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unattend: Option<String>,
    /// Replaces the DNS search domains.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dns_search: Option<Vec<String>>,
    /// Replaces the sysprep settings; `{}` for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sysprep: Option<statemachine::state::Sysprep>,
    /// Replaces the guest's password; an empty string for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub password: Option<SecretText>,
    /// Replaces the Windows product key; an empty string for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub product_key: Option<SecretText>,
    /// Replaces the password for the domain join; an empty string for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub domain_password: Option<SecretText>,
}

impl VmRunOnceBody {
    pub fn settings(&self) -> RunOnce {
        let cdroms = self.cdroms.as_ref().map(|images| images.iter().map(|path| normalize_path(path)).collect());
        RunOnce { boot_order: self.boot_order.clone(), cdroms }
    }
}

/// `POST /v1/vms/{id}/stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmStop {
    /// `shutdown` (default): ACPI power button. `power_off`: power off immediately.
    #[serde(default = "default_stop_mode")]
    #[schema(value_type = String, example = "shutdown")]
    pub mode: StopMode,
}

/// The query of `POST /v1/vms/{id}/stop` and `reboot`. A host of release 0.4 ignores it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ShutdownQuery {
    /// The seconds after which the shutdown fails and the guest keeps running. Default: `shutdown_ms` of its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(value_type = Option<u32>, minimum = 1)]
    pub timeout_s: Option<NonZeroU32>,
}

fn default_stop_mode() -> StopMode {
    StopMode::Shutdown
}

/// `POST /v1/vms/{id}/migrate`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmMigrate {
    /// Name or id of the target host. By default, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// `POST /v1/vms/{id}/rebind`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmRebind {
    /// Name or id of the host whose files have the VM's data.
    pub host: String,
}

/// A migration in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationView {
    /// The seq at which the migration started.
    #[schema(value_type = u64)]
    pub id: MigrationId,
    pub from: String,
    pub to: String,
    /// The permit has already passed to the target.
    pub committed: bool,
    /// The last report. Round 0 is the copy of local disks, or the memory of a paused guest.
    #[schema(inline, required = true)]
    pub progress: Option<MigrationProgress>,
}

/// The ID stands in for a host that was removed.
fn host_name(state: &State, id: HostId) -> String {
    state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone())
}

impl MigrationView {
    fn of(state: &State, migration: &Migration) -> MigrationView {
        let disk_progress =
            state.jobs.get(&JobId(migration.id.0)).map(|job| job.progress).filter(|it| it.total_bytes > 0);
        let disk_progress = disk_progress.map(|it| MigrationProgress {
            sent_bytes: it.done_bytes,
            remaining_bytes: it.total_bytes.saturating_sub(it.done_bytes),
            ..MigrationProgress::default()
        });
        MigrationView {
            id: migration.id,
            from: host_name(state, migration.from),
            to: host_name(state, migration.to),
            committed: !migration.is_in_progress(),
            progress: migration.progress.or(disk_progress),
        }
    }
}

/// The empty body of `POST /v1/vms/{id}/reset` and similar requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NoBody)]
pub struct EmptyBody {}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VmView {
    #[schema(value_type = String, format = Uuid)]
    pub id: VmId,
    pub name: String,
    /// oVirt's `VMStatus`: `Down`, `WaitForLaunch`, `PoweringUp`, `Up`, `Paused`, `PoweringDown`, `SavingState`, `Suspended`,
    /// `RestoringState`, `MigratingFrom`, `MigratingTo`, `Unknown`.
    #[schema(inline)]
    pub status: VmStatus,
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub cluster_name: String,
    #[schema(value_type = String)]
    pub run_strategy: RunStrategy,
    pub desired: DesiredView,
    /// The host that holds the VM's permit.
    #[schema(value_type = Option<u64>, required = true)]
    pub host: Option<HostId>,
    #[schema(required = true)]
    pub host_name: Option<String>,
    /// The fencing token of the permit.
    #[schema(value_type = Option<u64>, required = true)]
    pub epoch: Option<Epoch>,
    /// The evidence needed to end the permit without the host's confirmation.
    #[schema(value_type = String)]
    pub release: ReleaseClass,
    /// The guest status that the host last reported.
    #[schema(value_type = Option<String>, required = true)]
    pub observed: Option<GuestStatus>,
    #[schema(required = true)]
    pub last_exit: Option<ExitView>,
    /// The restart backoff. Present while the VM should run but has exited repeatedly.
    #[schema(required = true)]
    pub setback: Option<RestartBackoffView>,
    /// Present during a migration.
    #[schema(required = true)]
    pub migration: Option<MigrationView>,
    /// Present while the VM is being suspended, is suspended, or is resuming.
    #[schema(required = true)]
    pub suspension: Option<SuspensionView>,
    /// The disk error that paused the guest. The guest resumes when the error clears, or immediately with `resume`.
    #[schema(inline, required = true)]
    pub disk_fault: Option<DiskFault>,
    /// Host name, operating system, addresses and file systems, as reported by the guest agent. This data is untrusted.
    #[schema(inline, required = true)]
    pub guest: Option<Arc<GuestFacts>>,
    #[schema(inline)]
    pub spec: Arc<VmSpec>,
    /// The guest runs with an older spec until its next start.
    pub spec_pending: bool,
    /// The settings that replace those of `spec` until the guest stops. Present after a run-once start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub run_once: Option<RunOnce>,
    /// Disks and NICs that were hot-plugged, or are being plugged or unplugged.
    pub devices: Vec<DeviceView>,
    /// The addresses of the NICs on networks: those of the running or suspended guest, or else those for the next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<NicAddress>,
    /// The balloon target for guest memory.
    #[schema(required = true)]
    pub memory_target_mib: Option<u64>,
    /// Scheduling settings.
    #[schema(inline, required = true)]
    #[serde(default)]
    pub scheduling: VmScheduling,
    /// Absent if the VM has no description, comment, tags or delete protection.
    #[serde(default, skip_serializing_if = "VmMetadata::is_empty")]
    pub metadata: VmMetadata,
    /// Absent for a VM that was created below feature level 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime, nullable = false)]
    pub created: Option<Timestamp>,
    /// The last start. A migration or a resume is not a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime, nullable = false)]
    pub started: Option<Timestamp>,
    /// The guest is shutting down, and starts again afterwards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebooting: bool,
    /// The time after which the shutdown in progress fails, if a request has set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub shutdown_timeout_s: Option<u32>,
    /// Present if the last shutdown of the running guest has timed out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub failed_shutdown: Option<FailedShutdownView>,
    /// The hosts that wrote the disks that are specified by path. The VM runs only on hosts that reach their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bound_hosts: Vec<String>,
    /// The dedicated CPUs and the NUMA nodes of the guest on its host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub pinning: Option<Pinning>,
}

/// A shutdown that has timed out. It still takes effect if the guest powers itself off within an hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedShutdownView {
    pub timeout_ms: u64,
    #[schema(value_type = u64)]
    pub at: Seq,
    #[schema(value_type = String, format = DateTime)]
    pub time: Timestamp,
}

/// Restart backoff after unexpected exits in quick succession.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SetbackView)]
pub struct RestartBackoffView {
    pub count: u32,
    /// Earliest time of the next start, Unix time in ms. The delay grows with each exit.
    pub next_start_ms: u64,
}

/// A guest that is suspended, or being suspended, to a file on its host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SuspensionView {
    #[schema(value_type = u64)]
    pub id: MigrationId,
    /// The host that has the file. The guest can resume only there.
    pub host_name: String,
    /// Size of the file, once it is complete.
    #[schema(required = true)]
    pub bytes: Option<u64>,
}

impl SuspensionView {
    fn of(state: &State, suspension: &Suspension) -> SuspensionView {
        let bytes = match &suspension.phase {
            SuspensionPhase::Saving { .. } => None,
            SuspensionPhase::Suspended(saved) | SuspensionPhase::Resuming { saved, .. } => Some(saved.bytes),
        };
        let host = state.hosts.get(&suspension.host);
        let host_name = host.map_or_else(|| suspension.host.to_string(), |host| host.name.clone());
        SuspensionView { id: suspension.id, host_name, bytes }
    }
}

/// The hot-plug state of a device that has changed since the guest started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceView {
    pub id: String,
    /// `plugged`, `plugging`, `not_plugged`, `leaving`, `kept`.
    #[schema(example = "plugged")]
    pub state: String,
    /// Why the operation failed. It is retried.
    #[schema(required = true)]
    pub why: Option<String>,
}

impl DeviceView {
    fn of_all(plugs: &PendingHotplugs) -> Vec<DeviceView> {
        let ids = plugs.reported.keys().chain(&plugs.plugging).chain(&plugs.unplugging).collect::<BTreeSet<_>>();
        ids.into_iter().map(|id| DeviceView::of(plugs, id)).collect()
    }

    fn of(plugs: &PendingHotplugs, id: &str) -> DeviceView {
        let (state, why) = match plugs.reported.get(id) {
            Some(DeviceReport::NotUnplugged(why)) => ("kept", Some(why.clone())),
            _ if plugs.unplugging.contains(id) => ("leaving", None),
            Some(DeviceReport::NotPlugged(why)) => ("not_plugged", Some(why.clone())),
            Some(DeviceReport::Plugged) => ("plugged", None),
            Some(DeviceReport::Unplugged) | None => ("plugging", None),
        };
        DeviceView { id: id.to_owned(), state: state.to_owned(), why }
    }
}

/// `POST /v1/vms/{id}/memory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmMemory {
    /// The balloon target of the running guest, at most the memory that it was started with.
    pub mib: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DesiredView {
    Running,
    Shutdown,
    PowerOff,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExitView {
    #[schema(inline)]
    pub reason: ExitReason,
    pub detail: String,
    #[schema(value_type = u64)]
    pub host: HostId,
    #[schema(value_type = u64)]
    pub epoch: Epoch,
    #[schema(value_type = u64)]
    pub at: Seq,
}

impl VmView {
    pub fn of(state: &State, id: VmId, vm: &Vm) -> VmView {
        let host = vm.permit.map(|permit| permit.host);
        let times = state.vm_times.get(&id).copied().unwrap_or_default();
        let mut spec = vm.spec.clone();
        spec.redact();
        VmView {
            id,
            name: vm.name.clone(),
            status: vm_status(state, id, vm),
            cluster: vm.cluster,
            cluster_name: state.clusters.get(&vm.cluster).map(|cluster| cluster.name.clone()).unwrap_or_default(),
            run_strategy: vm.run_strategy,
            desired: match vm.desired {
                Desired::Running => DesiredView::Running,
                Desired::Stopped(StopMode::Shutdown) => DesiredView::Shutdown,
                Desired::Stopped(StopMode::PowerOff) => DesiredView::PowerOff,
            },
            host,
            host_name: host.and_then(|host| state.hosts.get(&host)).map(|host| host.name.clone()),
            epoch: vm.permit.map(|permit| permit.epoch),
            release: vm.permit.map_or_else(|| vm.spec.release_class(), |permit| permit.release),
            observed: vm.observed.map(|observed| observed.status),
            last_exit: vm.last_exit.as_ref().map(|exit| ExitView {
                reason: exit.reason,
                detail: exit.detail.clone(),
                host: exit.host,
                epoch: exit.epoch,
                at: exit.at,
            }),
            setback: vm.awaits_placement().then(|| state.restart_backoffs.get(&id)).flatten().map(|backoff| {
                RestartBackoffView {
                    count: backoff.count,
                    next_start_ms: backoff.last_ms.saturating_add(backoff.delay_ms()),
                }
            }),
            migration: state.migrations.get(&id).map(|migration| MigrationView::of(state, migration)),
            suspension: state.suspensions.get(&id).map(|suspension| SuspensionView::of(state, suspension)),
            disk_fault: state.disk_faults.get(&id).cloned(),
            guest: state.guests.get(&id).cloned(),
            spec,
            spec_pending: state.has_pending_changes(id, vm),
            run_once: state.run_once.get(&id).cloned(),
            devices: state.hotplugs.get(&id).map(DeviceView::of_all).unwrap_or_default(),
            addresses: state.current_addresses(id).map(|(_, address)| address.clone()).collect(),
            memory_target_mib: state.memory_targets.get(&id).copied(),
            scheduling: state.vm_scheduling.get(&id).cloned().unwrap_or_default(),
            metadata: state.vm_metadata.get(&id).cloned().unwrap_or_default(),
            created: times.created_ms.map(time::of_ms),
            started: times.started_ms.map(time::of_ms),
            rebooting: state.reboots.contains(&id),
            shutdown_timeout_s: state.shutdown_options.get(&id).and_then(|options| options.timeout_s),
            failed_shutdown: state.failed_shutdowns.get(&id).map(|failed| FailedShutdownView {
                timeout_ms: failed.timeout_ms,
                at: failed.at,
                time: time::of_ms(failed.at_ms),
            }),
            bound_hosts: state.bound_hosts(id, vm).into_iter().map(|host| host_name(state, host)).collect(),
            pinning: host.and_then(|host| state.pinnings.get(&(host, id))).cloned(),
        }
    }
}

/// `GET /v1/vms/{id}/why`: the scheduler's reasons at the last placement, as they were stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = WhyView)]
pub struct PlacementExplanationView {
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub name: String,
    #[schema(inline)]
    pub status: VmStatus,
    #[schema(required = true)]
    pub host_name: Option<String>,
    /// `None` if the VM was never placed or no host fits now; `waiting` distinguishes the two.
    #[schema(inline, required = true)]
    pub placement: Option<Arc<Explanation>>,
    /// For a VM that waits for a host: the scheduler's current explanation.
    #[schema(inline, required = true)]
    pub waiting: Option<Explanation>,
}

impl PlacementExplanationView {
    /// `waiting`: why no host can run it now.
    pub fn of(state: &State, id: VmId, vm: &Vm, waiting: Option<Explanation>) -> PlacementExplanationView {
        // After an aborted migration, the stored placement describes the target rather than the current host.
        let is_current_placement = |placement: &Arc<Explanation>| {
            state.migrations.contains(&id) || vm.permit.is_none_or(|permit| placement.chosen == Some(permit.host))
        };
        let placement = vm.placement.clone().filter(is_current_placement);
        PlacementExplanationView {
            vm: id,
            name: vm.name.clone(),
            status: vm_status(state, id, vm),
            host_name: vm.permit.and_then(|permit| state.hosts.get(&permit.host)).map(|host| host.name.clone()),
            placement,
            waiting,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_changes_what_it_names_and_keeps_the_rest() {
        let create: VmCreate = serde_json::from_str(
            r#"{"name":"web1","spec":{"kernel":"/vm/vmlinuz","initrd":"/vm/initrd","disks":[{"id":"root","path":"/vm/web1.raw"}]}}"#,
        )
        .unwrap();
        assert_eq!(create.run_strategy, RunStrategy::Manual);
        let spec = create.spec.into_spec();
        assert_eq!((spec.vcpus, spec.memory_mib, spec.disks.len()), (1, 512, 1));

        let patch: VmPatch = serde_json::from_str(r#"{"spec":{"vcpus":2,"initrd":""}}"#).unwrap();
        let changed = patch.into_change().spec.applied_to(&spec);
        assert_eq!((changed.vcpus, changed.initrd.as_deref()), (2, None));
        assert_eq!((&changed.kernel, &changed.disks), (&spec.kernel, &spec.disks));

        let swap = r#"{"plug":{"disks":[{"id":"data","path":"/vm/data.raw"}]},"unplug":["root"]}"#;
        let swapped = serde_json::from_str::<VmPatch>(swap).unwrap().into_change().spec.applied_to(&spec);
        assert_eq!(swapped.device_ids().collect::<Vec<_>>(), ["data"]);
    }

    #[test]
    fn a_misspelled_field_is_rejected() {
        assert!(serde_json::from_str::<VmCreate>(r#"{"name":"a","spec":{"kernel":"/k","memory":5}}"#).is_err());
        assert!(serde_json::from_str::<VmPatch>(r#"{"run_strategie":"Always"}"#).is_err());
        assert!(serde_json::from_str::<VmStop>(r#"{"mode":"kill"}"#).is_err());
        assert_eq!(serde_json::from_str::<VmStop>("{}").unwrap().mode, StopMode::Shutdown);
    }

    #[test]
    fn the_chosen_id_is_a_uuid_and_is_omitted_when_absent() {
        const ID: &str = "0b5f6d0e-55a1-4c4e-9d3a-6f1f2f6b7c01";
        let parse = |id: serde_json::Value| {
            serde_json::from_value::<VmCreate>(serde_json::json!({"name": "a", "spec": {}, "id": id}))
        };
        let sent = |id| serde_json::to_value(parse(id).unwrap()).unwrap();
        assert_eq!(sent(ID.into())["id"], ID);
        assert_eq!(sent(serde_json::Value::Null).get("id"), None);
        assert_eq!(parse("web".into()).unwrap_err().to_string(), "`id` must be a UUID");
    }

    #[test]
    fn the_hashed_debug_output_has_the_fields_of_0_4() {
        let json = r#"{"name": "a", "spec": {}, "id": "0b5f6d0e-55a1-4c4e-9d3a-6f1f2f6b7c01"}"#;
        let create: VmCreate = serde_json::from_str(json).unwrap();
        let spec = &create.spec;
        assert_eq!(
            format!("{create:?}"),
            format!(
                r#"VmCreate {{ name: "a", cluster: None, run_strategy: Manual, spec: {spec:?}, scheduling: None }}"#
            )
        );
        let disk: crate::spec::DiskBody = serde_json::from_str(r#"{"id": "d", "path": "/d"}"#).unwrap();
        assert!(format!("{disk:?}").ends_with("passthrough: false, format_is_said: false }"), "{disk:?}");
    }
}
