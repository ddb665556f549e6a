//! Observes whether an IP packet of a guest leaves the host's bridge. With `br_netfilter`, which Docker loads, it has
//! to pass the host's firewall for that. This needs no response, and so no second host.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::sys::socket::{LinkAddr, recvfrom};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use statemachine::network::{NetworkPath, PathResult, PathStatus};
use statemachine::reasons;

use super::trial::CLOSED_PORT;
use crate::error::{OperationContext, Result};
use crate::namespace::Namespace;
use crate::packet::{self, BPF_JUMP_IF_EQUAL, BPF_LOAD_WORD, BPF_RETURN, bpf_instruction};

const SEND_INTERVAL: Duration = Duration::from_millis(250);
/// In the IPv4 header.
const IPV4_DESTINATION_OFFSET: u32 = 16;

pub(super) struct BridgeProbe {
    pub(super) bridge: String,
    /// The interface indexes of the ports that lead to the LAN.
    pub(super) ports: BTreeSet<u32>,
    /// No machine has its MAC address, so the bridge floods the packet.
    pub(super) target: Ipv4Addr,
}

impl BridgeProbe {
    pub(super) fn run(&self, guest: &Namespace, timeout: Duration) -> Result<PathResult> {
        let observer = self.open_observer().with_operation("open a packet socket")?;
        let sender = guest.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).with_operation("open a probe socket"))?;
        let (deadline, mut has_left_host) = (Instant::now() + timeout, false);
        let mut next_round = Instant::now();
        while !has_left_host && Instant::now() < deadline {
            if next_round <= Instant::now() {
                next_round = Instant::now() + SEND_INTERVAL;
                let _ = sender.send_to(&[], (self.target, CLOSED_PORT));
            }
            let wait = Timespec::try_from(next_round - Instant::now()).ok();
            let _ = poll(&mut [PollFd::new(&observer, PollFlags::IN)], wait.as_ref());
            let link = recvfrom::<LinkAddr>(observer.as_raw_fd(), &mut [0]).ok().and_then(|(_, link)| link);
            has_left_host = link
                .is_some_and(|it| it.pkttype() == libc::PACKET_OUTGOING && self.ports.contains(&(it.ifindex() as u32)));
        }
        let (status, detail) =
            if has_left_host { (PathStatus::Ok, "") } else { (PathStatus::Failed, reasons::PROBES_LOST) };
        Ok(PathResult { path: NetworkPath::Lan, target: self.bridge.clone(), status, detail: detail.to_owned() })
    }

    fn open_observer(&self) -> io::Result<OwnedFd> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, None)?;
        let filter = [
            bpf_instruction(BPF_LOAD_WORD, 0, 0, IPV4_DESTINATION_OFFSET),
            bpf_instruction(BPF_JUMP_IF_EQUAL, 0, 1, self.target.to_bits()),
            bpf_instruction(BPF_RETURN, 0, 0, 1),
            bpf_instruction(BPF_RETURN, 0, 0, 0),
        ];
        packet::attach_filter(&socket, filter)?;
        packet::bind(&socket, 0).map(|()| socket)
    }
}
