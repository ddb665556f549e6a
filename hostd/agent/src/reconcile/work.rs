//! The agent's operations on files and processes. Each runs on a thread of the blocking pool, at most one per VM at a
//! time.
//!
//! [`GuestDriver`] is the agent's whole interface to the machine. [`Launcher`] is the production implementation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::sample::CpuTimes;
use statemachine::command::{Command, Request};
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{ExitReason, HostMachine, HostProcessor, Permit, ReleaseClass, VmSpec};
use thiserror::Error;
use tokio::sync::mpsc;

use super::adopt::{self, RunDirStatus};
use super::guest::{GuestEvent, GuestTask, MonitoredGuest};
use super::guest_files::LaunchParams;
use super::launcher::{LaunchError, Launcher};
use super::marks::MarkError;
use super::path_binding::PathCheck;
use super::plan::{Device, GuestExit, VmmCommand};
use super::run_dir::{RunDir, RunDirError};
use super::{cpu_model, host_inventory, hotplug, probe_handover};
use crate::kernel;
use crate::migration::source::{self, Transfer};

/// Delay before retrying an operation that was blocked or inconclusive.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Error)]
pub enum AgentError {
    /// Without the marks, an epoch could be started twice.
    #[error("cannot read the marks of started guests; guests are left unchanged")]
    Marks(#[from] MarkError),
    #[error("cannot read the run directories of guests; guests are left unchanged")]
    RunDirs(#[from] RunDirError),
    #[error("cannot read the state files of suspended guests: {0}; guests are left unchanged")]
    Suspended(#[source] std::io::Error),
    #[error("hostd is stopping")]
    Stopping,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkResult {
    /// A VMM holds the lock and must be monitored.
    Started {
        epoch: Epoch,
    },
    /// Nothing was started, and the epoch is still unused.
    NotStarted {
        epoch: Epoch,
    },
    Exited {
        epoch: Epoch,
        release: ReleaseClass,
        exit: GuestExit,
    },
    /// The VM's current state, which replaces the epoch that was to be started, if any.
    Inspected {
        replaced_epoch: Option<Epoch>,
        status: RunDirStatus,
    },
    CleanedUp,
    /// The operation had no effect and will be planned again.
    Retry,
}

/// What exists on a host when hostd starts: the used epochs and the state of each VM.
#[derive(Debug, Default)]
pub struct Discovered {
    pub used_epochs: BTreeSet<(VmId, Epoch)>,
    /// Guests that are suspended here.
    pub state_files: BTreeSet<(VmId, MigrationId)>,
    pub run_dirs: Vec<(VmId, RunDirStatus)>,
}

/// The channel for guest events to the agent's loop.
pub type GuestEventSender = mpsc::Sender<(VmId, Epoch, GuestEvent)>;

/// Manages guests as processes of this host. Every operation returns its result, and a failure is never mistaken for a
/// guest's exit.
pub trait GuestDriver: Send + Sync + 'static {
    fn discover(&self) -> BoxFuture<'static, Result<Discovered, AgentError>>;

    /// This host's CPU capabilities, or `None` if they are unknown.
    fn detect_cpu(&self) -> BoxFuture<'static, Option<HostProcessor>>;

    /// This host's cumulative CPU times, or `None` if they are unknown.
    fn cpu_times(&self) -> Option<CpuTimes> {
        None
    }

    /// This host's inventory, or `None` if the implementation reports none.
    fn scan_machine(&self) -> Option<HostMachine> {
        None
    }

    /// Starts the process of a permit whose epoch was never used.
    fn start(&self, identity: LaunchParams, spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult>;

    /// Starts a VMM that receives the guest of `identity.incoming` without running it.
    fn start_incoming(&self, identity: LaunchParams, spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult>;

    /// Sends a guest to its migration target. Returns when the stream has ended.
    fn send_migration(&self, transfer: Transfer) -> BoxFuture<'static, Result<(), String>>;

    /// Saves a guest to a state file and leaves it paused. Returns the file size in bytes.
    fn save_state_file(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<u64, String>>;

    /// Sends a state file to the VMM that waits for it. Returns when the VMM has read it or failed.
    fn feed(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>>;

    /// Deletes a state file.
    fn discard(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>>;

    /// Hot-plugs a device. Returns when the VMM has accepted or rejected it.
    fn plug(&self, vm: VmId, epoch: Epoch, device: Device) -> BoxFuture<'static, Result<(), String>>;

    /// Opens the files of a disk and passes them to the VMM of this epoch, which has requested them.
    fn hand_files(
        &self,
        vm: VmId,
        epoch: Epoch,
        disk: String,
        spec: Arc<VmSpec>,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Changes the medium of a running guest's CD-ROM drive.
    fn set_medium(
        &self,
        vm: VmId,
        epoch: Epoch,
        drive: String,
        image: String,
    ) -> BoxFuture<'static, Result<(), String>>;

    /// Sets the link of a running guest's NIC up or down.
    fn set_link(&self, _: VmId, _: Epoch, _nic: String, _is_up: bool) -> BoxFuture<'static, Result<(), String>> {
        async { Err("its NICs have no link state".to_owned()) }.boxed()
    }

    /// Adds vCPUs and memory to a running guest until it has those of the spec.
    fn resize(&self, _: VmId, _: Epoch, _: Arc<VmSpec>) -> BoxFuture<'static, Result<(), String>> {
        async { Err("its size is fixed".to_owned()) }.boxed()
    }

    /// Requests that a running guest release a device.
    fn unplug(&self, vm: VmId, epoch: Epoch, device: String) -> BoxFuture<'static, Result<(), String>>;

    /// Inspects a marked epoch for which this hostd knows no guest.
    fn inspect_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult>;

    /// Inspects a VM again after an inconclusive result.
    fn reinspect(&self, vm: VmId) -> BoxFuture<'static, WorkResult>;

    /// Marks an epoch that was never started as used.
    fn release_unused_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult>;

    /// Cleans up after a guest, once the log has its exit.
    fn clean_up(&self, vm: VmId, vm_exists: bool) -> BoxFuture<'static, WorkResult>;

    /// Marks the epoch of an exit as used before the exit is reported: once the log has released it, a restarted hostd must
    /// not find it unused and start it.
    fn mark_epoch_before_report(&self, request: &Request) -> BoxFuture<'static, Result<(), MarkError>>;

    /// Monitors a guest: sends it orders and reports its events.
    fn monitor(
        &self,
        who: MonitoredGuest,
        orders: mpsc::Receiver<VmmCommand>,
        events: GuestEventSender,
    ) -> BoxFuture<'static, ()>;
}

impl GuestDriver for Launcher {
    fn discover(&self) -> BoxFuture<'static, Result<Discovered, AgentError>> {
        let launcher = self.clone();
        let task = blocking(move || -> Result<Discovered, AgentError> {
            let marked_epochs = launcher.marks.load()?;
            let vms = RunDir::list(&launcher.vms_dir)?;
            launcher.marks.remove_empty(|vm| vms.contains(&vm))?;
            let run_dirs = vms.into_iter().map(|vm| (vm, adopt::inspect(&launcher, vm))).collect();
            let state_files = launcher.suspended.scan().map_err(AgentError::Suspended)?;
            Ok(Discovered { used_epochs: marked_epochs, state_files, run_dirs })
        });
        async move { task.await.unwrap_or(Err(AgentError::Stopping)) }.boxed()
    }

    fn cpu_times(&self) -> Option<CpuTimes> {
        kernel::read_cpu_times()
    }

    fn scan_machine(&self) -> Option<HostMachine> {
        Some(host_inventory::scan())
    }

    fn detect_cpu(&self) -> BoxFuture<'static, Option<HostProcessor>> {
        let vmm = self.vmm.clone();
        let task = blocking(move || cpu_model::detect(&vmm));
        let result = async move {
            match task.await? {
                Ok(processor) => Some(processor),
                Err(error) => {
                    tracing::warn!(
                        "cannot query the host's CPU models; VMs with the cluster's CPU model may not be placed \
                         here: {error}"
                    );
                    None
                }
            }
        };
        result.boxed()
    }

    fn start(&self, identity: LaunchParams, spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult> {
        start(self.clone(), identity, spec).boxed()
    }

    fn start_incoming(&self, identity: LaunchParams, spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult> {
        start(self.clone(), identity, spec).boxed()
    }

    fn send_migration(&self, transfer: Transfer) -> BoxFuture<'static, Result<(), String>> {
        let run_dir = RunDir::for_vm(&self.vms_dir, transfer.vm);
        let (cluster, dialer) = (self.cluster.clone(), self.dialer.clone());
        let (check_cluster, allowed) = (cluster.clone(), self.allowed_paths.clone());
        let path_check =
            blocking(move || PathCheck::new(&*check_cluster, &allowed, transfer.vm).before_send(transfer.target_host));
        async move {
            path_check.await.unwrap_or_else(|| Err("hostd is stopping".to_owned()))?;
            probe_handover::send(cluster.as_ref(), &run_dir, &transfer).await;
            source::send(dialer, &run_dir.control_socket(), transfer).await.map_err(|error| error.to_string())
        }
        .boxed()
    }

    fn save_state_file(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<u64, String>> {
        let run_dir = RunDir::for_vm(&self.vms_dir, vm);
        if let Some(Err(error)) = run_dir.passed_probes().map(|it| run_dir.record_incoming_probes(suspension, &it)) {
            tracing::warn!(%vm, "the guest must pass its liveness probes again after it resumes: {error}");
        }
        let (suspended, socket) = (self.suspended.clone(), run_dir.control_socket());
        async move { suspended.save(&socket, vm, suspension).await.map_err(|error| error.to_string()) }.boxed()
    }

    fn feed(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>> {
        let (suspended, socket) = (self.suspended.clone(), RunDir::for_vm(&self.vms_dir, vm).control_socket());
        async move { suspended.resume(&socket, vm, suspension).await.map_err(|error| error.to_string()) }.boxed()
    }

    fn discard(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>> {
        let suspended = self.suspended.clone();
        let discarding = blocking(move || suspended.discard(vm, suspension).map_err(|error| error.to_string()));
        async move { discarding.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn plug(&self, vm: VmId, epoch: Epoch, device: Device) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let plugging =
            blocking(move || hotplug::plug(&launcher, vm, epoch, &device).map_err(|error| error.to_string()));
        async move { plugging.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn hand_files(
        &self,
        vm: VmId,
        epoch: Epoch,
        disk: String,
        spec: Arc<VmSpec>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let passing = blocking(move || {
            hotplug::pass_disk_files(&launcher, vm, epoch, &disk, &spec).map_err(|error| error.to_string())
        });
        async move { passing.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn set_medium(
        &self,
        vm: VmId,
        epoch: Epoch,
        drive: String,
        image: String,
    ) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let change_medium =
            move || hotplug::set_medium(&launcher, vm, epoch, &drive, &image).map_err(|error| error.to_string());
        let changing = blocking(change_medium);
        async move { changing.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn resize(&self, vm: VmId, epoch: Epoch, spec: Arc<VmSpec>) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let resizing = blocking(move || super::resize::apply(&launcher, vm, epoch, &spec));
        async move { resizing.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn set_link(&self, vm: VmId, epoch: Epoch, nic: String, is_up: bool) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let setting =
            blocking(move || hotplug::set_link(&launcher, vm, epoch, nic, is_up).map_err(|error| error.to_string()));
        async move { setting.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn unplug(&self, vm: VmId, epoch: Epoch, device: String) -> BoxFuture<'static, Result<(), String>> {
        let launcher = self.clone();
        let unplugging =
            blocking(move || hotplug::unplug(&launcher, vm, epoch, &device).map_err(|error| error.to_string()));
        async move { unplugging.await.unwrap_or_else(|| Err("hostd is stopping".to_owned())) }.boxed()
    }

    fn inspect_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult> {
        inspect_permit(self.clone(), vm, permit).boxed()
    }

    fn reinspect(&self, vm: VmId) -> BoxFuture<'static, WorkResult> {
        reinspect(self.clone(), vm).boxed()
    }

    fn release_unused_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult> {
        release_unused_permit(self.clone(), vm, permit).boxed()
    }

    fn clean_up(&self, vm: VmId, vm_exists: bool) -> BoxFuture<'static, WorkResult> {
        clean_up(self.clone(), vm, vm_exists).boxed()
    }

    fn mark_epoch_before_report(&self, request: &Request) -> BoxFuture<'static, Result<(), MarkError>> {
        let Command::ReportVmExited { vm, epoch, .. } = request.command else { return async { Ok(()) }.boxed() };
        let marks = self.marks.clone();
        let marking = blocking(move || if marks.contains(vm, epoch) { Ok(()) } else { marks.mark_used(vm, epoch) });
        async move {
            match marking.await {
                Some(result) => result,
                // hostd is stopping. The exit must not be reported without a mark.
                None => std::future::pending().await,
            }
        }
        .boxed()
    }

    fn monitor(
        &self,
        guest: MonitoredGuest,
        commands: mpsc::Receiver<VmmCommand>,
        events: GuestEventSender,
    ) -> BoxFuture<'static, ()> {
        GuestTask::new(guest, self.clone(), commands, events).run().boxed()
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::task::spawn_blocking(work).await.ok()
}

async fn inspect(launcher: &Launcher, vm: VmId) -> RunDirStatus {
    let launcher = launcher.clone();
    let run_dir_status = blocking(move || adopt::inspect(&launcher, vm)).await;
    run_dir_status.unwrap_or_else(|| RunDirStatus::Indeterminate("hostd is stopping".to_owned()))
}

async fn start(launcher: Launcher, identity: LaunchParams, spec: Arc<VmSpec>) -> WorkResult {
    let (vm, epoch, release) = (identity.vm, identity.epoch, identity.release);
    let resolver = launcher.resolver.clone();
    if identity.incoming.is_none() && blocking(move || resolver.wait_needs_replan(vm, epoch)).await != Some(false) {
        return WorkResult::NotStarted { epoch };
    }
    let launched = {
        let launcher = launcher.clone();
        let cluster = launcher.cluster.clone();
        let (spec, secrets) = match hostd_node::guest_documents::decrypted_spec(&*cluster, VmSpec::clone(&spec)).await {
            Ok(decrypted_spec) => {
                (Arc::new(decrypted_spec), hostd_node::guest_secrets::fetch(&*cluster, vm, &spec).await)
            }
            Err(why) => (spec.clone(), Err(why)),
        };
        blocking(move || launcher.launch(&identity, &spec, &secrets)).await
    };
    match launched {
        None => WorkResult::NotStarted { epoch },
        Some(Ok(())) => WorkResult::Started { epoch },
        Some(Err(LaunchError::AlreadyRunning | LaunchError::EpochUsed)) => {
            tracing::warn!(%vm, %epoch, "not starting the guest: the VM still has a process, or its epoch was used");
            tokio::time::sleep(RETRY_DELAY).await;
            match inspect(&launcher, vm).await {
                RunDirStatus::Empty | RunDirStatus::NeverRan { .. } => WorkResult::NotStarted { epoch },
                run_dir_status => WorkResult::Inspected { replaced_epoch: Some(epoch), status: run_dir_status },
            }
        }
        Some(Err(LaunchError::Record(error))) if error.is_transient() => {
            tracing::warn!(%vm, %epoch, "not starting the guest yet: {error}");
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::NotStarted { epoch }
        }
        Some(Err(error)) => {
            tracing::error!(%vm, %epoch, "cannot start the guest: {error}");
            WorkResult::Exited { epoch, release, exit: adopt::start_failed_exit(&error.to_string()) }
        }
    }
}

async fn inspect_permit(launcher: Launcher, vm: VmId, permit: Permit) -> WorkResult {
    match inspect(&launcher, vm).await {
        run_dir_status @ RunDirStatus::Alive { .. } => {
            WorkResult::Inspected { replaced_epoch: None, status: run_dir_status }
        }
        RunDirStatus::Exited { epoch, release, exit } if epoch == permit.epoch => {
            WorkResult::Exited { epoch, release, exit }
        }
        RunDirStatus::Indeterminate(why) => {
            tracing::warn!(%vm, epoch = %permit.epoch, "cannot determine the state of this guest yet: {why}");
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::Retry
        }
        RunDirStatus::Exited { .. } | RunDirStatus::NeverRan { .. } | RunDirStatus::Empty => {
            WorkResult::Exited { epoch: permit.epoch, release: permit.release, exit: adopt::lost_exit("") }
        }
    }
}

async fn reinspect(launcher: Launcher, vm: VmId) -> WorkResult {
    tokio::time::sleep(RETRY_DELAY).await;
    WorkResult::Inspected { replaced_epoch: None, status: inspect(&launcher, vm).await }
}

async fn release_unused_permit(launcher: Launcher, vm: VmId, permit: Permit) -> WorkResult {
    let released = {
        let launcher = launcher.clone();
        blocking(move || -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
            let run_dir = RunDir::for_vm(&launcher.vms_dir, vm);
            run_dir.create()?;
            let Some(_lock) = run_dir.try_lock()? else { return Ok(false) };
            launcher.marks.mark_used(vm, permit.epoch)?;
            Ok(true)
        })
        .await
    };
    match released {
        Some(Ok(true)) => {
            let detail = statemachine::state::Exit::NOT_STARTED.to_owned();
            let exit = GuestExit { reason: ExitReason::PoweredOff, detail };
            WorkResult::Exited { epoch: permit.epoch, release: permit.release, exit }
        }
        Some(Ok(false)) => WorkResult::Inspected { replaced_epoch: None, status: inspect(&launcher, vm).await },
        Some(Err(error)) => {
            tracing::error!(%vm, epoch = %permit.epoch, "cannot release an unneeded permit: {error}");
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::Retry
        }
        None => WorkResult::Retry,
    }
}

async fn clean_up(launcher: Launcher, vm: VmId, vm_exists: bool) -> WorkResult {
    let cleared = blocking(move || {
        let run_dir = RunDir::for_vm(&launcher.vms_dir, vm);
        run_dir.create()?;
        let Some(lock) = run_dir.try_lock()? else { return Ok(false) };
        // Hold the lock, or this could remove the cgroup of a concurrent start.
        launcher.cgroups.for_vm(vm).remove();
        if !vm_exists && let Err(error) = launcher.marks.remove(vm) {
            tracing::warn!(%vm, "cannot clean up after a deleted VM: {error}");
        }
        run_dir.clear(&lock, vm_exists)?;
        Ok::<bool, super::run_dir::RunDirError>(true)
    });
    match cleared.await {
        Some(Ok(true)) => WorkResult::CleanedUp,
        Some(Ok(false)) => {
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::Retry
        }
        Some(Err(error)) => {
            tracing::warn!(%vm, "cannot clean up after a guest: {error}");
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::Retry
        }
        None => WorkResult::Retry,
    }
}
