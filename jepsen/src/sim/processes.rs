//! The agent's files and processes in a simulation: [`GuestDriver`] over a [`Machine`]. hostd's own agent loop, plan,
//! reports and lease run above it unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::future;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_agent::migration::source::Transfer;
use hostd_agent::reconcile::AgentError;
use hostd_agent::reconcile::adopt::RunDirStatus;
use hostd_agent::reconcile::guest::{GuestEvent, MonitoredGuest, ObservedStatus};
use hostd_agent::reconcile::guest_files::LaunchParams;
use hostd_agent::reconcile::marks::MarkError;
use hostd_agent::reconcile::plan::{Device, GuestExit, VmmCommand};
use hostd_agent::reconcile::work::{Discovered, GuestDriver, GuestEventSender, WorkResult};
use rand::Rng;
use statemachine::HostId;
use statemachine::command::{Command, Request};
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::mutant::{self, Mutant};
use statemachine::state::{ExitReason, HostProcessor, Permit, VmSpec};
use tokio::sync::{mpsc, oneshot};

use super::hardware::{Hardware, Launch, Machine, Vmm, VmmState};
use super::migration_links::MigrationLinks;
use super::random::SeededRng;

/// Poll interval of an attendant.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Timeout for the migration target to become ready, as in the product.
const TARGET_READY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct SimulatedProcesses {
    pub hardware: Hardware,
    pub host: HostId,
    pub migration_links: MigrationLinks,
}

/// A random duration from the product's RNG, to simulate the latency of a real process.
fn random_delay(min_ms: u64, max_ms: u64) -> Duration {
    Duration::from_millis(min_ms + SeededRng.next_u64() % (max_ms - min_ms))
}

fn run_dir_status(machine: &Machine, vm: VmId) -> RunDirStatus {
    if let Some(vmm) = machine.vmms.get(&vm) {
        let incoming = matches!(vmm.state, VmmState::Incoming { .. }).then(|| MigrationId(vmm.epoch.0));
        return RunDirStatus::Alive { epoch: vmm.epoch, release: vmm.release, incoming };
    }
    // A launch that is under way holds the lock.
    if machine.launches.iter().any(|launch| launch.vm == vm) {
        return RunDirStatus::Indeterminate("it is being launched".to_owned());
    }
    match machine.exit_records.get(&vm) {
        Some((epoch, release, ended)) => RunDirStatus::Exited { epoch: *epoch, release: *release, exit: ended.clone() },
        None => RunDirStatus::Empty,
    }
}

async fn launch(hardware: Hardware, identity: LaunchParams) -> WorkResult {
    let LaunchParams { vm, epoch, release, deadline, incoming, .. } = identity;
    tokio::time::sleep(random_delay(2, 40)).await;
    let (launched, is_launched) = oneshot::channel();
    {
        let mut machine = hardware.machine();
        if mutant::is_on(Mutant::EpochStartedTwice) {
            machine.started_markers.remove(&(vm, epoch));
        }
        let state = if incoming.is_some() { VmmState::Incoming { loaded: false } } else { VmmState::Running };
        let vmm = Vmm { epoch, release, deadline, state, power_off_at_ms: None, paused_for_migration: None };
        let at_ms = machine.now_ms + random_delay(2, 60).as_millis() as u64;
        machine.launches.push(Launch { at_ms, vm, vmm, launched });
    }
    if is_launched.await == Ok(true) {
        return WorkResult::Started { epoch };
    }
    let dir_status = run_dir_status(&hardware.machine(), vm);
    match dir_status {
        RunDirStatus::Empty | RunDirStatus::NeverRan { .. } => WorkResult::NotStarted { epoch },
        status => WorkResult::Inspected { replaced_epoch: Some(epoch), status },
    }
}

/// Simulates pre-copy rounds and then the final copy of the paused guest. At each step, hostd may die or the target may
/// be unreachable.
async fn send(source: SimulatedProcesses, transfer: Transfer) -> Result<(), String> {
    let Transfer { vm, migration, target_host, .. } = transfer;
    let target_hardware = || {
        source
            .migration_links
            .reachable_hardware(source.host, target_host)
            .ok_or_else(|| "the other host is not reached".to_owned())
    };
    let is_target_waiting = |machine: &Machine| {
        let waiting = machine.vmms.get(&vm).filter(|vmm| vmm.epoch == Epoch(migration.0));
        waiting.is_some_and(|vmm| vmm.state == VmmState::Incoming { loaded: false })
    };
    let deadline = tokio::time::Instant::now() + TARGET_READY_TIMEOUT;
    while !target_hardware().is_ok_and(|target_hardware| is_target_waiting(&target_hardware.machine())) {
        if tokio::time::Instant::now() > deadline {
            return Err("the other host is not ready".to_owned());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for _ in 0..SeededRng.next_u64() % 4 {
        tokio::time::sleep(random_delay(20, 800)).await;
        target_hardware()?;
    }
    match source.hardware.machine().vmms.get_mut(&vm) {
        Some(vmm) if vmm.state == VmmState::Running => vmm.paused_for_migration = Some(migration),
        _ => return Err("it does not run".to_owned()),
    }
    tokio::time::sleep(random_delay(1, 60)).await;
    let target_hardware = target_hardware()?;
    let mut machine = target_hardware.machine();
    if !is_target_waiting(&machine) {
        return Err("the process that took it in is gone".to_owned());
    }
    if let Some(vmm) = machine.vmms.get_mut(&vm) {
        vmm.state = VmmState::Incoming { loaded: true };
    }
    Ok(())
}

/// Pauses the guest, writes its file and returns. hostd or the machine may die at each step, and the disk is sometimes
/// full.
async fn save(hardware: Hardware, vm: VmId, suspension: MigrationId) -> Result<u64, String> {
    match hardware.machine().vmms.get_mut(&vm) {
        Some(vmm) if vmm.state == VmmState::Running => vmm.paused_for_migration = Some(suspension),
        _ => return Err("it does not run".to_owned()),
    }
    tokio::time::sleep(random_delay(20, 800)).await;
    if SeededRng.next_u64().is_multiple_of(8) {
        return Err("no space".to_owned());
    }
    let is_paused_for_save =
        |machine: &Machine| machine.vmms.get(&vm).is_some_and(|vmm| vmm.paused_for_migration == Some(suspension));
    {
        let mut machine = hardware.machine();
        if !is_paused_for_save(&machine) {
            return Err("its process is gone".to_owned());
        }
        machine.suspension_files.insert((vm, suspension));
    }
    tokio::time::sleep(random_delay(1, 60)).await;
    Ok(1)
}

/// Loads a suspended guest into the process that was started for it.
async fn restore_saved_state(hardware: Hardware, vm: VmId, suspension: MigrationId) -> Result<(), String> {
    tokio::time::sleep(random_delay(20, 800)).await;
    let mut machine = hardware.machine();
    if !machine.suspension_files.contains(&(vm, suspension)) {
        return Err("no such file".to_owned());
    }
    match machine.vmms.get_mut(&vm).filter(|vmm| vmm.epoch == Epoch(suspension.0)) {
        Some(vmm) if vmm.state == VmmState::Incoming { loaded: false } => {
            vmm.state = VmmState::Incoming { loaded: true };
            Ok(())
        }
        _ => Err("no process waits for it".to_owned()),
    }
}

impl GuestDriver for SimulatedProcesses {
    fn discover(&self) -> BoxFuture<'static, Result<Discovered, AgentError>> {
        let machine = self.hardware.machine();
        let mut vms: Vec<VmId> = machine.vmms.keys().chain(machine.exit_records.keys()).copied().collect();
        vms.extend(machine.launches.iter().map(|launch| launch.vm));
        vms.sort_unstable();
        vms.dedup();
        let found = vms.into_iter().map(|vm| (vm, run_dir_status(&machine, vm))).collect();
        let discovered = Discovered {
            used_epochs: machine.started_markers.clone(),
            state_files: machine.suspension_files.clone(),
            run_dirs: found,
        };
        futures::future::ready(Ok(discovered)).boxed()
    }

    fn start(&self, identity: LaunchParams, _spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult> {
        launch(self.hardware.clone(), identity).boxed()
    }

    fn start_incoming(&self, identity: LaunchParams, _spec: Arc<VmSpec>) -> BoxFuture<'static, WorkResult> {
        launch(self.hardware.clone(), identity).boxed()
    }

    fn send_migration(&self, transfer: Transfer) -> BoxFuture<'static, Result<(), String>> {
        send(self.clone(), transfer).boxed()
    }

    fn save_state_file(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<u64, String>> {
        save(self.hardware.clone(), vm, suspension).boxed()
    }

    fn feed(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>> {
        restore_saved_state(self.hardware.clone(), vm, suspension).boxed()
    }

    fn discard(&self, vm: VmId, suspension: MigrationId) -> BoxFuture<'static, Result<(), String>> {
        self.hardware.machine().suspension_files.remove(&(vm, suspension));
        future::ready(Ok(())).boxed()
    }

    /// Simulated hosts are identical and report no CPU.
    fn detect_cpu(&self) -> BoxFuture<'static, Option<HostProcessor>> {
        future::ready(None).boxed()
    }

    /// Guests of the simulation have no devices.
    fn plug(&self, _: VmId, _: Epoch, _: Device) -> BoxFuture<'static, Result<(), String>> {
        future::ready(Ok(())).boxed()
    }

    fn hand_files(&self, _: VmId, _: Epoch, _: String, _: Arc<VmSpec>) -> BoxFuture<'static, Result<(), String>> {
        future::ready(Ok(())).boxed()
    }

    fn set_medium(&self, _: VmId, _: Epoch, _: String, _: String) -> BoxFuture<'static, Result<(), String>> {
        async { Err("simulated guests have no drives".to_owned()) }.boxed()
    }

    fn unplug(&self, _: VmId, _: Epoch, _: String) -> BoxFuture<'static, Result<(), String>> {
        future::ready(Ok(())).boxed()
    }

    fn inspect_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult> {
        let found = run_dir_status(&self.hardware.machine(), vm);
        async move {
            tokio::time::sleep(random_delay(1, 20)).await;
            match found {
                RunDirStatus::Alive { .. } => WorkResult::Inspected { replaced_epoch: None, status: found },
                RunDirStatus::Exited { epoch, release, exit: ended } if epoch == permit.epoch => {
                    WorkResult::Exited { epoch, release, exit: ended }
                }
                RunDirStatus::Indeterminate(_) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    WorkResult::Retry
                }
                RunDirStatus::Exited { .. } | RunDirStatus::NeverRan { .. } | RunDirStatus::Empty => {
                    let ended = GuestExit { reason: ExitReason::Lost, detail: "no trace of it is left".to_owned() };
                    WorkResult::Exited { epoch: permit.epoch, release: permit.release, exit: ended }
                }
            }
        }
        .boxed()
    }

    fn reinspect(&self, vm: VmId) -> BoxFuture<'static, WorkResult> {
        let hardware = self.hardware.clone();
        async move {
            tokio::time::sleep(RETRY_DELAY).await;
            WorkResult::Inspected { replaced_epoch: None, status: run_dir_status(&hardware.machine(), vm) }
        }
        .boxed()
    }

    fn release_unused_permit(&self, vm: VmId, permit: Permit) -> BoxFuture<'static, WorkResult> {
        let hardware = self.hardware.clone();
        async move {
            tokio::time::sleep(random_delay(1, 20)).await;
            let mut machine = hardware.machine();
            match run_dir_status(&machine, vm) {
                status @ RunDirStatus::Alive { .. } => WorkResult::Inspected { replaced_epoch: None, status },
                RunDirStatus::Indeterminate(_) => WorkResult::Retry,
                _ => {
                    machine.started_markers.insert((vm, permit.epoch));
                    let detail = "stopped before it was started".to_owned();
                    let exit = GuestExit { reason: ExitReason::PoweredOff, detail };
                    WorkResult::Exited { epoch: permit.epoch, release: permit.release, exit }
                }
            }
        }
        .boxed()
    }

    fn clean_up(&self, vm: VmId, _vm_exists: bool) -> BoxFuture<'static, WorkResult> {
        let mut machine = self.hardware.machine();
        let is_in_use =
            matches!(run_dir_status(&machine, vm), RunDirStatus::Alive { .. } | RunDirStatus::Indeterminate(_));
        if !is_in_use {
            machine.exit_records.remove(&vm);
        }
        async move {
            if is_in_use {
                tokio::time::sleep(RETRY_DELAY).await;
                return WorkResult::Retry;
            }
            WorkResult::CleanedUp
        }
        .boxed()
    }

    fn mark_epoch_before_report(&self, request: &Request) -> BoxFuture<'static, Result<(), MarkError>> {
        if let Command::ReportVmExited { vm, epoch, .. } = request.command {
            self.hardware.machine().started_markers.insert((vm, epoch));
        }
        futures::future::ready(Ok(())).boxed()
    }

    fn monitor(
        &self,
        guest: MonitoredGuest,
        commands: mpsc::Receiver<VmmCommand>,
        events: GuestEventSender,
    ) -> BoxFuture<'static, ()> {
        let MonitoredGuest { vm, epoch, incoming, .. } = guest;
        let hardware = self.hardware.clone();
        SimulatedVmmMonitor { hardware, vm, epoch, incoming, commands, events, last_status: None }.run().boxed()
    }
}

struct SimulatedVmmMonitor {
    hardware: Hardware,
    vm: VmId,
    epoch: Epoch,
    incoming: Option<MigrationId>,
    commands: mpsc::Receiver<VmmCommand>,
    events: GuestEventSender,
    last_status: Option<ObservedStatus>,
}

impl SimulatedVmmMonitor {
    async fn run(mut self) {
        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                biased;
                order = self.commands.recv() => match order {
                    Some(order) => {
                        tokio::time::sleep(random_delay(1, 5)).await;
                        self.execute(order);
                    }
                    None => return,
                },
                _ = poll_timer.tick() => {}
            }
            let epoch = self.epoch;
            let Some(event) = self.poll_event() else { continue };
            let is_gone = matches!(event, GuestEvent::Exited { .. });
            if self.events.send((self.vm, epoch, event)).await.is_err() || is_gone {
                return;
            }
        }
    }

    fn execute(&self, command: VmmCommand) {
        let now = self.hardware.now();
        let mut machine = self.hardware.machine();
        match command {
            VmmCommand::RenewLease { deadline } => machine.renew_lease(self.vm, self.epoch, deadline, now),
            VmmCommand::PowerButton => {
                let off_at_ms = machine.now_ms + random_delay(100, 3_000).as_millis() as u64;
                if let Some(vmm) = machine.vmms.get_mut(&self.vm) {
                    vmm.power_off_at_ms.get_or_insert(off_at_ms);
                }
            }
            VmmCommand::PowerOff | VmmCommand::Kill => {
                machine.record_exit(self.vm, ExitReason::PoweredOff, "powered off")
            }
            VmmCommand::Run { epoch, deadline } => machine.run_incoming(self.vm, self.epoch, epoch, deadline),
            VmmCommand::ResumeAfterAbort { migration } => machine.resume(self.vm, migration),
            // Simulated clients never request these.
            VmmCommand::ArmLease { .. }
            | VmmCommand::Reset { .. }
            | VmmCommand::Pause
            | VmmCommand::Resume { .. }
            | VmmCommand::SetBalloon { .. } => {}
        }
    }

    /// The change since the last poll.
    fn poll_event(&mut self) -> Option<GuestEvent> {
        let machine = self.hardware.machine();
        if let Some(vmm) = machine.vmms.get(&self.vm)
            && self.incoming.is_some()
            && vmm.epoch != self.epoch
        {
            (self.epoch, self.incoming) = (vmm.epoch, None);
            return Some(GuestEvent::EpochAssigned(vmm.epoch));
        }
        let Some(vmm) = machine.vmms.get(&self.vm).filter(|vmm| vmm.epoch == self.epoch) else {
            let exit = machine.exit_records.get(&self.vm).filter(|(epoch, _, _)| *epoch == self.epoch);
            let lost_exit = || GuestExit { reason: ExitReason::Lost, detail: "no trace of it is left".to_owned() };
            let exit = exit.map_or_else(lost_exit, |(_, _, exit)| exit.clone());
            let used_epochs =
                machine.started_markers.iter().filter(|(vm, _)| *vm == self.vm).map(|(_, epoch)| *epoch).collect();
            return Some(GuestEvent::Exited { exit, used_epochs });
        };
        let quiesced = vmm.state == VmmState::LeaseExpired;
        let deadline_ns = Some(vmm.deadline.as_ns());
        let incoming_loaded = match vmm.state {
            VmmState::Incoming { loaded: incoming_loaded } => Some(incoming_loaded),
            _ => None,
        };
        let (status, paused_for_migration) = (vmm.status(), vmm.paused_for_migration);
        let observed = ObservedStatus {
            status,
            quiesced,
            deadline_ns,
            pid: None,
            overhead_bytes: None,
            fault: None,
            incoming_loaded,
            paused_for_migration,
            progress: None,
            devices: BTreeMap::new(),
            link_up_by_nic: Default::default(),
            disks_awaiting_files: BTreeSet::new(),
            media: BTreeMap::new(),
            ejected: BTreeSet::new(),
            is_paused_by_policy: false,
        };
        if self.last_status.as_ref() == Some(&observed) {
            return None;
        }
        self.last_status = Some(observed.clone());
        Some(GuestEvent::StatusObserved(observed))
    }
}
