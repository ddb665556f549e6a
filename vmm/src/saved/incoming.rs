//! The state machine of an incoming guest, from waiting for the stream to running.
//!
//! ```text
//!            restore_attach               state restored                run
//!   Waiting ---------------> Loading --------------------------> Loaded -----> Running
//!      |                        |                                   |
//!      +------------------------+------- power_off, SIGTERM --------+--------> Ended
//! ```
//!
//! The main thread waits here and loads the guest; the control thread delivers hostd's requests. Any load error ends
//! the process, so an incomplete guest never runs, and the source still has it.

use std::io::{self, BufReader, Chain, Cursor, Read as _};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kvm_bindings::CpuId;
use vmm_control::{IncomingState, IncomingStatus};

use super::channel::{self, Channel, ChannelError, PendingChannels};
use super::frame::{FrameKind, FrameWriter, message_body};
use super::header::HeaderError;
use super::live::hangs_up_within;
use super::memory::{self, MemoryCopyError};
use super::parts::MachineStateError;
use super::payload::{PayloadError, Payloads};
use super::stream::{Item, SaveStreamReader, StreamError};
use crate::machine::Machine;
use crate::memory::GuestMemory;
use crate::sync::locked;

/// Read timeout, after which the source counts as gone.
const READ_TIMEOUT: Duration = Duration::from_secs(150);
/// Write timeout for responses, including the rejection message.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Read timeout for the source's error. It passes through both hostd processes, so a channel's close overtakes it.
const ABORT_FRAME_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("the guest cannot run on this host")]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Stream(#[from] StreamError),
    #[error(transparent)]
    Memory(#[from] MemoryCopyError),
    #[error(transparent)]
    Parts(#[from] MachineStateError),
    #[error(transparent)]
    Payload(#[from] PayloadError),
    #[error("cannot configure the restore connection")]
    Connection(#[source] io::Error),
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("the migration stream was closed while guest memory was being received")]
    Disconnected,
}

/// The parameters of the `run` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunPermit {
    pub epoch: u64,
    pub deadline_ns: Option<u64>,
    pub started_marker: PathBuf,
}

/// The reason why a request is invalid in the current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum IncomingRejection {
    #[error("this VMM is not waiting for an incoming guest")]
    NotIncoming,
    #[error("a guest is already being received on another connection")]
    InProgress,
    #[error("no guest is loaded yet")]
    NotLoaded,
}

/// The connection that carries the guest, and the bytes read together with the request.
pub struct Source {
    pub socket: UnixStream,
    pub received: Vec<u8>,
}

enum IncomingPhase {
    Waiting,
    /// Reserved for a client whose connection is being upgraded to a stream.
    Reserved,
    Arrived(Source),
    Loading(UnixStream),
    Loaded,
    Permitted(RunPermit),
    Running,
    Ended,
}

pub struct Incoming {
    state: Mutex<IncomingPhase>,
    changed: Condvar,
    bytes: AtomicU64,
    channels: PendingChannels,
}

impl Default for Incoming {
    fn default() -> Self {
        let (state, changed) = (Mutex::new(IncomingPhase::Waiting), Condvar::new());
        Self { state, changed, bytes: AtomicU64::new(0), channels: PendingChannels::default() }
    }
}

impl Incoming {
    fn state(&self) -> MutexGuard<'_, IncomingPhase> {
        locked(&self.state)
    }

    fn set_phase(&self, next_phase: IncomingPhase) {
        let mut state = self.state();
        // `Ended` is final.
        if !matches!(*state, IncomingPhase::Ended) {
            *state = next_phase;
        }
        drop(state);
        self.changed.notify_all();
    }

    /// Reserves the restore for one client.
    pub fn reserve(&self) -> Result<(), IncomingRejection> {
        let mut state = self.state();
        match *state {
            IncomingPhase::Waiting => {
                *state = IncomingPhase::Reserved;
                Ok(())
            }
            IncomingPhase::Running | IncomingPhase::Ended => Err(IncomingRejection::NotIncoming),
            _ => Err(IncomingRejection::InProgress),
        }
    }

    /// Delivers the reserved client's connection. `None` means that it was lost before any data, so another client may
    /// try.
    pub fn deliver(&self, source: Option<Source>) {
        self.set_phase(source.map_or(IncomingPhase::Waiting, IncomingPhase::Arrived));
    }

    /// Keeps a direct channel until the stream refers to it.
    pub(crate) fn add_channel(&self, number: u16, channel: Channel) -> Result<(), IncomingRejection> {
        if self.status().is_none_or(|status| status.state == IncomingState::Loaded) {
            return Err(IncomingRejection::NotIncoming);
        }
        self.channels.add(number, channel);
        Ok(())
    }

    /// Allows the loaded guest to run.
    pub fn set_permit(&self, order: RunPermit) -> Result<(), IncomingRejection> {
        let mut state = self.state();
        match *state {
            IncomingPhase::Loaded => *state = IncomingPhase::Permitted(order),
            IncomingPhase::Permitted(_) | IncomingPhase::Running | IncomingPhase::Ended => {
                return Err(IncomingRejection::NotIncoming);
            }
            _ => return Err(IncomingRejection::NotLoaded),
        }
        drop(state);
        self.changed.notify_all();
        Ok(())
    }

    /// Cancels the restore.
    pub fn end(&self) {
        let mut state = self.state();
        if let IncomingPhase::Loading(socket) = &*state {
            // Fails only if the peer has already disconnected.
            let _ = socket.shutdown(Shutdown::Both);
        }
        if !matches!(*state, IncomingPhase::Running) {
            *state = IncomingPhase::Ended;
        }
        drop(state);
        self.changed.notify_all();
    }

    /// Returns true on the first call.
    pub fn mark_running(&self) -> bool {
        let previous_phase = std::mem::replace(&mut *self.state(), IncomingPhase::Running);
        !matches!(previous_phase, IncomingPhase::Running)
    }

    pub fn mark_loaded(&self) {
        self.set_phase(IncomingPhase::Loaded);
    }

    pub fn has_ended(&self) -> bool {
        matches!(*self.state(), IncomingPhase::Ended)
    }

    pub fn status(&self) -> Option<IncomingStatus> {
        let state = match *self.state() {
            IncomingPhase::Waiting | IncomingPhase::Reserved => IncomingState::Waiting,
            IncomingPhase::Arrived(_) | IncomingPhase::Loading(_) => IncomingState::Loading,
            IncomingPhase::Loaded | IncomingPhase::Permitted(_) => IncomingState::Loaded,
            IncomingPhase::Running | IncomingPhase::Ended => return None,
        };
        Some(IncomingStatus { state, bytes_received: self.bytes.load(Ordering::Relaxed) })
    }

    /// Waits for a client to deliver a guest. Returns `None` if canceled.
    pub fn wait_for_source(&self) -> io::Result<Option<Source>> {
        let mut state = self.state();
        loop {
            match &*state {
                IncomingPhase::Ended => return Ok(None),
                IncomingPhase::Arrived(source) => {
                    let loading = IncomingPhase::Loading(source.socket.try_clone()?);
                    return match std::mem::replace(&mut *state, loading) {
                        IncomingPhase::Arrived(source) => Ok(Some(source)),
                        _ => Ok(None),
                    };
                }
                _ => state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Waits for the `run` request. Returns `None` if canceled.
    pub fn wait_for_permit(&self) -> Option<RunPermit> {
        let mut state = self.state();
        loop {
            match &*state {
                IncomingPhase::Ended => return None,
                IncomingPhase::Permitted(order) => return Some(order.clone()),
                _ => state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }

    /// Loads a guest into a machine built as incoming, and sends the responses to the source. Returns the CPUID of each
    /// vCPU.
    pub fn load(&self, source: Source, machine: &mut Machine) -> Result<Vec<CpuId>, LoadError> {
        let socket = source.socket.try_clone().map_err(LoadError::Connection)?;
        socket.set_read_timeout(Some(READ_TIMEOUT)).map_err(LoadError::Connection)?;
        socket.set_write_timeout(Some(RESPONSE_TIMEOUT)).map_err(LoadError::Connection)?;
        let mut responses = FrameWriter::without_preamble(&socket);
        let input = Cursor::new(source.received).chain(BufReader::new(source.socket));
        let result = self.read_guest(input, &socket, &mut responses, machine);
        self.channels.clear();
        let send_result = match &result {
            Ok(_) => responses.write(FrameKind::Loaded, &[]),
            Err(error) => responses.write(FrameKind::Rejected, &[message_body(&crate::error::chain(error))]),
        };
        if let Err(error) = send_result {
            // The result is also available over the control socket.
            tracing::debug!(%error, "cannot send the restore result to the source");
        }
        result
    }

    fn read_guest(
        &self,
        input: Chain<Cursor<Vec<u8>>, BufReader<UnixStream>>,
        socket: &UnixStream,
        responses: &mut FrameWriter<&UnixStream>,
        machine: &mut Machine,
    ) -> Result<Vec<CpuId>, LoadError> {
        let parts = machine.parts();
        let (header, mut reader) = SaveStreamReader::start(input)?;
        header.check(&parts.as_destination())?;
        machine.grow_to_saved(&header)?;
        reader.accept_ranges(parts.ram());
        if let Err(error) = responses.write(FrameKind::Accepted, &[]) {
            tracing::debug!(%error, "cannot send the header acceptance to the source");
        }
        // The states and the end are read only after every channel is complete.
        let channel_bytes = match reader.channels()? {
            Some(count) => self
                .receive_channels(count, socket, &parts.memory)
                .map_err(|error| prefer_source_error(error, &mut reader, socket))?,
            None => 0,
        };
        let mut payloads = Payloads::default();
        loop {
            match reader.next_item()? {
                Item::Pages { address, data } => memory::put_pages(&parts.memory, address, data)?,
                Item::Zeros { address, pages } => memory::put_zeros(&parts.memory, address, pages)?,
                Item::State(payload) => payloads.add(payload)?,
                Item::End => break,
            }
            self.bytes.store(channel_bytes + reader.bytes(), Ordering::Relaxed);
        }
        self.bytes.store(channel_bytes + reader.bytes(), Ordering::Relaxed);
        socket.set_nonblocking(true).map_err(LoadError::Connection)?;
        reader.check_no_trailing_data()?;
        socket.set_nonblocking(false).map_err(LoadError::Connection)?;
        Ok(machine.restore(payloads)?)
    }

    /// Receives the memory, unless the main stream on `socket` closes first. Returns the number of bytes received.
    fn receive_channels(&self, count: u16, socket: &UnixStream, memory: &GuestMemory) -> Result<u64, LoadError> {
        let check_connected = || match hangs_up_within(socket, Duration::ZERO).map_err(LoadError::Connection)? {
            true => Err(LoadError::Disconnected),
            false => Ok(()),
        };
        tracing::info!(channels = count, "receiving guest memory over direct channels");
        channel::receive(self.channels.take(count, check_connected)?, memory, |bytes| {
            self.bytes.store(bytes, Ordering::Relaxed);
            check_connected()
        })?;
        Ok(self.bytes.load(Ordering::Relaxed))
    }
}

/// Replaces the error of a connection that the source closed with the source's own, if the main stream delivers one.
/// Both hosts report the failure, and the user sees only the first report.
fn prefer_source_error(
    error: LoadError,
    reader: &mut SaveStreamReader<impl io::Read>,
    socket: &UnixStream,
) -> LoadError {
    let is_closed = match &error {
        LoadError::Channel(error) => error.is_closed_by_peer(),
        error => matches!(error, LoadError::Disconnected),
    };
    if is_closed
        && socket.set_read_timeout(Some(ABORT_FRAME_TIMEOUT)).is_ok()
        && let Err(aborted @ StreamError::Aborted(_)) = reader.next_item()
    {
        return aborted.into();
    }
    error
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn order(epoch: u64) -> RunPermit {
        RunPermit { epoch, deadline_ns: None, started_marker: "/started".into() }
    }

    fn source() -> (Source, UnixStream) {
        let (near, far) = UnixStream::pair().unwrap();
        (Source { socket: near, received: b"begun".to_vec() }, far)
    }

    #[test]
    fn a_guest_runs_only_after_it_was_loaded_and_once() {
        let incoming = Incoming::default();
        assert_eq!(incoming.set_permit(order(42)), Err(IncomingRejection::NotLoaded));
        incoming.reserve().unwrap();
        assert_eq!(incoming.reserve(), Err(IncomingRejection::InProgress));
        // That client disconnected, so another may reserve.
        incoming.deliver(None);
        incoming.reserve().unwrap();
        let (near, _far) = source();
        incoming.deliver(Some(near));
        let taken = incoming.wait_for_source().unwrap().unwrap();
        assert_eq!(taken.received, b"begun");
        assert_eq!(incoming.status().unwrap().state, IncomingState::Loading);
        assert_eq!(incoming.reserve(), Err(IncomingRejection::InProgress));
        assert_eq!(incoming.set_permit(order(42)), Err(IncomingRejection::NotLoaded));
        incoming.mark_loaded();
        assert_eq!(incoming.status().unwrap().state, IncomingState::Loaded);
        incoming.set_permit(order(42)).unwrap();
        assert_eq!(incoming.set_permit(order(43)), Err(IncomingRejection::NotIncoming));
        assert_eq!(incoming.wait_for_permit(), Some(order(42)));
        assert!(incoming.mark_running() && !incoming.mark_running());
        assert_eq!(incoming.status(), None);
        assert_eq!(incoming.reserve(), Err(IncomingRejection::NotIncoming));
    }

    #[test]
    fn cancel_wakes_waiters_and_closes_the_stream() {
        let incoming = Arc::new(Incoming::default());
        let waiter = std::thread::spawn({
            let incoming = Arc::clone(&incoming);
            move || incoming.wait_for_source().unwrap().is_none()
        });
        incoming.end();
        assert!(waiter.join().unwrap());
        assert_eq!(incoming.wait_for_permit(), None);
        incoming.mark_loaded();
        assert!(incoming.has_ended(), "cancellation is final");

        let incoming = Incoming::default();
        incoming.reserve().unwrap();
        let (near, _far) = source();
        incoming.deliver(Some(near));
        let mut taken = incoming.wait_for_source().unwrap().unwrap();
        incoming.end();
        assert_eq!(taken.socket.read(&mut [0]).unwrap(), 0);
        assert_eq!(incoming.set_permit(order(1)), Err(IncomingRejection::NotIncoming));
    }
}
