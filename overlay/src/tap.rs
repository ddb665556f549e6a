//! Tap devices.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use pnet_base::MacAddr;

mod ioctl {
    // The kernel declares it as writing an int; it takes a struct ifreq, and writes the interface's name back into it.
    nix::ioctl_readwrite_bad!(set_iff, nix::request_code_write!(b'T', 202, size_of::<libc::c_int>()), libc::ifreq);
}

/// The tap of a NIC on a network has a fixed name, so that its filter can be loaded before it exists.
pub(crate) fn name(mac: MacAddr) -> String {
    format!("q{}", mac.to_string().replace(':', ""))
}

/// Creates a tap in the calling thread's namespace, and returns it with its name. The kernel replaces `%d` in `name`
/// with the lowest free number. Frames carry a virtio-net header, so checksums and segmentation can be skipped between
/// guests on one host. The tap exists until the last copy of the descriptor is closed.
pub fn open(name: &str) -> io::Result<(OwnedFd, String)> {
    let file = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: ifreq is plain data; all zeros is an empty name and no flags.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(name.bytes().take(libc::IFNAMSIZ - 1)) {
        *to = from as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_VNET_HDR) as libc::c_short;
    // SAFETY: the request outlives the call and has the type that the kernel reads and writes.
    unsafe { ioctl::set_iff(file.as_raw_fd(), &mut request) }?;
    let name: Vec<u8> = request.ifr_name.iter().take_while(|c| **c != 0).map(|c| *c as u8).collect();
    Ok((file.into(), String::from_utf8_lossy(&name).into_owned()))
}
