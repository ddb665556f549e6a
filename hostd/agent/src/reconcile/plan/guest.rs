//! The agent's state of one guest, and the orders that it sends to the VMM.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use statemachine::ids::{Epoch, MigrationId, Seq};
use statemachine::state::{
    DeviceReport, DiskFault, GuestFacts, GuestStatus, MigrationProgress, PendingHotplugs, ReleaseClass, VmSpec,
};
use vmm_control::DeviceState;

use super::media::Drive;
use crate::lease::clock::Boottime;
pub use crate::lease::view::{GuestExit, Phase};

const MAX_RETRY_DOUBLINGS: u32 = 16;

/// The progress of stopping a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopProgress {
    /// The seq of the stop command. A new command restarts the sequence.
    pub desired_at: Seq,
    pub first_press_at: Option<Boottime>,
    pub power_button_presses: u8,
    pub powered_off_at: Option<Boottime>,
    pub killed_at: Option<Boottime>,
}

impl StopProgress {
    fn new(desired_at: Seq) -> StopProgress {
        StopProgress {
            desired_at,
            first_press_at: None,
            power_button_presses: 0,
            powered_off_at: None,
            killed_at: None,
        }
    }
}

/// Retry state with exponential backoff. There is no notification when storage returns or has space again, so a guest
/// paused by an I/O error is retried automatically, as with oVirt's `auto_resume`: immediately, then with backoff, and
/// whenever a user resumes it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetryBackoff {
    attempts: u32,
    first_attempt_at: Option<Boottime>,
    last_attempt_at: Option<Boottime>,
    desired_at: Option<Seq>,
}

impl RetryBackoff {
    const MIN_DELAY_MS: u64 = 2_000;
    const MAX_DELAY_MS: u64 = 60_000;
    /// A guest that ran this long is no longer in one continuous failure.
    const RECOVERED_AFTER_MS: u64 = 10_000;

    pub(super) fn record_attempt(&mut self, desired_at: Seq, now: Boottime) {
        self.attempts += 1;
        self.first_attempt_at.get_or_insert(now);
        self.last_attempt_at = Some(now);
        self.desired_at = Some(desired_at);
    }

    pub(super) fn is_due(&self, desired_at: Seq, now: Boottime) -> bool {
        let delay_ms = RetryBackoff::MIN_DELAY_MS << self.attempts.saturating_sub(1).min(MAX_RETRY_DOUBLINGS);
        let has_waited =
            self.last_attempt_at.is_none_or(|last| now.ms_since(last) >= delay_ms.min(RetryBackoff::MAX_DELAY_MS));
        has_waited || self.desired_at.is_some_and(|previous_desired_at| previous_desired_at < desired_at)
    }

    /// Whether no attempt has been made for this command yet.
    pub(super) fn is_new_command(&self, desired_at: Seq) -> bool {
        self.desired_at.is_none_or(|previous_desired_at| previous_desired_at < desired_at)
    }

    /// Time since the first attempt.
    pub(super) fn elapsed_ms(&self, now: Boottime) -> u64 {
        self.first_attempt_at.map_or(0, |first| now.ms_since(first))
    }

    /// Notes that the guest is running. Once it has run long enough, the next error counts as a new one.
    pub fn reset_if_recovered(&mut self, now: Boottime) {
        let ran_for_ms = self.last_attempt_at.map_or(0, |last| now.ms_since(last));
        if ran_for_ms >= RetryBackoff::MAX_DELAY_MS {
            *self = RetryBackoff::default();
        }
        if ran_for_ms >= RetryBackoff::RECOVERED_AFTER_MS {
            self.first_attempt_at = None;
        }
    }
}

/// The state of an outgoing migration or a suspend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutgoingTransfer {
    pub migration: MigrationId,
    pub progress: Option<MigrationProgress>,
    /// For a suspend: the size of the completed state file.
    pub saved_bytes: Option<u64>,
    /// The error, if the transfer failed.
    pub failure: Option<String>,
}

/// The transfer of a state file to the VMM that resumes the guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreTransfer {
    InProgress,
    Failed(String),
}

/// A guest on this host, or one whose exit is not reported yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guest {
    /// The epoch of the VMM's permit. For an incoming guest, the migration id stands in: it is also the seq of a batch,
    /// so it equals no guest's epoch.
    pub epoch: Epoch,
    /// `Lease` if the VMM has a lease. That precedes the change of the permit when HA is enabled for a running guest.
    pub release: ReleaseClass,
    pub phase: Phase,
    /// The latest deadline sent to the VMM.
    pub confirmed_deadline: Option<Boottime>,
    pub stopping: Option<StopProgress>,
    /// The latest reset sent to the VMM.
    pub last_reset_id: Option<Seq>,
    /// When a pause, resume or run order was last sent.
    pub last_command_at: Option<Boottime>,
    /// The retry state while the guest is paused by a disk error.
    pub retry: RetryBackoff,
    /// The guest agent's latest facts for the log.
    pub facts: Option<Arc<GuestFacts>>,
    /// The disk error that has paused the guest.
    pub fault: Option<DiskFault>,
    /// The disks and NICs that the VMM has. `None` until it has reported them.
    pub devices: Option<BTreeMap<String, DeviceState>>,
    /// Devices whose hot plug request is in flight.
    pub plugging: BTreeSet<String>,
    /// The VMM's next device status may predate its last hot plug response.
    pub devices_may_be_stale: bool,
    /// The last hot plug or unplug error of each device.
    pub device_errors: BTreeMap<String, String>,
    /// The retry state of each device's plug or unplug.
    pub device_retries: BTreeMap<String, RetryBackoff>,
    /// The disks whose files the VMM needs.
    pub disks_awaiting_files: BTreeSet<String>,
    /// The guest is paused because of its `on_panic` or `on_watchdog` setting.
    pub is_paused_by_policy: bool,
    /// The disks whose files are being opened or passed to the VMM.
    pub file_handovers: BTreeSet<String>,
    /// The retry state of each disk's handover.
    pub file_retries: BTreeMap<String, RetryBackoff>,
    /// The CD-ROM drives, once the VMM has reported their media.
    pub drives: BTreeMap<String, Drive>,
    /// Whether the VMM has the link of each NIC up, with the attempts to change that.
    pub links: BTreeMap<String, (bool, RetryBackoff)>,
    /// The balloon target last sent to the VMM, in MiB.
    pub balloon_target_mib: Option<u64>,
    /// The incoming migration, until the guest runs here.
    pub incoming: Option<MigrationId>,
    /// For a resuming guest: the transfer of its state file, once started.
    pub restore: Option<RestoreTransfer>,
    /// The state of the outgoing transfer, as its task reports it.
    pub outgoing: Option<OutgoingTransfer>,
    /// The migration whose transfer has finished or failed according to the VMM. The guest may still be paused for it.
    pub paused_for_migration: Option<MigrationId>,
}

impl Guest {
    pub fn launching(epoch: Epoch, release: ReleaseClass) -> Guest {
        Guest {
            epoch,
            release,
            phase: Phase::Launching,
            confirmed_deadline: None,
            stopping: None,
            last_reset_id: None,
            last_command_at: None,
            retry: RetryBackoff::default(),
            facts: None,
            fault: None,
            devices: None,
            plugging: BTreeSet::new(),
            devices_may_be_stale: false,
            device_errors: BTreeMap::new(),
            device_retries: BTreeMap::new(),
            disks_awaiting_files: BTreeSet::new(),
            is_paused_by_policy: false,
            file_handovers: BTreeSet::new(),
            file_retries: BTreeMap::new(),
            drives: BTreeMap::new(),
            links: BTreeMap::new(),
            balloon_target_mib: None,
            incoming: None,
            restore: None,
            outgoing: None,
            paused_for_migration: None,
        }
    }

    /// A guest that arrives by this migration.
    pub fn new_incoming(migration: MigrationId, release: ReleaseClass) -> Guest {
        let guest = Guest::launching(Epoch::from(Seq::from(migration)), release);
        Guest { incoming: Some(migration), phase: Phase::Incoming { loaded: false }, ..guest }
    }

    /// The VMM's status shows the effect of an order within this time.
    const COMMAND_INTERVAL_MS: u64 = 2_000;

    /// Whether another pause, resume or run order may be sent.
    pub(super) fn may_repeat_command(&self, now: Boottime) -> bool {
        self.last_command_at.is_none_or(|last| now.ms_since(last) >= Guest::COMMAND_INTERVAL_MS)
    }

    pub fn has_exited(&self) -> bool {
        matches!(self.phase, Phase::Exited(_))
    }

    /// Records a plug or unplug attempt.
    pub fn record_device_attempt(&mut self, id: &str, now: Boottime) {
        self.device_retries.entry(id.to_owned()).or_default().record_attempt(Seq::ZERO, now);
    }

    /// Records the start of a hot plug and clears the error of the previous attempt.
    pub fn begin_plug(&mut self, id: &str, now: Boottime) {
        self.record_device_attempt(id, now);
        self.device_errors.remove(id);
        self.plugging.insert(id.to_owned());
    }

    /// Records the link states of the VMM's status.
    pub(crate) fn observe_links(&mut self, observed: &BTreeMap<String, bool>) {
        self.links.retain(|nic, (is_up, _)| observed.get(nic) == Some(is_up));
        observed
            .iter()
            .for_each(|(nic, is_up)| _ = self.links.entry(nic.clone()).or_insert((*is_up, RetryBackoff::default())));
    }

    /// Records that a change of a NIC's link was sent to the VMM.
    pub(crate) fn record_link_attempt(&mut self, nic: &str, now: Boottime) {
        self.links.get_mut(nic).into_iter().for_each(|(_, tries)| tries.record_attempt(Seq::ZERO, now));
    }

    /// Records the VMM's response to a hot plug. Earlier device statuses are now stale, and one more may be in flight.
    /// It cannot be more than one, because the status is polled sequentially.
    pub fn finish_plug(&mut self, id: &str, rejection: Option<String>) {
        self.plugging.remove(id);
        self.devices = None;
        self.devices_may_be_stale = true;
        self.device_errors.remove(id);
        self.device_errors.extend(rejection.map(|message| (id.to_owned(), message)));
    }

    /// Records the VMM's device status. Clears the error and retry state of devices that became present, and of removed
    /// ones, whose id may be reused.
    pub fn observe_devices(&mut self, observed: BTreeMap<String, DeviceState>) {
        if std::mem::take(&mut self.devices_may_be_stale) {
            return;
        }
        let previous_devices = self.devices.replace(observed).unwrap_or_default();
        let current_devices = self.devices.iter().flatten();
        for (id, state) in current_devices.filter(|(id, state)| previous_devices.get(*id) != Some(state)) {
            if *state == DeviceState::Present {
                self.device_errors.remove(id);
                self.device_retries.remove(id);
            }
        }
        let previous_ids =
            previous_devices.iter().filter(|(_, state)| **state != DeviceState::Plugging).map(|(id, _)| id);
        for id in previous_ids
            .filter(|id| self.devices.as_ref().is_some_and(|current_devices| !current_devices.contains_key(*id)))
        {
            self.device_errors.remove(id);
            self.device_retries.remove(id);
        }
    }

    /// Records that the files of a disk are being opened for the VMM.
    pub fn begin_file_handover(&mut self, disk: &str, now: Boottime) {
        self.file_retries.entry(disk.to_owned()).or_default().record_attempt(Seq::ZERO, now);
        self.file_handovers.insert(disk.to_owned());
    }

    /// Records that the incoming guest now runs under this permit, so its disks are open and no handover is in flight.
    /// The last results may still carry the migration id and would be dropped.
    pub fn assign_epoch(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.incoming = None;
        self.restore = None;
        self.phase = Phase::Launching;
        self.file_handovers.clear();
    }

    /// Records the disks whose files the VMM needs. The retry state of the others is reset.
    pub fn observe_file_requests(&mut self, requested_disks: BTreeSet<String>) {
        self.file_retries.retain(|disk, _| requested_disks.contains(disk));
        self.disks_awaiting_files = requested_disks;
    }

    /// Records the VMM's media status. A reported medium is used only to initialize its drive.
    pub fn observe_media(&mut self, observed: BTreeMap<String, Option<String>>, ejected: &BTreeSet<String>) {
        for (id, medium) in observed {
            let is_ejected = ejected.contains(&id);
            self.drives.entry(id).or_insert_with(|| Drive::with_medium(medium)).observe(is_ejected);
        }
    }

    /// Records the media that the definition currently specifies.
    pub fn set_desired_media(&mut self, spec: &VmSpec, plugs: Option<&PendingHotplugs>) {
        for (id, image) in spec.cdrom_drives() {
            if let Some(drive) = self.drives.get_mut(&id) {
                let reported = plugs.and_then(|plugs| plugs.reported.get(&id));
                drive.set_desired(image, reported == Some(&DeviceReport::Unplugged));
            }
        }
    }

    /// Forgets the presses of the power button. A power-off or a kill cannot be taken back.
    pub fn cancel_shutdown(&mut self) {
        if let Some(stopping) = &mut self.stopping {
            (stopping.first_press_at, stopping.power_button_presses) = (None, 0);
        }
    }

    /// Records an order that was sent to the VMM, so that it is not planned again.
    pub fn record_command(&mut self, command: VmmCommand, desired_at: Seq, now: Boottime) {
        let stopping = || StopProgress::new(desired_at);
        match command {
            VmmCommand::RenewLease { deadline } | VmmCommand::ArmLease { deadline } => {
                self.confirmed_deadline = Some(deadline)
            }
            VmmCommand::Reset { id } => self.last_reset_id = Some(id),
            VmmCommand::Run { deadline, .. } => {
                self.last_command_at = Some(now);
                self.confirmed_deadline = Some(deadline);
            }
            VmmCommand::Pause | VmmCommand::ResumeAfterAbort { .. } => self.last_command_at = Some(now),
            VmmCommand::SetBalloon { mib } => self.balloon_target_mib = Some(mib),
            VmmCommand::Resume { requested_at } => {
                self.last_command_at = Some(now);
                if matches!(self.phase, Phase::Alive { status: GuestStatus::PausedIo, .. }) {
                    self.retry.record_attempt(requested_at, now);
                }
            }
            VmmCommand::PowerButton => {
                let current = self.stopping.get_or_insert_with(stopping);
                if current.desired_at != desired_at {
                    *current = StopProgress::new(desired_at);
                }
                current.first_press_at.get_or_insert(now);
                current.power_button_presses = current.power_button_presses.saturating_add(1);
            }
            VmmCommand::PowerOff => {
                self.stopping.get_or_insert_with(stopping).powered_off_at.get_or_insert(now);
            }
            VmmCommand::Kill => self.stopping.get_or_insert_with(stopping).killed_at = Some(now),
        }
    }
}

/// An order to a guest's VMM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VmmCommand {
    RenewLease {
        deadline: Boottime,
    },
    PowerButton,
    PowerOff,
    Reset {
        id: Seq,
    },
    Pause,
    /// Ends a user's pause, or retries after a disk error. `requested_at` is the seq of the last pause or resume
    /// command.
    Resume {
        requested_at: Seq,
    },
    /// Runs the received guest under the permit that the migration committed.
    Run {
        epoch: Epoch,
        deadline: Boottime,
    },
    /// Resumes a guest that was paused for a migration that was then aborted.
    ResumeAfterAbort {
        migration: MigrationId,
    },
    /// Sets the balloon target.
    SetBalloon {
        mib: u64,
    },
    Kill,
    /// Gives a guest that runs without a lease its first deadline.
    ArmLease {
        deadline: Boottime,
    },
}
