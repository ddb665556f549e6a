//! The state machine of a save, and the session that sends the guest on a stream thread.
//!
//! ```text
//!            begin                     all sent
//!   Idle --------------> Saving ---------------------> Saved
//!    ^                     |  any error                  |  begin again
//!    |                     v                             v
//!    +----- resume ----- Failed ------- begin -------> Saving
//! ```
//!
//! From the start of a save until `resume`, the guest is paused ([`StopReason::Saved`]) and its disk gate is held, so
//! that the sent state stays current until it is explicitly discarded. A live save copies memory while the guest runs
//! ([`live`]) and pauses it only for the final pass; an earlier failure leaves it running. The machine may be torn down
//! in any state, which aborts a save in progress.

use std::io::{BufWriter, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use vmm_control::{LiveMigrationLimits, SaveState, SaveStatus};

use super::channel::{ChannelError, OutgoingChannels, SendTotals, Senders};
use super::dirty::DirtyLog;
use super::dump::DumpManager;
use super::frame::PAGE_BYTES;
use super::header::Header;
use super::live;
use super::memory::MemoryCopyError;
use super::output::{Output, sent_by};
use super::parts::{MachineComponents, MachineStateError};
use super::payload::Payload;
use super::precopy::AbortReason;
use super::round::{ChannelShard, CopyRound};
use super::stream::{SaveStreamWriter, StreamError};
use crate::cpu::gate::{RunGate, StopReason};
use crate::lease::quiesce::DiskGate;
use crate::machine::kvm::KvmError;
use crate::sync::locked;

/// Write timeout, after which the client counts as gone. It is long because the client may write to slow storage.
const WRITE_TIMEOUT: Duration = Duration::from_secs(150);
/// How long machine teardown waits for an aborted save to finish.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
const BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub enum SaveError {
    #[error(transparent)]
    Parts(#[from] MachineStateError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Memory(#[from] MemoryCopyError),
    #[error("cannot use the save connection")]
    Connection(#[source] std::io::Error),
    #[error("the machine was reset or powered off")]
    Aborted,
    #[error("the receiver of the guest state disconnected")]
    ClientGone,
    #[error(transparent)]
    NotConverging(#[from] AbortReason),
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error("cannot start the vCPU throttle thread")]
    Throttle(#[source] std::io::Error),
    #[error(transparent)]
    Channel(#[from] ChannelError),
}

/// The reason why a save cannot be started or a guest resumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SaveRejection {
    #[error("the guest is already being saved on another connection")]
    AlreadySaving,
    #[error("the guest is being saved; close the save connection first")]
    SaveInProgress,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Idle,
    Saving,
    Saved,
    Failed(String),
}

struct SaveManagerState {
    phase: Phase,
    /// The migration that the current or last save belongs to.
    migration_id: Option<u64>,
    aborted: bool,
    /// When this or an earlier save paused the guest. `None` while it may run.
    paused_since: Option<Instant>,
    /// The save connection, kept so that an abort can shut it down.
    stream: Option<UnixStream>,
}

/// As in [`SaveStatus`].
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub pages_total: AtomicU64,
    pub pages_done: AtomicU64,
    pub pages_sent: AtomicU64,
    pub bytes_sent: AtomicU64,
    pub round: AtomicU64,
    pub remaining_bytes: AtomicU64,
    pub dirty_bytes_per_second: AtomicU64,
    pub throttle_percent: AtomicU8,
    pub quiesce_and_save_us: AtomicU64,
    pub downtime_us: AtomicU64,
}

impl Progress {
    fn reset(&self) {
        let Self { pages_total, pages_done, pages_sent, bytes_sent, .. } = self;
        let Self {
            round,
            remaining_bytes,
            dirty_bytes_per_second,
            throttle_percent,
            quiesce_and_save_us,
            downtime_us,
            ..
        } = self;
        let counters = [pages_total, pages_done, pages_sent, bytes_sent, round, remaining_bytes];
        for counter in counters.into_iter().chain([dirty_bytes_per_second, quiesce_and_save_us, downtime_us]) {
            counter.store(0, Ordering::Relaxed);
        }
        throttle_percent.store(0, Ordering::Relaxed);
    }

    pub(crate) fn record_totals(&self, sent: SendTotals) {
        self.pages_sent.store(sent.pages, Ordering::Relaxed);
        self.bytes_sent.store(sent.bytes, Ordering::Relaxed);
    }
}

/// The save state of one process.
pub struct SaveManager {
    gate: Arc<RunGate>,
    disk_gate: Arc<DiskGate>,
    state: Mutex<SaveManagerState>,
    changed: Condvar,
    progress: Progress,
    dumps: Arc<DumpManager>,
}

/// One save. Dropping it before completion marks it as failed.
pub struct Session {
    saves: Arc<SaveManager>,
    live: Option<LiveMigrationLimits>,
    channels: Option<OutgoingChannels>,
}

impl SaveManager {
    pub fn new(gate: Arc<RunGate>, disk_gate: Arc<DiskGate>) -> Arc<Self> {
        let state = SaveManagerState {
            phase: Phase::Idle,
            migration_id: None,
            aborted: false,
            paused_since: None,
            stream: None,
        };
        let (state, changed, progress) = (Mutex::new(state), Condvar::new(), Progress::default());
        Arc::new(Self { dumps: DumpManager::new(Arc::clone(&gate)), gate, disk_gate, state, changed, progress })
    }

    pub(crate) fn dumps(&self) -> &Arc<DumpManager> {
        &self.dumps
    }

    fn state(&self) -> MutexGuard<'_, SaveManagerState> {
        locked(&self.state)
    }

    /// Starts a save, optionally for a migration. Unless it is live, pauses the guest without waiting for it to stop.
    pub fn begin(
        self: &Arc<Self>,
        migration_id: Option<u64>,
        live: Option<LiveMigrationLimits>,
    ) -> Result<Session, SaveRejection> {
        let mut state = self.state();
        if state.phase == Phase::Saving {
            return Err(SaveRejection::AlreadySaving);
        }
        let paused_since = state.paused_since;
        *state = SaveManagerState { phase: Phase::Saving, migration_id, aborted: false, paused_since, stream: None };
        self.progress.reset();
        if live.is_none() {
            self.stop_guest(&mut state);
        }
        Ok(Session { saves: Arc::clone(self), live, channels: None })
    }

    fn stop_guest(&self, state: &mut SaveManagerState) {
        state.paused_since = Some(Instant::now());
        self.gate.close(StopReason::Saved);
        self.disk_gate.hold_for_save();
    }

    /// Resumes the guest after a finished or failed save for `migration`. Returns true if there was such a save. Has no
    /// effect during pre-copy, when the guest still runs.
    pub fn resume(&self, migration: Option<u64>) -> Result<bool, SaveRejection> {
        let mut state = self.state();
        match state.phase {
            Phase::Saving if state.paused_since.is_some() => Err(SaveRejection::SaveInProgress),
            Phase::Saving | Phase::Idle => Ok(false),
            // The destination may already be running the guest.
            _ if state.migration_id != migration => Ok(false),
            Phase::Saved | Phase::Failed(_) => {
                state.phase = Phase::Idle;
                if state.paused_since.take().is_some() {
                    self.disk_gate.release_save_hold();
                    self.gate.open(StopReason::Saved);
                }
                Ok(true)
            }
        }
    }

    /// Aborts any save or dump for machine teardown, and waits briefly for it to finish.
    pub fn abort(&self) {
        self.dumps.abort();
        let mut state = self.state();
        state.aborted = true;
        if let Some(stream) = &state.stream {
            // Fails only if the peer has already disconnected.
            let _ = stream.shutdown(Shutdown::Both);
        }
        let is_saving = |state: &mut SaveManagerState| state.phase == Phase::Saving;
        let wait_result =
            self.changed.wait_timeout_while(state, ABORT_TIMEOUT, is_saving).unwrap_or_else(PoisonError::into_inner);
        if wait_result.1.timed_out() {
            tracing::warn!("a save is still running during machine teardown: storage does not respond");
        }
    }

    /// The status of the current or last save, until the guest is resumed.
    pub fn status(&self) -> Option<SaveStatus> {
        let (state, error, migration) = {
            let state = self.state();
            let (save_state, error) = match &state.phase {
                Phase::Idle => return None,
                Phase::Saving => (SaveState::Saving, None),
                Phase::Saved => (SaveState::Saved, None),
                Phase::Failed(message) => (SaveState::Failed, Some(message.clone())),
            };
            (save_state, error, state.migration_id)
        };
        let progress = &self.progress;
        Some(SaveStatus {
            state,
            migration,
            error,
            pages_total: progress.pages_total.load(Ordering::Relaxed),
            pages_done: progress.pages_done.load(Ordering::Relaxed),
            pages_sent: progress.pages_sent.load(Ordering::Relaxed),
            bytes_sent: progress.bytes_sent.load(Ordering::Relaxed),
            round: progress.round.load(Ordering::Relaxed),
            remaining_bytes: progress.remaining_bytes.load(Ordering::Relaxed),
            dirty_bytes_per_second: progress.dirty_bytes_per_second.load(Ordering::Relaxed),
            throttle_percent: progress.throttle_percent.load(Ordering::Relaxed),
            settled_us: progress.quiesce_and_save_us.load(Ordering::Relaxed),
            downtime_us: progress.downtime_us.load(Ordering::Relaxed),
        })
    }

    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    fn finish(&self, phase: Phase) {
        let mut state = self.state();
        if state.phase == Phase::Saving {
            state.phase = phase;
            if state.paused_since.is_none() {
                // The guest keeps running, unthrottled.
                self.progress.throttle_percent.store(0, Ordering::Relaxed);
            }
        }
        state.stream = None;
        drop(state);
        self.changed.notify_all();
    }

    pub(super) fn is_aborted(&self) -> bool {
        self.state().aborted
    }
}

impl Session {
    /// Makes a live save send its memory over direct channels.
    pub(crate) fn set_channels(&mut self, channels: Option<OutgoingChannels>) {
        self.channels = channels;
    }

    /// Sends the guest and records the result. For a live save, `stopped` is called when the guest is paused.
    pub fn run(
        mut self,
        parts: &MachineComponents,
        socket: &UnixStream,
        on_paused: impl FnOnce(),
    ) -> Result<(), SaveError> {
        // A migration may be evacuating the host, so it does not wait for a dump.
        self.saves.dumps.abort();
        let channels = self.channels.take();
        let result = self.send(parts, socket, channels, on_paused);
        match &result {
            Ok(()) => {
                tracing::info!("guest saved");
                self.saves.finish(Phase::Saved);
            }
            Err(error) => {
                let message = crate::error::chain(error);
                tracing::error!(error = message, "cannot save the guest");
                self.saves.finish(Phase::Failed(message));
            }
        }
        result
    }

    fn send(
        &self,
        parts: &MachineComponents,
        socket: &UnixStream,
        channels: Option<OutgoingChannels>,
        on_paused: impl FnOnce(),
    ) -> Result<(), SaveError> {
        let (saves, progress) = (&self.saves, &self.saves.progress);
        progress.pages_total.store(parts.pages(), Ordering::Relaxed);
        progress.remaining_bytes.store(parts.pages() * PAGE_BYTES, Ordering::Relaxed);
        socket.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(SaveError::Connection)?;
        let has_channels = channels.is_some();
        if !has_channels {
            self.shut_down_on_abort(socket)?;
        }
        let new_writer = || BufWriter::with_capacity(BUFFER_BYTES, socket);
        let Some(limits) = self.live else {
            let (saved_header, payloads) = quiesce_and_save(parts)?;
            let mut writer = SaveStreamWriter::start(new_writer(), &saved_header)?;
            CopyRound::all_ram(&parts.vm, &parts.memory).send(
                ChannelShard::ALL,
                &mut writer,
                |pages_done, writer| {
                    self.report_progress(pages_done, parts.pages(), sent_by(writer));
                    !saves.is_aborted()
                },
            )?;
            return self.end(&payloads, Output { writer, senders: None }, socket);
        };
        // Dropped last: disabling dirty logging takes a while, and the destination has the guest by then.
        let mut log = DirtyLog::start_all_dirty(&parts.vm, &parts.memory)?;
        let mut output = Output { writer: SaveStreamWriter::start(new_writer(), &header(parts))?, senders: None };
        let result = self.send_live_memory(parts, socket, (limits, channels), (&mut log, &mut output), on_paused);
        if has_channels
            && let Err(error) = &result
            && let Err(error) = output.writer.abort(&crate::error::chain(error))
        {
            tracing::debug!(%error, "cannot send the cause of the failure to the destination");
        }
        self.end(&result?, output, socket)
    }

    /// Lets machine teardown interrupt a blocked write. While channels carry the memory, nothing blocks on `socket`,
    /// and it must stay open for the abort frame.
    fn shut_down_on_abort(&self, socket: &UnixStream) -> Result<(), SaveError> {
        self.saves.state().stream = Some(socket.try_clone().map_err(SaveError::Connection)?);
        Ok(())
    }

    /// Runs pre-copy, pauses the guest and sends its remaining memory. Returns the states that follow.
    fn send_live_memory<W: Write>(
        &self,
        parts: &MachineComponents,
        socket: &UnixStream,
        (limits, channels): (LiveMigrationLimits, Option<OutgoingChannels>),
        (log, output): (&mut DirtyLog<'_>, &mut Output<W>),
        on_paused: impl FnOnce(),
    ) -> Result<Vec<Payload>, SaveError> {
        let (saves, progress) = (&self.saves, &self.saves.progress);
        if let Some(OutgoingChannels { channels, compression }) = &channels {
            tracing::info!(channels = channels.len(), ?compression, "sending guest memory over direct channels");
            output.writer.channels(channels.len() as u16)?;
        }
        output.senders = channels.map(|channels| Senders::start(channels, limits.bytes_per_second)).transpose()?;
        parts.prepare_save();
        let throttle = live::run_precopy(saves, parts, socket, limits, (&mut *log, &mut *output))?;
        parts.prepare_save();
        self.stop()?;
        drop(throttle);
        on_paused();
        let (_, payloads) = quiesce_and_save(parts)?;
        progress.quiesce_and_save_us.store(self.paused_us(), Ordering::Relaxed);
        log.collect()?;
        let dirty_pages = log.pages();
        let check_canceled = || live::check_cancellation(saves, socket, Duration::ZERO);
        output.senders.iter().for_each(Senders::remove_bandwidth_limit);
        output.send(&Arc::new(log.take_round()), |pages_done, sent| {
            self.report_progress(parts.pages() - dirty_pages + pages_done, parts.pages(), sent);
            check_canceled()
        })?;
        self.report_progress(parts.pages(), parts.pages(), output.sent());
        if let Some(senders) = &mut output.senders {
            self.shut_down_on_abort(socket)?;
            senders.end(check_canceled)?;
        }
        Ok(payloads)
    }

    /// Pauses the guest after pre-copy. It stays paused even if the save then fails.
    fn stop(&self) -> Result<(), SaveError> {
        let mut state = self.saves.state();
        if state.aborted {
            return Err(SaveError::Aborted);
        }
        self.saves.stop_guest(&mut state);
        Ok(())
    }

    /// How long the guest has been paused, or 0 if it is running.
    fn paused_us(&self) -> u64 {
        let since = self.saves.state().paused_since;
        since.map_or(0, |since| u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX))
    }

    fn report_progress(&self, pages_done: u64, pages: u64, sent: SendTotals) {
        let progress = &self.saves.progress;
        progress.pages_done.store(pages_done, Ordering::Relaxed);
        progress.remaining_bytes.store((pages - pages_done) * PAGE_BYTES, Ordering::Relaxed);
        progress.record_totals(sent);
    }

    fn end<W: Write>(&self, payloads: &[Payload], mut output: Output<W>, socket: &UnixStream) -> Result<(), SaveError> {
        for payload in payloads {
            output.writer.state(payload)?;
        }
        if self.saves.is_aborted() {
            return Err(SaveError::Aborted);
        }
        output.writer.end()?;
        let progress = &self.saves.progress;
        progress.record_totals(output.sent());
        progress.downtime_us.store(self.paused_us(), Ordering::Relaxed);
        socket.shutdown(Shutdown::Write).map_err(SaveError::Connection)
    }
}

/// Waits for the guest to pause, and returns all its state except memory. Nothing writes to memory afterwards, so pages
/// sent from here on are final.
fn quiesce_and_save(parts: &MachineComponents) -> Result<(Header, Vec<Payload>), MachineStateError> {
    parts.quiesce()?;
    // Block hot plug so that the header matches the states. Not during the drain, because machine teardown waits for
    // this lock.
    let _hotplug_guard = parts.devices.lock_connections();
    parts.request_pending_removals()?;
    Ok((parts.header(), parts.save()?))
}

/// The header of a running guest. If it releases a device during pre-copy, the destination rejects it.
fn header(parts: &MachineComponents) -> Header {
    let _hotplug_guard = parts.devices.lock_connections();
    parts.header()
}

impl Drop for Session {
    fn drop(&mut self) {
        self.saves.finish(Phase::Failed("the client disconnected before the guest was saved".to_owned()));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    fn saves() -> (Arc<SaveManager>, Arc<RunGate>, Arc<DiskGate>) {
        let (gate, disk_gate) = (RunGate::new(), DiskGate::new());
        (SaveManager::new(gate.clone(), disk_gate.clone()), gate, disk_gate)
    }

    fn state_of(saves: &SaveManager) -> Option<SaveState> {
        saves.status().map(|status| status.state)
    }

    #[test]
    fn guest_is_paused_from_save_start_until_resume() {
        let (saves, gate, disk_gate) = saves();
        assert_eq!(saves.resume(None), Ok(false));
        let session = saves.begin(None, None).unwrap();
        assert!(gate.is_closed_for(StopReason::Saved) && !disk_gate.is_open());
        assert_eq!(saves.begin(None, None).err(), Some(SaveRejection::AlreadySaving));
        assert_eq!(saves.resume(None), Err(SaveRejection::SaveInProgress));
        assert_eq!(state_of(&saves), Some(SaveState::Saving));

        saves.finish(Phase::Saved);
        drop(session);
        assert_eq!(state_of(&saves), Some(SaveState::Saved));
        assert!(gate.is_closed_for(StopReason::Saved) && !disk_gate.is_open(), "the sent state stays current");
        assert_eq!(saves.resume(None), Ok(true));
        assert!(gate.is_open() && disk_gate.is_open());
        assert_eq!(saves.status(), None);
    }

    #[test]
    fn guest_saved_for_a_migration_resumes_only_for_that_migration() {
        let (saves, gate, disk_gate) = saves();
        let session = saves.begin(Some(7), None).unwrap();
        saves.finish(Phase::Saved);
        drop(session);
        for other in [None, Some(6)] {
            assert_eq!(saves.resume(other), Ok(false));
            assert!(gate.is_closed_for(StopReason::Saved) && !disk_gate.is_open());
            assert_eq!(saves.status().and_then(|status| status.migration), Some(7));
        }
        assert_eq!(saves.resume(Some(7)), Ok(true));
        assert!(gate.is_open() && disk_gate.is_open());
    }

    #[test]
    fn a_client_that_is_gone_leaves_the_guest_stopped_until_it_is_resumed_or_saved_again() {
        let (saves, gate, _) = saves();
        drop(saves.begin(None, None).unwrap());
        let status = saves.status().unwrap();
        assert_eq!(status.state, SaveState::Failed);
        assert!(status.error.unwrap().contains("client disconnected"));
        assert!(gate.is_closed_for(StopReason::Saved));

        let again = saves.begin(None, None).unwrap();
        assert_eq!(state_of(&saves), Some(SaveState::Saving));
        drop(again);
        gate.close(StopReason::Lease);
        assert_eq!(saves.resume(None), Ok(true));
        assert!(!gate.is_open(), "the lease is a separate stop reason");
    }

    #[test]
    fn live_save_pauses_only_for_the_final_pass() {
        let (saves, gate, disk_gate) = saves();
        let live = Some(LiveMigrationLimits::default());
        let session = saves.begin(Some(7), live).unwrap();
        assert!(gate.is_open() && disk_gate.is_open());
        assert_eq!(saves.begin(None, live).err(), Some(SaveRejection::AlreadySaving));
        assert_eq!(saves.resume(None), Ok(false), "a requested pause can be resumed during pre-copy");
        saves.progress.throttle_percent.store(30, Ordering::Relaxed);
        drop(session);
        let failed = saves.status().unwrap();
        assert_eq!((failed.state, failed.migration, failed.throttle_percent), (SaveState::Failed, Some(7), 0));
        assert!(gate.is_open() && disk_gate.is_open());

        let session = saves.begin(None, live).unwrap();
        session.stop().unwrap();
        assert!(gate.is_closed_for(StopReason::Saved) && !disk_gate.is_open());
        assert_eq!(saves.resume(None), Err(SaveRejection::SaveInProgress));
        drop(session);
        assert!(gate.is_closed_for(StopReason::Saved), "the final pass may have arrived");
        // The guest is already paused, so a failed live save leaves it paused.
        drop(saves.begin(None, live).unwrap());
        assert!(gate.is_closed_for(StopReason::Saved) && !disk_gate.is_open());
        assert_eq!(saves.resume(None), Ok(true));
        assert!(gate.is_open() && disk_gate.is_open());

        let session = saves.begin(None, live).unwrap();
        saves.state().aborted = true;
        assert!(matches!(session.stop(), Err(SaveError::Aborted)));
        assert!(gate.is_open() && disk_gate.is_open());
    }

    #[test]
    fn machine_teardown_aborts_a_save() {
        let (saves, gate, _) = saves();
        saves.abort();
        let session = saves.begin(None, None).unwrap();
        let (near, far) = UnixStream::pair().unwrap();
        saves.state().stream = Some(near.try_clone().unwrap());
        let saver = std::thread::spawn(move || {
            // Like a save, write until the connection fails.
            let mut written = &near;
            while std::io::Write::write_all(&mut written, &[0; 4096]).is_ok() {}
            drop(session);
        });
        let before = Instant::now();
        saves.abort();
        assert!(before.elapsed() < ABORT_TIMEOUT);
        saver.join().unwrap();
        assert_eq!(state_of(&saves), Some(SaveState::Failed));
        assert!(gate.is_closed_for(StopReason::Saved));
        drop(far);
    }
}
