//! Tests the NIC on a real kernel tap in a private network namespace, for the offloads that a socket pair cannot
//! exercise. They need root and /dev/net/tun; without either, `make test` skips them and reports that.

mod e1000e;
mod multiqueue;

use std::ffi::{c_int, c_ulong};
use std::io;
use std::mem::zeroed;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use pnet_base::MacAddr;
use virtio_bindings::virtio_net::{VIRTIO_NET_F_GUEST_CSUM, VIRTIO_NET_F_GUEST_TSO4};

use super::header::{FrameHeader, HEADER_BYTES};
use super::tap::{KernelTap, read_message, write_message};
use super::tests::{PLAIN, RX, SEGMENTS, TX};
use super::*;
use crate::cpu::gate::{RunGate, StopReason};
use crate::virtio::testing::{Buffer, FakeDriver, TEST_TIMEOUT, attach};

const GUEST_MAC: MacAddr = MacAddr(0x52, 0x54, 0, 0, 0, 2);
const HOST_IP: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 1);
const GUEST_IP: Ipv4Addr = Ipv4Addr::new(10, 88, 0, 2);
const TAP_MODE: c_int = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
const RX_BUFFER_COUNT: usize = 64;
const ETHERNET_HEADER_BYTES: usize = 14;
const UDP: u8 = 17;
const TCP: u8 = 6;

fn check(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn open_tun(mode: c_int) -> io::Result<OwnedFd> {
    let tun = std::fs::File::options().read(true).write(true).open("/dev/net/tun")?;
    let mut request: libc::ifreq = unsafe { zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"lan0") {
        *to = *from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = mode as libc::c_short;
    check(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, &mut request) })?;
    Ok(tun.into())
}

/// Moves this thread into a new network namespace with one tap.
fn tap_in_new_namespace(mode: c_int) -> OwnedFd {
    let tap = unshare(CloneFlags::CLONE_NEWNET).map_err(io::Error::from).and_then(|()| open_tun(mode));
    tap.expect("creating a tap in a new network namespace needs root and /dev/net/tun")
}

fn socket(family: c_int, kind: c_int, protocol: c_int) -> OwnedFd {
    let fd = unsafe { libc::socket(family, kind, protocol) };
    check(fd).unwrap();
    unsafe { OwnedFd::from_raw_fd(fd) }
}

/// The host's side of the tap.
struct Host {
    mac: MacAddr,
    index: c_int,
}

impl Host {
    /// Assigns the tap's address and adds a static ARP entry for the guest.
    fn up() -> Self {
        let control = socket(libc::AF_INET, libc::SOCK_DGRAM, 0);
        let ioctl = |number: c_ulong, request: &mut libc::ifreq| {
            for (to, from) in request.ifr_name.iter_mut().zip(b"lan0") {
                *to = *from as libc::c_char;
            }
            check(unsafe { libc::ioctl(control.as_raw_fd(), number as _, request) }).unwrap();
        };
        let mut request: libc::ifreq = unsafe { zeroed() };
        request.ifr_ifru.ifru_addr = address(HOST_IP);
        ioctl(libc::SIOCSIFADDR as _, &mut request);
        request.ifr_ifru.ifru_flags = (libc::IFF_UP | libc::IFF_RUNNING) as _;
        ioctl(libc::SIOCSIFFLAGS as _, &mut request);
        ioctl(libc::SIOCGIFHWADDR as _, &mut request);
        let mac = unsafe { request.ifr_ifru.ifru_hwaddr.sa_data };
        let mac = MacAddr::from(std::array::from_fn::<u8, 6, _>(|i| mac[i] as u8));
        ioctl(libc::SIOCGIFINDEX as _, &mut request);
        let index = unsafe { request.ifr_ifru.ifru_ifindex };
        let mut neighbor: libc::arpreq = unsafe { zeroed() };
        neighbor.arp_pa = address(GUEST_IP);
        neighbor.arp_ha.sa_family = libc::ARPHRD_ETHER;
        for (to, from) in neighbor.arp_ha.sa_data.iter_mut().zip(GUEST_MAC.octets()) {
            *to = from as libc::c_char;
        }
        neighbor.arp_flags = libc::ATF_PERM | libc::ATF_COM;
        check(unsafe { libc::ioctl(control.as_raw_fd(), libc::SIOCSARP as _, &neighbor) }).unwrap();
        Self { mac, index }
    }

    /// Opens a packet socket on the tap, with a virtio header before each frame.
    fn packet_socket(&self) -> OwnedFd {
        let protocol = (libc::ETH_P_IP as u16).to_be();
        let frames = socket(libc::AF_PACKET, libc::SOCK_RAW | libc::SOCK_NONBLOCK, c_int::from(protocol));
        let enable: c_int = 1;
        let result = unsafe {
            libc::setsockopt(
                frames.as_raw_fd(),
                libc::SOL_PACKET,
                libc::PACKET_VNET_HDR,
                (&raw const enable).cast(),
                size_of::<c_int>() as u32,
            )
        };
        check(result).unwrap();
        let mut link_address: libc::sockaddr_ll = unsafe { zeroed() };
        link_address.sll_family = libc::AF_PACKET as u16;
        link_address.sll_protocol = protocol;
        link_address.sll_ifindex = self.index;
        let bytes = size_of::<libc::sockaddr_ll>() as u32;
        check(unsafe { libc::bind(frames.as_raw_fd(), (&raw const link_address).cast(), bytes) }).unwrap();
        frames
    }

    /// Deletes the tap.
    fn delete_tap(&self) {
        let netlink = socket(libc::AF_NETLINK, libc::SOCK_RAW, libc::NETLINK_ROUTE);
        let mut message = [0u8; 32];
        message[..4].copy_from_slice(&32u32.to_ne_bytes());
        message[4..6].copy_from_slice(&libc::RTM_DELLINK.to_ne_bytes());
        message[6..8].copy_from_slice(&(libc::NLM_F_REQUEST as u16).to_ne_bytes());
        message[20..24].copy_from_slice(&self.index.to_ne_bytes());
        assert_eq!(rustix::net::send(&netlink, &message, rustix::net::SendFlags::empty()), Ok(32));
    }
}

fn address(ip: Ipv4Addr) -> libc::sockaddr {
    let mut data = [0; 14];
    for (to, from) in data[2..6].iter_mut().zip(ip.octets()) {
        *to = from as libc::c_char;
    }
    libc::sockaddr { sa_family: libc::AF_INET as u16, sa_data: data }
}

/// The RFC 1071 checksum, not complemented.
fn ones_complement_sum(bytes: &[u8], start: u16) -> u16 {
    let words = bytes.chunks(2).map(|word| u32::from(word[0]) << 8 | u32::from(*word.get(1).unwrap_or(&0)));
    let mut total = words.sum::<u32>() + u32::from(start);
    while total >> 16 != 0 {
        total = (total & 0xffff) + (total >> 16);
    }
    total as u16
}

/// The pseudo-header checksum, which a sender leaves in the field for checksum offload.
fn pseudo_header_checksum(from: Ipv4Addr, to: Ipv4Addr, protocol: u8, len: usize) -> u16 {
    let rest = [0, protocol, (len >> 8) as u8, len as u8];
    ones_complement_sum(&[&from.octets()[..], &to.octets(), &rest].concat(), 0)
}

/// An IPv4 packet in a frame. `transport` has its header and checksum.
fn packet(to: (MacAddr, Ipv4Addr), from: (MacAddr, Ipv4Addr), protocol: u8, transport: &[u8]) -> Vec<u8> {
    let mut ip = vec![0x45, 0, 0, 0, 0, 1, 0x40, 0, 64, protocol, 0, 0];
    ip[2..4].copy_from_slice(&((20 + transport.len()) as u16).to_be_bytes());
    ip.extend(from.1.octets());
    ip.extend(to.1.octets());
    let checksum = !ones_complement_sum(&ip, 0);
    ip[10..12].copy_from_slice(&checksum.to_be_bytes());
    [&to.0.octets()[..], &from.0.octets(), &[8, 0], &ip, transport].concat()
}

fn udp(ports: (u16, u16), checksum: u16, payload: &[u8]) -> Vec<u8> {
    let words = [ports.0, ports.1, (8 + payload.len()) as u16, checksum];
    let header: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
    [header, payload.to_vec()].concat()
}

/// A TCP segment with a partial checksum.
fn tcp(from: Ipv4Addr, to: Ipv4Addr, payload: &[u8]) -> Vec<u8> {
    let mut header = vec![0; 20];
    header[..4].copy_from_slice(&[0x30, 0x39, 0x30, 0x3a]);
    (header[12], header[13]) = (0x50, 0x10);
    header[16..18].copy_from_slice(&pseudo_header_checksum(from, to, TCP, 20 + payload.len()).to_be_bytes());
    [header, payload.to_vec()].concat()
}

fn payload(len: usize) -> Vec<u8> {
    (0..len).map(|i| (i / 7) as u8).collect()
}

struct Guest {
    driver: FakeDriver,
    handle: Arc<NetHandle>,
    gate: Arc<RunGate>,
    host: Host,
    buffers: Vec<u64>,
    next: usize,
}

fn guest(features: u64) -> Guest {
    let tap = tap_in_new_namespace(TAP_MODE);
    let tap = KernelTap::adopt("lan", tap).unwrap();
    assert_eq!(tap.interface(), "lan0");
    let config = NetConfig { name: "lan".into(), mac: GUEST_MAC, mtu: 1500 };
    let gate = RunGate::new();
    let (net, handle) = Net::open(config, Box::new(tap), Arc::clone(&gate)).unwrap();
    let mut driver = attach(net);
    driver.start_with(features);
    let buffers: Vec<u64> = (0..RX_BUFFER_COUNT).map(|_| driver.buffer(&[0; 2048])).collect();
    for buffer_address in &buffers {
        driver.submit(RX, &[Buffer::In(*buffer_address, 2048)]);
    }
    // Activate the driver before the interface comes up, so that none of a test's frames are discarded.
    driver.wait("the NIC to be activated", |driver| {
        driver.function.save().is_ok_and(|saved| saved["positions"].as_array().is_some_and(|p| p.len() == 2))
    });
    Guest { driver, handle, gate, host: Host::up(), buffers, next: 0 }
}

impl Guest {
    /// Returns the next IPv4 frame of `protocol` that the guest receives.
    fn receive(&mut self, protocol: u8) -> (FrameHeader, Vec<u8>) {
        loop {
            let mut bytes = Vec::new();
            let mut remaining_buffers = 1u16;
            while remaining_buffers > 0 {
                let (_, len) = self.driver.used(RX);
                bytes.extend(self.driver.bytes(self.buffers[self.next], len as usize));
                self.next += 1;
                remaining_buffers -= 1;
                if bytes.len() == len as usize {
                    remaining_buffers = FrameHeader::decode(bytes[..HEADER_BYTES].try_into().unwrap()).num_buffers - 1;
                }
            }
            let header = FrameHeader::decode(bytes[..HEADER_BYTES].try_into().unwrap());
            let frame = bytes.split_off(HEADER_BYTES);
            // Skip the kernel's own traffic, such as multicast group reports.
            if frame[12..14] == [8, 0] && frame[ETHERNET_HEADER_BYTES + 9] == protocol {
                return (header, frame);
            }
        }
    }

    fn transmit(&mut self, header: FrameHeader, frame: &[u8]) {
        let bytes = [header.encode().to_vec(), frame.to_vec()].concat();
        let buffer_address = self.driver.buffer(&bytes);
        self.driver.submit(TX, &[Buffer::Out(buffer_address, bytes.len() as u32)]);
        self.driver.used(TX);
    }
}

fn host_socket() -> UdpSocket {
    let socket = UdpSocket::bind((HOST_IP, 0)).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket
}

#[test]
fn a_guest_with_checksum_offload_gets_partial_checksums() {
    let mut guest = guest(u64::MAX);
    host_socket().send_to(&payload(600), (GUEST_IP, 9)).unwrap();
    let (header, frame) = guest.receive(UDP);
    let expected = FrameHeader { flags: 1, checksum_start: 34, checksum_offset: 6, num_buffers: 1, ..PLAIN };
    assert_eq!(header, expected);
    let partial_checksum = u16::from_be_bytes([frame[40], frame[41]]);
    assert_eq!(
        partial_checksum,
        pseudo_header_checksum(HOST_IP, GUEST_IP, UDP, 608),
        "only the pseudo header is in it"
    );
    assert_eq!(frame[42..], payload(600));
}

#[test]
fn a_guest_without_checksum_offload_gets_full_checksums() {
    let mut guest = guest(!(1 << VIRTIO_NET_F_GUEST_CSUM));
    host_socket().send_to(&payload(600), (GUEST_IP, 9)).unwrap();
    let (header, frame) = guest.receive(UDP);
    assert_eq!(header, FrameHeader { num_buffers: 1, ..PLAIN });
    assert_eq!(ones_complement_sum(&frame[34..], pseudo_header_checksum(HOST_IP, GUEST_IP, UDP, 608)), 0xffff);
}

#[test]
fn the_host_completes_a_checksum_of_the_guest() {
    let mut guest = guest(u64::MAX);
    let socket = host_socket();
    let port = socket.local_addr().unwrap().port();
    let (to, from) = ((guest.host.mac, HOST_IP), (GUEST_MAC, GUEST_IP));
    let partial = pseudo_header_checksum(GUEST_IP, HOST_IP, UDP, 8 + 5);
    // Without the offload flag, the partial checksum is invalid, so this frame is dropped.
    guest.transmit(PLAIN, &packet(to, from, UDP, &udp((9, port), partial, b"wrong")));
    let header = FrameHeader { flags: 1, checksum_start: 34, checksum_offset: 6, ..PLAIN };
    guest.transmit(header, &packet(to, from, UDP, &udp((9, port), partial, b"right")));
    let mut received = [0; 16];
    let (len, sender) = socket.recv_from(&mut received).unwrap();
    assert_eq!((&received[..len], sender.ip()), (&b"right"[..], GUEST_IP.into()));
    assert_eq!(guest.handle.metrics().tx_frames.get(), 2);
}

#[test]
fn a_guest_with_tso_gets_unsegmented_frames() {
    let mut guest = guest(u64::MAX);
    let sent = packet((GUEST_MAC, GUEST_IP), (guest.host.mac, HOST_IP), TCP, &tcp(HOST_IP, GUEST_IP, &payload(20_000)));
    send_segments(&guest.host.packet_socket(), &sent);
    let (header, frame) = guest.receive(TCP);
    assert_eq!((header.gso_type, header.gso_size, header.flags), (1, 1448, 1));
    // 20066 bytes in buffers of 2048.
    assert_eq!(header.num_buffers, 10);
    assert!(frame == sent, "{} bytes, not {}", frame.len(), sent.len());
}

#[test]
fn a_guest_without_tso_gets_segmented_frames() {
    let mut guest = guest(!(1 << VIRTIO_NET_F_GUEST_TSO4));
    let sent = packet((GUEST_MAC, GUEST_IP), (guest.host.mac, HOST_IP), TCP, &tcp(HOST_IP, GUEST_IP, &payload(20_000)));
    send_segments(&guest.host.packet_socket(), &sent);
    let mut received: Vec<u8> = Vec::new();
    while received.len() < 20_000 {
        let (header, frame) = guest.receive(TCP);
        assert_eq!((header.gso_type, header.num_buffers), (0, 1));
        assert!(frame.len() <= 1514);
        received.extend(&frame[54..]);
    }
    assert!(received == payload(20_000));
}

/// Sends a GSO frame through the host's network stack.
fn send_segments(frames: &OwnedFd, frame: &[u8]) {
    let header = SEGMENTS.encode();
    let list = [&header[..HEADER_BYTES - 2], frame]
        .map(|part| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() });
    unsafe { write_message(frames.as_fd(), &list) }.unwrap();
}

#[test]
fn segments_of_the_guest_reach_the_host_as_one() {
    let mut guest = guest(u64::MAX);
    let frames = guest.host.packet_socket();
    let sent = packet((guest.host.mac, HOST_IP), (GUEST_MAC, GUEST_IP), TCP, &tcp(GUEST_IP, HOST_IP, &payload(30_000)));
    guest.transmit(SEGMENTS, &sent);
    let mut bytes = vec![0u8; 1 << 17];
    let list = [libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() }];
    let deadline = Instant::now() + TEST_TIMEOUT;
    let len = loop {
        match unsafe { read_message(frames.as_fd(), &list) } {
            Ok(len) => break len,
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
        assert!(Instant::now() < deadline, "the host received no frame");
        std::thread::sleep(Duration::from_millis(1));
    };
    // A packet socket uses the legacy virtio header.
    let header_bytes = HEADER_BYTES - 2;
    assert_eq!((bytes[1], u16::from_le_bytes([bytes[4], bytes[5]])), (1, 1448));
    assert!(bytes[header_bytes..len] == sent, "{} bytes, not {}", len - header_bytes, sent.len());
}

/// The pause builds up a backlog, which is then transferred in batches if the kernel's taps support that.
#[test]
fn frames_from_a_pause_pass_in_order_after_it() {
    let mut guest = guest(u64::MAX);
    let socket = host_socket();
    let port = socket.local_addr().unwrap().port();
    let (to, from) = ((guest.host.mac, HOST_IP), (GUEST_MAC, GUEST_IP));
    guest.gate.close(StopReason::Requested);
    assert!(guest.gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    let lengths = 100..140;
    for len in lengths.clone() {
        socket.send_to(&payload(len), (GUEST_IP, 9)).unwrap();
        let bytes = [PLAIN.encode().to_vec(), packet(to, from, UDP, &udp((9, port), 0, &payload(len)))].concat();
        let buffer_address = guest.driver.buffer(&bytes);
        guest.driver.submit(TX, &[Buffer::Out(buffer_address, bytes.len() as u32)]);
    }
    assert_eq!(guest.handle.metrics().tx_frames.get(), 0);
    guest.gate.open(StopReason::Requested);
    for len in lengths {
        assert_eq!(guest.receive(UDP).1[42..], payload(len));
        let mut received = [0; 256];
        let got_len = socket.recv(&mut received).unwrap();
        assert_eq!(received[..got_len], payload(len));
    }
}

#[test]
fn deleting_the_tap_takes_the_link_down() {
    let guest = guest(u64::MAX);
    assert!(guest.handle.is_link_up());
    guest.host.delete_tap();
    guest.driver.wait("the link", |_| !guest.handle.is_link_up());
    assert_eq!(guest.driver.read(0x2006, 2), 0);
    assert!(!guest.driver.needs_reset());
}

#[test]
fn a_tap_in_another_mode_is_rejected() {
    for (mode, why) in [
        (libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR, "is a tun"),
        (libc::IFF_TAP | libc::IFF_NO_PI, "without a virtio header"),
    ] {
        let tap = tap_in_new_namespace(mode);
        let error = KernelTap::adopt("lan", tap).unwrap_err();
        assert!(matches!(error, TapError::WrongMode { .. }));
        let text = error.to_string();
        assert!(text.contains(why) && text.contains("lan0"), "{text}");
    }
    // A descriptor that is not attached to an interface.
    let tun = std::fs::File::options().read(true).write(true).open("/dev/net/tun").unwrap();
    assert!(matches!(KernelTap::adopt("lan", tun.into()), Err(TapError::NotATap { .. })));
}
