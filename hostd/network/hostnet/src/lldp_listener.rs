//! Receives LLDP frames on the host's NICs. It never sends one.
//!
//! Each NIC has its own socket, so that a flood on one link hides no neighbor of another, and the ports of guests are
//! not read at all. Frames wait in the socket's buffer until the next call, so no thread is needed.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Instant;

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv, socket_with};
use statemachine::network::LldpNeighbor;

use crate::error::{OperationContext, Result};
use crate::kernel::{self, Link};
use crate::lldp::{ETHER_TYPE, NEAREST_BRIDGE_MAC, NeighborTable};

const MAX_NICS: usize = 128;
/// For each NIC and call. A socket's default buffer holds fewer.
const MAX_FRAMES_PER_POLL: usize = 512;
const MAX_FRAME_BYTES: usize = 9216;

/// The LLDP neighbors of this host. Call [`LldpListener::refresh`] more often than they expire, usually after 120 s.
#[derive(Default)]
pub struct LldpListener {
    /// By interface index.
    ports: BTreeMap<u32, Port>,
}

struct Port {
    name: String,
    socket: OwnedFd,
    table: NeighborTable,
}

impl LldpListener {
    /// Follows added, renamed and removed NICs, and reads the frames that have arrived.
    pub fn refresh(&mut self) -> Result {
        let mut nics: Vec<Link> = kernel::links()?.into_iter().filter(Link::is_nic).collect();
        // The veths of containers must not displace the hardware.
        nics.sort_by_key(|nic| (nic.info.kind.is_some(), nic.index));
        nics.truncate(MAX_NICS);
        self.ports.retain(|index, _| nics.iter().any(|nic| nic.index == *index));
        for Link { index, name, .. } in nics {
            if let Some(port) = self.ports.get_mut(&index) {
                port.name = name;
                continue;
            }
            match open_socket(index) {
                // The NIC was removed since the list was read.
                Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {}
                opened => {
                    let socket = opened.with_operation(format!("listen for LLDP on {name}"))?;
                    self.ports.insert(index, Port { name, socket, table: NeighborTable::default() });
                }
            }
        }
        self.ports.values_mut().try_for_each(Port::receive)
    }

    /// Reads the frames that have arrived, and returns the neighbors in the order of their NICs' names.
    pub fn neighbors(&mut self) -> Result<Vec<LldpNeighbor>> {
        self.ports.values_mut().try_for_each(Port::receive)?;
        let now = Instant::now();
        let mut sorted_neighbors: Vec<_> =
            self.ports.values().flat_map(|port| port.table.neighbors(&port.name, now)).collect();
        sorted_neighbors.sort_by_cached_key(|it| (it.interface.clone(), it.chassis_id.clone(), it.port_id.clone()));
        Ok(sorted_neighbors)
    }
}

impl Port {
    fn receive(&mut self) -> Result {
        let mut frame = [0; MAX_FRAME_BYTES];
        for _ in 0..MAX_FRAMES_PER_POLL {
            match recv(&self.socket, &mut frame[..], RecvFlags::empty()) {
                Ok((length, _)) => self.table.receive(&frame[..length], Instant::now()),
                Err(Errno::AGAIN) => break,
                // The socket reports this once when its NIC goes down, and works again when it is up.
                Err(Errno::NETDOWN | Errno::INTR) => {}
                Err(error) => return Err(error).with_operation(format!("receive LLDP on {}", self.name)),
            }
        }
        Ok(())
    }
}

/// A socket on a member of a bond or a bridge also gets that member's LLDP frames.
fn open_socket(index: u32) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
    let check = |result: libc::c_int| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let mut group = [0; 8];
    group[..6].copy_from_slice(&NEAREST_BRIDGE_MAC);
    // A NIC filters multicast frames unless it is a member of their group.
    let membership = libc::packet_mreq {
        mr_ifindex: index as i32,
        mr_type: libc::PACKET_MR_MULTICAST as u16,
        mr_alen: 6,
        mr_address: group,
    };
    let (pointer, length) = ((&raw const membership).cast(), size_of_val(&membership) as u32);
    // SAFETY: the pointer and the length describe `membership`, which the kernel only reads.
    check(unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_PACKET, libc::PACKET_ADD_MEMBERSHIP, pointer, length)
    })?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: ETHER_TYPE.to_be(),
        sll_ifindex: index as i32,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer and the length describe `address`, which the kernel only reads.
    check(unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as u32) })?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::net::{SendFlags, send};

    use super::*;
    use crate::kernel::tests::enter_new_network;
    use crate::lldp::tests::frame;
    use crate::program::run;

    /// Advertises these switch ports until the listener has two neighbors, and returns each as `NIC PORT`.
    fn two_neighbors(listener: &mut LldpListener, ports: &[&str]) -> Vec<String> {
        let (links, deadline) = (kernel::links().unwrap(), Instant::now() + Duration::from_secs(20));
        let socket = |name: &&str| open_socket(links.iter().find(|link| link.name == *name).unwrap().index).unwrap();
        let sockets: Vec<OwnedFd> = ports.iter().map(socket).collect();
        loop {
            for (name, socket) in ports.iter().zip(&sockets) {
                send(socket, &frame(name.as_bytes(), 120, &[]), SendFlags::empty()).unwrap();
            }
            let found = listener.neighbors().unwrap();
            if found.len() >= 2 || Instant::now() > deadline {
                return found.iter().map(|it| format!("{} {}", it.interface, it.port_id)).collect();
            }
            std::thread::yield_now();
        }
    }

    #[test]
    fn with_tun_nics_and_bridge_ports_receive_neighbors_but_the_ports_of_guests_do_not() {
        enter_new_network(
            "for nic in eno1 eno2 qlan0; do ip link add $nic type veth peer sw-$nic; ip link set sw-$nic up; done
            ip link add br0 up type bridge; ip link set eno2 up master br0; ip link set eno1 up; ip link set qlan0 up",
        );
        let sh = |script: &str| run(&["sh", "-ec", script]).unwrap();
        let mut listener = LldpListener::default();
        listener.refresh().unwrap();
        assert!(sh("ip maddress show dev eno1").contains("01:80:c2:00:00:0e"));
        // A network change takes each NIC down.
        sh("ip link set eno1 down; ip link set eno1 name eno3; ip link set eno3 up");
        listener.refresh().unwrap();
        assert_eq!(two_neighbors(&mut listener, &["sw-qlan0", "sw-eno1", "sw-eno2"]), ["eno2 sw-eno2", "eno3 sw-eno1"]);

        sh("ip link delete eno3");
        listener.refresh().unwrap();
        assert_eq!(listener.neighbors().unwrap().len(), 1);
    }

    #[test]
    fn with_bonding_the_active_and_the_standby_member_receive_their_neighbors() {
        enter_new_network(
            "ip link add up0 up type bond mode active-backup miimon 100
            for nic in eno1 eno2; do
                ip link add $nic type veth peer sw-$nic; ip link set sw-$nic up; ip link set $nic master up0
            done",
        );
        let mut listener = LldpListener::default();
        listener.refresh().unwrap();
        assert_eq!(two_neighbors(&mut listener, &["sw-eno1", "sw-eno2"]), ["eno1 sw-eno1", "eno2 sw-eno2"]);
    }
}
