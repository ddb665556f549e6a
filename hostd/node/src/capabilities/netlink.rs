//! The netlink requests of the probes. Only their error numbers matter.

use std::net::SocketAddrV4;

use rustix::io::{Errno, Result};
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, netlink, socket_with};

const GENL_CTRL_VERSION: u8 = 1;
const NO_COOKIE_BYTE: u8 = 0xff;

const ATTRIBUTE_HEADER_BYTES: u16 = 4;
const MESSAGE_TYPE_FIELD: std::ops::Range<usize> = 4..6;
const INET_DIAG_REQUEST_BYTES: usize = 56;
const SOURCE_PORT_FIELD: std::ops::Range<usize> = 8..10;
const SOURCE_IP_FIELD: std::ops::Range<usize> = 12..16;
const COOKIE_OFFSET: usize = 48;

const HEADER_BYTES: usize = 16;
/// From linux/sock_diag.h.
const SOCK_DESTROY: u16 = 21;

/// Looks up a family of generic netlink, for which the kernel loads its module.
pub(super) fn find_family(name: &str) -> Result<()> {
    // A `genlmsghdr` of version 1, and an `nlattr` with a terminated string.
    let mut payload = vec![libc::CTRL_CMD_GETFAMILY as u8, GENL_CTRL_VERSION, 0, 0];
    payload.extend((ATTRIBUTE_HEADER_BYTES + name.len() as u16 + 1).to_ne_bytes());
    payload.extend((libc::CTRL_ATTR_FAMILY_NAME as u16).to_ne_bytes());
    payload.extend(name.bytes());
    payload.resize((payload.len() + 1).next_multiple_of(4), 0);
    request(netlink::GENERIC, libc::GENL_ID_CTRL as u16, &payload)
}

/// Aborts one listening socket, with the request that `ss --kill` sends.
pub(super) fn destroy_listener(address: SocketAddrV4) -> Result<()> {
    // An `inet_diag_req_v2` with the source of the socket and INET_DIAG_NOCOOKIE.
    let mut payload = [0_u8; INET_DIAG_REQUEST_BYTES];
    payload[..2].copy_from_slice(&[libc::AF_INET as u8, libc::IPPROTO_TCP as u8]);
    payload[SOURCE_PORT_FIELD].copy_from_slice(&address.port().to_be_bytes());
    payload[SOURCE_IP_FIELD].copy_from_slice(&address.ip().octets());
    payload[COOKIE_OFFSET..].fill(NO_COOKIE_BYTE);
    request(netlink::SOCK_DIAG, SOCK_DESTROY, &payload)
}

fn request(protocol: Protocol, kind: u16, payload: &[u8]) -> Result<()> {
    // The kernel queues its response before the write returns.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(protocol))?;
    let mut message = Vec::from(((HEADER_BYTES + payload.len()) as u32).to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend(((libc::NLM_F_REQUEST | libc::NLM_F_ACK) as u16).to_ne_bytes());
    message.resize(HEADER_BYTES, 0);
    message.extend_from_slice(payload);
    rustix::io::write(&socket, &message)?;
    let mut response = [0_u8; HEADER_BYTES + 4];
    rustix::io::read(&socket, &mut response[..])?;
    let is_error = response[MESSAGE_TYPE_FIELD] == (libc::NLMSG_ERROR as u16).to_ne_bytes();
    match i32::from_ne_bytes(std::array::from_fn(|index| response[HEADER_BYTES + index])) {
        code @ ..0 if is_error => Err(Errno::from_raw_os_error(-code)),
        _ => Ok(()),
    }
}
