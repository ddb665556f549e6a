//! A tap in a new network namespace, and the host's end of it.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::net::if_::if_nametoindex;
use nix::sched::{CloneFlags, unshare};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketType};
use vmm::devices::net::config::{FEATURES, Offloads};
use vmm::devices::net::header::{HEADER_BYTES, SHORT_HEADER_BYTES};
use vmm::devices::net::{KernelTap, Tap};

use super::frame::HOST_IP;
use crate::case::Skipped;
use crate::tool;

const TAP_NAME: &str = "bench0";
const MAX_BURST_FRAMES: usize = 8192;
const MAX_BURST_BYTES: usize = 16 << 20;
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Network {
    pub tap: KernelTap,
    sender: OwnedFd,
}

impl Network {
    /// Moves the calling thread into a new network namespace with one tap, which has all offloads.
    pub(crate) fn new_in_namespace() -> Result<Self> {
        Self::new_in_namespace_with_queues(1)
    }

    /// Like [`new_in_namespace`](Self::new_in_namespace). More than one queue makes a multiqueue tap.
    pub(crate) fn new_in_namespace_with_queues(queues: usize) -> Result<Self> {
        let open = || File::options().read(true).write(true).open("/dev/net/tun");
        let tun = unshare(CloneFlags::CLONE_NEWNET).map_err(io::Error::from).and_then(|()| open());
        let tun = tun.map_err(|error| Skipped(format!("a tap needs root and /dev/net/tun: {error}")))?;
        // Otherwise the host would send frames of its own. The file is missing if the kernel has no IPv6.
        let _ = std::fs::write("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1");
        // SAFETY: all zeros are a valid ifreq.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        request.ifr_name.iter_mut().zip(TAP_NAME.bytes()).for_each(|(to, from)| *to = from as libc::c_char);
        let mode = libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
        request.ifr_ifru.ifru_flags = (if queues > 1 { mode | libc::IFF_MULTI_QUEUE } else { mode }) as libc::c_short;
        let attach = |tun: io::Result<File>| -> io::Result<OwnedFd> {
            let tun = tun?;
            // SAFETY: the kernel reads and writes one ifreq.
            check_syscall(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, &mut request) })?;
            Ok(tun.into())
        };
        let files = std::iter::once(Ok(tun)).chain((1..queues).map(|_| open()));
        let descriptors = files.map(attach).collect::<io::Result<_>>().context("cannot create a tap")?;
        let tap = KernelTap::adopt_queues("bench", descriptors)?;
        tap.set_offloads(Offloads::to_guest(FEATURES))?;
        let run_ip = |arguments: String| tool::run(Command::new("ip").args(arguments.split(' ')));
        run_ip(format!("address add {}/24 dev {TAP_NAME}", Ipv4Addr::from(HOST_IP)))?;
        run_ip(format!("link set {TAP_NAME} txqueuelen {}", 2 * MAX_BURST_FRAMES))?;
        run_ip(format!("link set {TAP_NAME} up"))?;
        Ok(Self { tap, sender: packet_socket(0)? })
    }

    pub(crate) fn descriptor(&self) -> BorrowedFd<'_> {
        self.tap.descriptor()
    }

    /// Queues copies of a frame in the tap, and returns their number.
    pub(crate) fn queue_burst(&self, message: &[u8]) -> Result<usize> {
        let frames = MAX_BURST_FRAMES.min(MAX_BURST_BYTES / message.len());
        let message = [&message[..SHORT_HEADER_BYTES], &message[HEADER_BYTES..]].concat();
        for _ in 0..frames {
            rustix::io::write(&self.sender, &message).context("cannot send a frame to the tap")?;
        }
        Ok(frames)
    }

    /// Checks that the host has received `frames` frames, and that the frame which `send` then writes is `message`.
    pub(crate) fn verify_transmitted(
        &self,
        frames: u64,
        message: &[u8],
        send: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let statistics = std::fs::read_to_string("/proc/thread-self/net/dev")?;
        let line = statistics.lines().find_map(|line| line.trim_start().strip_prefix(TAP_NAME)?.strip_prefix(':'));
        let received = line.and_then(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok());
        ensure!(received == Some(frames), "{frames} frames were transmitted, but the host counted {received:?}");
        let capture = packet_socket(libc::ETH_P_IP as u16)?;
        send()?;
        let mut captured = vec![0; 2 * message.len()];
        let bytes = rustix::io::read(&capture, &mut captured[..]).context("the host received no frame")?;
        ensure!(captured[SHORT_HEADER_BYTES..bytes] == message[HEADER_BYTES..], "the host received a different frame");
        Ok(())
    }
}

/// A socket on the tap that receives the frames of an EtherType. Its frames have the short virtio header.
fn packet_socket(ether_type: u16) -> Result<OwnedFd> {
    let socket = rustix::net::socket(AddressFamily::PACKET, SocketType::RAW, None).context("packet socket")?;
    set_socket_timeout(&socket, Timeout::Recv, Some(CAPTURE_TIMEOUT))?;
    let (fd, enabled) = (socket.as_raw_fd(), 1 as libc::c_int);
    let bytes = size_of_val(&enabled) as u32;
    // SAFETY: the kernel reads one int.
    check_syscall(unsafe {
        libc::setsockopt(fd, libc::SOL_PACKET, libc::PACKET_VNET_HDR, (&raw const enabled).cast(), bytes)
    })?;
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: ether_type.to_be(),
        sll_ifindex: if_nametoindex(TAP_NAME)? as libc::c_int,
        // SAFETY: all zeros are a valid sockaddr_ll.
        ..unsafe { std::mem::zeroed() }
    };
    // SAFETY: the kernel reads one sockaddr_ll.
    check_syscall(unsafe { libc::bind(fd, (&raw const address).cast(), size_of_val(&address) as u32) })?;
    Ok(socket)
}

pub(crate) fn check_syscall(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
