//! The kernel's virtio-net device as a peer (`linux/vhost.h`). It needs no KVM.

use std::fs::File;
use std::os::fd::{AsRawFd, BorrowedFd};

use anyhow::{Context, Result};
use nix::unistd::{Pid, gettid};
use nix::{request_code_none, request_code_write};

use super::tap::check_syscall;
use crate::case::Skipped;
use crate::ram::{RAM_BYTES, Ram};
use crate::ring::{RING_FEATURES, RING_SIZE, Ring};
use crate::sample::DeviceThreads;

const VHOST_IOCTL_TYPE: u8 = 0xaf;
const SET_FEATURES: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x00, 8);
const SET_OWNER: u64 = request_code_none!(VHOST_IOCTL_TYPE, 0x01);
const SET_MEM_TABLE: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x03, 8);
const SET_VRING_NUM: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x10, 8);
const SET_VRING_ADDR: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x11, 40);
const SET_VRING_BASE: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x12, 8);
const SET_VRING_KICK: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x20, 8);
const SET_VRING_CALL: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x21, 8);
const NET_SET_BACKEND: u64 = request_code_write!(VHOST_IOCTL_TYPE, 0x30, 8);

/// Connects the rings, in queue order, to the tap. The kernel serves them until the returned file is closed.
pub(crate) fn activate(tap: BorrowedFd<'_>, ram: &Ram, rings: &[&Ring], features: u64) -> Result<File> {
    let device = File::options().read(true).write(true).open("/dev/vhost-net");
    let device = device.map_err(|error| Skipped(format!("/dev/vhost-net cannot be opened: {error}")))?;
    let ioctl = |request: u64, argument: &[u64]| {
        // SAFETY: each call below passes the words of the structure that its request reads.
        let result = unsafe { libc::ioctl(device.as_raw_fd(), request, argument.as_ptr()) };
        check_syscall(result).with_context(|| format!("vhost-net request {request:#x}"))
    };
    let host_address = |address| ram.pointer(address, 0) as u64;
    ioctl(SET_OWNER, &[])?;
    ioctl(SET_FEATURES, &[features | RING_FEATURES])?;
    // One region: guest address, size, address in this process, padding.
    ioctl(SET_MEM_TABLE, &[1, 0, RAM_BYTES, host_address(0), 0])?;
    for (index, ring) in (0..).zip(rings) {
        let set = |request, value: i32| ioctl(request, &[index | (value as u64) << 32]);
        set(SET_VRING_NUM, RING_SIZE.into())?;
        set(SET_VRING_BASE, 0)?;
        ioctl(
            SET_VRING_ADDR,
            &[index, host_address(ring.descriptors), host_address(ring.used), host_address(ring.avail), 0],
        )?;
        set(SET_VRING_CALL, ring.interrupt.as_raw_fd())?;
        set(SET_VRING_KICK, ring.kick.as_raw_fd())?;
        set(NET_SET_BACKEND, tap.as_raw_fd())?;
    }
    Ok(device)
}

/// Finds the worker of the calling thread's device: a kernel thread before Linux 6.4, later a thread of this process.
pub(crate) fn worker() -> Result<DeviceThreads> {
    let name = format!("vhost-{}\n", gettid());
    let kernel_thread = std::fs::read_dir("/proc")?.flatten().find_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        (std::fs::read_to_string(entry.path().join("comm")).ok()? == name).then(|| Pid::from_raw(pid))
    });
    Ok(kernel_thread.map_or(DeviceThreads::OtherThreads, DeviceThreads::Process))
}
