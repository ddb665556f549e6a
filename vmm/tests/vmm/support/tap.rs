//! Creates a kernel tap device for a test.

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

/// Creates a tap in a new network namespace of this thread. Child processes inherit the descriptor.
pub(crate) fn tap() -> OwnedFd {
    create(1, 0).remove(0)
}

/// Like [`tap`], with a descriptor for each queue of a multiqueue tap.
pub(crate) fn multiqueue_tap(queues: usize) -> Vec<OwnedFd> {
    create(queues, libc::IFF_MULTI_QUEUE)
}

fn create(queues: usize, flags: c_int) -> Vec<OwnedFd> {
    // SAFETY: all zeros are a valid ifreq: a name of the kernel's choice, which it writes back for the next queue.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR | flags) as libc::c_short;
    let open = |_| {
        let tun = std::fs::File::options().read(true).write(true).open("/dev/net/tun")?;
        // SAFETY: the kernel reads and writes one ifreq.
        check(unsafe { libc::ioctl(tun.as_raw_fd(), libc::TUNSETIFF, &mut request) })?;
        inherited(tun.into())
    };
    let unshared = nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).map_err(io::Error::from);
    let made = unshared.and_then(|()| (0..queues).map(open).collect());
    made.expect("creating a tap in a new network namespace requires root and /dev/net/tun")
}

/// Whether the kernel steers frames to this queue.
pub(crate) fn is_attached(queue: &OwnedFd) -> bool {
    // SAFETY: all zeros are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one ifreq.
    check(unsafe { libc::ioctl(queue.as_raw_fd(), libc::TUNGETIFF, &mut request) }).unwrap();
    // SAFETY: TUNGETIFF fills the flags.
    c_int::from(unsafe { request.ifr_ifru.ifru_flags }) & libc::IFF_DETACH_QUEUE == 0
}

/// Clears close-on-exec, so that child processes inherit the descriptor.
pub(crate) fn inherited(fd: OwnedFd) -> io::Result<OwnedFd> {
    // SAFETY: no pointer.
    check(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFD, 0) })?;
    Ok(fd)
}

fn check(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
