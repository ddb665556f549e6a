//! Captures the frames of a tap in the pcapng format. It sees what the guest sends before any filter, and what it
//! receives after them.

use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::sys::socket::{ControlMessageOwned, LinkAddr, MsgFlags, recvmsg};
use nix::sys::time::TimeVal;
use pnet_base::MacAddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};

use crate::error::{OperationContext, Result};
use crate::namespace::Namespace;
use crate::{packet, tap};

const VERSION_1_0: u32 = 1;
const UNKNOWN_SECTION_LENGTH: u32 = u32::MAX;
const INTERFACE_ID: u32 = 0;

const FLAG_INBOUND: u32 = 1;
const FLAG_OUTBOUND: u32 = 2;
const BLOCK_OVERHEAD_BYTES: u32 = 12;

const RECEIVE_BUFFER_BYTES: usize = 8 << 20;
/// A call returns after this much, so that it does not hold its thread.
const BATCH_BYTES: usize = 256 << 10;
const VLAN_TAG_OFFSET: usize = 12;

// The block types and options of draft-ietf-opsawg-pcapng.
const SECTION_HEADER: u32 = 0x0a0d_0d0a;
const INTERFACE_DESCRIPTION: u32 = 1;
const INTERFACE_STATISTICS: u32 = 5;
const ENHANCED_PACKET: u32 = 6;
const BYTE_ORDER_MAGIC: u32 = 0x1a2b_3c4d;
const LINK_TYPE_ETHERNET: u32 = 1;
const OPTION_COMMENT: u16 = 1;
const OPTION_INTERFACE_NAME: u16 = 2;
const OPTION_PACKET_FLAGS: u16 = 2;
const OPTION_END_TIME: u16 = 3;
const OPTION_DROPPED_BY_OS: u16 = 7;

pub struct Capture {
    socket: OwnedFd,
    frame: Vec<u8>,
    /// The packets that may still be captured.
    remaining_packets: u64,
    /// The frames that did not fit the socket's buffer.
    dropped_packets: u64,
    is_tap_gone: bool,
}

impl Capture {
    pub(crate) fn open(namespace: &Namespace, mac: MacAddr, snap_length: u32, packets: u64) -> Result<Capture> {
        let open = || -> io::Result<OwnedFd> {
            let device = nix::net::if_::if_nametoindex(&*tap::name(mac))?;
            let socket = socket_with(
                AddressFamily::PACKET,
                SocketType::RAW,
                SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
                None,
            )?;
            packet::set_option(&socket, libc::SOL_PACKET, libc::PACKET_AUXDATA, &1_i32)?;
            packet::set_option(&socket, libc::SOL_SOCKET, libc::SO_TIMESTAMP, &1_i32)?;
            sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES)?;
            packet::bind(&socket, device).map(|()| socket)
        };
        let socket =
            namespace.run(|| open().with_operation(format!("open a packet socket on tap {}", tap::name(mac))))?;
        Ok(Capture {
            socket,
            frame: vec![0; snap_length as usize],
            remaining_packets: packets,
            dropped_packets: 0,
            is_tap_gone: false,
        })
    }

    /// The blocks that start the file. `name` describes the interface.
    pub fn header(&self, name: &str) -> Vec<u8> {
        // Version 1.0, and an unknown section length.
        let section = pcapng_block(
            SECTION_HEADER,
            &[BYTE_ORDER_MAGIC, VERSION_1_0, UNKNOWN_SECTION_LENGTH, UNKNOWN_SECTION_LENGTH],
            &[],
            &[],
        );
        let (fields, name) = ([LINK_TYPE_ETHERNET, self.frame.len() as u32], (OPTION_INTERFACE_NAME, name.as_bytes()));
        [section, pcapng_block(INTERFACE_DESCRIPTION, &fields, &[], &[name])].concat()
    }

    /// The blocks of the frames that have arrived, and of the statistics if frames were dropped. Never waits.
    pub fn read(&mut self) -> Vec<u8> {
        let mut blocks = Vec::new();
        while blocks.len() < BATCH_BYTES && self.remaining_packets > 0 {
            match self.receive() {
                Ok(packet) => {
                    blocks.extend(packet);
                    self.remaining_packets -= 1;
                }
                Err(Errno::EAGAIN | Errno::EINTR) => break,
                // The kernel reports this once, ahead of the frames that are still queued.
                Err(_) if !self.is_tap_gone => self.is_tap_gone = true,
                Err(_) => break,
            }
        }
        let dropped = self.take_drops();
        self.dropped_packets += dropped;
        blocks.extend((dropped > 0).then(|| self.statistics_block(&[])).into_iter().flatten());
        blocks
    }

    pub fn is_complete(&self) -> bool {
        self.remaining_packets == 0
    }

    pub fn is_tap_gone(&self) -> bool {
        self.is_tap_gone
    }

    /// The block that ends the file: the only one with an end time. `comment` is omitted if it is empty.
    pub fn trailer(&self, comment: &str) -> Vec<u8> {
        let time = timestamp_now().map(u32::to_le_bytes).concat();
        let options = [(OPTION_END_TIME, &time[..]), (OPTION_COMMENT, comment.as_bytes())];
        self.statistics_block(&options[..if comment.is_empty() { 1 } else { 2 }])
    }

    fn statistics_block(&self, options: &[(u16, &[u8])]) -> Vec<u8> {
        let ([high, low], dropped) = (timestamp_now(), self.dropped_packets.to_le_bytes());
        pcapng_block(
            INTERFACE_STATISTICS,
            &[INTERFACE_ID, high, low],
            &[],
            &[&[(OPTION_DROPPED_BY_OS, &dropped[..])], options].concat(),
        )
    }

    fn receive(&mut self) -> nix::Result<Vec<u8>> {
        let (mut control, mut buffers) =
            (nix::cmsg_space!(libc::tpacket_auxdata, TimeVal), [IoSliceMut::new(&mut self.frame)]);
        // With this flag, the result is the length of the whole frame.
        let message =
            recvmsg::<LinkAddr>(self.socket.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::MSG_TRUNC)?;
        let (mut length, mut vlan_tag, mut time) = (message.bytes, None, Duration::ZERO);
        for control_message in message.cmsgs()? {
            match control_message {
                ControlMessageOwned::ScmTimestamp(at) => {
                    time = Duration::new(at.tv_sec() as u64, at.tv_usec() as u32 * 1000)
                }
                ControlMessageOwned::Unknown(auxdata) => vlan_tag = packet::vlan_tag(&auxdata.data_bytes),
                _ => {}
            }
        }
        // The flags are from the guest's view: 1 is inbound, and 2 outbound.
        let flags: u32 = if message.address.is_some_and(|it| it.pkttype() == libc::PACKET_OUTGOING) {
            FLAG_INBOUND
        } else {
            FLAG_OUTBOUND
        };
        let mut data = self.frame[..length.min(self.frame.len())].to_vec();
        if let Some(vlan_tag) = vlan_tag.filter(|_| data.len() >= VLAN_TAG_OFFSET) {
            data.splice(VLAN_TAG_OFFSET..VLAN_TAG_OFFSET, vlan_tag.into_iter().flat_map(u16::to_be_bytes));
            data.truncate(self.frame.len());
            length += size_of_val(&vlan_tag);
        }
        let [high, low] = timestamp(time);
        let fields = [INTERFACE_ID, high, low, data.len() as u32, length as u32];
        Ok(pcapng_block(ENHANCED_PACKET, &fields, &data, &[(OPTION_PACKET_FLAGS, &flags.to_le_bytes())]))
    }

    /// The frames that the kernel has dropped since the last call.
    fn take_drops(&self) -> u64 {
        let mut counts = libc::tpacket_stats { tp_packets: 0, tp_drops: 0 };
        let (pointer, mut length) = ((&raw mut counts).cast(), size_of::<libc::tpacket_stats>() as u32);
        // SAFETY: the pointer and the length describe `counts`, which stays zero if the call fails.
        unsafe {
            libc::getsockopt(
                self.socket.as_raw_fd(),
                libc::SOL_PACKET,
                libc::PACKET_STATISTICS,
                pointer,
                &raw mut length,
            )
        };
        counts.tp_drops.into()
    }
}

fn timestamp_now() -> [u32; 2] {
    timestamp(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// The high and the low half of the microseconds since the epoch.
fn timestamp(since_epoch: Duration) -> [u32; 2] {
    let micros = since_epoch.as_micros() as u64;
    [(micros >> 32) as u32, micros as u32]
}

/// A little-endian block.
fn pcapng_block(kind: u32, fields: &[u32], data: &[u8], options: &[(u16, &[u8])]) -> Vec<u8> {
    let mut body: Vec<u8> = fields.iter().flat_map(|field| field.to_le_bytes()).collect();
    let mut append = |bytes: &[u8]| {
        body.extend_from_slice(bytes);
        body.resize(body.len().next_multiple_of(4), 0);
    };
    append(data);
    for (code, value) in options.iter().chain((!options.is_empty()).then_some(&(0, &[][..]))) {
        append(&[code.to_le_bytes(), (value.len() as u16).to_le_bytes()].concat());
        append(value);
    }
    let length = (body.len() as u32 + BLOCK_OVERHEAD_BYTES).to_le_bytes();
    [&kind.to_le_bytes()[..], &length, &body, &length].concat()
}
