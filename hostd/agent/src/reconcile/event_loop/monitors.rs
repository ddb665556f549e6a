//! Orders to the monitor task of each guest, and the events that the guest's tasks send back.

use consensus::tasks;
use statemachine::ids::{Epoch, Seq, VmId};
use statemachine::state::{DeviceReport, GuestStatus, ReleaseClass};
use tokio::sync::mpsc;

use super::ReconcileLoop;
use crate::lease::clock::Boottime;
use crate::reconcile::guest::{self, GuestEvent, MonitoredGuest, ObservedStatus};
use crate::reconcile::plan::{Phase, RestoreTransfer, VmmCommand};
use crate::text;

/// Minimum interval between progress events of a migration.
const PROGRESS_INTERVAL_MS: u64 = 5_000;

/// The handle to a guest's monitor task.
pub(super) struct Monitor {
    commands: mpsc::Sender<VmmCommand>,
    pub(super) last_status: Option<ObservedStatus>,
    /// When migration progress was last reported.
    progress_reported_at: Option<Boottime>,
    /// Set by [`GuestEvent::WatchdogEnforcing`].
    pub(super) is_watchdog_enforcing: bool,
}

impl ReconcileLoop {
    pub(super) fn start_monitor(&mut self, vm: VmId, epoch: Epoch) {
        let Some(guest) = self.guests.get(&vm) else { return };
        let target = MonitoredGuest { vm, epoch, release: guest.release, incoming: guest.incoming };
        let (sender, commands) = mpsc::channel(guest::COMMAND_QUEUE_CAPACITY);
        self.monitors.insert(
            vm,
            Monitor { commands: sender, last_status: None, progress_reported_at: None, is_watchdog_enforcing: false },
        );
        tasks::spawn_job("vm-monitor", self.context.guest_driver.monitor(target, commands, self.events.clone()));
    }

    pub(super) fn send_command(&mut self, vm: VmId, command: VmmCommand, desired_at: Seq, now: Boottime) {
        let (Some(monitor), Some(guest)) = (self.monitors.get(&vm), self.guests.get_mut(&vm)) else { return };
        // A full queue means that the VMM is not responding. The order is planned again.
        if monitor.commands.try_send(command).is_ok() {
            guest.record_command(command, desired_at, now);
            if let VmmCommand::Run { epoch, .. } = command {
                self.used_epochs.insert((vm, epoch));
            }
        }
    }

    /// Makes failed confirmations and resets due again. Stops are retried by separate timers.
    pub(super) fn retry_failed_commands(&mut self) {
        for vm in std::mem::take(&mut self.vms_with_failed_commands) {
            if let Some(guest) = self.guests.get_mut(&vm) {
                guest.confirmed_deadline = None;
                guest.last_reset_id = None;
                guest.balloon_target_mib = None;
            }
        }
    }

    pub(super) fn handle_event(&mut self, vm: VmId, epoch: Epoch, event: GuestEvent) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm).filter(|guest| guest.epoch == epoch) else { return };
        match event {
            GuestEvent::StatusObserved(observed) => {
                let phase = match observed.incoming_loaded {
                    Some(loaded) => Phase::Incoming { loaded },
                    None => Phase::Alive { status: observed.status, quiesced: observed.quiesced },
                };
                let previous_phase = std::mem::replace(&mut guest.phase, phase);
                guest.paused_for_migration = observed.paused_for_migration;
                if observed.status == GuestStatus::Up {
                    guest.retry.reset_if_recovered(now);
                }
                if guest.fault != observed.fault {
                    if let Some(fault) = &observed.fault {
                        tracing::warn!(%vm, %epoch, disk = fault.disk, "the guest is paused by a disk error: {}", fault.message);
                    }
                    guest.fault.clone_from(&observed.fault);
                }
                if previous_phase != guest.phase && observed.incoming_loaded.is_none() {
                    tracing::info!(%vm, %epoch, status = ?observed.status, quiesced = observed.quiesced, "guest status changed");
                }
                guest.is_paused_by_policy = observed.is_paused_by_policy;
                guest.observe_devices(observed.devices.clone());
                guest.observe_links(&observed.link_up_by_nic);
                guest.observe_file_requests(observed.disks_awaiting_files.clone());
                // The media of an incoming guest are known only after it has arrived.
                if observed.incoming_loaded.is_none() {
                    guest.observe_media(observed.media.clone(), &observed.ejected);
                }
                let Some(monitor) = self.monitors.get_mut(&vm) else { return };
                let progress = observed.progress.filter(|_| {
                    monitor.progress_reported_at.is_none_or(|last| now.ms_since(last) >= PROGRESS_INTERVAL_MS)
                });
                if let (Some(outgoing), Some(progress)) = (guest.outgoing.as_mut(), progress)
                    && outgoing.progress != Some(progress)
                {
                    monitor.progress_reported_at = Some(now);
                    outgoing.progress = Some(progress);
                }
                monitor.last_status = Some(observed);
            }
            GuestEvent::EpochAssigned(permit_epoch) => {
                tracing::info!(%vm, epoch = %permit_epoch, migration = %epoch, "the incoming guest now runs on this host");
                self.used_epochs.insert((vm, permit_epoch));
                guest.assign_epoch(permit_epoch);
            }
            GuestEvent::MigrationFailed(migration, error) => {
                if let Some(outgoing) = guest.outgoing.as_mut().filter(|outgoing| outgoing.migration == migration) {
                    outgoing.failure = Some(text::detail(&error));
                }
            }
            GuestEvent::SaveFinished(suspension, save_result) => {
                if let Some(outgoing) = guest.outgoing.as_mut().filter(|outgoing| outgoing.migration == suspension) {
                    match save_result {
                        Ok(bytes) => {
                            tracing::info!(%vm, %epoch, %suspension, bytes, "saved the guest state");
                            outgoing.saved_bytes = Some(bytes);
                        }
                        Err(error) => {
                            tracing::warn!(%vm, %epoch, %suspension, "cannot save the guest state: {error}");
                            outgoing.failure = Some(text::detail(&error));
                        }
                    }
                }
            }
            GuestEvent::RestoreFailed(error) => {
                tracing::warn!(%vm, "cannot resume the guest: {error}");
                guest.restore = Some(RestoreTransfer::Failed(text::detail(&error)));
            }
            GuestEvent::DeviceFailed(device, error) => {
                tracing::warn!(%vm, %epoch, device, "hot plug or unplug failed: {error}");
                guest.device_errors.insert(device, text::one_line(&error, DeviceReport::MAX_MESSAGE_BYTES));
            }
            GuestEvent::PlugFinished(device, rejection) => {
                if let Some(error) = &rejection {
                    tracing::warn!(%vm, %epoch, device, "hot plug failed: {error}");
                }
                guest.finish_plug(
                    &device,
                    rejection.map(|error| text::one_line(&error, DeviceReport::MAX_MESSAGE_BYTES)),
                );
            }
            GuestEvent::DiskFilesPassed(disk, failure) => {
                guest.file_handovers.remove(&disk);
                if let Some(error) = failure {
                    tracing::warn!(%vm, %epoch, disk, "cannot pass the files of a disk to the VMM: {error}");
                }
            }
            GuestEvent::MediumChangeFinished { drive, image, rejection } => {
                match &rejection {
                    None => tracing::info!(%vm, %epoch, drive, image, "changed the medium of a CD-ROM drive"),
                    Some(error) => {
                        tracing::warn!(%vm, %epoch, drive, image, "cannot change the medium of a CD-ROM drive: {error}")
                    }
                }
                let rejection = rejection.map(|error| text::one_line(&error, DeviceReport::MAX_MESSAGE_BYTES));
                guest.drives.entry(drive).or_default().finish_change(image, rejection);
            }
            GuestEvent::LeaseArmed => {
                tracing::info!(%vm, %epoch, "the running guest has a lease now");
                guest.release = ReleaseClass::Lease;
            }
            GuestEvent::WatchdogEnforcing => {
                if let Some(monitor) = self.monitors.get_mut(&vm) {
                    monitor.is_watchdog_enforcing = true;
                }
            }
            GuestEvent::Facts(facts) => guest.facts = Some(facts),
            GuestEvent::CommandFailed(_) => {
                self.vms_with_failed_commands.insert(vm);
            }
            GuestEvent::Exited { exit: guest_exit, used_epochs } => {
                let release = guest.release;
                if guest.incoming.is_some() {
                    // The VMM may not have executed this hostd's `Run`, or may have executed an earlier hostd's. Only
                    // the marks show which.
                    self.used_epochs.retain(|(marked_vm, _)| *marked_vm != vm);
                    self.used_epochs.extend(used_epochs.into_iter().map(|epoch| (vm, epoch)));
                }
                self.mark_exited(vm, epoch, release, guest_exit);
            }
        }
    }
}
