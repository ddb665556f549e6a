//! The DHCP server (RFC 2131, RFC 2132). Addresses come from the table, so there is no lease database.

mod reply;
mod request;
#[cfg(test)]
pub(crate) mod tests;

use std::rc::Rc;

pub(crate) use reply::respond;
use tokio::net::UdpSocket;

use crate::index::Index;
use crate::watched_file::WatchedFile;

pub(crate) const LEASE_SECONDS: u32 = 24 * 60 * 60;
pub(crate) const RENEWAL_SECONDS: u32 = LEASE_SECONDS / 2;
pub(crate) const REBINDING_SECONDS: u32 = LEASE_SECONDS / 8 * 7;
const MAX_REQUEST_BYTES: usize = 1500;

/// Serves forever. Socket errors are not logged, because a guest can cause them and clients retransmit.
pub(crate) async fn serve(socket: UdpSocket, table: Rc<WatchedFile<Index>>) {
    let mut buffer = [0; MAX_REQUEST_BYTES];
    loop {
        let Ok(length) = socket.recv(&mut buffer).await else { continue };
        if let Some(reply) = respond(&buffer[..length], &table.current()) {
            let _ = socket.try_send_to(&reply.bytes, reply.destination.into());
        }
    }
}
