//! The probes of `network check`. All hosts broadcast frames of several sizes on a physical network at the same time,
//! and record those of the others. The frames need no IP address, and carry a nonce that only this check has.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::socket::{ControlMessageOwned, LinkAddr, MsgFlags, recvmsg};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};
use serde::{Deserialize, Serialize};
use statemachine::HostId;

use crate::error::{OperationContext, Result};
use crate::host::interface_name;
use crate::namespace::Namespace;
use crate::packet::{
    self, BPF_JUMP_IF_EQUAL, BPF_LOAD_WORD, BPF_RETURN, bpf_instruction, link_layer_address, set_option,
};
use crate::rules::UPLINK;

const NONCE_BYTES: usize = 16;

const VLAN_TAG_BYTES: u16 = 4;

/// IEEE 802's first EtherType for local use.
pub(super) const ETHER_TYPE: u16 = 0x88b5;
/// A payload has this, the nonce, the sender's ID and its own size, and then padding.
pub(super) const MAGIC: [u8; 4] = *b"QRT1";
const HEADER_BYTES: usize = MAGIC.len() + NONCE_BYTES + size_of::<u64>() + size_of::<u16>();
/// Besides the network's MTU and that less a VLAN tag.
const COMMON_FRAME_SIZES: [u16; 4] = [1500, 1496, 1280, 64];
const SEND_INTERVAL: Duration = Duration::from_millis(250);
/// Enough for one round of 500 hosts.
const RECEIVE_BUFFER_BYTES: usize = 16 << 20;
const VLAN_ID_MASK: u16 = 0xfff;

/// What one host has received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentReport {
    /// The largest payload from each host that has reached the network's bridge.
    #[serde(rename = "heard")]
    pub(super) largest_frame_by_sender: BTreeMap<HostId, u16>,
    /// Where the frames of other hosts have arrived instead.
    pub(super) strays: BTreeSet<StrayFrame>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct StrayFrame {
    pub(super) from: HostId,
    pub(super) interface: String,
    pub(super) vlan: Option<u16>,
}

/// One host's part of a check. It holds no lock while it runs.
pub struct SegmentProbe {
    pub(super) namespace: Arc<Namespace>,
    pub(super) host: HostId,
    pub(super) mtu: u16,
}

struct Frame {
    sender: HostId,
    size_bytes: u16,
    device: u32,
    vlan: Option<u16>,
}

impl SegmentProbe {
    pub fn run(self, nonce: [u8; 16], duration: Duration) -> Result<SegmentReport> {
        let (segment_socket, uplink) = self.namespace.run(|| {
            let uplink = nix::net::if_::if_nametoindex(UPLINK).with_operation("find the network's uplink")?;
            Ok((open(uplink).with_operation("open a packet socket")?, uplink))
        })?;
        // This socket sees all interfaces of the host, and so the frames that arrive in the wrong VLAN.
        let host_socket = open(0).with_operation("open a packet socket")?;
        let sizes: BTreeSet<u16> = [self.mtu, self.mtu - VLAN_TAG_BYTES]
            .into_iter()
            .chain(COMMON_FRAME_SIZES)
            .filter(|size_bytes| *size_bytes <= self.mtu)
            .collect();
        let (mut largest_by_sender, mut host_frames) = (BTreeMap::new(), BTreeSet::new());
        let (deadline, mut next_round) = (Instant::now() + duration, Instant::now());
        while Instant::now() < deadline {
            if next_round <= Instant::now() {
                next_round = Instant::now() + SEND_INTERVAL;
                sizes
                    .iter()
                    .for_each(|size_bytes| broadcast(&segment_socket, uplink, &payload(nonce, self.host, *size_bytes)));
            }
            let timeout = Timespec::try_from(next_round - Instant::now()).ok();
            let _ = poll(
                &mut [&segment_socket, &host_socket].map(|socket| PollFd::new(socket, PollFlags::IN)),
                timeout.as_ref(),
            );
            if let Some(Frame { sender, size_bytes, vlan: None, .. }) = receive(&segment_socket, nonce) {
                largest_by_sender
                    .entry(sender)
                    .and_modify(|largest| *largest = size_bytes.max(*largest))
                    .or_insert(size_bytes);
            }
            host_frames.extend(receive(&host_socket, nonce).map(|frame| (frame.sender, frame.device, frame.vlan)));
        }
        largest_by_sender.remove(&self.host);
        let strays = host_frames
            .into_iter()
            .filter(|(sender, ..)| *sender != self.host && !largest_by_sender.contains_key(sender));
        let strays = strays.filter_map(|(sender, device, vlan)| {
            Some(StrayFrame { from: sender, interface: interface_name(device)?, vlan })
        });
        Ok(SegmentReport { strays: strays.collect(), largest_frame_by_sender: largest_by_sender })
    }
}

fn payload(nonce: [u8; 16], host: HostId, size: u16) -> Vec<u8> {
    let mut payload = [&MAGIC[..], &nonce, &host.0.to_be_bytes(), &size.to_be_bytes()].concat();
    payload.resize(size.into(), 0);
    payload
}

/// A socket for the incoming probes of one device, or of all for 0. It binds to all protocols, because a bridge consumes
/// the frames of its ports before the sockets of one protocol get them.
fn open(device: u32) -> io::Result<OwnedFd> {
    let socket =
        socket_with(AddressFamily::PACKET, SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    let load = |field| bpf_instruction(BPF_LOAD_WORD, 0, 0, (libc::SKF_AD_OFF + field) as u32);
    let filter = [
        load(libc::SKF_AD_PROTOCOL),
        bpf_instruction(BPF_JUMP_IF_EQUAL, 0, 3, ETHER_TYPE.into()),
        load(libc::SKF_AD_PKTTYPE),
        bpf_instruction(BPF_JUMP_IF_EQUAL, 1, 0, libc::PACKET_OUTGOING.into()),
        bpf_instruction(BPF_RETURN, 0, 0, HEADER_BYTES as u32),
        bpf_instruction(BPF_RETURN, 0, 0, 0),
    ];
    packet::attach_filter(&socket, filter)?;
    set_option(&socket, libc::SOL_PACKET, libc::PACKET_AUXDATA, &1_i32)?;
    sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES)?;
    packet::bind(&socket, device).map(|()| socket)
}

/// A frame that cannot be sent is lost, which is what the check reports.
fn broadcast(socket: &OwnedFd, device: u32, payload: &[u8]) {
    let address = link_layer_address(device, ETHER_TYPE);
    let (address_ptr, address_len) = ((&raw const address).cast(), size_of_val(&address) as u32);
    // SAFETY: the pointers and the lengths describe `payload` and `address`, which the kernel only reads.
    unsafe { libc::sendto(socket.as_raw_fd(), payload.as_ptr().cast(), payload.len(), 0, address_ptr, address_len) };
}

/// The next frame, if there is one and it belongs to this check.
fn receive(socket: &OwnedFd, nonce: [u8; 16]) -> Option<Frame> {
    let (mut header, mut control) = ([0; HEADER_BYTES], nix::cmsg_space!(libc::tpacket_auxdata));
    let mut buffers = [IoSliceMut::new(&mut header)];
    let message = recvmsg::<LinkAddr>(socket.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty()).ok()?;
    let device = message.address?.ifindex() as u32;
    let Some(ControlMessageOwned::Unknown(auxdata)) = message.cmsgs().ok()?.next() else { return None };
    let vlan = packet::vlan_tag(&auxdata.data_bytes).map(|[_, tag]| tag & VLAN_ID_MASK).filter(|vlan| *vlan != 0);
    let (from, size) = header.strip_prefix(&MAGIC)?.strip_prefix(&nonce)?.split_first_chunk()?;
    Some(Frame {
        sender: HostId(u64::from_be_bytes(*from)),
        size_bytes: u16::from_be_bytes(*size.first_chunk()?),
        device,
        vlan,
    })
}
