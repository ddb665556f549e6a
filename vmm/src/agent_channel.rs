//! The host side of the guest agent channel. Connects one client to the guest's `org.qemu.guest_agent.0` port.
//!
//! Unlike the console, the channel carries requests and responses. It has one client at a time and is lossless while
//! both ends are connected: unread data stays in the client's socket or in the guest's ring.
//!
//! Bytes from one session must never reach a later one:
//! - Without a client, guest output is discarded, as QEMU does with a closed chardev. It responds to a client that has
//!   left, and an agent blocked in a write would not serve the next client.
//! - Client input is buffered until the guest opens its port, and dropped when the client disconnects, so that a
//!   shutdown request is not executed after the client has given up.
//! - When the guest closes its port or resets, the client reads the remaining output and then EOF.
//! - A new client is served only after the device has notified the guest that the previous one left
//!   ([`AgentChannel::acknowledge`]).
//!
//! Start at [`AgentChannel::attach`] and [`serve_client`]. The device uses [`ConsoleSink`] and [`ConsoleSource`].

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::Serialize;

use crate::console_hub::{ConsoleSink, ConsoleSource};
use crate::event_notifier::{EventNotifier, readable};
use crate::sync::locked;

/// Buffered output at which the guest must wait. One more descriptor chain may exceed it.
pub const TO_CLIENT_BUFFER_BYTES: usize = 64 << 10;
/// Buffered input at which the client must wait.
pub const TO_GUEST_BUFFER_BYTES: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub enum AgentChannelError {
    #[error("the guest agent is in use by another client; retry when it has disconnected")]
    AlreadyAttached,
    #[error("cannot create an eventfd for the guest agent channel")]
    EventFd(#[source] io::Error),
}

/// Identifies a client connection; unique within the process.
pub type ConnectionId = u64;

/// A guest's agent channel. It lives as long as the process, across resets.
pub struct AgentChannel {
    state: Mutex<AgentChannelState>,
    device_notifier: Arc<EventNotifier>,
}

#[derive(Default)]
struct AgentChannelState {
    guest_open: bool,
    client: Option<Arc<Connection>>,
    /// The client that the device has acknowledged.
    acknowledged: Option<ConnectionId>,
    last_id: ConnectionId,
    counters: AgentCounters,
}

struct Connection {
    id: ConnectionId,
    buffers: Mutex<Buffers>,
    notifier: EventNotifier,
}

#[derive(Default)]
struct Buffers {
    to_guest: VecDeque<u8>,
    to_client: VecDeque<u8>,
    ended: bool,
}

/// A snapshot of the channel's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct AgentCounters {
    pub bytes_out: u64,
    pub bytes_in: u64,
    /// Guest output discarded because no client was connected.
    pub bytes_discarded: u64,
    pub clients: u64,
    pub clients_refused: u64,
    /// Number of times that the guest opened its port.
    pub guest_opens: u64,
}

fn take_into(queue: &mut VecDeque<u8>, buffer: &mut [u8]) -> usize {
    let count = queue.len().min(buffer.len());
    for (to, from) in buffer.iter_mut().zip(queue.drain(..count)) {
        *to = from;
    }
    if queue.is_empty() {
        // Shrink, so that one long chain does not pin memory for the life of the guest.
        queue.shrink_to(TO_CLIENT_BUFFER_BYTES);
    }
    count
}

impl AgentChannel {
    pub fn new() -> Result<Arc<Self>, AgentChannelError> {
        let device_notifier = Arc::new(EventNotifier::new().map_err(AgentChannelError::EventFd)?);
        Ok(Arc::new(Self { state: Mutex::default(), device_notifier }))
    }

    /// Attaches a client. Fails if one is already attached.
    pub fn attach(self: &Arc<Self>) -> Result<AgentClient, AgentChannelError> {
        let notifier = EventNotifier::new().map_err(AgentChannelError::EventFd)?;
        let mut state = locked(&self.state);
        if state.client.is_some() {
            state.counters.clients_refused += 1;
            return Err(AgentChannelError::AlreadyAttached);
        }
        state.last_id += 1;
        state.counters.clients += 1;
        let connection = Arc::new(Connection { id: state.last_id, buffers: Mutex::default(), notifier });
        state.client = Some(Arc::clone(&connection));
        drop(state);
        self.device_notifier.notify();
        Ok(AgentClient { channel: Arc::clone(self), connection })
    }

    /// Whether a process in the guest has the port open.
    pub fn is_guest_open(&self) -> bool {
        locked(&self.state).guest_open
    }

    pub fn counters(&self) -> AgentCounters {
        locked(&self.state).counters
    }

    /// Starts serving the current client and returns its id. The device notifies the guest if the id has changed.
    pub fn acknowledge(&self) -> Option<ConnectionId> {
        let mut state = locked(&self.state);
        state.acknowledged = state.client.as_ref().map(|client| client.id);
        state.acknowledged
    }

    /// Records that the guest opened or closed its port. Closing ends the client's connection.
    pub fn set_guest_open(&self, open: bool) {
        let mut state = locked(&self.state);
        let was_open = std::mem::replace(&mut state.guest_open, open);
        match (was_open, open) {
            (false, true) => state.counters.guest_opens += 1,
            (true, false) => {
                if let Some(client) = state.client.take() {
                    locked(&client.buffers).ended = true;
                    client.notifier.notify();
                }
            }
            _ => {}
        }
    }
}

impl AgentChannelState {
    /// The current client, if the device has acknowledged it.
    fn acknowledged_client(&self) -> Option<&Arc<Connection>> {
        self.client.as_ref().filter(|client| Some(client.id) == self.acknowledged)
    }
}

impl ConsoleSink for AgentChannel {
    fn write(&self, bytes: &[u8]) {
        let mut state = locked(&self.state);
        let Some(client) = state.acknowledged_client() else {
            state.counters.bytes_discarded += bytes.len() as u64;
            return;
        };
        locked(&client.buffers).to_client.extend(bytes);
        client.notifier.notify();
        state.counters.bytes_out += bytes.len() as u64;
    }

    fn has_capacity(&self) -> bool {
        let state = locked(&self.state);
        state
            .acknowledged_client()
            .is_none_or(|client| locked(&client.buffers).to_client.len() < TO_CLIENT_BUFFER_BYTES)
    }
}

impl ConsoleSource for AgentChannel {
    fn read(&self, buffer: &mut [u8]) -> usize {
        let mut state = locked(&self.state);
        let Some(client) = state.acknowledged_client().filter(|_| state.guest_open) else {
            return 0;
        };
        let read_bytes = take_into(&mut locked(&client.buffers).to_guest, buffer);
        if read_bytes > 0 {
            client.notifier.notify();
        }
        state.counters.bytes_in += read_bytes as u64;
        read_bytes
    }

    fn notifier(&self) -> &Arc<EventNotifier> {
        &self.device_notifier
    }
}

/// The result of a client read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentRead {
    Bytes(usize),
    Empty,
    /// The guest closed its port, or reset.
    Ended,
}

/// The one client of a guest's agent. Dropping it detaches it.
pub struct AgentClient {
    channel: Arc<AgentChannel>,
    connection: Arc<Connection>,
}

impl AgentClient {
    pub fn read(&self, buffer: &mut [u8]) -> AgentRead {
        let mut buffers = locked(&self.connection.buffers);
        let was_full = buffers.to_client.len() >= TO_CLIENT_BUFFER_BYTES;
        let read_bytes = take_into(&mut buffers.to_client, buffer);
        if was_full {
            self.channel.device_notifier.notify();
        }
        match (read_bytes, buffers.ended) {
            (0, true) => AgentRead::Ended,
            (0, false) => AgentRead::Empty,
            (read_bytes, _) => AgentRead::Bytes(read_bytes),
        }
    }

    /// Number of bytes that [`send`](Self::send) currently accepts.
    pub fn free_bytes(&self) -> usize {
        TO_GUEST_BUFFER_BYTES.saturating_sub(locked(&self.connection.buffers).to_guest.len())
    }

    /// Queues input for the guest and returns the number of bytes accepted.
    pub fn send(&self, bytes: &[u8]) -> usize {
        let mut buffers = locked(&self.connection.buffers);
        let free = TO_GUEST_BUFFER_BYTES.saturating_sub(buffers.to_guest.len());
        let part = &bytes[..bytes.len().min(free)];
        buffers.to_guest.extend(part);
        self.channel.device_notifier.notify();
        part.len()
    }

    /// Becomes readable when the result of [`read`](Self::read) or [`free_bytes`](Self::free_bytes) may have changed.
    pub fn notifier(&self) -> &EventNotifier {
        &self.connection.notifier
    }
}

impl Drop for AgentClient {
    fn drop(&mut self) {
        let mut state = locked(&self.channel.state);
        state.client.take_if(|client| client.id == self.connection.id);
        drop(state);
        self.channel.device_notifier.notify();
    }
}

/// Why a client's connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentDisconnect {
    ClientClosed,
    GuestClosed,
}

/// Copies between a client and its socket until one end closes. `received` was read together with the attach request.
/// Blocks, so run it on a dedicated thread.
pub fn serve_client(client: &AgentClient, mut stream: UnixStream, received: Vec<u8>) -> io::Result<AgentDisconnect> {
    stream.set_nonblocking(true)?;
    let (mut pending_to_client, mut pending_to_guest) = (VecDeque::new(), VecDeque::from(received));
    let mut buffer = [0u8; 4096];
    loop {
        // Clear before checking the buffers, so that later changes notify again.
        client.notifier().clear();
        deliver(client, &mut pending_to_guest);
        if pending_to_client.is_empty() {
            match client.read(&mut buffer) {
                AgentRead::Bytes(count) => pending_to_client.extend(&buffer[..count]),
                AgentRead::Empty => {}
                AgentRead::Ended => return Ok(AgentDisconnect::GuestClosed),
            }
        }
        if !pending_to_client.is_empty() {
            match stream.write(pending_to_client.make_contiguous()) {
                Ok(0) => return Ok(AgentDisconnect::ClientClosed),
                Ok(count) => {
                    pending_to_client.drain(..count);
                    continue;
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            }
        }
        let mut interest = PollFlags::empty();
        // Backpressure: input that the guest does not consume stays in the socket.
        interest.set(PollFlags::POLLIN, pending_to_guest.is_empty() && client.free_bytes() > 0);
        interest.set(PollFlags::POLLOUT, !pending_to_client.is_empty());
        let ready_events = wait_for(client.notifier(), &stream, interest)?;
        if ready_events.contains(PollFlags::POLLIN) {
            match stream.read(&mut buffer) {
                Ok(0) => return Ok(AgentDisconnect::ClientClosed),
                Ok(count) => pending_to_guest.extend(&buffer[..count]),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        } else if ready_events.intersects(PollFlags::POLLHUP | PollFlags::POLLERR) {
            return Ok(AgentDisconnect::ClientClosed);
        }
    }
}

fn deliver(client: &AgentClient, pending_to_guest: &mut VecDeque<u8>) {
    if !pending_to_guest.is_empty() {
        let sent = client.send(pending_to_guest.make_contiguous());
        pending_to_guest.drain(..sent);
    }
}

/// Waits for a notification from the guest side or for socket readiness. Returns the socket's events.
fn wait_for(notifier: &EventNotifier, stream: &UnixStream, interest: PollFlags) -> io::Result<PollFlags> {
    let mut fds = [PollFd::new(stream.as_fd(), interest), readable(notifier)];
    match poll(&mut fds, PollTimeout::NONE) {
        Ok(_) | Err(nix::errno::Errno::EINTR) => {}
        Err(e) => return Err(e.into()),
    }
    Ok(fds[0].revents().unwrap_or(PollFlags::empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_channel() -> Arc<AgentChannel> {
        let channel = AgentChannel::new().unwrap();
        channel.set_guest_open(true);
        channel
    }

    fn read(source: &AgentChannel) -> Vec<u8> {
        let mut buffer = [0; 1000];
        let read_bytes = source.read(&mut buffer);
        buffer[..read_bytes].to_vec()
    }

    #[test]
    fn there_is_one_client_at_a_time() {
        let channel = open_channel();
        let first = channel.attach().unwrap();
        assert!(matches!(channel.attach(), Err(AgentChannelError::AlreadyAttached)));
        drop(first);
        channel.attach().unwrap();
        assert_eq!((channel.counters().clients, channel.counters().clients_refused), (2, 1));
    }

    #[test]
    fn output_without_a_client_is_discarded() {
        let channel = open_channel();
        assert!(channel.has_capacity());
        channel.write(b"{\"return\": {}}\n");
        let client = channel.attach().unwrap();
        // The guest has not been notified of this client yet, so this output belongs to an earlier one.
        channel.write(b"late");
        channel.acknowledge();
        channel.write(b"new");
        let mut buffer = [0; 100];
        assert_eq!(client.read(&mut buffer), AgentRead::Bytes(3));
        assert_eq!(&buffer[..3], b"new");
        assert_eq!(channel.counters().bytes_discarded, 19);
    }

    #[test]
    fn input_waits_for_the_guest_and_is_dropped_on_disconnect() {
        let channel = AgentChannel::new().unwrap();
        let client = channel.attach().unwrap();
        channel.acknowledge();
        client.send(b"ping");
        assert!(read(&channel).is_empty(), "the guest has not opened its port");
        channel.set_guest_open(true);
        assert_eq!(read(&channel), b"ping");

        client.send(b"shutdown");
        drop(client);
        let next = channel.attach().unwrap();
        next.send(b"hello");
        assert!(read(&channel).is_empty(), "the new client is not acknowledged yet");
        channel.acknowledge();
        assert_eq!(read(&channel), b"hello");
    }

    #[test]
    fn a_client_that_does_not_read_makes_the_guest_wait() {
        let channel = open_channel();
        let client = channel.attach().unwrap();
        channel.acknowledge();
        channel.notifier().clear();
        let chunk = [b'x'; 1000];
        let mut written = 0;
        while channel.has_capacity() {
            channel.write(&chunk);
            written += chunk.len();
        }
        assert!(written >= TO_CLIENT_BUFFER_BYTES && written < TO_CLIENT_BUFFER_BYTES + chunk.len());
        assert!(!channel.notifier().clear(), "no reason to wake the device");
        let mut buffer = vec![0; written];
        assert_eq!(client.read(&mut buffer), AgentRead::Bytes(written));
        assert!(channel.has_capacity());
        assert!(channel.notifier().clear(), "the device is notified of free space");
    }

    #[test]
    fn client_reads_remaining_output_then_eof() {
        let channel = open_channel();
        let client = channel.attach().unwrap();
        channel.acknowledge();
        channel.write(b"bye");
        channel.set_guest_open(false);
        let next = channel.attach().unwrap();
        let mut buffer = [0; 10];
        assert_eq!(client.read(&mut buffer), AgentRead::Bytes(3));
        assert_eq!(client.read(&mut buffer), AgentRead::Ended);
        drop(client);
        channel.set_guest_open(true);
        assert_eq!(next.read(&mut buffer), AgentRead::Empty);
        assert!(
            matches!(channel.attach(), Err(AgentChannelError::AlreadyAttached)),
            "dropping the first client must not detach the second"
        );
    }

    /// Transfers more data than any buffer holds, in both directions over a socket.
    #[test]
    fn socket_client_is_lossless_under_backpressure() {
        let channel = open_channel();
        let client = channel.attach().unwrap();
        channel.acknowledge();
        let (near, far) = UnixStream::pair().unwrap();
        let server = std::thread::spawn(move || serve_client(&client, far, b"first ".to_vec()));

        let sent: Vec<u8> = (0..1_000_000u32).flat_map(u32::to_le_bytes).take(1 << 20).collect();
        let mut writer = near.try_clone().unwrap();
        let to_send = sent.clone();
        let sender = std::thread::spawn(move || writer.write_all(&to_send).unwrap());
        let mut reader = near.try_clone().unwrap();
        let total = sent.len() + 6;
        let receiver = std::thread::spawn(move || {
            let mut got = vec![0; total];
            reader.read_exact(&mut got).unwrap();
            got
        });
        // The guest echoes as fast as the client reads.
        let mut echoed = 0;
        while echoed < total {
            let part = if channel.has_capacity() { read(&channel) } else { Vec::new() };
            channel.write(&part);
            echoed += part.len();
            if part.is_empty() {
                channel.notifier().wait(None);
            }
        }
        let got = receiver.join().unwrap();
        sender.join().unwrap();
        assert_eq!(&got[..6], b"first ");
        assert!(got[6..] == sent[..]);
        drop(near);
        assert_eq!(server.join().unwrap().unwrap(), AgentDisconnect::ClientClosed);
    }

    #[test]
    fn a_socket_client_sees_the_guest_close() {
        let channel = open_channel();
        let client = channel.attach().unwrap();
        channel.acknowledge();
        let (mut near, far) = UnixStream::pair().unwrap();
        let server = std::thread::spawn(move || serve_client(&client, far, Vec::new()));
        channel.write(b"bye");
        channel.set_guest_open(false);
        let mut remaining = Vec::new();
        // The thread drops its end of the socket with the connection.
        assert_eq!(server.join().unwrap().unwrap(), AgentDisconnect::GuestClosed);
        near.read_to_end(&mut remaining).unwrap();
        assert_eq!(remaining, b"bye");
    }
}
