//! The control thread: one poll loop over the control socket, its clients, signals and serial console input.

use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use vmm_control::protocol::{MAX_CLIENTS, MAX_STREAMS, ProtocolError};
use vmm_control::{ErrorCode, Message, Notice, Reply, Request};

use super::client::{Client, ClientError};
use super::dump::DumpStream;
use super::{Control, Response, Stream};
use crate::agent_channel::{self, AgentChannelError, AgentClient};
use crate::console_hub::{self, ConsoleClient, ConsoleSource};
use crate::event_notifier::readable;
use crate::program_pages;
use crate::sandbox::ThreadRole;
use crate::saved::incoming::{Incoming, Source};
use crate::saved::parts::MachineComponents;
use crate::saved::session::Session;
use crate::sync::locked;
use crate::vnc::{self, Screen, Viewer};

/// Timeout for sending the last line-protocol bytes before a connection becomes a stream.
const STREAM_UPGRADE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("cannot listen on the control socket {path}")]
    Listen {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot set up signal handling")]
    Signals(#[source] io::Error),
    #[error("cannot start the control thread")]
    Thread(#[source] io::Error),
}

/// Blocks SIGTERM and SIGINT, which the control thread handles. Call before starting any thread, so that all inherit
/// the mask.
pub fn block_signals() -> io::Result<()> {
    signals().thread_block()?;
    Ok(())
}

fn signals() -> SigSet {
    SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT])
}

/// The control thread.
pub struct ControlServer {
    control: Arc<Control>,
    shutdown: Arc<AtomicBool>,
    thread: JoinHandle<()>,
    path: PathBuf,
}

impl ControlServer {
    /// Listens at `path`, accessible only to the VMM's user.
    pub fn start(path: &Path, control: Arc<Control>) -> Result<Self, ServerError> {
        let listener = listen(path).map_err(|source| ServerError::Listen { path: path.to_owned(), source })?;
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let signals = SignalFd::with_flags(&signals(), flags).map_err(|e| ServerError::Signals(e.into()))?;
        let shutdown = Arc::new(AtomicBool::new(false));
        let mut server = EventLoop {
            control: Arc::clone(&control),
            shutdown: Arc::clone(&shutdown),
            listener,
            signals,
            clients: Vec::new(),
            stream_count: Arc::new(AtomicUsize::new(0)),
            served_client: false,
        };
        let thread = ThreadRole::Control.spawn("", move || server.run()).map_err(ServerError::Thread)?;
        Ok(Self { control, shutdown, thread, path: path.to_owned() })
    }

    /// Sends the last notices, closes all connections, removes the socket.
    pub fn shutdown(self) {
        self.shutdown.store(true, Ordering::SeqCst);
        self.control.wake.notify();
        if self.thread.join().is_err() {
            tracing::error!("the control thread panicked");
        }
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::debug!(%error, "cannot remove the control socket");
        }
    }
}

/// Replaces any existing socket: this process holds the VM's lock, so such a socket is stale.
fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Ok(()) => {}
        Err(e) if e.kind() == io::ErrorKind::NotFound => {}
        Err(e) => return Err(e),
    }
    let listener = UnixListener::bind(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

struct EventLoop {
    control: Arc<Control>,
    shutdown: Arc<AtomicBool>,
    listener: UnixListener,
    signals: SignalFd,
    clients: Vec<Client>,
    /// Number of connections upgraded to byte streams. Each has a thread.
    stream_count: Arc<AtomicUsize>,
    /// Whether a client was served since the last poll.
    served_client: bool,
}

/// The guest's end of a connection that became a stream.
enum StreamEndpoint {
    Console(ConsoleClient),
    Agent(AgentClient),
    Save(Session, Arc<MachineComponents>, Arc<Control>),
    Restore(IncomingSlot),
    Vnc(Box<Viewer>),
    Screenshot(Arc<Screen>),
    Dump(DumpStream),
}

/// The incoming guest's slot, reserved for a connection. Released if the connection is lost before the stream starts.
struct IncomingSlot(Option<Arc<Incoming>>);

impl IncomingSlot {
    fn deliver(mut self, socket: UnixStream, received: Vec<u8>) {
        if let Some(incoming) = self.0.take() {
            incoming.deliver(Some(Source { socket, received }));
        }
    }
}

impl Drop for IncomingSlot {
    fn drop(&mut self) {
        if let Some(incoming) = self.0.take() {
            incoming.deliver(None);
        }
    }
}

/// Idle time after the last response, after which the pages used for requests are released.
const PAGE_RELEASE_IDLE_MS: u8 = 100;

/// The result of a poll.
#[derive(Default)]
struct PollResult {
    listener: bool,
    signals: bool,
    serial_input: bool,
    clients: Vec<PollFlags>,
}

impl EventLoop {
    fn run(&mut self) {
        loop {
            // Read before sending, so that all notices queued before `finish` was set are sent.
            let finish = self.shutdown.load(Ordering::SeqCst);
            self.send_notices();
            if finish {
                return;
            }
            let served_client = std::mem::take(&mut self.served_client);
            let ready = match self.wait(served_client) {
                Ok(ready) => ready,
                Err(error) => {
                    tracing::error!(%error, "control thread: poll failed");
                    return;
                }
            };
            if ready.signals {
                self.handle_signals();
            }
            if ready.serial_input
                && let Some(machine) = self.control.machine()
            {
                locked(&machine.serial).fill_rx_fifo();
            }
            self.serve_clients(&ready.clients);
            if ready.listener {
                self.accept();
            }
        }
    }

    fn wait(&self, served_client: bool) -> io::Result<PollResult> {
        let machine = self.control.machine();
        let input = machine.as_ref().map(|m| locked(&m.serial).console_device());
        let listener_interest = if self.clients.len() < MAX_CLIENTS { PollFlags::POLLIN } else { PollFlags::empty() };
        let mut fds = vec![
            PollFd::new(self.listener.as_fd(), listener_interest),
            PollFd::new(self.signals.as_fd(), PollFlags::POLLIN),
            readable(&self.control.wake),
        ];
        for client in &self.clients {
            let mut interest = PollFlags::POLLIN;
            interest.set(PollFlags::POLLOUT, client.has_unsent());
            fds.push(PollFd::new(client.stream().as_fd(), interest));
        }
        if let Some(console) = &input {
            fds.push(readable(console.notifier()));
        }
        let mut polled = poll(&mut fds, if served_client { PAGE_RELEASE_IDLE_MS.into() } else { PollTimeout::NONE });
        if polled == Ok(0) {
            // Handling a request touches code all over the binary, and the kernel maps 64 KiB around each fault.
            // Release those pages now that the thread is idle, along with those used during boot, including the
            // firmware.
            program_pages::release();
            if let Some(machine) = &machine {
                machine.parts.vm.release_rom_pages();
            }
            polled = poll(&mut fds, PollTimeout::NONE);
        }
        match polled {
            Ok(_) => {}
            Err(nix::errno::Errno::EINTR) => return Ok(PollResult::default()),
            Err(error) => return Err(error.into()),
        }
        let polled = |index: usize| fds[index].revents().unwrap_or(PollFlags::empty());
        let (listener_index, signals_index, wake_index, first_client) = (0, 1, 2, 3);
        let after_clients = first_client + self.clients.len();
        if !polled(wake_index).is_empty() {
            self.control.wake.clear();
        }
        let input_ready = input.is_some() && !polled(after_clients).is_empty();
        if input_ready && let Some(console) = &input {
            // Clear before reading the input, so that later input notifies again.
            console.notifier().clear();
        }
        Ok(PollResult {
            listener: !polled(listener_index).is_empty(),
            signals: !polled(signals_index).is_empty(),
            serial_input: input_ready,
            clients: (first_client..after_clients).map(polled).collect(),
        })
    }

    fn handle_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            tracing::info!(signal = signal.ssi_signo, "powering off the guest on signal");
            self.control.terminate_on_signal();
        }
    }

    fn send_notices(&mut self) {
        let notices: Vec<Notice> = locked(&self.control.notices).drain(..).collect();
        for notice in notices {
            let line = Message::Notice(notice).encode();
            self.clients.retain_mut(|client| {
                client.send(&line).inspect_err(|error| tracing::debug!(%error, "dropping control client")).is_ok()
            });
        }
    }

    /// Connections beyond the limit wait in the listen backlog, because hostd opens one for each migration channel at
    /// the same time.
    fn accept(&mut self) {
        while self.clients.len() < MAX_CLIENTS
            && let Ok((stream, _)) = self.listener.accept()
        {
            match Client::new(stream) {
                Ok(client) => self.clients.push(client),
                Err(error) => tracing::warn!(%error, "cannot set up control client connection"),
            }
        }
    }

    fn serve_clients(&mut self, ready: &[PollFlags]) {
        let clients = std::mem::take(&mut self.clients);
        for (index, mut client) in clients.into_iter().enumerate() {
            let flags = ready.get(index).copied().unwrap_or(PollFlags::empty());
            match self.serve(&mut client, flags) {
                Ok(None) => self.clients.push(client),
                Ok(Some((stream, reply))) => self.upgrade_to_stream(client, stream, reply),
                Err(error) => tracing::debug!(%error, "control client disconnected"),
            }
        }
    }

    /// Reads and handles requests. Returns the reply if it upgrades the connection to a byte stream.
    fn serve(&mut self, client: &mut Client, flags: PollFlags) -> Result<Option<(Stream, Reply)>, ClientError> {
        if flags.contains(PollFlags::POLLOUT) {
            client.flush()?;
        }
        if !flags.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
            return Ok(None);
        }
        self.served_client = true;
        client.receive()?;
        while let Some((line, descriptors)) = client.next_line()? {
            let reply = match Request::decode(&line) {
                Ok(request) => match self.control.handle_request(request, descriptors) {
                    Response::Reply(reply) => reply,
                    Response::Stream(stream, reply) => return Ok(Some((stream, reply))),
                },
                Err(error) => {
                    let id = match &error {
                        ProtocolError::NotARequest { id: Some(id), .. } => *id,
                        _ => 0,
                    };
                    Reply::error(id, ErrorCode::BadRequest, error.to_string())
                }
            };
            client.send(&Message::Reply(reply).encode())?;
        }
        Ok(None)
    }

    fn upgrade_to_stream(&mut self, mut client: Client, stream: Stream, reply: Reply) {
        let name = stream.name();
        let endpoint = match self.attach(stream) {
            Ok(endpoint) => endpoint,
            Err((code, message)) => {
                let rejection = Reply::error(reply.id, code, message);
                if client.send(&Message::Reply(rejection).encode()).is_ok() {
                    self.clients.push(client);
                }
                return;
            }
        };
        let streams = Arc::clone(&self.stream_count);
        streams.fetch_add(1, Ordering::SeqCst);
        let count_guard = StreamCountGuard(streams);
        let spawned = ThreadRole::Stream.spawn("", move || {
            let _counted = count_guard;
            let (socket, received, mut unsent) = client.into_stream();
            unsent.extend(Message::Reply(reply).encode());
            if let Err(error) = finish_line_protocol(&socket, &unsent) {
                tracing::debug!(stream = name, %error, "cannot send the reply to a stream client");
                return;
            }
            match endpoint.serve(socket, received) {
                Ok(end) => tracing::debug!(stream = name, end, "stream closed"),
                Err(error) => tracing::debug!(stream = name, %error, "stream failed"),
            }
        });
        if let Err(error) = spawned {
            tracing::warn!(stream = name, %error, "cannot start a stream thread");
        }
    }

    fn attach(&self, stream: Stream) -> Result<StreamEndpoint, (ErrorCode, String)> {
        let is_console_stream = matches!(stream, Stream::Console | Stream::Vnc(_) | Stream::Screenshot);
        if is_console_stream && self.stream_count.load(Ordering::SeqCst) >= MAX_STREAMS {
            return Err((
                ErrorCode::InUse,
                format!("the guest already has the maximum of {MAX_STREAMS} console connections; close one"),
            ));
        }
        match stream {
            Stream::Console => {
                let console = self.control.console.attach();
                console.map(StreamEndpoint::Console).map_err(|error| (ErrorCode::Failed, error.to_string()))
            }
            Stream::Agent => self.control.agent.attach().map(StreamEndpoint::Agent).map_err(|error| {
                let code = match error {
                    AgentChannelError::AlreadyAttached => ErrorCode::InUse,
                    AgentChannelError::EventFd(_) => ErrorCode::Failed,
                };
                (code, error.to_string())
            }),
            Stream::Vnc(origin) => {
                let viewer = self.control.display()?.attach(origin);
                viewer.map(Box::new).map(StreamEndpoint::Vnc).map_err(|error| (ErrorCode::InUse, error.to_string()))
            }
            Stream::Screenshot => self.control.display().map(Arc::clone).map(StreamEndpoint::Screenshot),
            Stream::Dump => DumpStream::begin(&self.control).map(StreamEndpoint::Dump),
            Stream::Save { migration, live, channels } => {
                let (mut session, parts) = self.control.begin_save(migration, live)?;
                session.set_channels(channels);
                Ok(StreamEndpoint::Save(session, parts, Arc::clone(&self.control)))
            }
            Stream::Restore => {
                self.control.reserve_incoming().map(|incoming| StreamEndpoint::Restore(IncomingSlot(Some(incoming))))
            }
        }
    }
}

impl StreamEndpoint {
    /// Copies bytes until one end closes, and returns the reason. `received` was read together with the request.
    fn serve(self, socket: UnixStream, received: Vec<u8>) -> io::Result<String> {
        match self {
            StreamEndpoint::Console(console) => {
                console.send_input(&received);
                console_hub::serve_client(&console, socket).map(|()| "client disconnected".to_owned())
            }
            StreamEndpoint::Agent(agent) => {
                agent_channel::serve_client(&agent, socket, received).map(|end| format!("{end:?}"))
            }
            StreamEndpoint::Vnc(viewer) => {
                let served = vnc::serve_viewer(*viewer, socket, &received);
                served.map(|()| "client disconnected".to_owned()).map_err(io::Error::other)
            }
            StreamEndpoint::Screenshot(screen) => {
                (&socket).write_all(&screen.screenshot()).map(|()| "screenshot sent".to_owned())
            }
            StreamEndpoint::Dump(dump) => dump.serve(&socket),
            // A save stream carries only guest state, so `received` is ignored.
            StreamEndpoint::Save(session, parts, control) => {
                match session.run(&parts, &socket, || control.notify_paused_for_save()) {
                    Ok(()) => Ok("guest saved".to_owned()),
                    Err(error) => Err(io::Error::other(error)),
                }
            }
            StreamEndpoint::Restore(slot) => {
                slot.deliver(socket, received);
                Ok("receiving guest state".to_owned())
            }
        }
    }
}

/// Sends the remaining line-protocol bytes before the first raw byte.
fn finish_line_protocol(mut stream: &UnixStream, unsent: &[u8]) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_write_timeout(Some(STREAM_UPGRADE_TIMEOUT))?;
    io::Write::write_all(&mut stream, unsent)
}

/// Guard that keeps a stream thread counted until it is dropped.
struct StreamCountGuard(Arc<AtomicUsize>);

impl Drop for StreamCountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
