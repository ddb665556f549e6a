//! Router advertisements (RFC 4861) and DHCPv6 (RFC 8415).
//!
//! IPv6 is usually disabled in the network's namespace, so the server reads and writes whole Ethernet frames. A NIC is
//! identified by the source MAC address, which the bridge's filter has verified.

mod dhcp;
mod frame;
mod router;
#[cfg(test)]
pub(crate) mod tests;

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::{Duration, Instant};

use etherparse::IpNumber;
use rustix::net::{RecvFlags, SendFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use self::frame::Packet;
use crate::index::Index;
use crate::watched_file::WatchedFile;

const MAX_FRAME_BYTES: usize = 1514;
const TABLE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns `None` if the frame gets no response.
pub(crate) fn respond(frame: &[u8], index: &Index) -> Option<Vec<u8>> {
    let packet = Packet::decode(frame)?;
    let address = index.ipv6_address(index.record(packet.mac)?.ip)?;
    match packet.protocol {
        IpNumber::IPV6_ICMP => router::respond(&packet, index),
        IpNumber::UDP => dhcp::respond(&packet, address, &index.table),
        _ => None,
    }
}

/// Serves forever. Socket errors are not logged, because a guest can cause them and clients retransmit.
pub(crate) async fn serve(socket: Rc<AsyncFd<OwnedFd>>, table: Rc<WatchedFile<Index>>) {
    let mut buffer = [0; MAX_FRAME_BYTES];
    loop {
        let receive = |fd: &OwnedFd| Ok(rustix::net::recv(fd, &mut buffer[..], RecvFlags::DONTWAIT)?);
        let Ok((length, _)) = socket.async_io(Interest::READABLE, receive).await else { continue };
        if let Some(response) = respond(&buffer[..length], &table.current()) {
            try_send(&socket, &response);
        }
    }
}

/// Sends unsolicited advertisements forever. Guests that were running before IPv6 was enabled may never solicit one.
pub(crate) async fn advertise(socket: Rc<AsyncFd<OwnedFd>>, table: Rc<WatchedFile<Index>>) {
    let mut schedule = router::AdvertisementSchedule::default();
    loop {
        schedule.send_if_due(Instant::now(), &table.current(), |frame| try_send(&socket, frame));
        tokio::time::sleep(TABLE_CHECK_INTERVAL).await;
    }
}

fn try_send(socket: &AsyncFd<OwnedFd>, frame: &[u8]) -> bool {
    rustix::net::send(socket, frame, SendFlags::DONTWAIT).is_ok()
}
