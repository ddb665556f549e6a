//! The saved state of a disk: its pending requests, and the properties that the guest relies on, so that it resumes
//! only on a matching disk.

use serde::{Deserialize, Serialize};
use vm_memory::GuestAddress;
use vmm_control::DiskBus;

use super::config::Geometry;
use super::request::{Operation, Reply, Request};
use crate::state::Version;
use crate::virtio::Segments;
use crate::virtio::chain::Segment;
use crate::virtio::device::DeviceError;

const DEVICE: &str = "block";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedBlock {
    /// Version 2 added pending requests.
    pub version: Version<2>,
    #[serde(default, skip_serializing_if = "DiskBus::is_default")]
    pub bus: DiskBus,
    pub capacity_sectors: u64,
    pub block_bytes: u32,
    pub read_only: bool,
    pub serial: Vec<u8>,
    /// Requests popped from the ring but not completed, in submission order.
    #[serde(default)]
    pub pending: Vec<SavedRequest>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedRequest {
    head: u16,
    operation: Operation,
    /// Guest addresses and lengths.
    data: Vec<(u64, u32)>,
    /// The buffers for the response.
    status: Vec<(u64, u32)>,
    /// Only for virtio-scsi.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    residual: Option<u32>,
}

fn pieces(segments: &Segments) -> Vec<(u64, u32)> {
    segments.iter().map(|segment| (segment.address.0, segment.len)).collect()
}

fn segments(pieces: Vec<(u64, u32)>) -> Segments {
    pieces.into_iter().map(|(address, len)| Segment { address: GuestAddress(address), len }).collect()
}

impl From<&Request> for SavedRequest {
    fn from(request: &Request) -> Self {
        let Request { head, operation, data, reply } = request;
        let (at, residual) = match reply {
            Reply::Status(at) => (at, None),
            Reply::Response { at, residual } => (at, Some(*residual)),
        };
        Self { head: *head, operation: *operation, data: pieces(data), status: pieces(at), residual }
    }
}

impl From<SavedRequest> for Request {
    fn from(saved: SavedRequest) -> Self {
        let SavedRequest { head, operation, data, status, residual } = saved;
        let at = segments(status);
        let reply = match residual {
            None => Reply::Status(at),
            Some(residual) => Reply::Response { at, residual },
        };
        Self { head, operation, data: segments(data), reply }
    }
}

impl SavedBlock {
    pub fn of(disk: &Geometry, pending: &[Request]) -> Self {
        Self {
            version: Version,
            bus: disk.bus,
            capacity_sectors: disk.capacity_sectors,
            block_bytes: disk.block_bytes,
            read_only: disk.read_only,
            serial: disk.serial.to_vec(),
            pending: pending.iter().map(SavedRequest::from).collect(),
        }
    }

    /// Checks that `disk` matches the saved disk.
    pub fn check(&self, disk: &Geometry) -> Result<(), DeviceError> {
        let here = Self { pending: self.pending.clone(), ..Self::of(disk, &[]) };
        if *self != here {
            return Err(DeviceError::Unfit { device: DEVICE, what: format!("saved {self:?}, current {here:?}") });
        }
        Ok(())
    }

    /// Returns the pending requests. They are validated when the queue is activated.
    pub fn requests(self) -> Vec<Request> {
        self.pending.into_iter().map(Request::from).collect()
    }
}
