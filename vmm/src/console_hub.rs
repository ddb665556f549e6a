//! Connects the guest's console devices (serial port, virtio console) to console clients and the console log.
//!
//! The guest must never wait for a reader. Output goes to a 64 KiB scrollback ring, to a bounded buffer per client, and
//! to the log thread's buffer. A slow client or a hung log disk loses its oldest bytes and gets a count of them. Input
//! is bounded too, and goes only to the focused device, because two terminals would both echo it.
//! [`is_primary_console_virtio`] determines which one the guest kernel reads.
//!
//! Start at [`ConsoleHub::add_device`] (guest side), [`ConsoleHub::attach`] (client side) and [`serve_client`], which
//! connects a client's socket to the hub.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

mod log;

use log::LogThread;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::event_notifier::{EventNotifier, readable};
use crate::sync::locked;

/// Size of the scrollback that a new client receives first.
pub const SCROLLBACK_BYTES: usize = 64 << 10;
/// Output that a client may leave unread. On overflow, all but the last [`SCROLLBACK_BYTES`] are dropped. Dropping half
/// gives a slightly slow client an occasional gap instead of one in every line.
pub const CLIENT_BUFFER_BYTES: usize = 2 * SCROLLBACK_BYTES;
/// After a gap, output resumes at a line start if one is found within this many bytes.
const LINE_SEARCH_BYTES: usize = 4 << 10;
/// Maximum of concurrent clients of one console.
pub const MAX_CLIENTS: usize = 16;
/// Maximum of input that the guest has not read yet. Further input is dropped, which the user notices as missing echo.
pub const INPUT_QUEUE_BYTES: usize = 16 << 10;
/// `console.log` is rotated to `console.log.1` at this size.
pub const LOG_ROTATE_BYTES: u64 = 1 << 20;
/// Output buffered for a slow log disk.
const LOG_BUFFER_BYTES: usize = 256 << 10;

/// Receives guest output from a device. Never blocks and never fails, because the guest cannot use the error.
pub trait ConsoleSink: Send + Sync {
    fn write(&self, bytes: &[u8]);

    /// Whether the device may write now. A console always accepts output; a sink that applies backpressure notifies
    /// [`ConsoleSource::notifier`] when it has space again.
    fn has_capacity(&self) -> bool {
        true
    }
}

/// Provides console input to a device.
pub trait ConsoleSource: Send + Sync {
    /// Reads up to `buffer.len()` bytes. Returns 0 if there are none.
    fn read(&self, buffer: &mut [u8]) -> usize;
    /// Notified when input is available. Clear it before [`read`](Self::read) to avoid spurious wake-ups.
    fn notifier(&self) -> &Arc<EventNotifier>;
}

#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    #[error(
        "the console already has the maximum of {MAX_CLIENTS} clients; detach one (ctrl-] in `quorate vm console`)"
    )]
    TooManyClients,
    #[error("cannot create an eventfd for the console")]
    EventFd(#[source] io::Error),
    #[error("cannot open the console log {path}")]
    OpenLog {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot start the console log thread")]
    LogThread(#[source] io::Error),
}

/// One guest's console.
pub struct ConsoleHub {
    shared: Arc<Shared>,
    log: Option<LogThread>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<ConsoleHubState>,
    log: Mutex<LogBuffer>,
    log_wake: Condvar,
    /// Notified when the log thread has written everything.
    log_idle: Condvar,
}

#[derive(Default)]
struct ConsoleHubState {
    scrollback: VecDeque<u8>,
    devices: Vec<Arc<InputQueue>>,
    /// The device that receives input. Defaults to the first device.
    focused_input: Option<Arc<InputQueue>>,
    clients: Vec<Arc<ClientBuffer>>,
    bytes_out: u64,
    bytes_dropped: u64,
}

struct InputQueue {
    bytes: Mutex<VecDeque<u8>>,
    notifier: Arc<EventNotifier>,
}

struct ClientBuffer {
    state: Mutex<ClientState>,
    notifier: EventNotifier,
}

#[derive(Default)]
struct ClientState {
    bytes: VecDeque<u8>,
    /// Number of bytes dropped before the start of `bytes`.
    dropped_bytes: u64,
}

#[derive(Default)]
struct LogBuffer {
    enabled: bool,
    closing: bool,
    /// The log thread has taken a batch from the buffer and has not finished writing it.
    writing: bool,
    bytes: VecDeque<u8>,
    lost_bytes: u64,
}

/// Appends, and keeps only the last `limit` bytes. Returns how many old bytes were lost.
fn push_bounded(ring: &mut VecDeque<u8>, bytes: &[u8], limit: usize) -> u64 {
    let skipped = bytes.len().saturating_sub(limit);
    let bytes = &bytes[skipped..];
    let overflow = (ring.len() + bytes.len()).saturating_sub(limit);
    ring.drain(..overflow);
    ring.extend(bytes);
    (skipped + overflow) as u64
}

fn pop_into(queue: &mut VecDeque<u8>, buffer: &mut [u8]) -> usize {
    // Reading from a VecDeque<u8> cannot fail, but stops at the end of its first slice, hence the loop.
    let mut read_bytes = 0;
    while read_bytes < buffer.len() {
        match queue.read(&mut buffer[read_bytes..]) {
            Ok(0) | Err(_) => break,
            Ok(n) => read_bytes += n,
        }
    }
    read_bytes
}

impl ConsoleHub {
    /// Creates a console without a log file.
    pub fn new() -> Arc<Self> {
        Arc::new(Self { shared: Arc::new(Shared::default()), log: None })
    }

    /// Creates a console that a dedicated thread also logs to `path`, so that a hung log disk loses output but never
    /// delays the guest.
    pub fn with_log(path: &Path) -> Result<Arc<Self>, ConsoleError> {
        let shared = Arc::new(Shared::default());
        locked(&shared.log).enabled = true;
        let log = LogThread::start(path, Arc::clone(&shared))?;
        Ok(Arc::new(Self { shared, log: Some(log) }))
    }

    /// Registers a guest device.
    pub fn add_device(&self) -> Result<ConsoleDevice, ConsoleError> {
        let ready = EventNotifier::new().map_err(ConsoleError::EventFd)?;
        let input = Arc::new(InputQueue { bytes: Mutex::default(), notifier: Arc::new(ready) });
        locked(&self.shared.state).devices.push(Arc::clone(&input));
        Ok(ConsoleDevice { shared: Arc::clone(&self.shared), input })
    }

    /// Sends all further input to this device.
    pub fn route_input_to(&self, device: &ConsoleDevice) {
        locked(&self.shared.state).focused_input = Some(Arc::clone(&device.input));
    }

    /// Attaches a client, which reads the scrollback first.
    pub fn attach(&self) -> Result<ConsoleClient, ConsoleError> {
        let notifier = EventNotifier::new().map_err(ConsoleError::EventFd)?;
        let mut state = locked(&self.shared.state);
        if state.clients.len() >= MAX_CLIENTS {
            return Err(ConsoleError::TooManyClients);
        }
        if !state.scrollback.is_empty() {
            notifier.notify();
        }
        let buffer = Arc::new(ClientBuffer {
            state: Mutex::new(ClientState { bytes: state.scrollback.clone(), dropped_bytes: 0 }),
            notifier,
        });
        state.clients.push(Arc::clone(&buffer));
        Ok(ConsoleClient { shared: Arc::clone(&self.shared), buffer })
    }

    /// Waits until the log has all output so far. Returns false if that takes longer than `timeout`.
    pub(crate) fn flush_log(&self, timeout: Duration) -> bool {
        let is_pending = |log: &mut LogBuffer| log.writing || !log.bytes.is_empty();
        let waited = self.shared.log_idle.wait_timeout_while(locked(&self.shared.log), timeout, is_pending);
        !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
    }

    /// The last output, at most [`SCROLLBACK_BYTES`].
    pub fn scrollback(&self) -> Vec<u8> {
        locked(&self.shared.state).scrollback.iter().copied().collect()
    }

    /// Total bytes that the guest printed, and total bytes dropped for slow clients.
    pub fn output_and_dropped_bytes(&self) -> (u64, u64) {
        let state = locked(&self.shared.state);
        (state.bytes_out, state.bytes_dropped)
    }
}

impl Drop for ConsoleHub {
    fn drop(&mut self) {
        if let Some(log) = self.log.take() {
            log.finish(&self.shared);
        }
    }
}

impl Shared {
    fn write_output(&self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        {
            let mut state = locked(&self.state);
            state.bytes_out += bytes.len() as u64;
            push_bounded(&mut state.scrollback, bytes, SCROLLBACK_BYTES);
            state.bytes_dropped += state.clients.iter().map(|client| client.push_output(bytes)).sum::<u64>();
        }
        let mut log = locked(&self.log);
        if log.enabled {
            log.lost_bytes += push_bounded(&mut log.bytes, bytes, LOG_BUFFER_BYTES);
            self.log_wake.notify_one();
        }
    }

    /// Returns the number of bytes that the focused device accepted.
    fn queue_input(&self, bytes: &[u8]) -> usize {
        let state = locked(&self.state);
        let Some(device) = state.focused_input.as_ref().or(state.devices.first()) else {
            return 0;
        };
        let mut queue = locked(&device.bytes);
        let free = INPUT_QUEUE_BYTES.saturating_sub(queue.len());
        let part = &bytes[..bytes.len().min(free)];
        queue.extend(part);
        if !part.is_empty() {
            device.notifier.notify();
        }
        part.len()
    }
}

/// Whether a Linux guest reads input from the virtio console. `/dev/console` is the last `console=` on its command
/// line, or the serial port if there is none.
pub fn is_primary_console_virtio(cmdline: &str) -> bool {
    let mut consoles_reversed = cmdline.split_ascii_whitespace().rev().filter_map(|word| word.strip_prefix("console="));
    consoles_reversed.next().is_some_and(|name| name.starts_with("hvc"))
}

impl ClientBuffer {
    /// Queues output for the client and returns the number of bytes dropped.
    fn push_output(&self, bytes: &[u8]) -> u64 {
        let mut state = locked(&self.state);
        let mut dropped_bytes = 0;
        if state.bytes.len() + bytes.len() > CLIENT_BUFFER_BYTES {
            dropped_bytes = push_bounded(&mut state.bytes, bytes, SCROLLBACK_BYTES);
            let line_end = state.bytes.iter().take(LINE_SEARCH_BYTES).position(|byte| *byte == b'\n');
            dropped_bytes += state.bytes.drain(..line_end.map_or(0, |index| index + 1)).len() as u64;
            state.dropped_bytes += dropped_bytes;
        } else {
            state.bytes.extend(bytes);
        }
        self.notifier.notify();
        dropped_bytes
    }
}

/// A device's handle for console output and input.
pub struct ConsoleDevice {
    shared: Arc<Shared>,
    input: Arc<InputQueue>,
}

impl ConsoleSink for ConsoleDevice {
    fn write(&self, bytes: &[u8]) {
        self.shared.write_output(bytes);
    }
}

impl ConsoleSource for ConsoleDevice {
    fn read(&self, buffer: &mut [u8]) -> usize {
        pop_into(&mut locked(&self.input.bytes), buffer)
    }

    fn notifier(&self) -> &Arc<EventNotifier> {
        &self.input.notifier
    }
}

impl Drop for ConsoleDevice {
    fn drop(&mut self) {
        let mut state = locked(&self.shared.state);
        state.devices.retain(|queue| !Arc::ptr_eq(queue, &self.input));
        state.focused_input.take_if(|queue| Arc::ptr_eq(queue, &self.input));
    }
}

/// The result of a client read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientRead {
    Bytes(usize),
    /// No output is available; wait for [`ConsoleClient::notifier`].
    Empty,
    /// This many bytes were dropped because the client was too slow; the next read continues after them.
    Dropped(u64),
}

/// One reader of the console. Dropping it detaches it.
pub struct ConsoleClient {
    shared: Arc<Shared>,
    buffer: Arc<ClientBuffer>,
}

impl ConsoleClient {
    pub fn read(&self, buffer: &mut [u8]) -> ClientRead {
        let mut state = locked(&self.buffer.state);
        if state.dropped_bytes > 0 {
            return ClientRead::Dropped(std::mem::take(&mut state.dropped_bytes));
        }
        match pop_into(&mut state.bytes, buffer) {
            0 => ClientRead::Empty,
            read_bytes => ClientRead::Bytes(read_bytes),
        }
    }

    /// Sends input to the guest and returns the number of bytes accepted.
    pub fn send_input(&self, bytes: &[u8]) -> usize {
        self.shared.queue_input(bytes)
    }

    /// Becomes readable when [`read`](Self::read) has data.
    pub fn notifier(&self) -> &EventNotifier {
        &self.buffer.notifier
    }
}

impl Drop for ConsoleClient {
    fn drop(&mut self) {
        locked(&self.shared.state).clients.retain(|client| !Arc::ptr_eq(client, &self.buffer));
    }
}

/// Copies between a client and its socket until the socket closes. Blocks, so run it on a dedicated thread.
pub fn serve_client(client: &ConsoleClient, mut stream: UnixStream) -> io::Result<()> {
    stream.set_nonblocking(true)?;
    let mut unsent: VecDeque<u8> = VecDeque::new();
    let mut buffer = [0u8; 4096];
    loop {
        if unsent.is_empty() {
            client.notifier().clear();
            match client.read(&mut buffer) {
                ClientRead::Bytes(n) => unsent.extend(&buffer[..n]),
                ClientRead::Dropped(n) => {
                    unsent.extend(format!("\r\n[{n} bytes of console output left out: slow reader]\r\n").as_bytes());
                }
                ClientRead::Empty => {}
            }
        }
        if !unsent.is_empty() {
            match stream.write(unsent.make_contiguous()) {
                Ok(0) => return Ok(()),
                Ok(n) => {
                    unsent.drain(..n);
                    continue;
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            }
        }
        let interest = if unsent.is_empty() { PollFlags::POLLIN } else { PollFlags::POLLIN | PollFlags::POLLOUT };
        if !wait_socket_readable(client.notifier(), &stream, interest)? {
            continue;
        }
        match stream.read(&mut buffer) {
            Ok(0) => return Ok(()),
            // Input that does not fit is dropped, as on an overrun serial line.
            Ok(n) => {
                client.send_input(&buffer[..n]);
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
}

/// Waits for output or socket readiness. Returns true if the socket is readable or closed.
fn wait_socket_readable(output: &EventNotifier, stream: &UnixStream, interest: PollFlags) -> io::Result<bool> {
    let mut fds = [PollFd::new(stream.as_fd(), interest), readable(output)];
    // While unsent output waits for the socket, poll only the socket, so that more output causes no wake-up.
    let watched = if interest.contains(PollFlags::POLLOUT) { &mut fds[..1] } else { &mut fds[..] };
    match poll(watched, PollTimeout::NONE) {
        Ok(_) | Err(nix::errno::Errno::EINTR) => {}
        Err(e) => return Err(e.into()),
    }
    let socket = watched[0].revents().unwrap_or(PollFlags::empty());
    Ok(socket.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR))
}

#[cfg(test)]
mod tests;
