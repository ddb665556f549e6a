//! The serial console, the graphical (VNC) console and screenshots of a VM, from any host. Start at [`connect`].

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hostd_api::problem::Code;
use hostd_api::rdp::RdpFile;
use hostd_api::{CONSOLE_PROTOCOL, Problem, SCREENSHOT_PROTOCOL, VNC_PROTOCOL};
use statemachine::ids::{HostId, VmId};
use statemachine::network::NetworkRole;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;
use vmm_control::protocol::Call;

use super::Requester;
use super::viewer::RfbClientState;
use crate::auth::Right;
use crate::host::Host;
use crate::reconcile::vmm_client::raw_stream;

/// How long to wait for a migrated guest to become reachable on its new host.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RECONNECT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const BUFFER_BYTES: usize = 16 << 10;

/// The kind of connection to a guest.
#[derive(Clone, Copy)]
pub struct ConsoleKind {
    /// The name in messages, and the last segment of the path.
    pub name: &'static str,
    pub protocol: &'static str,
    attach_call: fn() -> Call,
    /// The VMM call that resumes the connection after a migration.
    resume_call: Option<fn() -> Call>,
}

pub const SERIAL_CONSOLE: ConsoleKind = ConsoleKind {
    name: "console",
    protocol: CONSOLE_PROTOCOL,
    attach_call: || Call::ConsoleAttach,
    resume_call: Some(|| Call::ConsoleAttach),
};

pub const GRAPHICAL_CONSOLE: ConsoleKind = ConsoleKind {
    name: "screen",
    protocol: VNC_PROTOCOL,
    attach_call: || Call::VncAttach,
    resume_call: Some(|| Call::VncResume),
};
pub const SCREENSHOT: ConsoleKind = ConsoleKind {
    name: "picture",
    protocol: SCREENSHOT_PROTOCOL,
    attach_call: || Call::ScreenshotAttach,
    resume_call: None,
};

impl ConsoleKind {
    fn is_graphical(self) -> bool {
        self.protocol == VNC_PROTOCOL
    }

    /// Whether a connection continues on the next host after a live migration.
    pub fn survives_migration(self) -> bool {
        self.resume_call.is_some()
    }
}

/// Checks that the caller may open a console. [`connect`] checks again; this lets an API reject a request earlier.
pub fn authorize(requester: &Requester) -> Result<(), Problem> {
    requester.require_unless_forwarded(Right::Operate)
}

pub fn rdp_file(requester: &Requester, name: &str) -> Result<RdpFile, Problem> {
    authorize(requester)?;
    let fold = requester.host.member.current_fold();
    let (vm, vm_record) = requester.caller.authorized_vm(&fold.state, name)?;
    RdpFile::of(&fold.state, vm, requester.host.member.local_host_id()).ok_or_else(|| {
        Problem::new(Code::BadRequest, format!("VM {} has no known IP address", vm_record.name))
            .action("start it with a NIC, and install qemu-guest-agent in the guest")
    })
}

/// An open connection to a guest.
pub struct Connection {
    session: Session,
    guest_host: HostId,
    guest_stream: GuestStream,
}

impl Connection {
    /// Relays bytes between `client` and the guest until either ends. Run it under the request's `Revocation`.
    pub async fn serve(self, client: impl AsyncRead + AsyncWrite + Unpin) -> CloseReason {
        self.session.serve(client, self.guest_host, self.guest_stream).await
    }
}

/// Connects to the VM `name` on whichever host runs it. `is_resumed` continues a VNC session that started on another
/// host.
pub async fn connect(
    requester: Requester,
    name: String,
    console_kind: ConsoleKind,
    is_resumed: bool,
) -> Result<Connection, Problem> {
    authorize(&requester)?;
    let is_forwarded = requester.is_forwarded();
    let Requester { host, caller, .. } = requester;
    let member = host.member.clone();
    let fold = member.current_fold();
    let (vm, vm_record) = caller.authorized_vm(&fold.state, &name)?;
    let permit = vm_record.permit.ok_or_else(|| {
        Problem::new(Code::NotRunning, format!("VM {name} is not running")).action(format!("`quorate vm start {name}`"))
    })?;
    if is_forwarded && permit.host != member.local_host_id() {
        // The VM has migrated since the other host forwarded this request. Forwarding it again could loop.
        let message = format!("VM {name} no longer runs on this host");
        return Err(Problem::new(Code::Retry, message).action("retry the request"));
    }
    let call = if is_resumed {
        console_kind.resume_call.unwrap_or(console_kind.attach_call)
    } else {
        console_kind.attach_call
    };
    let guest = Guest { host, vm, console_kind };
    let guest_stream = guest.open_stream(permit.host, call, is_resumed).await?;
    tracing::info!(vm = vm_record.name, who = member.caller_name(caller), "a {} was opened", console_kind.name);
    let session = Session { guest, follows_migration: console_kind.survives_migration() && !is_forwarded };
    Ok(Connection { session, guest_host: permit.host, guest_stream })
}

/// A console of a guest, on whichever host runs it.
struct Guest {
    host: Arc<Host>,
    vm: VmId,
    console_kind: ConsoleKind,
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}
type GuestStream = Box<dyn Stream>;

impl Guest {
    async fn open_stream(
        &self,
        target_host: HostId,
        call: fn() -> Call,
        is_resumed: bool,
    ) -> Result<GuestStream, Problem> {
        let Self { host, vm, console_kind } = self;
        let member = &host.member;
        if target_host == member.local_host_id() {
            let socket = host.agent.control_socket(*vm);
            let socket = socket.ok_or_else(|| unreachable_problem("its VMM is not running".to_owned()))?;
            return Ok(Box::new(attach(&socket, call).await?));
        }
        let path = format!("/v1/vms/{vm}/{}{}", console_kind.name, if is_resumed { "?goes_on=true" } else { "" });
        let (stream, _) = member
            .peers()
            .open_upgraded_via_role(
                NetworkRole::Display,
                &member.current_fold(),
                target_host,
                &path,
                console_kind.protocol,
            )
            .await?;
        Ok(Box::new(stream))
    }

    /// Why the guest side of the connection was closed.
    fn close_reason(&self) -> CloseReason {
        let fold = self.host.member.current_fold();
        let is_running = fold.state.vms.get(&self.vm).is_some_and(|vm| vm.permit.is_some());
        if is_running { CloseReason::Interrupted } else { CloseReason::GuestStopped }
    }

    /// Reconnects to the guest on its new host. `None` if it no longer runs.
    async fn reconnect(&self, previous_host: HostId) -> Option<(HostId, GuestStream)> {
        let started = Instant::now();
        while started.elapsed() < RECONNECT_TIMEOUT {
            let permit = self.host.member.current_fold().state.vms.get(&self.vm)?.permit?;
            // Still on the same host: either only the connection was lost, or the source VMM is about to exit.
            let is_due = permit.host != previous_host || Instant::now() > started + RECONNECT_ATTEMPT_TIMEOUT;
            if is_due
                && let Ok(Ok(guest_stream)) = timeout(
                    RECONNECT_ATTEMPT_TIMEOUT,
                    self.open_stream(permit.host, self.console_kind.resume_call?, true),
                )
                .await
            {
                return Some((permit.host, guest_stream));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        None
    }
}

/// Turns a control connection to the VMM into a console connection.
async fn attach(socket: &Path, call: fn() -> Call) -> Result<BufReader<UnixStream>, Problem> {
    raw_stream(socket, call()).await.map_err(|error| unreachable_problem(error.to_string()))
}

fn unreachable_problem(cause: String) -> Problem {
    let problem = Problem::new(Code::NotRunning, format!("the guest cannot be reached: {cause}"));
    problem.action("the VM may be starting or stopping; try again in a second")
}

/// An open console.
struct Session {
    guest: Guest,
    /// Reconnect after a migration. For a forwarded request, the forwarding host does that.
    follows_migration: bool,
}

/// Why a console connection ended.
#[derive(Debug)]
pub enum CloseReason {
    ClientClosed,
    GuestStopped,
    /// The guest still runs, and the client has to reconnect.
    Interrupted,
    /// The caller has lost access.
    Rejected(Problem),
    HostStopping,
}

impl Session {
    /// Relays bytes until the client disconnects or the guest ends.
    async fn serve(
        self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        guest_host: HostId,
        guest_stream: GuestStream,
    ) -> CloseReason {
        let member = Arc::clone(&self.guest.host.member);
        tokio::select! {
            relayed = self.relay(&mut client, guest_host, guest_stream) => {
                let close_reason = relayed.unwrap_or_else(|error| {
                    tracing::debug!(%error, "a console ended");
                    CloseReason::Interrupted
                });
                // Flush the last output of the guest.
                let _ = client.shutdown().await;
                close_reason
            }
            () = member.cancel_token().cancelled() => CloseReason::HostStopping,
        }
    }

    async fn relay(
        &self,
        client: &mut (impl AsyncRead + AsyncWrite + Unpin),
        mut current_host: HostId,
        mut guest_stream: GuestStream,
    ) -> io::Result<CloseReason> {
        let mut viewer = RfbClientState::default();
        while !relay_and_detect_client_close(client, &mut guest_stream, &mut viewer).await? {
            let handshake =
                if self.guest.console_kind.is_graphical() { viewer.resume_messages() } else { Some(Vec::new()) };
            let Some(handshake) = handshake.filter(|_| self.follows_migration) else {
                return Ok(self.guest.close_reason());
            };
            let Some(reconnected) = self.guest.reconnect(current_host).await else {
                return Ok(self.guest.close_reason());
            };
            (current_host, guest_stream) = reconnected;
            send(&mut guest_stream, &handshake).await?;
        }
        Ok(CloseReason::ClientClosed)
    }
}

/// TLS buffers what a full socket does not accept, so every write is flushed.
async fn send(writer: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

/// Returns whether the client ended the connection. A client that closes its write half still receives output.
async fn relay_and_detect_client_close(
    client: &mut (impl AsyncRead + AsyncWrite + Unpin),
    guest: &mut GuestStream,
    viewer: &mut RfbClientState,
) -> io::Result<bool> {
    // Neither half holds the lock across an await.
    let viewer = Mutex::new(viewer);
    let viewer = || viewer.lock().unwrap_or_else(PoisonError::into_inner);
    let (mut from_client, mut to_client) = tokio::io::split(client);
    let (mut from_guest, mut to_guest) = tokio::io::split(guest);
    let client_to_guest = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = from_client.read(&mut buffer).await?;
            if length == 0 {
                return to_guest.shutdown().await.map(|()| true);
            }
            viewer().on_client_data(&buffer[..length]);
            if send(&mut to_guest, &buffer[..length]).await.is_err() {
                return Ok(false);
            }
        }
    };
    let guest_to_client = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            let length = from_guest.read(&mut buffer).await.unwrap_or(0);
            if length == 0 {
                return Ok(false);
            }
            viewer().on_server_data();
            if send(&mut to_client, &buffer[..length]).await.is_err() {
                return Ok(true);
            }
        }
    };
    tokio::pin!(guest_to_client);
    tokio::select! {
        ended = &mut guest_to_client => ended,
        client_to_guest = client_to_guest => {
            let closed_by_client = client_to_guest?;
            Ok(guest_to_client.await? || closed_by_client)
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncBufReadExt;
    use tokio::net::UnixListener;
    use vmm_control::protocol::{ErrorCode, Message, Notice, Reply, Request as VmmRequest};

    use super::*;

    /// A fake VMM that responds to one request with these bytes, then echoes.
    fn vmm(response: Vec<u8>) -> (tempfile::TempDir, std::path::PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("control.sock");
        let listener = UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(stream);
            let mut console_kind = Vec::new();
            stream.read_until(b'\n', &mut console_kind).await.unwrap();
            assert_eq!(VmmRequest::decode(&console_kind).unwrap().call, Call::ConsoleAttach);
            stream.write_all(&response).await.unwrap();
            let mut byte = [0];
            while stream.read_exact(&mut byte).await.is_ok() {
                stream.write_all(&byte).await.unwrap();
            }
        });
        (directory, path)
    }

    #[tokio::test]
    async fn guest_output_sent_with_the_reply_is_not_lost() {
        let mut response = Message::Notice(Notice::Resumed).encode();
        response.extend(Message::Reply(Reply::ok(1, ())).encode());
        response.extend(b"login: ");
        let (_directory, path) = vmm(response);
        let mut console = attach(&path, SERIAL_CONSOLE.attach_call).await.unwrap();
        console.write_all(b"root\n").await.unwrap();
        let mut seen = [0; 12];
        console.read_exact(&mut seen).await.unwrap();
        assert_eq!(&seen, b"login: root\n");
    }

    #[tokio::test]
    async fn the_relay_reports_which_side_disconnected() {
        for client_ends in [true, false] {
            let (mut client, mut remote) = tokio::io::duplex(64);
            let (near, mut far) = tokio::io::duplex(64);
            let (mut guest, mut viewer): (GuestStream, _) = (Box::new(near), RfbClientState::default());
            let relayed = relay_and_detect_client_close(&mut client, &mut guest, &mut viewer);
            let ends = async {
                let mut seen = [0; 2];
                remote.write_all(b"in").await.unwrap();
                far.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"in");
                if client_ends {
                    remote.shutdown().await.unwrap();
                    assert_eq!(far.read(&mut seen).await.unwrap(), 0, "the guest side sees the shutdown");
                }
                far.write_all(b"ok").await.unwrap();
                drop(far);
                remote.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"ok", "the last output arrives");
            };
            let (ended_by_client, ()) = tokio::join!(relayed, ends);
            assert_eq!(ended_by_client.unwrap(), client_ends);
        }
    }

    #[tokio::test]
    async fn an_unavailable_console_returns_a_descriptive_problem() {
        let error = Message::Reply(Reply::error(1, ErrorCode::InvalidState, "the guest is ending")).encode();
        for (response, message) in [(error, "the guest is ending"), (b"nonsense\n".to_vec(), "request")] {
            let (_directory, path) = vmm(response);
            let problem = attach(&path, SERIAL_CONSOLE.attach_call).await.unwrap_err();
            assert!(problem.is(Code::NotRunning) && problem.detail.contains(message), "{problem:?}");
        }
        let problem = attach(Path::new("/nonexistent/control.sock"), SERIAL_CONSOLE.attach_call).await.unwrap_err();
        assert!(problem.is(Code::NotRunning) && problem.action.is_some());
    }
}
