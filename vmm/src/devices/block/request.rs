//! Parses a descriptor chain into a request. Parsing is pure and validates every number before use. [`parse`] handles
//! virtio-blk; [virtio-scsi](super::virtio_scsi) produces the same [`Request`].
//!
//! There are two kinds of error. A chain too short for the header or status violates the protocol, and the device needs
//! a reset. An invalid request completes with an error status.

use serde::{Deserialize, Serialize};
use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_S_IOERR, VIRTIO_BLK_S_OK, VIRTIO_BLK_S_UNSUPP, VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_FLUSH,
    VIRTIO_BLK_T_GET_ID, VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT, VIRTIO_BLK_T_WRITE_ZEROES,
    VIRTIO_BLK_WRITE_ZEROES_FLAG_UNMAP,
};
use vm_memory::{GuestMemory as _, Permissions};
use vmm_control::DiskBus;

use super::config::{
    Geometry, MAX_CHAIN_BUFFERS, MAX_DISCARD_SECTORS, MAX_REQUEST_BYTES, MAX_ZERO_SECTORS, SECTOR_BYTES,
};
use super::virtio_scsi::response::{RESPONSE_BYTES, Response};
use crate::memory::GuestMemory;
use crate::virtio::chain::ChainError;
use crate::virtio::{Chain, Segments};

/// type, reserved, sector
const HEADER_BYTES: usize = 16;
const STATUS_BYTES: u64 = 1;
/// sector, number of sectors, flags
const RANGE_BYTES: usize = 16;

/// The completion status of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Ok,
    IoError,
    Unsupported,
}

impl Status {
    /// The virtio-blk status byte.
    pub const fn byte(self) -> u8 {
        match self {
            Self::Ok => VIRTIO_BLK_S_OK as u8,
            Self::IoError => VIRTIO_BLK_S_IOERR as u8,
            Self::Unsupported => VIRTIO_BLK_S_UNSUPP as u8,
        }
    }
}

/// A disk operation. Offsets and lengths are in bytes and within the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    Read {
        offset: u64,
    },
    Write {
        offset: u64,
        /// The data is on stable storage at completion, even if the driver uses flushes for other writes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        durable: bool,
    },
    Flush,
    Discard {
        offset: u64,
        len: u64,
    },
    Zero {
        offset: u64,
        len: u64,
        unmap: bool,
    },
}

/// A request that needs disk I/O.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub head: u16,
    pub operation: Operation,
    /// The data buffers of a read or write.
    pub data: Segments,
    pub reply: Reply,
}

/// The location and format of a request's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// virtio-blk: a status byte.
    BlkStatus(Segments),
    /// virtio-scsi: a response that also reports how many bytes of the driver's buffers were unused.
    ScsiResponse { segments: Segments, residual: u32 },
}

/// The response to the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DriverResponse {
    pub head: u16,
    pub status: Status,
    pub segments: Segments,
    /// The bytes to write to `at`.
    pub bytes: Vec<u8>,
    /// Bytes of data returned to the driver.
    pub written_bytes: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ParsedRequest {
    Disk(Request),
    /// The request completes without disk I/O.
    Immediate(DriverResponse),
}

/// Parses one virtio-blk chain.
pub fn parse(mut chain: Chain, memory: &GuestMemory, disk: &Geometry) -> Result<ParsedRequest, ChainError> {
    let head = chain.head;
    let too_short = |what| ChainError::TooShort { head, what };
    let header_segments = chain.readable.take_front(HEADER_BYTES as u64).ok_or(too_short("no request header"))?;
    let status_segments = chain.writable.take_back(STATUS_BYTES).ok_or(too_short("no status byte"))?;
    let mut header = [0; HEADER_BYTES];
    if !header_segments.read(memory, &mut header) {
        return Err(ChainError::Copy { head });
    }
    let kind = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
    let sector = u64_at(&header, 8);
    let (to_device, to_driver) = (chain.readable, chain.writable);

    let outcome = match kind {
        VIRTIO_BLK_T_IN if to_device.is_empty() => {
            checked_offset(disk, sector, to_driver.len()).map(|offset| (Operation::Read { offset }, to_driver))
        }
        VIRTIO_BLK_T_OUT if to_driver.is_empty() => check_writable(disk)
            .and_then(|()| checked_offset(disk, sector, to_device.len()))
            .map(|offset| (Operation::Write { offset, durable: false }, to_device)),
        // Buffers of the wrong direction.
        VIRTIO_BLK_T_IN | VIRTIO_BLK_T_OUT => Err(Status::IoError),
        VIRTIO_BLK_T_FLUSH => Ok((Operation::Flush, Segments::default())),
        VIRTIO_BLK_T_DISCARD | VIRTIO_BLK_T_WRITE_ZEROES => {
            let mut range = [0; RANGE_BYTES];
            if to_device.len() != RANGE_BYTES as u64 {
                // The device configuration allows only one range.
                Err(Status::Unsupported)
            } else if !to_device.read(memory, &mut range) {
                return Err(ChainError::Copy { head });
            } else {
                check_writable(disk)
                    .and_then(|()| range_operation(kind, &range, disk))
                    .map(|operation| (operation, Segments::default()))
            }
        }
        VIRTIO_BLK_T_GET_ID => {
            let len = (to_driver.len() as usize).min(disk.serial.len());
            if !to_driver.write(memory, &disk.serial[..len]) {
                return Err(ChainError::Copy { head });
            }
            return Ok(ParsedRequest::Immediate(DriverResponse::with_status_byte(
                head,
                status_segments,
                Status::Ok,
                len as u32,
            )));
        }
        _ => Err(Status::Unsupported),
    };
    Ok(match outcome {
        Ok((operation, data)) => {
            ParsedRequest::Disk(Request { head, operation, data, reply: Reply::BlkStatus(status_segments) })
        }
        Err(status) => ParsedRequest::Immediate(DriverResponse::with_status_byte(head, status_segments, status, 0)),
    })
}

fn check_writable(disk: &Geometry) -> Result<(), Status> {
    if disk.read_only { Err(Status::IoError) } else { Ok(()) }
}

/// Returns the byte offset of a transfer, which must be block-aligned and within the disk.
fn checked_offset(disk: &Geometry, sector: u64, len: u64) -> Result<u64, Status> {
    let block_bytes = u64::from(disk.block_bytes);
    let max_bytes = match disk.bus {
        // virtio-blk cannot advertise a maximum transfer length, so only the 32-bit length in the used ring limits it.
        DiskBus::Virtio => u64::from(u32::MAX),
        DiskBus::Scsi | DiskBus::Sata => MAX_REQUEST_BYTES,
    };
    if len == 0 || len > max_bytes || !len.is_multiple_of(block_bytes) {
        return Err(Status::IoError);
    }
    let end = sector.checked_add(len / SECTOR_BYTES).ok_or(Status::IoError)?;
    let is_aligned = sector.is_multiple_of(block_bytes / SECTOR_BYTES);
    if !is_aligned || end > disk.capacity_sectors {
        return Err(Status::IoError);
    }
    Ok(sector * SECTOR_BYTES)
}

fn range_operation(kind: u32, range: &[u8; RANGE_BYTES], disk: &Geometry) -> Result<Operation, Status> {
    let sector = u64_at(range, 0);
    let sector_count = u32::from_le_bytes([range[8], range[9], range[10], range[11]]);
    let flags = u32::from_le_bytes([range[12], range[13], range[14], range[15]]);
    let unmap = flags & VIRTIO_BLK_WRITE_ZEROES_FLAG_UNMAP != 0;
    let is_discard = kind == VIRTIO_BLK_T_DISCARD;
    if flags & !VIRTIO_BLK_WRITE_ZEROES_FLAG_UNMAP != 0 || (is_discard && unmap) {
        return Err(Status::Unsupported);
    }
    let max_sectors = if is_discard { MAX_DISCARD_SECTORS } else { MAX_ZERO_SECTORS };
    let end = sector.checked_add(u64::from(sector_count));
    let sectors_per_block = u64::from(disk.block_bytes) / SECTOR_BYTES;
    let is_in_bounds = end.is_some_and(|end| end <= disk.capacity_sectors);
    let is_aligned =
        sector.is_multiple_of(sectors_per_block) && u64::from(sector_count).is_multiple_of(sectors_per_block);
    if sector_count == 0 || sector_count > max_sectors || !is_in_bounds || !is_aligned {
        return Err(Status::IoError);
    }
    let (offset, len) = (sector * SECTOR_BYTES, u64::from(sector_count) * SECTOR_BYTES);
    if !is_discard {
        return Ok(Operation::Zero { offset, len, unmap: unmap && disk.discard_granularity_bytes.is_some() });
    }
    discard(disk, offset, len)
}

/// Trims a discard to the storage's granularity. If no I/O is needed or possible, returns the completion status.
pub fn discard(disk: &Geometry, offset: u64, len: u64) -> Result<Operation, Status> {
    // A migrated guest may have been offered discard although this storage does not support it.
    let granularity = u64::from(disk.discard_granularity_bytes.ok_or(Status::Unsupported)?);
    let (start, end) = (offset.next_multiple_of(granularity), (offset + len) / granularity * granularity);
    // A range below the granularity cannot be discarded, and ignoring it is allowed.
    if start < end { Ok(Operation::Discard { offset: start, len: end - start }) } else { Err(Status::Ok) }
}

impl DriverResponse {
    fn with_status_byte(head: u16, segments: Segments, status: Status, written_bytes: u32) -> Self {
        Self { head, status, segments, bytes: vec![status.byte()], written_bytes }
    }
}

impl Request {
    /// Builds the response after the I/O has completed.
    pub fn into_response(self, status: Status, written_bytes: u32) -> DriverResponse {
        let Self { head, operation, reply, .. } = self;
        match reply {
            Reply::BlkStatus(segments) => DriverResponse::with_status_byte(head, segments, status, written_bytes),
            Reply::ScsiResponse { segments, residual } => DriverResponse {
                head,
                status,
                segments,
                bytes: Response::from_status(operation, status, residual).bytes(),
                written_bytes,
            },
        }
    }

    /// Whether parsing a chain for this disk could have produced the request.
    pub fn is_valid_for(&self, disk: &Geometry, memory: &GuestMemory) -> bool {
        let data = &self.data;
        let is_operation_valid = match self.operation {
            Operation::Read { offset } => {
                checked_offset(disk, offset / SECTOR_BYTES, data.len()).is_ok_and(|at| at == offset)
            }
            Operation::Write { offset, .. } => {
                !disk.read_only && checked_offset(disk, offset / SECTOR_BYTES, data.len()).is_ok_and(|at| at == offset)
            }
            Operation::Flush => data.is_empty(),
            Operation::Discard { offset, len } => data.is_empty() && range_fits(disk, offset, len, MAX_DISCARD_SECTORS),
            Operation::Zero { offset, len, .. } => data.is_empty() && range_fits(disk, offset, len, MAX_ZERO_SECTORS),
        };
        let access = match self.operation {
            Operation::Read { .. } => Permissions::Write,
            _ => Permissions::Read,
        };
        let is_in_memory = |segments: &Segments, access| {
            segments.iter().all(|segment| memory.check_range(segment.address, segment.len as usize, access))
        };
        let (reply_segments, reply_bytes) = match (&self.reply, disk.bus) {
            (Reply::BlkStatus(at), DiskBus::Virtio) => (at, STATUS_BYTES),
            (Reply::ScsiResponse { segments: at, .. }, DiskBus::Scsi) => (at, RESPONSE_BYTES as u64),
            _ => return false,
        };
        // The header or status can share a buffer with data, but one buffer of the chain has the other direction.
        let are_buffers_valid = data.count() < MAX_CHAIN_BUFFERS && is_in_memory(data, access);
        is_operation_valid
            && are_buffers_valid
            && reply_segments.len() == reply_bytes
            && is_in_memory(reply_segments, Permissions::Write)
    }
}

fn range_fits(disk: &Geometry, offset: u64, len: u64, max_sectors: u32) -> bool {
    let block_bytes = u64::from(disk.block_bytes);
    let is_aligned = offset.is_multiple_of(block_bytes) && len.is_multiple_of(block_bytes);
    let is_in_bounds = offset.checked_add(len).is_some_and(|end| end <= disk.capacity_sectors * SECTOR_BYTES);
    !disk.read_only && is_aligned && is_in_bounds && len > 0 && len <= u64::from(max_sectors) * SECTOR_BYTES
}

fn u64_at(bytes: &[u8; 16], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use vm_memory::{Bytes, GuestAddress};

    use super::*;
    use crate::virtio::chain::Segment;
    use crate::virtio::testing::guest_memory;

    fn disk(read_only: bool, block_bytes: u32) -> Geometry {
        let discard_granularity_bytes = (!read_only).then_some(block_bytes);
        let serial = *b"serial-of-20-bytes!!";
        Geometry {
            bus: DiskBus::Virtio,
            capacity_sectors: 2048,
            block_bytes,
            read_only,
            serial,
            discard_granularity_bytes,
        }
    }

    fn segments(parts: &[(u64, u32)]) -> Segments {
        parts.iter().map(|(address, len)| Segment { address: GuestAddress(*address), len: *len }).collect()
    }

    /// A request of `kind` at `sector` with data buffers of these lengths.
    fn parse_request(disk: &Geometry, kind: u32, sector: u64, out: u32, back: u32) -> ParsedRequest {
        let memory = guest_memory();
        memory.write_obj(kind, GuestAddress(0)).unwrap();
        memory.write_obj(sector, GuestAddress(8)).unwrap();
        let chain = Chain {
            head: 0,
            // The header is split in two, and data follows in the second buffer: the driver chooses the framing.
            readable: segments(&[(0, 5), (5, 11 + out)]),
            writable: segments(&[(0x10_0000, back), (0x20_0000, 1)]),
        };
        parse(chain, &memory, disk).unwrap()
    }

    fn status(parsed: ParsedRequest) -> Status {
        match parsed {
            ParsedRequest::Immediate(answer) => answer.status,
            ParsedRequest::Disk(request) => panic!("{request:?} would be executed"),
        }
    }

    #[test]
    fn a_read_within_the_disk_is_accepted() {
        let ParsedRequest::Disk(request) = parse_request(&disk(false, 512), VIRTIO_BLK_T_IN, 2040, 0, 4096) else {
            panic!("expected a disk read");
        };
        assert_eq!(request.operation, Operation::Read { offset: 2040 * 512 });
        assert_eq!(request.data.len(), 4096);
    }

    #[test]
    fn out_of_bounds_or_unaligned_requests_fail() {
        let small = disk(false, 512);
        for (sector, len) in [(2041, 4096), (2048, 512), (u64::MAX, 512), (0, 511), (0, 0)] {
            assert_eq!(status(parse_request(&small, VIRTIO_BLK_T_IN, sector, 0, len)), Status::IoError);
            assert_eq!(status(parse_request(&small, VIRTIO_BLK_T_OUT, sector, len, 0)), Status::IoError);
        }
        let large = disk(false, 4096);
        assert_eq!(status(parse_request(&large, VIRTIO_BLK_T_OUT, 1, 4096, 0)), Status::IoError);
        assert_eq!(status(parse_request(&large, VIRTIO_BLK_T_OUT, 0, 512, 0)), Status::IoError);
    }

    #[test]
    fn buffers_of_the_wrong_direction_are_an_error() {
        let disk = disk(false, 512);
        assert_eq!(status(parse_request(&disk, VIRTIO_BLK_T_IN, 0, 512, 512)), Status::IoError);
        assert_eq!(status(parse_request(&disk, VIRTIO_BLK_T_OUT, 0, 512, 512)), Status::IoError);
    }

    #[test]
    fn a_read_only_disk_rejects_writes() {
        let disk = disk(true, 512);
        for kind in [VIRTIO_BLK_T_OUT, VIRTIO_BLK_T_DISCARD, VIRTIO_BLK_T_WRITE_ZEROES] {
            assert_eq!(
                status(parse_request(&disk, kind, 0, 16 * 32, 0)),
                if kind == VIRTIO_BLK_T_OUT { Status::IoError } else { Status::Unsupported }
            );
        }
        assert_eq!(status(parse_request(&disk, VIRTIO_BLK_T_DISCARD, 0, 16, 0)), Status::IoError);
        assert!(matches!(parse_request(&disk, VIRTIO_BLK_T_IN, 0, 0, 512), ParsedRequest::Disk(_)));
    }

    #[test]
    fn a_request_with_the_maximum_buffer_count_can_be_restored() {
        let (disk, memory) = (disk(false, 512), guest_memory());
        memory.write_obj(VIRTIO_BLK_T_OUT, GuestAddress(0)).unwrap();
        // The header shares the first buffer with data.
        let pieces = (2..MAX_CHAIN_BUFFERS).map(|_| (0x1000, 2));
        let readable: Vec<(u64, u32)> = [(0, 16 + 4)].into_iter().chain(pieces).collect();
        let chain = Chain { head: 0, readable: segments(&readable), writable: segments(&[(0x2000, 1)]) };
        assert_eq!(chain.readable.count() + chain.writable.count(), MAX_CHAIN_BUFFERS);
        let ParsedRequest::Disk(request) = parse(chain, &memory, &disk).unwrap() else {
            panic!("expected a disk write");
        };
        assert!(request.is_valid_for(&disk, &memory));
    }

    #[test]
    fn a_discard_is_trimmed_to_the_storage_granularity() {
        let memory = guest_memory();
        let parse_request = |disk: &Geometry, sector: u64, count: u32| {
            memory.write_obj(VIRTIO_BLK_T_DISCARD, GuestAddress(0)).unwrap();
            memory.write_obj(sector, GuestAddress(16)).unwrap();
            memory.write_obj(u64::from(count), GuestAddress(24)).unwrap();
            let chain = Chain { head: 0, readable: segments(&[(0, 32)]), writable: segments(&[(0x2000, 1)]) };
            parse(chain, &memory, disk).unwrap()
        };
        let large_blocks = Geometry { discard_granularity_bytes: Some(4096), ..disk(false, 512) };
        let ParsedRequest::Disk(request) = parse_request(&large_blocks, 1, 24) else {
            panic!("two whole blocks are covered")
        };
        assert_eq!(request.operation, Operation::Discard { offset: 4096, len: 8192 });
        assert_eq!(status(parse_request(&large_blocks, 1, 7)), Status::Ok, "no whole block is covered");
        let no_discard = Geometry { discard_granularity_bytes: None, ..disk(false, 512) };
        assert_eq!(status(parse_request(&no_discard, 0, 8)), Status::Unsupported);
    }

    #[test]
    fn unknown_requests_are_unsupported() {
        let disk = disk(false, 512);
        for kind in [3, 5, 99, u32::MAX] {
            assert_eq!(status(parse_request(&disk, kind, 0, 0, 0)), Status::Unsupported);
        }
    }

    #[test]
    fn a_chain_without_header_or_status_breaks_the_protocol() {
        let memory = guest_memory();
        for (readable, writable) in [(15, 1), (16, 0), (0, 512)] {
            let chain =
                Chain { head: 3, readable: segments(&[(0, readable)]), writable: segments(&[(0x1000, writable)]) };
            let error = parse(chain, &memory, &disk(false, 512)).unwrap_err();
            assert!(matches!(error, ChainError::TooShort { head: 3, .. }));
        }
    }

    proptest! {
        /// For any header and range, a request that reaches the disk is within its bounds and the limits.
        #[test]
        fn no_request_exceeds_the_disk_bounds(
            kind in prop_oneof![Just(0u32), Just(1), Just(4), Just(8), Just(11), Just(13), any::<u32>()],
            sector in prop_oneof![0u64..3000, any::<u64>()],
            range_sector in prop_oneof![0u64..3000, any::<u64>()],
            count in prop_oneof![0u32..3000, any::<u32>()],
            flags in 0u32..4,
            out in prop_oneof![Just(0u32), Just(16), 0u32..9000],
            back in prop_oneof![Just(0u32), 0u32..9000],
            big_blocks: bool,
        ) {
            let disk = disk(false, if big_blocks { 4096 } else { 512 });
            let memory = guest_memory();
            memory.write_obj(kind, GuestAddress(0)).unwrap();
            memory.write_obj(sector, GuestAddress(8)).unwrap();
            memory.write_obj(range_sector, GuestAddress(16)).unwrap();
            memory.write_obj(count, GuestAddress(24)).unwrap();
            memory.write_obj(flags, GuestAddress(28)).unwrap();
            let chain = Chain {
                head: 0,
                readable: segments(&[(0, 16 + out)]),
                writable: segments(&[(0x10_0000, back), (0x20_0000, 1)]),
            };
            let ParsedRequest::Disk(request) = parse(chain, &memory, &disk).unwrap() else {
                return Ok(());
            };
            prop_assert!(request.is_valid_for(&disk, &memory));
            let capacity = disk.capacity_sectors * 512;
            let (offset, len) = match request.operation {
                Operation::Read { offset } | Operation::Write { offset, .. } => (offset, request.data.len()),
                Operation::Discard { offset, len } | Operation::Zero { offset, len, .. } => (offset, len),
                Operation::Flush => (0, 0),
            };
            prop_assert!(offset.checked_add(len).is_some_and(|end| end <= capacity));
            prop_assert_eq!(offset % u64::from(disk.block_bytes), 0);
            prop_assert_eq!(len % u64::from(disk.block_bytes), 0);
        }
    }
}
