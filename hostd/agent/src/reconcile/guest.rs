//! The monitor task of one guest. It stays connected to the VMM, sends it orders and reports its status. It reports an
//! exit only when the lock is free and the cgroup is empty.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{DiskFault, GuestFacts, GuestStatus, MigrationProgress, ReleaseClass, VmSpec};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use vmm_control::{Call, DeviceState, IncomingState, Notice, PauseReason, RunState, SaveState, SaveStatus, Status};

use super::adopt::{self, RunDirStatus};
use super::launcher::Launcher;
use super::lease_watch::WatchdogCoverage;
use super::passthrough::PassthroughTasks;
use super::plan::{GuestExit, VmmCommand};
use super::run_dir::RunDir;
use super::vmm_client::{ClientError, VmmClient, raw_stream};
use crate::guest_agent::agents::{AgentRegistration, GuestAgentRegistry, MachineStatus};
use crate::guest_agent::task::{GuestAgentHandle, GuestAgentTask};
use crate::lease::clock::Boottime;
use crate::text;

/// Capacity of a guest's order queue.
pub const COMMAND_QUEUE_CAPACITY: usize = 16;
const STATUS_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// While a guest is paused for the end of its transfer. After an abort, it resumes only once that end is seen.
const SWITCHOVER_POLL_INTERVAL: Duration = Duration::from_millis(50);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Identifies a guest whose VMM is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MonitoredGuest {
    pub vm: VmId,
    /// As [`super::plan::Guest::epoch`].
    pub epoch: Epoch,
    pub release: ReleaseClass,
    pub incoming: Option<MigrationId>,
}

/// An event about a guest, sent to the agent's loop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestEvent {
    StatusObserved(ObservedStatus),
    /// Facts from the guest agent that changed enough to be logged.
    Facts(Arc<GuestFacts>),
    /// The incoming guest now runs under this permit, whose epoch identifies it from here on.
    EpochAssigned(Epoch),
    /// The outgoing migration failed, with the error.
    MigrationFailed(MigrationId, String),
    /// The result of a suspend: the size of the state file in bytes, or the error.
    SaveFinished(MigrationId, Result<u64, String>),
    /// The state file could not be sent to the VMM that resumes the guest.
    RestoreFailed(String),
    /// A device id and its error.
    DeviceFailed(String, String),
    /// The VMM responded to a hot plug request, with the error if it failed.
    PlugFinished(String, Option<String>),
    /// The files of a disk were passed to the VMM, with the error if that failed.
    DiskFilesPassed(String, Option<String>),
    /// The result of a medium change. An empty `image` means that the drive was to be emptied.
    MediumChangeFinished {
        drive: String,
        image: String,
        rejection: Option<String>,
    },
    /// An order did not take effect; it may be planned again.
    CommandFailed(VmmCommand),
    Exited {
        exit: GuestExit,
        /// The VM's marked epochs, read after all of its processes had exited.
        used_epochs: Vec<Epoch>,
    },
    /// The process was started without a lease and has one now, which must be extended from here on.
    LeaseArmed,
    /// quorate-watchdog enforces the lease of the guest, so its permit may have the class `lease`.
    WatchdogEnforcing,
}

/// A guest's status as its VMM reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedStatus {
    pub status: GuestStatus,
    pub quiesced: bool,
    pub deadline_ns: Option<u64>,
    pub pid: Option<i32>,
    pub overhead_bytes: Option<u64>,
    /// The disk error that has paused the guest.
    pub fault: Option<DiskFault>,
    /// For an incoming guest: whether its whole state has been loaded.
    pub incoming_loaded: Option<bool>,
    /// The migration whose transfer has finished or failed. The guest may stay paused until the outcome is known.
    pub paused_for_migration: Option<MigrationId>,
    /// Progress of the outgoing transfer.
    pub progress: Option<MigrationProgress>,
    pub devices: BTreeMap<String, DeviceState>,
    /// Whether the link of each NIC is up.
    pub link_up_by_nic: Arc<BTreeMap<String, bool>>,
    /// The disks whose files the VMM needs.
    pub disks_awaiting_files: BTreeSet<String>,
    /// The medium last inserted into each CD-ROM drive.
    pub media: BTreeMap<String, Option<String>>,
    /// The drives whose medium the guest has ejected.
    pub ejected: BTreeSet<String>,
    /// The guest is paused because of its `on_panic` or `on_watchdog` setting.
    pub is_paused_by_policy: bool,
}

impl ObservedStatus {
    fn from_vmm_status(status: &Status, pid: Option<i32>) -> ObservedStatus {
        let guest_status = match status.run {
            // Opening its disks may still fail.
            RunState::Running if status.starting => GuestStatus::PoweringUp,
            RunState::Running => GuestStatus::Up,
            RunState::Paused { reason: PauseReason::LeaseExpired } => GuestStatus::PausedLease,
            RunState::Paused { reason: PauseReason::Requested } => GuestStatus::PausedUser,
            RunState::Paused { reason: PauseReason::GuestPanicked | PauseReason::Watchdog } => GuestStatus::PausedUser,
            RunState::Paused { reason: PauseReason::IoError } => GuestStatus::PausedIo,
            // Only paused briefly for the switchover; the log already shows the migration.
            RunState::Paused { reason: PauseReason::Saved } => GuestStatus::Up,
            RunState::Paused { reason: PauseReason::Incoming } => GuestStatus::PoweringUp,
            RunState::ShuttingDown => GuestStatus::PoweringDown,
        };
        let Status { quiesced, deadline_ns, overhead_bytes, .. } = *status;
        let fault = status.io_error.as_ref().filter(|_| guest_status == GuestStatus::PausedIo).map(disk_fault);
        let incoming_loaded = status.incoming.map(|incoming| incoming.state == IncomingState::Loaded);
        let finished_save = status.saving.as_ref().filter(|saving| saving.state != SaveState::Saving);
        let paused_for = finished_save.and_then(|saving| saving.migration).map(MigrationId);
        let progress = status.saving.as_ref().map(migration_progress);
        // The size counts as a device, so that a resize is confirmed and retried like any other hot plug.
        let size_device =
            status.memory_bytes.map(|bytes| (VmSpec::size_id(status.vcpus.into(), bytes >> 20), DeviceState::Present));
        let devices =
            status.devices.iter().map(|device| (device.id.clone(), device.state)).chain(size_device).collect();
        let links = status.devices.iter().filter_map(|device| Some((device.id.clone(), device.link_up?)));
        let disks_awaiting_files = status.disks_needing_files.iter().cloned().collect();
        ObservedStatus {
            status: guest_status,
            quiesced,
            deadline_ns,
            pid,
            overhead_bytes,
            fault,
            incoming_loaded,
            paused_for_migration: paused_for,
            progress,
            devices,
            link_up_by_nic: Arc::new(links.collect()),
            disks_awaiting_files,
            media: status.media.clone(),
            ejected: status.ejected.clone(),
            is_paused_by_policy: matches!(
                status.run,
                RunState::Paused { reason: PauseReason::GuestPanicked | PauseReason::Watchdog }
            ),
        }
    }
}

fn migration_progress(saving: &SaveStatus) -> MigrationProgress {
    MigrationProgress {
        round: u32::try_from(saving.round).unwrap_or(u32::MAX),
        sent_bytes: saving.bytes_sent,
        remaining_bytes: saving.remaining_bytes,
        dirty_bytes_per_second: saving.dirty_bytes_per_second,
        throttle_percent: saving.throttle_percent.min(100),
        downtime_us: saving.downtime_us,
    }
}

/// Sanitizes a disk error for the log: bounded length, no control characters.
fn disk_fault(fault: &vmm_control::DiskFault) -> DiskFault {
    let description = text::one_line(&fault.message, DiskFault::MAX_MESSAGE_BYTES);
    DiskFault { disk: fault.disk.clone(), message: description, no_space: fault.no_space }
}

pub struct GuestTask {
    vm: VmId,
    epoch: Epoch,
    release: ReleaseClass,
    /// The incoming migration. Until the guest runs, `epoch` holds the migration id.
    incoming: Option<MigrationId>,
    /// Its `config.json` has a different permit or release class from the one that it runs under.
    is_config_stale: bool,
    lease_watch: WatchdogCoverage,
    logged_unsupported_vmm: bool,
    /// Whether the last status had the guest paused for a transfer in progress.
    is_sending: bool,
    logged_transfer: Option<u64>,
    passthrough: PassthroughTasks,
    launcher: Launcher,
    commands: mpsc::Receiver<VmmCommand>,
    events: mpsc::Sender<(VmId, Epoch, GuestEvent)>,
}

/// The agent's loop has stopped. The guest keeps running.
struct ReconcilerStopped;

/// The connection to the guest agent. A separate task serves it, from when the VMM reports the port as open until this
/// value is dropped.
struct GuestAgentLink {
    open: watch::Sender<bool>,
    facts: mpsc::Receiver<GuestFacts>,
    handle: GuestAgentHandle,
    machine: watch::Sender<MachineStatus>,
    was_paused: bool,
    _registration: AgentRegistration,
}

impl GuestAgentLink {
    fn open(vm: VmId, epoch: Epoch, socket: PathBuf, agents: &GuestAgentRegistry) -> GuestAgentLink {
        let (open_tx, open_rx) = watch::channel(false);
        let connect = move || {
            let socket = socket.clone();
            async move { raw_stream(&socket, Call::AgentAttach).await }
        };
        let (agent_task, channels) = GuestAgentTask::new(connect, open_rx, None);
        // Not supervised: this task parses guest input, and a guest must not be able to end hostd.
        tokio::spawn(agent_task.run());
        let machine = watch::Sender::new(MachineStatus::default());
        let entry = agents.register(vm, epoch, channels.handle.clone(), channels.view, machine.subscribe());
        GuestAgentLink {
            open: open_tx,
            facts: channels.facts,
            handle: channels.handle,
            machine,
            was_paused: false,
            _registration: entry,
        }
    }

    fn update(&mut self, status: &Status) {
        let was_open = *self.open.borrow();
        self.machine.send_modify(|machine| {
            let has_opened = machine.reset_count == status.resets && (was_open || machine.has_agent_closed);
            *machine = MachineStatus {
                is_running: status.run == RunState::Running && !status.starting,
                reset_count: status.resets,
                has_agent_closed: has_opened && !status.agent_open,
            };
        });
        self.open.send_if_modified(|open| std::mem::replace(open, status.agent_open) != status.agent_open);
        let is_paused = matches!(status.run, RunState::Paused { .. });
        if self.was_paused && !is_paused && status.agent_open {
            // The guest's clock stopped during the pause.
            let handle = self.handle.clone();
            tokio::spawn(async move {
                if let Err(error) = handle.set_time().await {
                    tracing::debug!("cannot set the guest's clock after a pause: {error}");
                }
            });
        }
        self.was_paused = is_paused;
    }

    fn disconnect(&self) {
        self.open.send_if_modified(|open| std::mem::replace(open, false));
    }
}

/// Also true if the pidfd cannot be polled; the lock and the cgroup then decide.
fn has_exited(process: &OwnedFd) -> bool {
    let mut fds = [PollFd::new(process, PollFlags::IN)];
    rustix::event::poll(&mut fds, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })) != Ok(0)
}

impl GuestTask {
    pub fn new(
        identity: MonitoredGuest,
        launcher: Launcher,
        commands: mpsc::Receiver<VmmCommand>,
        events: mpsc::Sender<(VmId, Epoch, GuestEvent)>,
    ) -> GuestTask {
        let MonitoredGuest { vm, epoch, release, incoming } = identity;
        GuestTask {
            vm,
            epoch,
            release,
            incoming,
            is_config_stale: incoming.is_some(),
            lease_watch: WatchdogCoverage::default(),
            logged_unsupported_vmm: false,
            is_sending: false,
            logged_transfer: None,
            passthrough: PassthroughTasks::default(),
            launcher,
            commands,
            events,
        }
    }

    pub async fn run(mut self) {
        let _ = self.monitor().await;
    }

    async fn monitor(&mut self) -> Result<(), ReconcilerStopped> {
        let socket = RunDir::for_vm(&self.launcher.vms_dir, self.vm).control_socket();
        let mut process: Option<OwnedFd> = None;
        let mut agent_link = GuestAgentLink::open(self.vm, self.epoch, socket.clone(), &self.launcher.agents);
        loop {
            if let Ok(mut client) = VmmClient::connect(&socket).await {
                process =
                    client.pid().and_then(Pid::from_raw).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
                let exit = self.serve_connection(&mut client, process.as_ref(), &mut agent_link).await?;
                agent_link.disconnect();
                match exit {
                    // The VMM rejects calls while it is starting.
                    ClientError::Closed | ClientError::Rejected(_) => {}
                    error => {
                        tracing::warn!(vm = %self.vm, epoch = %self.epoch, "lost the connection to the VMM's control socket: {error}")
                    }
                }
            }
            let is_exited = process.as_ref().is_none_or(has_exited);
            if is_exited && let Some((exit, marked_epochs)) = self.check_exit().await {
                self.send_event(GuestEvent::Exited { exit, used_epochs: marked_epochs }).await?;
                return Ok(());
            }
            self.wait_unconnected(process.as_ref()).await?;
        }
    }

    /// Serves the connection until it ends, and returns the cause.
    async fn serve_connection(
        &mut self,
        client: &mut VmmClient,
        process: Option<&OwnedFd>,
        agent_link: &mut GuestAgentLink,
    ) -> Result<ClientError, ReconcilerStopped> {
        if let Err(error) = self.verify_identity(client).await? {
            return Ok(error);
        }
        let mut ticker = tokio::time::interval(STATUS_POLL_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let result = tokio::select! {
                order = self.commands.recv() => match order {
                    Some(order) => self.execute(client, order, process, agent_link).await?,
                    None => return Err(ReconcilerStopped),
                },
                // Query the status after each notice, because it has the same information in full.
                notice = client.next_notice() => match notice {
                    Ok(notice) => {
                        self.forward_notice(notice).await?;
                        self.poll_status(client, agent_link).await?
                    }
                    Err(error) => Err(error),
                },
                _ = ticker.tick() => self.poll_status(client, agent_link).await?,
                () = tokio::time::sleep(SWITCHOVER_POLL_INTERVAL), if self.is_sending => {
                    self.poll_status(client, agent_link).await?
                }
                Some(facts) = agent_link.facts.recv() => {
                    self.send_event(GuestEvent::Facts(Arc::new(facts))).await?;
                    Ok(())
                }
            };
            match result {
                Err(error) if !error.is_rejection() => return Ok(error),
                _ => {}
            }
        }
    }

    /// Forwards the notices whose information is not in the status.
    async fn forward_notice(&self, notice: Notice) -> Result<(), ReconcilerStopped> {
        match notice {
            Notice::PlugFailed { id, message } => self.send_event(GuestEvent::DeviceFailed(id, message)).await,
            Notice::UnplugRejected { id } => {
                let reason = "the guest does not release the device".to_owned();
                self.send_event(GuestEvent::DeviceFailed(id, reason)).await
            }
            _ => Ok(()),
        }
    }

    /// Checks that this is the VMM that was started for this guest. One that received the guest may be running it under
    /// a new epoch by now.
    async fn verify_identity(&mut self, client: &mut VmmClient) -> Result<Result<(), ClientError>, ReconcilerStopped> {
        let hello = match client.hello().await {
            Ok(hello) => hello,
            Err(error) => return Ok(Err(error)),
        };
        let is_same_epoch = hello.epoch == self.epoch.0;
        if hello.vm != self.vm.0 || !is_same_epoch && self.incoming.is_none() {
            let identity = format!("it runs VM {} epoch {}", hello.vm, hello.epoch);
            return Ok(Err(ClientError::InvalidResponse(identity)));
        }
        // Monitoring continues: the guest runs whatever its VMM's version, so it must keep its permit.
        if let Err(error) = hello.check_protocol()
            && !std::mem::replace(&mut self.logged_unsupported_vmm, true)
        {
            tracing::error!(vm = %self.vm, name = %hello.name, "{error}");
        }
        if !is_same_epoch {
            let running_epoch = Epoch(hello.epoch);
            self.send_event(GuestEvent::EpochAssigned(running_epoch)).await?;
            self.epoch = running_epoch;
            self.incoming = None;
        }
        Ok(Ok(()))
    }

    async fn poll_status(
        &mut self,
        client: &mut VmmClient,
        agent_link: &mut GuestAgentLink,
    ) -> Result<Result<(), ClientError>, ReconcilerStopped> {
        match client.status().await {
            Ok(status) => {
                if self.incoming.is_some()
                    && status.incoming.is_none()
                    && let Err(error) = self.verify_identity(client).await?
                {
                    return Ok(Err(error));
                }
                // The status decides, not the response to `arm_lease`: an earlier hostd may have made that call.
                if status.deadline_ns.is_some() && self.release != ReleaseClass::Lease {
                    self.release = ReleaseClass::Lease;
                    self.is_config_stale = true;
                    self.send_event(GuestEvent::LeaseArmed).await?;
                }
                self.log_transfer(&status);
                self.update_stored_config(&status).await;
                let recorded_deadline = status.deadline_ns.filter(|_| !self.is_config_stale).map(Boottime::from_ns);
                if recorded_deadline
                    .is_some_and(|deadline| self.lease_watch.becomes_enforced(deadline, Boottime::now()))
                {
                    self.send_event(GuestEvent::WatchdogEnforcing).await?;
                }
                agent_link.update(&status);
                let run_dir = RunDir::for_vm(&self.launcher.vms_dir, self.vm);
                self.passthrough.update(&self.launcher.cluster, &run_dir, self.vm, self.epoch);
                self.send_event(GuestEvent::StatusObserved(ObservedStatus::from_vmm_status(&status, client.pid())))
                    .await?;
                Ok(Ok(()))
            }
            Err(error) => Ok(Err(error)),
        }
    }

    /// Logs the figures of a migration or a suspend once its state is sent.
    fn log_transfer(&mut self, status: &Status) {
        self.is_sending = status.run == RunState::Paused { reason: PauseReason::Saved }
            && status.saving.as_ref().is_some_and(|saving| saving.state == SaveState::Saving);
        let Some(saving) = status.saving.as_ref().filter(|saving| saving.migration.is_some()) else { return };
        // The VMM sets the downtime at the end of the stream, but stays in `Saving` while it turns dirty logging off.
        let is_sent = saving.state == SaveState::Saved || saving.state == SaveState::Saving && saving.downtime_us > 0;
        if is_sent && self.logged_transfer != saving.migration {
            self.logged_transfer = saving.migration;
            tracing::info!(
                vm = %self.vm,
                migration = saving.migration,
                rounds = saving.round,
                throttle_percent = saving.throttle_percent,
                sent_mib = saving.bytes_sent >> 20,
                settled_us = saving.settled_us,
                stood_us = saving.downtime_us,
                "sent the whole guest state"
            );
        }
    }

    async fn execute(
        &mut self,
        client: &mut VmmClient,
        order: VmmCommand,
        process: Option<&OwnedFd>,
        agent_link: &mut GuestAgentLink,
    ) -> Result<Result<(), ClientError>, ReconcilerStopped> {
        // The commit of a migration can come before the next poll, and its figures end with the VMM.
        if order == VmmCommand::PowerOff
            && self.is_sending
            && let Ok(status) = client.status().await
        {
            self.log_transfer(&status);
        }
        let call = match order {
            VmmCommand::RenewLease { deadline } => Call::Confirm { epoch: self.epoch.0, deadline_ns: deadline.as_ns() },
            VmmCommand::ArmLease { deadline } => Call::ArmLease { epoch: self.epoch.0, deadline_ns: deadline.as_ns() },
            VmmCommand::PowerButton => Call::PowerButton,
            VmmCommand::PowerOff => Call::PowerOff,
            VmmCommand::Reset { id } => Call::Reset { id: id.0 },
            VmmCommand::Pause => Call::Pause,
            VmmCommand::Resume { .. } => Call::Resume,
            VmmCommand::ResumeAfterAbort { migration } => Call::ResumeAfterAbort { migration: migration.0 },
            VmmCommand::Run { epoch, deadline } => Call::Run {
                epoch: epoch.0,
                deadline_ns: (self.release == ReleaseClass::Lease).then(|| deadline.as_ns()),
                started_marker: self.launcher.marks.path(self.vm, epoch),
            },
            VmmCommand::SetBalloon { mib } => Call::BalloonSet { bytes: mib << 20 },
            VmmCommand::Kill => {
                self.kill(process);
                return Ok(Ok(()));
            }
        };
        let result = client.execute(call).await;
        match &result {
            Ok(()) => tracing::debug!(vm = %self.vm, epoch = %self.epoch, ?order, "order executed"),
            // The VMM is exiting, and the exit is logged with its reason.
            Err(ClientError::Closed) => {
                tracing::debug!(vm = %self.vm, epoch = %self.epoch, ?order, "the VMM closed the connection");
                self.send_event(GuestEvent::CommandFailed(order)).await?;
            }
            Err(error) => {
                tracing::warn!(vm = %self.vm, epoch = %self.epoch, ?order, "order failed: {error}");
                self.send_event(GuestEvent::CommandFailed(order)).await?;
            }
        }
        if result.is_ok()
            && matches!(
                order,
                VmmCommand::RenewLease { .. }
                    | VmmCommand::ArmLease { .. }
                    | VmmCommand::Pause
                    | VmmCommand::Resume { .. }
                    | VmmCommand::ResumeAfterAbort { .. }
            )
        {
            // These orders may change the run state.
            return self.poll_status(client, agent_link).await;
        }
        Ok(result)
    }

    /// Rewrites the configuration of a guest that migrated here, was resumed or got a lease, with its current permit
    /// and class.
    async fn update_stored_config(&mut self, status: &Status) {
        if !self.is_config_stale || self.incoming.is_some() {
            return;
        }
        let (launcher, vm, epoch) = (self.launcher.clone(), self.vm, self.epoch);
        let deadline = status.deadline_ns.map(Boottime::from_ns);
        let update_result =
            tokio::task::spawn_blocking(move || launcher.update_stored_config(vm, epoch, deadline)).await;
        match update_result {
            Ok(Ok(())) => self.is_config_stale = false,
            Ok(Err(error)) => {
                tracing::warn!(vm = %self.vm, "cannot update the configuration of the running guest: {error}")
            }
            Err(error) => {
                tracing::warn!(vm = %self.vm, "the update of the guest's configuration did not finish: {error}")
            }
        }
    }

    /// Kills the VMM. Its exit is then detected as usual.
    fn kill(&self, process: Option<&OwnedFd>) {
        tracing::warn!(vm = %self.vm, epoch = %self.epoch, "the VMM did not exit; killing its processes");
        match self.launcher.cgroups.for_vm(self.vm).kill() {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(vm = %self.vm, "cannot kill the VM's cgroup: {error}"),
        }
        let killed = process.map(|process| pidfd_send_signal(process, Signal::KILL));
        if let Some(Err(error)) = killed {
            tracing::warn!(vm = %self.vm, "cannot kill the VMM: {error}");
        }
    }

    /// If the guest has exited, returns its exit and the VM's marked epochs.
    async fn check_exit(&self) -> Option<(GuestExit, Vec<Epoch>)> {
        let (launcher, vm) = (self.launcher.clone(), self.vm);
        let inspect = move || (adopt::inspect(&launcher, vm), launcher.marks.used_epochs(vm));
        let (run_dir_status, marked_epochs) = tokio::task::spawn_blocking(inspect).await.ok()?;
        let guest_exit = self.exit_from_status(run_dir_status)?;
        match marked_epochs {
            Ok(marked_epochs) => Some((guest_exit, marked_epochs)),
            Err(error) => {
                tracing::warn!(%vm, "the guest has exited, but its used epochs cannot be read: {error}");
                None
            }
        }
    }

    fn exit_from_status(&self, run_dir_status: RunDirStatus) -> Option<GuestExit> {
        match run_dir_status {
            RunDirStatus::Alive { .. } => None,
            RunDirStatus::Indeterminate(why) => {
                tracing::debug!(vm = %self.vm, epoch = %self.epoch, "cannot determine the guest's exit yet: {why}");
                None
            }
            RunDirStatus::Exited { epoch, exit: guest_exit, .. } if epoch == self.epoch => Some(guest_exit),
            RunDirStatus::NeverRan { epoch, last_log_line: reason } if epoch == self.epoch => {
                let reason = if reason.is_empty() { "the VMM exited before it ran the guest" } else { &reason };
                Some(adopt::start_failed_exit(reason))
            }
            RunDirStatus::Exited { .. } | RunDirStatus::NeverRan { .. } | RunDirStatus::Empty => {
                Some(adopt::lost_exit(""))
            }
        }
    }

    async fn wait_unconnected(&mut self, process: Option<&OwnedFd>) -> Result<(), ReconcilerStopped> {
        let until = Instant::now() + RECONNECT_DELAY;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(until) => return Ok(()),
                order = self.commands.recv() => match order {
                    Some(VmmCommand::Kill) => self.kill(process),
                    Some(order) => self.send_event(GuestEvent::CommandFailed(order)).await?,
                    None => return Err(ReconcilerStopped),
                },
            }
        }
    }

    async fn send_event(&self, event: GuestEvent) -> Result<(), ReconcilerStopped> {
        self.events.send((self.vm, self.epoch, event)).await.map_err(|_| ReconcilerStopped)
    }
}
