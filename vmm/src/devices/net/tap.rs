//! The host side of a NIC: a tap that hostd has opened, attached to a bridge and passed as one descriptor per queue.
//!
//! The VMM needs no network privileges, because only attaching a descriptor to a tap requires them. The descriptors are
//! validated before use, so that a mistake produces a clear error.

use std::collections::BTreeSet;
use std::ffi::{CStr, c_char, c_int, c_uint};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::str::FromStr;
use std::sync::Arc;

use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use vmm_control::NicConfig;

use super::config::{MAX_FRAME_BYTES, Offloads};
use super::control::MAX_PAIRS;
use super::header::HEADER_BYTES;
use super::tap_queues::{QueueSet, TapQueues};
use crate::sys;

/// stdin, stdout and stderr, which cannot be taps.
const FIRST_NON_STDIO_FD: RawFd = 3;
/// One byte more than the longest frame with its header, so that a truncated frame is recognized as too long.
pub(super) const READ_BUFFER_BYTES: usize = HEADER_BYTES + MAX_FRAME_BYTES + 1;

/// Why the passed taps cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TapError {
    #[error("{text:?} is not of the form ID=FD, with FD a descriptor above 2")]
    InvalidFormat { text: String },
    #[error("NIC {nic}: no tap descriptor was passed; start the VMM with --tap-fd {nic}=FD")]
    MissingDescriptor { nic: String },
    #[error("--tap-fd {nic}={fd}: this VM has no NIC {nic}")]
    NoSuchNic { nic: String, fd: RawFd },
    #[error("--tap-fd {nic}={fd}: the NIC already has the maximum of {MAX_PAIRS} tap descriptors")]
    TooManyDescriptors { nic: String, fd: RawFd },
    #[error("--tap-fd {nic}={fd}: the descriptor was also passed for another purpose")]
    SharedDescriptor { nic: String, fd: RawFd },
    #[error("--tap-fd {nic}={fd}: the descriptor is not open")]
    NotOpen {
        nic: String,
        fd: RawFd,
        #[source]
        source: io::Error,
    },
    #[error("NIC {nic}: the passed descriptor is not attached to a tap")]
    NotATap {
        nic: String,
        #[source]
        source: io::Error,
    },
    #[error(
        "NIC {nic}: {interface} cannot be used, because {reason}; open it with IFF_TAP, IFF_NO_PI and IFF_VNET_HDR"
    )]
    WrongMode { nic: String, interface: String, reason: &'static str },
    #[error("NIC {nic}: cannot configure {interface} for virtio-net")]
    Settings {
        nic: String,
        interface: String,
        #[source]
        source: io::Error,
    },
    #[error("NIC {nic}: cannot duplicate its tap's descriptor")]
    Duplicate {
        nic: String,
        #[source]
        source: io::Error,
    },
    #[error("NIC {nic}: the descriptors are not queues of one tap; open each on {interface} with IFF_MULTI_QUEUE")]
    MixedTaps { nic: String, interface: String },
    #[error("NIC {nic}: {queues} tap descriptors were passed for {pairs} queue pairs; pass one, or one per pair")]
    QueueCount { nic: String, queues: usize, pairs: u16 },
}

/// The source and sink of frames. In both directions, each frame starts with a virtio header. Owned by the NIC thread;
/// only [`set_offloads`](Self::set_offloads) may block.
pub trait Tap: Send {
    /// Reads one frame. A frame that does not fit is truncated, and the result is the size of the buffers. Returns
    /// `WouldBlock` if there is no frame.
    ///
    /// # Safety
    ///
    /// The buffers must be mapped and writable.
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize>;

    /// Passes the frames that are read ahead in batches to `take`, in order, until it returns false. That frame must be
    /// unchanged, and is the next one to be read.
    fn take_staged_frames(&self, _take: &mut dyn FnMut(&mut [u8]) -> bool) {}

    /// Writes one frame. Returns `WouldBlock` if there is no space for it now.
    ///
    /// # Safety
    ///
    /// The buffers must be mapped.
    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> io::Result<()>;

    /// Writes frames in order, and appends the result of each. May stop after a frame that finds no space, or finds the
    /// tap deleted.
    ///
    /// # Safety
    ///
    /// The buffers must be mapped.
    unsafe fn write_frames(&self, frames: &[&[libc::iovec]], results: &mut Vec<io::Result<()>>) {
        for frame in frames {
            // SAFETY: guaranteed by the caller.
            results.push(unsafe { self.write_frame(frame) });
            if results.last().is_some_and(is_unsent) {
                break;
            }
        }
    }

    /// Whether frames may be read from and written to the [`descriptor`](Self::descriptor) directly.
    fn allows_batching(&self) -> bool {
        false
    }

    /// Sets the offloads for frames to the guest. May block on other changes to the host's network.
    fn set_offloads(&self, to_guest: Offloads) -> io::Result<()>;

    /// The descriptor to poll.
    fn descriptor(&self) -> BorrowedFd<'_>;
}

/// Whether the interface was deleted, which makes its descriptor permanently unusable.
pub(super) fn is_gone(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EBADFD | libc::EBADF))
}

/// Whether a write failed because of the tap's state, and not because of the frame.
pub(super) fn is_unsent(result: &io::Result<()>) -> bool {
    result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock || is_gone(error))
}

/// The iovec list for one call. It points into guest memory, which the queue keeps mapped, or into the device's
/// buffers.
#[derive(Default)]
pub(super) struct HostBuffers(pub(super) Vec<libc::iovec>);

// SAFETY: plain addresses of memory that is not bound to a thread.
unsafe impl Send for HostBuffers {}

/// `--tap-fd ID=FD`: a descriptor of one NIC's tap. Repeated for each queue of a multiqueue tap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TapFd {
    pub nic: String,
    pub fd: RawFd,
}

impl FromStr for TapFd {
    type Err = TapError;

    fn from_str(text: &str) -> Result<Self, TapError> {
        let format_error = || TapError::InvalidFormat { text: text.to_owned() };
        let (nic, fd) = text.split_once('=').ok_or_else(format_error)?;
        let fd = fd.parse().ok().filter(|fd| *fd >= FIRST_NON_STDIO_FD).ok_or_else(format_error)?;
        if nic.is_empty() { Err(format_error()) } else { Ok(Self { nic: nic.to_owned(), fd }) }
    }
}

/// Takes ownership of the taps of all NICs, in NIC order. `taken` is the other descriptor that hostd passes.
pub fn adopt_all(
    nics: &[NicConfig],
    tap_fds: &[TapFd],
    reserved_fd: Option<RawFd>,
) -> Result<Vec<KernelTap>, TapError> {
    let mut descriptors: BTreeSet<RawFd> = reserved_fd.into_iter().collect();
    // Validate all descriptors before owning any: owning one twice would close it under its other owner.
    for (index, TapFd { nic, fd }) in tap_fds.iter().enumerate() {
        let (name, fd) = (|| nic.clone(), *fd);
        if !nics.iter().any(|config| config.id == *nic) {
            return Err(TapError::NoSuchNic { nic: name(), fd });
        }
        if tap_fds[..index].iter().filter(|earlier| earlier.nic == *nic).count() >= usize::from(MAX_PAIRS) {
            return Err(TapError::TooManyDescriptors { nic: name(), fd });
        }
        if !descriptors.insert(fd) {
            return Err(TapError::SharedDescriptor { nic: name(), fd });
        }
    }
    nics.iter()
        .map(|nic| {
            let inherit = |TapFd { nic, fd }: &TapFd| {
                sys::inherit_fd(*fd).map_err(|source| TapError::NotOpen { nic: nic.clone(), fd: *fd, source })
            };
            let queue_fds =
                tap_fds.iter().filter(|tap_fd| tap_fd.nic == nic.id).map(inherit).collect::<Result<_, _>>()?;
            KernelTap::adopt_queues(&nic.id, queue_fds)
        })
        .collect()
}

/// A tap of the host's kernel. As a [`Tap`], it transfers frames on its first queue.
#[derive(Debug)]
pub struct KernelTap {
    fd: OwnedFd,
    nic: String,
    interface: String,
    /// `None` for a single descriptor.
    queues: Option<Arc<TapQueues>>,
}

impl KernelTap {
    /// Like [`adopt`](Self::adopt), for one descriptor or for the queues of one multiqueue tap.
    pub fn adopt_queues(nic: &str, mut descriptors: Vec<OwnedFd>) -> Result<Self, TapError> {
        let nic_id = || nic.to_owned();
        let first = match descriptors.len() {
            0 => return Err(TapError::MissingDescriptor { nic: nic_id() }),
            1 => return Self::adopt(nic, descriptors.remove(0)),
            queues if queues > usize::from(MAX_PAIRS) => {
                return Err(TapError::QueueCount { nic: nic_id(), queues, pairs: MAX_PAIRS });
            }
            _ => descriptors[0].try_clone().map_err(|source| TapError::Duplicate { nic: nic_id(), source })?,
        };
        // The mode, the header size and the offloads belong to the interface, so one queue sets them for all.
        let tap = Self::adopt(nic, first)?;
        let mut attached: QueueSet = 0;
        for (queue, fd) in descriptors.iter().enumerate() {
            let (interface, flags) =
                attached_interface(fd).map_err(|source| TapError::NotATap { nic: nic_id(), source })?;
            if interface != tap.interface || flags & libc::IFF_MULTI_QUEUE == 0 {
                return Err(TapError::MixedTaps { nic: nic_id(), interface: tap.interface });
            }
            set_nonblocking(fd).map_err(|source| TapError::Settings { nic: nic_id(), interface, source })?;
            attached |= QueueSet::from(flags & libc::IFF_DETACH_QUEUE == 0) << queue;
        }
        Ok(Self { queues: Some(Arc::new(TapQueues::new(descriptors, attached))), ..tap })
    }

    /// Checks that `fd` is a tap in the mode that virtio-net needs. IFF_NO_PI cannot be checked, because the kernel
    /// always reports it as set.
    pub fn adopt(nic: &str, fd: OwnedFd) -> Result<Self, TapError> {
        let (interface, flags) =
            attached_interface(&fd).map_err(|source| TapError::NotATap { nic: nic.to_owned(), source })?;
        let reason = if flags & libc::IFF_TAP == 0 {
            Some("it is a tun and carries no Ethernet frames")
        } else if flags & libc::IFF_VNET_HDR == 0 {
            Some("its frames come without a virtio header")
        } else {
            None
        };
        if let Some(reason) = reason {
            return Err(TapError::WrongMode { nic: nic.to_owned(), interface, reason });
        }
        let tap = Self { fd, nic: nic.to_owned(), interface, queues: None };
        tap.set_up().map_err(|source| TapError::Settings {
            nic: tap.nic.clone(),
            interface: tap.interface.clone(),
            source,
        })?;
        Ok(tap)
    }

    fn set_up(&self) -> io::Result<()> {
        set_nonblocking(&self.fd)?;
        let header_bytes = HEADER_BYTES as c_int;
        // SAFETY: the kernel reads one int.
        check_errno(unsafe { libc::ioctl(self.fd.as_raw_fd(), libc::TUNSETVNETHDRSZ, &header_bytes) })?;
        self.set_offloads(Offloads::NONE)
    }

    /// Duplicates the tap for the next machine of this process.
    pub fn try_clone(&self) -> Result<Self, TapError> {
        Ok(Self { queues: self.queues(), ..self.clone_queue(&self.fd)? })
    }

    fn clone_queue(&self, fd: &OwnedFd) -> Result<Self, TapError> {
        let fd = fd.try_clone().map_err(|source| TapError::Duplicate { nic: self.nic.clone(), source })?;
        Ok(Self { fd, nic: self.nic.clone(), interface: self.interface.clone(), queues: None })
    }

    /// Duplicates each queue except the first.
    pub(super) fn clone_other_queues(&self) -> Result<Vec<Self>, TapError> {
        self.queues.iter().flat_map(|queues| &queues.descriptors[1..]).map(|fd| self.clone_queue(fd)).collect()
    }

    pub(super) fn queues(&self) -> Option<Arc<TapQueues>> {
        self.queues.clone()
    }

    /// Checks that the tap has a single descriptor or one per pair. The frames of any other queue would be lost.
    pub(crate) fn check_queue_count(&self, pairs: u16) -> Result<(), TapError> {
        match self.queues.as_ref().map(|queues| queues.descriptors.len()) {
            Some(queues) if queues != usize::from(pairs) => {
                Err(TapError::QueueCount { nic: self.nic.clone(), queues, pairs })
            }
            _ => Ok(()),
        }
    }

    /// The name that the host interface had when the tap was passed.
    pub fn interface(&self) -> &str {
        &self.interface
    }
}

fn set_nonblocking(fd: &OwnedFd) -> io::Result<()> {
    Ok(fcntl_setfl(fd, fcntl_getfl(fd)? | OFlags::NONBLOCK)?)
}

pub(super) fn check_errno(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// The interface that a descriptor of /dev/net/tun is attached to, and its mode.
pub(super) fn attached_interface(fd: &OwnedFd) -> io::Result<(String, c_int)> {
    // SAFETY: all zeros are a valid ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one ifreq.
    check_errno(unsafe { libc::ioctl(fd.as_raw_fd(), libc::TUNGETIFF, &mut request) })?;
    let name: [u8; libc::IFNAMSIZ] = request.ifr_name.map(|c: c_char| c as u8);
    let name = CStr::from_bytes_until_nul(&name).map(CStr::to_string_lossy).unwrap_or_default();
    // SAFETY: TUNGETIFF fills the flags.
    let flags = unsafe { request.ifr_ifru.ifru_flags };
    // The type is signed, and the highest flag is its sign bit.
    Ok((name.into_owned(), c_int::from(flags as u16)))
}

impl Tap for KernelTap {
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize> {
        // SAFETY: guaranteed by the caller.
        unsafe { read_message(self.fd.as_fd(), buffers) }
    }

    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> io::Result<()> {
        // SAFETY: guaranteed by the caller.
        unsafe { write_message(self.fd.as_fd(), buffers) }
    }

    fn allows_batching(&self) -> bool {
        true
    }

    fn set_offloads(&self, to_guest: Offloads) -> io::Result<()> {
        let flags: c_uint = [
            (to_guest.checksum, libc::TUN_F_CSUM),
            (to_guest.tso4, libc::TUN_F_TSO4),
            (to_guest.tso6, libc::TUN_F_TSO6),
            (to_guest.ecn, libc::TUN_F_TSO_ECN),
        ]
        .into_iter()
        .filter_map(|(is_enabled, flag)| is_enabled.then_some(flag))
        .sum();
        // SAFETY: the argument is a number.
        check_errno(unsafe { libc::ioctl(self.fd.as_raw_fd(), libc::TUNSETOFFLOAD, libc::c_ulong::from(flags)) })
    }

    fn descriptor(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Reads one message from a descriptor that preserves message boundaries.
///
/// # Safety
///
/// As for [`Tap::read_frame`].
pub(super) unsafe fn read_message(fd: BorrowedFd<'_>, buffers: &[libc::iovec]) -> io::Result<usize> {
    // SAFETY: guaranteed by the caller.
    let result = unsafe { libc::readv(fd.as_raw_fd(), buffers.as_ptr(), buffers.len() as c_int) };
    usize::try_from(result).map_err(|_| io::Error::last_os_error())
}

/// # Safety
/// As for [`Tap::write_frame`].
pub(super) unsafe fn write_message(fd: BorrowedFd<'_>, buffers: &[libc::iovec]) -> io::Result<()> {
    // SAFETY: guaranteed by the caller.
    let result = unsafe { libc::writev(fd.as_raw_fd(), buffers.as_ptr(), buffers.len() as c_int) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Copies `bytes` like `readv`. The buffers must be mapped and writable, and must not overlap `bytes`.
pub(super) unsafe fn scatter(bytes: &[u8], iovecs: &[libc::iovec]) -> usize {
    let mut rest = bytes;
    for buffer in iovecs {
        let (chunk, remainder) = rest.split_at(rest.len().min(buffer.iov_len));
        // SAFETY: guaranteed by the caller, and `chunk` fits the buffer.
        unsafe { std::ptr::copy_nonoverlapping(chunk.as_ptr(), buffer.iov_base.cast(), chunk.len()) };
        rest = remainder;
    }
    bytes.len() - rest.len()
}

#[cfg(test)]
mod tests {
    use std::os::fd::IntoRawFd;

    use pnet_base::MacAddr;

    use super::*;

    fn nics(ids: &[&str]) -> Vec<NicConfig> {
        let mac = MacAddr::new(2, 0, 0, 0, 0, 1);
        ids.iter()
            .map(|id| NicConfig {
                id: (*id).to_owned(),
                mac,
                mtu: 1500,
                slot: None,
                model: Default::default(),
                link_down: false,
            })
            .collect()
    }

    fn tap_fd(nic: &str, fd: RawFd) -> TapFd {
        TapFd { nic: nic.to_owned(), fd }
    }

    #[test]
    fn the_argument_names_a_nic_and_a_descriptor() {
        assert_eq!("lan=7".parse::<TapFd>().unwrap(), tap_fd("lan", 7));
        for wrong in ["lan", "lan=", "=7", "lan=seven", "lan=-1", "lan=2", "lan=99999999999"] {
            assert!(matches!(wrong.parse::<TapFd>(), Err(TapError::InvalidFormat { .. })), "{wrong}");
        }
    }

    #[test]
    fn nics_and_taps_match_one_to_one() {
        let error_for = |ids: &[&str], handed: &[TapFd]| adopt_all(&nics(ids), handed, Some(5)).unwrap_err();
        assert!(matches!(error_for(&["lan"], &[]), TapError::MissingDescriptor { .. }));
        assert!(matches!(error_for(&["lan"], &[tap_fd("dmz", 900)]), TapError::NoSuchNic { fd: 900, .. }));
        let nine: Vec<_> = (900..909).map(|fd| tap_fd("lan", fd)).collect();
        assert!(matches!(error_for(&["lan"], &nine), TapError::TooManyDescriptors { fd: 908, .. }));
        let same = [tap_fd("lan", 900), tap_fd("dmz", 900)];
        assert!(matches!(error_for(&["lan", "dmz"], &same), TapError::SharedDescriptor { fd: 900, .. }));
        assert!(matches!(error_for(&["lan"], &[tap_fd("lan", 5)]), TapError::SharedDescriptor { fd: 5, .. }));
        assert!(matches!(error_for(&["lan"], &[tap_fd("lan", 900)]), TapError::NotOpen { fd: 900, .. }));
        assert!(adopt_all(&[], &[], None).unwrap().is_empty());
    }

    #[test]
    fn a_file_is_not_a_tap() {
        let file = tempfile::tempfile().unwrap().into_raw_fd();
        let error = adopt_all(&nics(&["lan"]), &[tap_fd("lan", file)], None).unwrap_err();
        assert!(matches!(error, TapError::NotATap { .. }), "{error}");
    }
}
