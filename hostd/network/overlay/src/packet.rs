//! Packet sockets.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::net::{AddressFamily, SocketFlags, SocketType};

/// The classic BPF operations of socket filters.
pub(crate) const BPF_LOAD_WORD: u32 = libc::BPF_LD | libc::BPF_W | libc::BPF_ABS;
pub(crate) const BPF_JUMP_IF_EQUAL: u32 = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
pub(crate) const BPF_RETURN: u32 = libc::BPF_RET | libc::BPF_K;

pub(crate) fn bpf_instruction(code: u32, jt: u8, jf: u8, k: u32) -> libc::sock_filter {
    libc::sock_filter { code: code as u16, jt, jf, k }
}

pub(crate) fn attach_filter<const N: usize>(socket: &OwnedFd, mut filter: [libc::sock_filter; N]) -> io::Result<()> {
    let program = libc::sock_fprog { len: N as u16, filter: filter.as_mut_ptr() };
    set_option(socket, libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, &program)
}

pub(crate) fn link_layer_address(device: u32, protocol: u16) -> libc::sockaddr_ll {
    libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: protocol.to_be(),
        sll_ifindex: device as i32,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0xff; 8],
    }
}

/// Starts receiving the frames of all protocols on one device, or on all for 0.
pub(crate) fn bind(socket: &OwnedFd, device: u32) -> io::Result<()> {
    bind_protocol(socket, device, libc::ETH_P_ALL as u16)
}

/// A non-blocking socket for the frames with one EtherType on one device.
pub(crate) fn open(device: u32, protocol: u16) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
    bind_protocol(&socket, device, protocol).map(|()| socket)
}

fn bind_protocol(socket: &OwnedFd, device: u32, protocol: u16) -> io::Result<()> {
    let address = link_layer_address(device, protocol);
    // SAFETY: the pointer and the length describe `address`, which outlives the call.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as u32) };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}

pub(crate) fn set_option<T>(socket: &OwnedFd, level: i32, name: i32, value: &T) -> io::Result<()> {
    let pointer = std::ptr::from_ref(value).cast();
    // SAFETY: the pointer and the length describe `value`, which the kernel only reads.
    let result = unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, pointer, size_of::<T>() as u32) };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}

/// The type and the control field of the outer VLAN tag, which the kernel moves from a frame to its `tpacket_auxdata`.
pub(crate) fn vlan_tag(auxdata: &[u8]) -> Option<[u16; 2]> {
    let field = |offset: usize| Some(u16::from_ne_bytes(*auxdata.get(offset..)?.first_chunk()?));
    let has_tag = u32::from_ne_bytes(*auxdata.first_chunk()?) & libc::TP_STATUS_VLAN_VALID != 0;
    let kind = field(std::mem::offset_of!(libc::tpacket_auxdata, tp_vlan_tpid))?;
    has_tag.then_some([kind, field(std::mem::offset_of!(libc::tpacket_auxdata, tp_vlan_tci))?])
}
