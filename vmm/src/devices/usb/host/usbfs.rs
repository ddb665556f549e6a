//! A device behind a node in `/dev/bus/usb` (linux/usbdevice_fs.h). A writable descriptor is the only privilege that
//! these calls need.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::ptr::null_mut;

use libc::{_IO, _IOR, _IOW, _IOWR};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{PassthroughDevice, Speed, StateChange, Transfer, TransferResult, TransferStatus};
use crate::devices::usb::control::{receiver, request};
use crate::event_notifier::{EventNotifier, readable};

const USB_SPEED_LOW: i32 = 1;
const USB_SPEED_FULL: i32 = 2;
const USB_SPEED_HIGH: i32 = 3;
const USB_SPEED_SUPER: i32 = 5;
const USB_SPEED_SUPER_PLUS: i32 = 6;

const USBFS: u32 = b'U' as u32;
pub(crate) const USBDEVFS_CONTROL: u32 = _IOWR::<ControlRequest>(USBFS, 0) as u32;
pub(crate) const USBDEVFS_SETINTERFACE: u32 = _IOR::<[u32; 2]>(USBFS, 4) as u32;
pub(crate) const USBDEVFS_SETCONFIGURATION: u32 = _IOR::<u32>(USBFS, 5) as u32;
pub(crate) const USBDEVFS_SUBMITURB: u32 = _IOR::<Urb>(USBFS, 10) as u32;
pub(crate) const USBDEVFS_DISCARDURB: u32 = _IO(USBFS, 11) as u32;
pub(crate) const USBDEVFS_REAPURBNDELAY: u32 = _IOW::<usize>(USBFS, 13) as u32;
pub(crate) const USBDEVFS_RELEASEINTERFACE: u32 = _IOR::<u32>(USBFS, 16) as u32;
pub(crate) const USBDEVFS_IOCTL: u32 = _IOWR::<DriverRequest>(USBFS, 18) as u32;
pub(crate) const USBDEVFS_RESET: u32 = _IO(USBFS, 20) as u32;
pub(crate) const USBDEVFS_CLEAR_HALT: u32 = _IOR::<u32>(USBFS, 21) as u32;
pub(crate) const USBDEVFS_DISCONNECT_CLAIM: u32 = _IOR::<DisconnectClaim>(USBFS, 27) as u32;
pub(crate) const USBDEVFS_GET_SPEED: u32 = _IO(USBFS, 31) as u32;
const USBDEVFS_CONNECT: u32 = _IO(USBFS, 23) as u32;

const USB_DEVICE_MAJOR: u32 = 189;
/// usbfs cannot claim higher interface numbers.
const MAX_INTERFACES: u32 = 64;
const URB_TYPE_CONTROL: u8 = 2;
/// The kernel also accepts this type for an interrupt endpoint.
const URB_TYPE_BULK: u8 = 3;
const CLAIM_EXCEPT_DRIVER: u32 = 2;
const HUB_CLASS: u8 = 9;

#[repr(C)]
#[derive(Default)]
struct Urb {
    kind: u8,
    endpoint: u8,
    status: i32,
    flags: u32,
    buffer: usize,
    buffer_length: u32,
    actual_length: u32,
    start_frame: i32,
    stream_id: u32,
    error_count: i32,
    signal: u32,
    user_context: usize,
}

#[repr(C)]
struct ControlRequest {
    setup: [u8; 8],
    timeout_ms: u32,
    data: *mut u8,
}

#[repr(C)]
struct DriverRequest {
    interface: u32,
    code: u32,
    data: *mut u8,
}

#[repr(C)]
struct DisconnectClaim {
    interface: u32,
    flags: u32,
    driver: [u8; 256],
}

/// The kernel keeps the addresses of the URB and the buffer, and writes to them only while the URB is reaped.
struct SubmittedUrb {
    urb: Box<Urb>,
    /// The buffer of a control transfer starts with the setup packet.
    transfer: Transfer,
}

impl SubmittedUrb {
    fn new(mut transfer: Transfer) -> Self {
        if let Some(setup) = transfer.setup {
            transfer.buffer = [&setup[..], &transfer.buffer].concat();
        }
        let urb = Urb {
            kind: if transfer.setup.is_some() { URB_TYPE_CONTROL } else { URB_TYPE_BULK },
            endpoint: transfer.endpoint_address,
            buffer: transfer.buffer.as_mut_ptr().expose_provenance(),
            buffer_length: transfer.buffer.len() as u32,
            ..Urb::default()
        };
        Self { urb: Box::new(urb), transfer }
    }

    fn finish(mut self, status: TransferStatus) -> TransferResult {
        if let Some(setup) = self.transfer.setup {
            self.transfer.buffer.drain(..setup.len());
        }
        self.transfer.finish(status, self.urb.actual_length as usize)
    }
}

/// # Safety
///
/// `argument` must be what `request` expects, and all memory that the kernel accesses for it must be valid.
unsafe fn ioctl<T>(file: &File, request: u32, argument: *mut T) -> Result<i32, Errno> {
    // SAFETY: guaranteed by the caller.
    Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), request.into(), argument) })
}

/// The status of a control request that failed, unless the device is lost.
fn rejection_status(errno: Errno) -> io::Result<TransferStatus> {
    match errno {
        // EBUSY: another driver has taken an interface.
        Errno::ENODEV | Errno::EBUSY => Err(errno.into()),
        // The kernel rejects an unknown interface or endpoint in place of the device.
        Errno::EPIPE | Errno::EINVAL | Errno::ENOENT => Ok(TransferStatus::Stalled),
        _ => Ok(TransferStatus::Failed),
    }
}

pub(crate) struct UsbfsDevice {
    file: File,
    /// The interfaces that were taken from the host's drivers.
    interfaces: Vec<u32>,
    urbs: BTreeMap<u8, SubmittedUrb>,
    /// Set if the device has several configurations.
    host_configuration: Option<u8>,
    guest_configuration: Option<u8>,
    has_logged_memory_limit: bool,
}

impl UsbfsDevice {
    /// `None` if the descriptor is not a usbfs node. Does not block.
    pub(crate) fn new(descriptor: OwnedFd) -> Option<Self> {
        let file = File::from(descriptor);
        let node = file.metadata().ok()?;
        (node.file_type().is_char_device() && libc::major(node.rdev()) == USB_DEVICE_MAJOR).then(|| Self {
            file,
            interfaces: Vec::new(),
            urbs: BTreeMap::new(),
            host_configuration: None,
            guest_configuration: None,
            has_logged_memory_limit: false,
        })
    }

    /// Makes a request whose argument is at most two integers.
    fn simple_ioctl(&self, request: u32, first: u32, second: u32) -> Result<i32, Errno> {
        let mut argument = [first, second];
        // SAFETY: these requests read no more than the array, and keep no pointer.
        unsafe { ioctl(&self.file, request, &raw mut argument) }
    }

    /// Claims all interfaces of the active configuration. Trying every number avoids parsing the device's descriptors.
    fn claim_interfaces(&mut self) -> io::Result<()> {
        self.interfaces.clear();
        let mut driver = [0; 256];
        driver[..5].copy_from_slice(b"usbfs");
        for interface in 0..MAX_INTERFACES {
            let mut claim = DisconnectClaim { interface, flags: CLAIM_EXCEPT_DRIVER, driver };
            // SAFETY: the kernel only reads the struct.
            match unsafe { ioctl(&self.file, USBDEVFS_DISCONNECT_CLAIM, &raw mut claim) } {
                Ok(_) => self.interfaces.push(interface),
                Err(Errno::EINVAL) => {}
                Err(Errno::EBUSY) => return Err(io::Error::other("another VM or program uses it; stop that first")),
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }

    fn release_interfaces(&self) {
        for interface in &self.interfaces {
            // Fails only if the claim is already gone.
            let _ = self.simple_ioctl(USBDEVFS_RELEASEINTERFACE, *interface, 0);
        }
    }

    fn read_configuration(&self) -> Option<u8> {
        let mut value = 0;
        let setup = [receiver::FROM_DEVICE, request::GET_CONFIGURATION, 0, 0, 0, 0, 1, 0];
        let mut control = ControlRequest { setup, timeout_ms: 1000, data: &raw mut value };
        // SAFETY: the kernel writes at most the requested byte, before it returns.
        let length = unsafe { ioctl(&self.file, USBDEVFS_CONTROL, &raw mut control) };
        (length == Ok(1)).then_some(value)
    }
}

impl PassthroughDevice for UsbfsDevice {
    fn claim(&mut self) -> io::Result<Speed> {
        let mut descriptor = [0; 18];
        self.file.read_exact_at(&mut descriptor, 0)?;
        let [_, _, _, _, class, .., configuration_count] = descriptor;
        if class == HUB_CLASS {
            return Err(io::Error::other("it is a hub; attach the devices behind it instead"));
        }
        // The values of `enum usb_device_speed`.
        let speed = match self.simple_ioctl(USBDEVFS_GET_SPEED, 0, 0)? {
            USB_SPEED_LOW => Speed::Low,
            USB_SPEED_FULL => Speed::Full,
            USB_SPEED_HIGH => Speed::High,
            USB_SPEED_SUPER | USB_SPEED_SUPER_PLUS => Speed::Super,
            other => return Err(io::Error::other(format!("its speed (code {other}) is not supported"))),
        };
        self.claim_interfaces()?;
        // The host, or a VMM that was killed, may have left half a command or an unlocked smart card.
        self.reset()?;
        if configuration_count > 1 {
            self.host_configuration = self.read_configuration();
        }
        Ok(speed)
    }

    fn submit(&mut self, transfer: Transfer) -> io::Result<Option<TransferResult>> {
        let (pipe, is_control) = (transfer.pipe, transfer.setup.is_some());
        if self.urbs.contains_key(&pipe) {
            return Err(io::Error::other("an endpoint got a second transfer before the first one ended"));
        }
        let mut submitted = SubmittedUrb::new(transfer);
        // SAFETY: the URB and its buffer are on the heap, and stay in `urbs` until they are reaped.
        let Err(errno) = (unsafe { ioctl(&self.file, USBDEVFS_SUBMITURB, &raw mut *submitted.urb) }) else {
            self.urbs.insert(pipe, submitted);
            return Ok(None);
        };
        if errno == Errno::ENOMEM && !std::mem::replace(&mut self.has_logged_memory_limit, true) {
            tracing::warn!("a USB transfer failed for lack of kernel memory; raise usbcore.usbfs_memory_mb");
        }
        let status = rejection_status(errno)?;
        Ok(Some(submitted.finish(if is_control { status } else { TransferStatus::Failed })))
    }

    fn discard(&mut self, pipe: u8) {
        if let Some(submitted) = self.urbs.get_mut(&pipe) {
            // SAFETY: the kernel only compares the address. It fails if the URB has ended already.
            let _ = unsafe { ioctl(&self.file, USBDEVFS_DISCARDURB, &raw mut *submitted.urb) };
        }
    }

    fn reap(&mut self) -> io::Result<Option<TransferResult>> {
        let mut reaped: *mut Urb = null_mut();
        // SAFETY: the kernel writes the pointer, and a URB and a buffer that `urbs` owns.
        match unsafe { ioctl(&self.file, USBDEVFS_REAPURBNDELAY, &raw mut reaped) } {
            Err(Errno::EAGAIN) => return Ok(None),
            result => result?,
        };
        let pipe = self.urbs.iter().find(|(_, it)| std::ptr::eq(&*it.urb, reaped)).map(|(pipe, _)| *pipe);
        let submitted = pipe.and_then(|pipe| self.urbs.remove(&pipe));
        let submitted = submitted.ok_or_else(|| io::Error::other("the kernel returned an unknown URB"))?;
        let status = match -submitted.urb.status {
            0 => TransferStatus::Completed,
            libc::ENOENT | libc::ECONNRESET => TransferStatus::Canceled,
            libc::EPIPE => TransferStatus::Stalled,
            libc::EOVERFLOW => TransferStatus::Babble,
            _ => TransferStatus::Failed,
        };
        Ok(Some(submitted.finish(status)))
    }

    fn change_state(&mut self, change: StateChange) -> io::Result<TransferStatus> {
        let result = match change {
            StateChange::Configuration(value) => {
                // The kernel rejects the request while an interface is claimed.
                self.release_interfaces();
                self.guest_configuration = Some(value);
                let result = self.simple_ioctl(USBDEVFS_SETCONFIGURATION, value.into(), 0);
                self.claim_interfaces()?;
                result
            }
            StateChange::Interface { number, alternate } => {
                self.simple_ioctl(USBDEVFS_SETINTERFACE, number.into(), alternate.into())
            }
            StateChange::ClearHalt(endpoint) => self.simple_ioctl(USBDEVFS_CLEAR_HALT, endpoint.into(), 0),
        };
        result.map(|_| TransferStatus::Completed).or_else(rejection_status)
    }

    fn reset(&mut self) -> io::Result<()> {
        // The kernel gives an interface that is claimed during a reset to the host's drivers.
        self.release_interfaces();
        self.simple_ioctl(USBDEVFS_RESET, 0, 0)?;
        self.claim_interfaces()
    }

    /// An unplug also ends the wait, and the next reap reports it.
    fn wait(&mut self, wake: &EventNotifier) -> io::Result<()> {
        let polled = poll(&mut [readable(wake), PollFd::new(self.file.as_fd(), PollFlags::POLLOUT)], PollTimeout::NONE);
        wake.clear();
        match polled {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    fn release(&mut self) {
        let log_failure = |result: Result<i32, Errno>| match result {
            // A driver has bound it together with another interface, or the device is gone.
            Ok(_) | Err(Errno::EBUSY | Errno::ENODEV) => {}
            Err(error) => tracing::warn!(%error, "cannot return a USB device to the host's drivers; plug it in again"),
        };
        self.release_interfaces();
        if let (Some(host_value), Some(guest_value)) = (self.host_configuration, self.guest_configuration)
            && host_value != guest_value
        {
            log_failure(self.simple_ioctl(USBDEVFS_SETCONFIGURATION, host_value.into(), 0));
        }
        for interface in &self.interfaces {
            let mut connect = DriverRequest { interface: *interface, code: USBDEVFS_CONNECT, data: null_mut() };
            // SAFETY: the kernel only reads the struct; this code has no data.
            match unsafe { ioctl(&self.file, USBDEVFS_IOCTL, &raw mut connect) } {
                // The interface belonged to the guest's configuration.
                Err(Errno::EINVAL) => {}
                result => log_failure(result),
            }
        }
    }
}
