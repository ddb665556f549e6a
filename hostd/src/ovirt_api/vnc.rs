//! The VNC port for console tickets (RFC 6143). One port serves all VMs: the password identifies the VM.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use des::Des;
use des::cipher::{BlockCipherEncrypt, KeyInit};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_node::admission::{AdmittedRequest, AdmittedSocket, Listener, RequestKind, Revocation};
use statemachine::state::Permission;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::Server;
use super::backend::token_requester;
use crate::auth::Peer;
use crate::operations::access::RequestScope;
use crate::operations::admission;
use crate::operations::audit::{FailedRequest, record_request_failure};
use crate::operations::console::{self, Connection};

const RFB_VERSION: &[u8; 12] = b"RFB 003.008\n";
const NO_AUTHENTICATION: u8 = 1;
const VNC_AUTHENTICATION: u8 = 2;
const SECURITY_RESULT_OK: u32 = 0;
const SECURITY_RESULT_FAILED: u32 = 1;
const RELAY_BUFFER_BYTES: usize = 64 << 10;

type Viewer = AdmittedSocket<TcpStream>;

/// The scope of `/v1/vms/{vm}/screen`.
pub(super) fn console_scope(vm: &str) -> RequestScope<'_> {
    RequestScope { vm: Some(vm), permissions: &[Permission::VmConsole], ..RequestScope::default() }
}

/// Never returns.
pub(super) async fn serve(listener: Listener<TcpListener>, server: &Arc<Server>) {
    let timeout = listener.idle_timeout();
    loop {
        let (mut viewer, address) = listener.admit().await;
        let (connection, server) = (viewer.connection(), server.clone());
        connection.spawn(async move {
            let handshake = tokio::time::timeout(timeout, authenticate(&server, &mut viewer, address)).await;
            match handshake {
                Ok(Ok((guest, revocation))) => {
                    let ending = revocation.guard(Box::pin(relay(viewer, guest))).await;
                    tracing::debug!(%address, ?ending, "a VNC connection has ended");
                }
                Ok(Err(error)) => tracing::debug!(%address, %error, "a VNC handshake failed"),
                Err(_) => viewer.connection().count_header_timeout(),
            }
        });
    }
}

/// The key is the password with the bits of each byte reversed, which RFC 6143 has only as an erratum.
fn challenge_response(password: &str, mut challenge: [u8; 16]) -> [u8; 16] {
    let key: [u8; 8] = std::array::from_fn(|at| password.as_bytes().get(at).map_or(0, |byte| byte.reverse_bits()));
    let cipher = Des::new(&key.into());
    challenge.as_chunks_mut::<8>().0.iter_mut().for_each(|block| cipher.encrypt_block(block.into()));
    challenge
}

async fn authenticate(
    server: &Server,
    viewer: &mut Viewer,
    address: SocketAddr,
) -> io::Result<(Connection, Revocation)> {
    viewer.write_all(RFB_VERSION).await?;
    let (mut version, mut response, challenge) = ([0; 12], [0; 16], rand::random::<[u8; 16]>());
    viewer.read_exact(&mut version).await?;
    if [RFB_VERSION, b"RFB 003.007\n"].contains(&&version) {
        viewer.write_all(&[1, VNC_AUTHENTICATION]).await?;
        if viewer.read_u8().await? != VNC_AUTHENTICATION {
            return Err(io::Error::other("the viewer chose a security type that was not offered"));
        }
    } else {
        viewer.write_u32(VNC_AUTHENTICATION.into()).await?;
    }
    viewer.write_all(&challenge).await?;
    viewer.read_exact(&mut response).await?;
    let request = viewer.connection().begin_request(false, None);
    viewer.connection().upgrade(request.clone());
    let opened = Box::pin(open_console(server, &request, address, challenge, response)).await;
    let why = match opened {
        Ok(guest) => return viewer.write_u32(SECURITY_RESULT_OK).await.map(|()| (guest, request.revocation().clone())),
        Err(problem) => problem.detail_with_action(),
    };
    viewer.write_u32(SECURITY_RESULT_FAILED).await?;
    if version == *RFB_VERSION {
        viewer.write_all(&[&(why.len() as u32).to_be_bytes(), why.as_bytes()].concat()).await?;
    }
    Err(io::Error::other(why))
}

/// A wrong or revoked ticket is a failed sign-in, and a missing role is a denied request, as on `/v1`.
async fn open_console(
    server: &Server,
    request: &AdmittedRequest,
    address: SocketAddr,
    challenge: [u8; 16],
    response: [u8; 16],
) -> Result<Connection, Problem> {
    let (peer, ip) = (Peer::Remote { address, host: None }, address.ip().to_canonical());
    let (holder, ticket) = admission::rate_limited_sign_in(&server.host, ip, || {
        let ticket =
            server.tickets.redeem_console_ticket(|password| challenge_response(password, challenge) == response);
        let ticket =
            ticket.ok_or_else(|| Problem::new(Code::Unauthenticated, "the ticket is wrong, used or expired"))?;
        token_requester(server, peer, &ticket.token, RequestScope::default()).map(|holder| (holder, ticket))
    })?;
    let vm = ticket.target_id.as_str();
    let requester = token_requester(server, peer, &ticket.token, console_scope(vm))
        .and_then(|requester| console::authorize(&requester).map(|()| requester))
        .inspect_err(|problem| {
            let failed = FailedRequest {
                requester: Some(holder),
                address: Some(ip),
                operation: "GET /v1/vms/{vm}/screen".to_owned(),
                operation_with_arguments: format!("GET /v1/vms/{vm}/screen"),
                vm: Some(vm),
            };
            record_request_failure(&server.host, failed, problem);
        })?;
    admission::admit(&requester, request, RequestKind::Tunnel, Some(vm))?;
    console::connect(requester, vm.to_owned(), console::GRAPHICAL_CONSOLE, false).await
}

/// Completes the VMM's handshake, which has no password, in the viewer's place.
async fn relay(mut viewer: Viewer, guest: Connection) -> io::Result<()> {
    let (mut vmm, other_end) = tokio::io::duplex(RELAY_BUFFER_BYTES);
    let copy = async move {
        vmm.read_exact(&mut [0; RFB_VERSION.len()]).await?;
        vmm.write_all(RFB_VERSION).await?;
        let security_type_count = vmm.read_u8().await?;
        vmm.read_exact(&mut vec![0; security_type_count.into()]).await?;
        vmm.write_u8(NO_AUTHENTICATION).await?;
        vmm.read_u32().await?;
        tokio::io::copy_bidirectional(&mut viewer, &mut vmm).await.map(drop)
    };
    tokio::select! {
        _ = guest.serve(other_end) => Ok(()),
        copied = copy => copied,
    }
}
