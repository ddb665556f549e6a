//! The VNC port for console tickets (RFC 6143). One port serves all VMs: the password identifies the VM.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use des::Des;
use des::cipher::{BlockEncrypt, KeyInit};
use hostd_api::{Problem, SecretText};
use statemachine::state::Permission;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::Server;
use crate::auth::{Peer, PresentedCredentials};
use crate::host::Host;
use crate::operations::Requester;
use crate::operations::access::RequestScope;
use crate::operations::console::{self, Connection};

const VERSION: &[u8; 12] = b"RFB 003.008\n";
const NO_AUTHENTICATION: u8 = 1;
const VNC_AUTHENTICATION: u8 = 2;
/// Viewers prompt for the password during the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// With [`FAILURE_DELAY`] this also bounds the rate of guesses.
const HANDSHAKES_MAX: usize = 128;
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// The caller, as `/v1/vms/{vm}/screen` would authenticate them.
pub(super) fn requester(host: &Arc<Host>, peer: Peer, token: &SecretText, vm: &str) -> Result<Requester, Problem> {
    let scope = RequestScope { vm: Some(vm), is_historical: false, permissions: &[Permission::VmConsole] };
    Requester::authenticate(
        host.clone(),
        peer,
        PresentedCredentials::Authorization(&format!("Bearer {}", token.expose())),
        0,
        scope,
    )
}

/// Never returns.
pub(super) async fn serve(listener: TcpListener, server: &Arc<Server>) {
    let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    loop {
        let Ok((mut viewer, address)) = listener.accept().await else {
            tokio::time::sleep(FAILURE_DELAY).await;
            continue;
        };
        let (Ok(slot), server) = (slots.clone().try_acquire_owned(), server.clone()) else { continue };
        tokio::spawn(async move {
            let session = async {
                let guest =
                    tokio::time::timeout(HANDSHAKE_TIMEOUT, authenticate(&server, &mut viewer, address)).await??;
                drop(slot);
                relay(viewer, guest).await
            };
            if let Err(error) = session.await {
                tracing::debug!(%address, %error, "a VNC connection has ended");
            }
        });
    }
}

/// The key is the password with the bits of each byte reversed, which RFC 6143 has only as an erratum.
fn encrypt(password: &str, mut challenge: [u8; 16]) -> [u8; 16] {
    let key: [u8; 8] = std::array::from_fn(|at| password.as_bytes().get(at).map_or(0, |byte| byte.reverse_bits()));
    let cipher = Des::new(&key.into());
    challenge.chunks_mut(8).for_each(|block| cipher.encrypt_block(block.into()));
    challenge
}

async fn authenticate(server: &Server, viewer: &mut TcpStream, address: SocketAddr) -> io::Result<Connection> {
    viewer.set_nodelay(true)?;
    viewer.write_all(VERSION).await?;
    let (mut version, mut response, challenge) = ([0; 12], [0; 16], rand::random::<[u8; 16]>());
    viewer.read_exact(&mut version).await?;
    if [VERSION, b"RFB 003.007\n"].contains(&&version) {
        viewer.write_all(&[1, VNC_AUTHENTICATION]).await?;
        if viewer.read_u8().await? != VNC_AUTHENTICATION {
            return Err(io::Error::other("the viewer chose a security type that was not offered"));
        }
    } else {
        viewer.write_u32(VNC_AUTHENTICATION.into()).await?;
    }
    viewer.write_all(&challenge).await?;
    viewer.read_exact(&mut response).await?;
    let why = match server.tickets.take_console(|password| encrypt(password, challenge) == response) {
        Some(ticket) => {
            let requester =
                requester(&server.host, Peer::Remote { address, host: None }, &ticket.token, &ticket.object);
            match async { console::connect(requester?, ticket.object, console::SCREEN, false).await }.await {
                Ok(guest) => return viewer.write_u32(0).await.map(|()| guest),
                Err(problem) => problem.sentence(),
            }
        }
        None => "the ticket is wrong, used or expired".to_owned(),
    };
    tokio::time::sleep(FAILURE_DELAY).await;
    viewer.write_u32(1).await?;
    if version == *VERSION {
        viewer.write_all(&[&(why.len() as u32).to_be_bytes(), why.as_bytes()].concat()).await?;
    }
    Err(io::Error::other(why))
}

/// Completes the VMM's handshake, which has no password, in the viewer's place.
async fn relay(mut viewer: TcpStream, guest: Connection) -> io::Result<()> {
    let (mut vmm, other_end) = tokio::io::duplex(64 << 10);
    let copy = async move {
        vmm.read_exact(&mut [0; VERSION.len()]).await?;
        vmm.write_all(VERSION).await?;
        let types = vmm.read_u8().await?;
        vmm.read_exact(&mut vec![0; types.into()]).await?;
        vmm.write_u8(NO_AUTHENTICATION).await?;
        vmm.read_u32().await?;
        tokio::io::copy_bidirectional(&mut viewer, &mut vmm).await.map(drop)
    };
    tokio::select! {
        _ = guest.serve(other_end) => Ok(()),
        copied = copy => copied,
    }
}
