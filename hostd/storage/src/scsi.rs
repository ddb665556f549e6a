//! SCSI commands on one path to a LUN, through `SG_IO`.
//!
//! The kernel's reservation ioctls do not suffice: on a multipath map they reach an arbitrary path, and before Linux
//! 6.5 they cannot read a reservation.

#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod reservation;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

use rustix::fs::OFlags;

use crate::system::BlockDevice;

const DESCRIPTOR_SENSE_OFFSETS: [usize; 3] = [1, 2, 3];
const FIXED_SENSE_OFFSETS: [usize; 3] = [2, 12, 13];

pub(crate) const GOOD: u8 = 0x00;
pub(crate) const CHECK_CONDITION: u8 = 0x02;
const BUSY: u8 = 0x08;
pub(crate) const RESERVATION_CONFLICT: u8 = 0x18;
const TASK_SET_FULL: u8 = 0x28;
pub(crate) const NOT_READY: u8 = 0x02;
pub(crate) const ILLEGAL_REQUEST: u8 = 0x05;
pub(crate) const UNIT_ATTENTION: u8 = 0x06;
const RESPONSE_CODE_MASK: u8 = 0x7f;
const DESCRIPTOR_FORMAT_SENSE: u8 = 0x72;
const SENSE_KEY_MASK: u8 = 0x0f;
const SENSE_BUFFER_BYTES: usize = 96;

const TIMEOUT_MS: u32 = 20_000;
const SG_DXFER_NONE: i32 = -1;
const SG_DXFER_TO_DEV: i32 = -2;
const SG_DXFER_FROM_DEV: i32 = -3;
/// Older kernels set this host status beside a reservation conflict.
const DID_NEXUS_FAILURE: u16 = 0x11;

/// One I_T nexus to a LUN. Registrations belong to a nexus, not to a host.
pub(crate) trait ScsiPath {
    fn name(&self) -> String;

    /// Fails if the command got no status from the array, which may have executed it nevertheless.
    fn execute(&self, cdb: &[u8], data: Transfer<'_>) -> io::Result<Response>;
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Transfer<'a> {
    /// At most this many bytes from the array.
    In(usize),
    Out(&'a [u8]),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u8,
    pub(crate) sense: Vec<u8>,
    pub(crate) data: Vec<u8>,
}

impl Response {
    /// The sense key, ASC and ASCQ, from the fixed or the descriptor format.
    pub(crate) fn sense_code(&self) -> Option<(u8, u8, u8)> {
        let [key, asc, ascq] = if self.sense.first()? & RESPONSE_CODE_MASK >= DESCRIPTOR_FORMAT_SENSE {
            DESCRIPTOR_SENSE_OFFSETS
        } else {
            FIXED_SENSE_OFFSETS
        };
        let code = (self.sense.get(key)? & SENSE_KEY_MASK, *self.sense.get(asc)?, *self.sense.get(ascq)?);
        (self.status == CHECK_CONDITION).then_some(code)
    }
}

/// `struct sg_io_hdr` of `<scsi/sg.h>`.
#[repr(C)]
#[derive(Default)]
struct SgIoHeader {
    interface_id: i32,
    dxfer_direction: i32,
    cmd_len: u8,
    mx_sb_len: u8,
    iovec_count: u16,
    dxfer_len: u32,
    dxferp: usize,
    cmdp: usize,
    sbp: usize,
    timeout: u32,
    flags: u32,
    pack_id: i32,
    usr_ptr: usize,
    status: u8,
    masked_status: u8,
    msg_status: u8,
    sb_len_wr: u8,
    host_status: u16,
    driver_status: u16,
    resid: i32,
    duration: u32,
    info: u32,
}

const _: () = assert!(size_of::<SgIoHeader>() == 88);

mod ioctl {
    nix::ioctl_readwrite_bad!(sg_io, 0x2285, super::SgIoHeader);
}

impl ScsiPath for BlockDevice {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn execute(&self, cdb: &[u8], transfer: Transfer<'_>) -> io::Result<Response> {
        // virtio-blk and NVMe have no SCSI commands, and a partition would pass them to its whole disk.
        if !self.sysfs_path("device/scsi_level").exists() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "it is not a whole SCSI disk"));
        }
        // Read-only, because udev probes a disk again whenever a writer closes it.
        let file = File::options().read(true).custom_flags(OFlags::NONBLOCK.bits() as i32).open(self.node())?;
        let (direction, mut data) = match transfer {
            Transfer::In(bytes) => (SG_DXFER_FROM_DEV, vec![0; bytes]),
            Transfer::Out(bytes) => (SG_DXFER_TO_DEV, bytes.to_vec()),
        };
        let mut sense = vec![0; SENSE_BUFFER_BYTES];
        let mut header = SgIoHeader {
            interface_id: i32::from(b'S'),
            dxfer_direction: if data.is_empty() { SG_DXFER_NONE } else { direction },
            cmd_len: cdb.len().try_into().map_err(io::Error::other)?,
            mx_sb_len: sense.len() as u8,
            dxfer_len: data.len().try_into().map_err(io::Error::other)?,
            dxferp: data.as_mut_ptr() as usize,
            cmdp: cdb.as_ptr() as usize,
            sbp: sense.as_mut_ptr() as usize,
            timeout: TIMEOUT_MS,
            ..SgIoHeader::default()
        };
        // SAFETY: the three buffers have the lengths in the header, and outlive this synchronous call.
        unsafe { ioctl::sg_io(file.as_raw_fd(), &mut header) }?;
        if header.host_status != 0 && (header.host_status, header.status) != (DID_NEXUS_FAILURE, RESERVATION_CONFLICT) {
            return Err(io::Error::other(format!("the transport failed with host status {:#x}", header.host_status)));
        }
        sense.truncate(header.sb_len_wr.into());
        data.truncate(match transfer {
            Transfer::In(bytes) if header.status == GOOD => bytes.saturating_sub(header.resid.max(0) as usize),
            _ => 0,
        });
        Ok(Response { status: header.status, sense, data })
    }
}
