//! Counts encrypted and clear-text guest packets on the tap of a host.

use std::sync::mpsc::{self, Sender, TryRecvError};
use std::thread::JoinHandle;

use anyhow::{Context, Result};
use rustix::net::RecvFlags;

use super::{MTU, WIREGUARD_PORT, lab_netns};
use crate::net;
use crate::scenario::stage::ScenarioContext;
use crate::state::HostId;

const ETHERTYPE_OFFSET: usize = 12;
const ETHERTYPE_IPV4: u16 = 0x0800;
const IP_PROTOCOL_OFFSET: usize = 23;
const IP_PROTOCOL_UDP: u8 = 17;
const UDP_DESTINATION_PORT_OFFSET: usize = 36;
const UDP_PAYLOAD_OFFSET: usize = 42;
const WIREGUARD_DATA_MESSAGE: u32 = 4;

/// The guests fill their pings with this byte.
pub(crate) const MARKER_BYTE: u8 = 0xa5;
const MARKER: [u8; 64] = [MARKER_BYTE; 64];

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct FrameCounts {
    /// WireGuard data messages that are large enough for a guest packet of the MTU.
    pub full_size_wireguard: usize,
    pub with_marker: usize,
}

impl FrameCounts {
    /// The offsets are those of an Ethernet frame with an IPv4 header without options.
    fn add(&mut self, frame: &[u8]) {
        let has_bytes_at = |offset: usize, bytes: &[u8]| frame.get(offset..offset + bytes.len()) == Some(bytes);
        let is_udp = has_bytes_at(ETHERTYPE_OFFSET, &ETHERTYPE_IPV4.to_be_bytes())
            && has_bytes_at(IP_PROTOCOL_OFFSET, &[IP_PROTOCOL_UDP]);
        let is_wireguard_data = is_udp
            && has_bytes_at(UDP_DESTINATION_PORT_OFFSET, &WIREGUARD_PORT.to_be_bytes())
            && has_bytes_at(UDP_PAYLOAD_OFFSET, &WIREGUARD_DATA_MESSAGE.to_le_bytes());
        self.full_size_wireguard += usize::from(is_wireguard_data && frame.len() > MTU);
        self.with_marker += usize::from(memchr::memmem::find(frame, &MARKER).is_some());
    }
}

pub(crate) struct Capture {
    /// Dropping the sender stops the reader.
    stop_on_drop: Sender<()>,
    reader: JoinHandle<FrameCounts>,
}

impl Capture {
    pub(crate) fn start(stage: &ScenarioContext, host: HostId) -> Result<Capture> {
        let socket = net::open_in_netns(&lab_netns(stage), || net::packet_socket(&host.tap()))?;
        let (stop_on_drop, stop_signal) = mpsc::channel();
        let reader = std::thread::spawn(move || {
            let (mut counts, mut buffer) = (FrameCounts::default(), vec![0; 1 << 16]);
            loop {
                // After the stop, the frames that are still queued count too.
                let is_stopped = stop_signal.try_recv() == Err(TryRecvError::Disconnected);
                let flags = if is_stopped { RecvFlags::DONTWAIT } else { RecvFlags::empty() };
                match rustix::net::recv(&socket, &mut buffer[..], flags) {
                    Ok((length, _)) => counts.add(&buffer[..length]),
                    Err(_) if is_stopped => return counts,
                    Err(_) => {}
                }
            }
        });
        Ok(Capture { stop_on_drop, reader })
    }

    pub(crate) fn stop(self) -> Result<FrameCounts> {
        drop(self.stop_on_drop);
        self.reader.join().ok().context("the capture thread panicked")
    }
}
