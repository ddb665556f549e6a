//! `/v1/vms`: define, change, start, stop, and why a VM is where it is.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use statemachine::command::{VmChange, VmSchedulingChange, VmSpecChange};
use statemachine::ids::{JobId, MigrationId};
use statemachine::scheduler::Explanation;
use statemachine::state::{
    Desired, DeviceReport, Devices, Disk, DiskFault, Eviction, ExitReason, GuestFacts, GuestStatus, Migration,
    MigrationProgress, Nic, Plugs, Probe, ReleaseClass, RunStrategy, StopMode, Suspension, SuspensionPhase, Vm,
    VmScheduling, VmSpec,
};
use statemachine::view::{VmStatus, vm_status};
use statemachine::{ClusterId, Epoch, HostId, Seq, State, VmId};
use utoipa::ToSchema;

use crate::spec::{DiskBody, VmSpecBody};

/// `POST /v1/vms`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmCreate {
    pub name: String,
    /// The `Default` cluster, when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub cluster: Option<ClusterId>,
    /// `Always`, `Manual` (default) or `Halted`.
    #[serde(default = "manual")]
    #[schema(value_type = String, example = "Manual")]
    pub run_strategy: RunStrategy,
    pub spec: VmSpecBody,
    /// What it asks of the scheduler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduling: Option<VmSchedulingBody>,
}

/// What is left out stays, or is as for every VM.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmSchedulingBody {
    /// 1 to 100: where there is no room for all, higher ones start first. 50 when it was never set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// All of them: it runs only on hosts that have each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeSet<String>>,
    /// How it leaves a host that goes into maintenance; `migrate` when it was never set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eviction: Option<Eviction>,
    /// All of them: what its guest has to answer, every ten seconds. One that has answered and does not three times is reset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<Vec<Probe>>,
}

impl From<VmSchedulingBody> for VmSchedulingChange {
    fn from(body: VmSchedulingBody) -> VmSchedulingChange {
        let VmSchedulingBody { priority, labels, eviction, probes } = body;
        VmSchedulingChange { priority, labels, eviction, probes }
    }
}

fn manual() -> RunStrategy {
    RunStrategy::Manual
}

/// `PATCH /v1/vms/{id}`: what is left out stays. A changed spec takes effect at the next start; disks and network
/// cards come to a guest that runs, and leave it, at once.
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
    /// Disks and network cards more, beside those that it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plug: Option<PlugBody>,
    /// Ids of disks and network cards that it is to lose. The guest is asked for them first; its disks are left alone.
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
    /// Name or id of the host that it must run on; without it, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// `POST /v1/vms/{id}/stop`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VmStop {
    /// `shutdown` (default): ACPI power button. `power_off`: as pulling the plug.
    #[serde(default = "shutdown")]
    #[schema(value_type = String, example = "shutdown")]
    pub mode: StopMode,
}

fn shutdown() -> StopMode {
    StopMode::Shutdown
}

/// `POST /v1/vms/{id}/migrate`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct VmMigrate {
    /// Name or id of the host that it is to move to; without it, the scheduler chooses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// A guest on its way to another host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationView {
    /// The seq of its beginning.
    #[schema(value_type = u64)]
    pub id: MigrationId,
    pub from: String,
    pub to: String,
    /// The right to run is the target's already.
    pub committed: bool,
    /// The last report. Round 0 is the copy of local disks, or the memory of a paused guest.
    #[schema(inline)]
    pub progress: Option<MigrationProgress>,
}

impl MigrationView {
    fn of(state: &State, migration: &Migration) -> MigrationView {
        let name = |id| state.hosts.get(&id).map_or_else(|| id.to_string(), |host| host.name.clone());
        let disks = state.jobs.get(&JobId(migration.id.0)).map(|job| job.progress).filter(|it| it.total_bytes > 0);
        let disks = disks.map(|it| MigrationProgress {
            sent_bytes: it.done_bytes,
            remaining_bytes: it.total_bytes.saturating_sub(it.done_bytes),
            ..MigrationProgress::default()
        });
        MigrationView {
            id: migration.id,
            from: name(migration.from),
            to: name(migration.to),
            committed: !migration.is_moving(),
            progress: migration.progress.or(disks),
        }
    }
}

/// `POST /v1/vms/{id}/reset`, and other bodies that say nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NoBody {}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VmView {
    #[schema(value_type = String, format = Uuid)]
    pub id: VmId,
    pub name: String,
    /// oVirt's `VMStatus`: `Down`, `WaitForLaunch`, `PoweringUp`, `Up`, `Paused`, `PoweringDown`, `SavingState`, `Suspended`,
    /// `RestoringState`, `MigratingFrom`, `MigratingTo`, `Unknown`.
    #[schema(value_type = String, example = "Up")]
    pub status: VmStatus,
    #[schema(value_type = u64)]
    pub cluster: ClusterId,
    pub cluster_name: String,
    #[schema(value_type = String)]
    pub run_strategy: RunStrategy,
    pub desired: DesiredView,
    /// The host that has the right to run it.
    #[schema(value_type = Option<u64>)]
    pub host: Option<HostId>,
    pub host_name: Option<String>,
    /// Fencing token of that right.
    #[schema(value_type = Option<u64>)]
    pub epoch: Option<Epoch>,
    /// What may end that right without the host's word.
    #[schema(value_type = String)]
    pub release: ReleaseClass,
    /// What the host saw of the guest last.
    #[schema(value_type = Option<String>)]
    pub observed: Option<GuestStatus>,
    pub last_exit: Option<ExitView>,
    /// Present while it is wanted, but has ended again and again.
    pub setback: Option<SetbackView>,
    /// Present while it moves to another host.
    pub migration: Option<MigrationView>,
    /// Present while it is being suspended, is suspended, or resumes.
    pub suspension: Option<SuspensionView>,
    /// The error of a disk that holds it. It goes on when that is mended, or at once with `resume`.
    #[schema(inline)]
    pub disk_fault: Option<DiskFault>,
    /// What its agent says of it: host name, operating system, addresses, file systems. Nobody vouches for a guest's word.
    #[schema(inline)]
    pub guest: Option<Arc<GuestFacts>>,
    #[schema(inline)]
    pub spec: Arc<VmSpec>,
    /// It runs with an older spec, until its next start.
    pub spec_pending: bool,
    /// Disks and network cards that came while it runs, or are to come, or to leave.
    pub devices: Vec<DeviceView>,
    /// What it is to make do with of its memory.
    pub memory_target_mib: Option<u64>,
    /// What it asks of the scheduler.
    #[schema(inline)]
    #[serde(default)]
    pub scheduling: VmScheduling,
}

/// Ends that nobody wanted, each soon after the one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetbackView {
    pub count: u32,
    /// Not before this moment (Unix time, ms) is it started again; it waits longer each time.
    pub next_start_ms: u64,
}

/// A guest that is a file of its host, or is to be one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SuspensionView {
    #[schema(value_type = u64)]
    pub id: MigrationId,
    /// The host of the file: it resumes there alone.
    pub host_name: String,
    /// Of the file, once there is one.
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

/// A device of a guest that runs, of which something has been said since its start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceView {
    pub id: String,
    /// `plugged`, `plugging`, `not_plugged`, `leaving`, `kept`.
    #[schema(example = "plugged")]
    pub state: String,
    /// Why it is not as it should be; it is tried again.
    pub why: Option<String>,
}

impl DeviceView {
    fn of_all(plugs: &Plugs) -> Vec<DeviceView> {
        let said = plugs.reported.keys().chain(&plugs.coming).chain(&plugs.leaving).collect::<BTreeSet<_>>();
        said.into_iter().map(|id| DeviceView::of(plugs, id)).collect()
    }

    fn of(plugs: &Plugs, id: &str) -> DeviceView {
        let (state, why) = match plugs.reported.get(id) {
            Some(DeviceReport::Kept(why)) => ("kept", Some(why.clone())),
            _ if plugs.leaving.contains(id) => ("leaving", None),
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
    /// What the running guest is to make do with; at most what it was started with.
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
    #[schema(value_type = String, example = "guest_powered_off")]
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
            setback: vm.waits().then(|| state.setbacks.get(&id)).flatten().map(|setback| SetbackView {
                count: setback.count,
                next_start_ms: setback.last_ms.saturating_add(setback.wait_ms()),
            }),
            migration: state.migrations.get(&id).map(|migration| MigrationView::of(state, migration)),
            suspension: state.suspensions.get(&id).map(|suspension| SuspensionView::of(state, suspension)),
            disk_fault: state.disk_faults.get(&id).cloned(),
            guest: state.guests.get(&id).cloned(),
            spec: vm.spec.clone(),
            spec_pending: vm.runs_with_another_spec(),
            devices: state.plugs.get(&id).map(DeviceView::of_all).unwrap_or_default(),
            memory_target_mib: state.memory_targets.get(&id).copied(),
            scheduling: state.vm_scheduling.get(&id).cloned().unwrap_or_default(),
        }
    }
}

/// `GET /v1/vms/{id}/why`: the scheduler's reasons at the last placement, as they were stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WhyView {
    #[schema(value_type = String, format = Uuid)]
    pub vm: VmId,
    pub name: String,
    #[schema(value_type = String)]
    pub status: VmStatus,
    pub host_name: Option<String>,
    /// `None`: it was never placed, or nothing fits now; `waiting` says which.
    #[schema(inline)]
    pub placement: Option<Arc<Explanation>>,
    /// A VM that waits for a host: what the scheduler says now.
    #[schema(inline)]
    pub waiting: Option<Explanation>,
}

impl WhyView {
    /// `waiting`: why no host can run it now.
    pub fn of(state: &State, id: VmId, vm: &Vm, waiting: Option<Explanation>) -> WhyView {
        // A VM that was to move and stayed has the reasons for the other host.
        let explains = |placement: &Arc<Explanation>| {
            state.migrations.contains(&id) || vm.permit.is_none_or(|permit| placement.chosen == Some(permit.host))
        };
        let placement = vm.placement.clone().filter(explains);
        WhyView {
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
        let changed = patch.into_change().spec.over(&spec);
        assert_eq!((changed.vcpus, changed.initrd.as_deref()), (2, None));
        assert_eq!((&changed.kernel, &changed.disks), (&spec.kernel, &spec.disks));

        let swap = r#"{"plug":{"disks":[{"id":"data","path":"/vm/data.raw"}]},"unplug":["root"]}"#;
        let swapped = serde_json::from_str::<VmPatch>(swap).unwrap().into_change().spec.over(&spec);
        assert_eq!(swapped.device_ids().collect::<Vec<_>>(), ["data"]);
    }

    #[test]
    fn a_misspelt_field_is_refused_not_ignored() {
        assert!(serde_json::from_str::<VmCreate>(r#"{"name":"a","spec":{"kernel":"/k","memory":5}}"#).is_err());
        assert!(serde_json::from_str::<VmPatch>(r#"{"run_strategie":"Always"}"#).is_err());
        assert!(serde_json::from_str::<VmStop>(r#"{"mode":"kill"}"#).is_err());
        assert_eq!(serde_json::from_str::<VmStop>("{}").unwrap().mode, StopMode::Shutdown);
    }
}
