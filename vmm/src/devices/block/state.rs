//! The saved state of a disk: its pending requests, and the properties that the guest relies on, so that it resumes
//! only on a matching disk.
//!
//! Versions 2 and 3 have the same fields. Version 3 marks a guest that has sent a large request, on which a VMM that
//! reads only version 2 would hang the disk or report an I/O error. That VMM rejects the state, and the guest stays on
//! the source. Every other guest is saved as version 2, so that it can migrate to such a VMM during a rolling upgrade.
//!
//! A request's queue number and the capacity change are omitted at their defaults. Only version 2 machine types have
//! other values, and a VMM that lacks these fields does not run those types.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use vm_memory::GuestAddress;
use vmm_control::DiskBus;

use super::config::Geometry;
use super::request::{Operation, Reply, Request};
use crate::state::Version;
use crate::virtio::Segments;
use crate::virtio::chain::Segment;
use crate::virtio::device::{DeviceError, decode_state, encode_state};

const LARGE_REQUESTS_VERSION: u64 = 3;
const BASE_VERSION: u64 = 2;

const DEVICE: &str = "block";
/// The longest chain that a VMM of state version 2 accepts. A longer one is a large request.
pub(super) const VERSION_2_CHAIN_BUFFERS: usize = 256;
/// The longest transfer that a VMM of state version 2 accepts. A longer one is a large request.
pub(super) const VERSION_2_TRANSFER_BYTES: u64 = 254 * (64 << 10);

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
    /// The number of the request queue.
    #[serde(default, skip_serializing_if = "is_first_queue")]
    queue: u16,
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

fn is_first_queue(number: &u16) -> bool {
    *number == 0
}

/// The notifications of a new capacity that a virtio-scsi driver has not received yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CapacityChange {
    pub(super) unit_attention: bool,
    pub(super) event: bool,
}

/// The key of [`CapacityChange`], next to the fields of [`SavedBlock`].
const CAPACITY_CHANGE_KEY: &str = "capacity_change";

/// The work that a restored disk must complete.
#[derive(Debug, Default)]
pub(super) struct UnfinishedWork {
    /// In submission order, each with the number of its request queue.
    pub(super) requests: Vec<(u16, Request)>,
    pub(super) capacity_change: CapacityChange,
}

fn encode_segments(segments: &Segments) -> Vec<(u64, u32)> {
    segments.iter().map(|segment| (segment.address.0, segment.len)).collect()
}

fn decode_segments(pieces: Vec<(u64, u32)>) -> Segments {
    pieces.into_iter().map(|(address, len)| Segment { address: GuestAddress(address), len }).collect()
}

impl From<&Request> for SavedRequest {
    fn from(request: &Request) -> Self {
        let Request { head, operation, data, reply } = request;
        let (reply_segments, residual) = match reply {
            Reply::BlkStatus(reply_segments) => (reply_segments, None),
            Reply::ScsiResponse { segments: reply_segments, residual } => (reply_segments, Some(*residual)),
        };
        Self {
            queue: 0,
            head: *head,
            operation: *operation,
            data: encode_segments(data),
            status: encode_segments(reply_segments),
            residual,
        }
    }
}

impl From<SavedRequest> for Request {
    fn from(saved: SavedRequest) -> Self {
        let SavedRequest { queue: _, head, operation, data, status, residual } = saved;
        let reply_segments = decode_segments(status);
        let reply = match residual {
            None => Reply::BlkStatus(reply_segments),
            Some(residual) => Reply::ScsiResponse { segments: reply_segments, residual },
        };
        Self { head, operation, data: decode_segments(data), reply }
    }
}

impl SavedBlock {
    pub fn new(disk: &Geometry, pending: &[Request]) -> Self {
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

    pub(super) fn encode(
        disk: &Geometry,
        unfinished: &UnfinishedWork,
        has_large_requests: bool,
    ) -> Result<Value, DeviceError> {
        let pending =
            unfinished.requests.iter().map(|(queue, request)| SavedRequest { queue: *queue, ..request.into() });
        let mut state = encode_state(DEVICE, &Self { pending: pending.collect(), ..Self::new(disk, &[]) })?;
        if has_large_requests {
            state["version"] = LARGE_REQUESTS_VERSION.into();
        }
        if unfinished.capacity_change != CapacityChange::default() {
            state[CAPACITY_CHANGE_KEY] = encode_state(DEVICE, &unfinished.capacity_change)?;
        }
        Ok(state)
    }

    /// Decodes a state and checks that it matches `disk`. Also returns whether the guest has sent a large request.
    pub(super) fn decode(disk: &Geometry, mut state: Value) -> Result<(UnfinishedWork, bool), DeviceError> {
        let has_large_requests = state["version"] == LARGE_REQUESTS_VERSION;
        if has_large_requests {
            state["version"] = BASE_VERSION.into();
        }
        let change = state.as_object_mut().and_then(|fields| fields.remove(CAPACITY_CHANGE_KEY));
        let capacity_change = change.map(|change| decode_state(DEVICE, change)).transpose()?.unwrap_or_default();
        let saved: Self = decode_state(DEVICE, state)?;
        saved.check(disk)?;
        let requests = saved.pending.into_iter().map(|request| (request.queue, request.into())).collect();
        Ok((UnfinishedWork { requests, capacity_change }, has_large_requests))
    }

    /// Checks that `disk` matches the saved disk.
    pub fn check(&self, disk: &Geometry) -> Result<(), DeviceError> {
        let current = Self { pending: self.pending.clone(), ..Self::new(disk, &[]) };
        if *self != current {
            return Err(DeviceError::IncompatibleState {
                device: DEVICE,
                detail: format!("saved {self:?}, current {current:?}"),
            });
        }
        Ok(())
    }

    /// Returns the pending requests. They are validated when the queue is activated.
    pub fn requests(self) -> Vec<Request> {
        self.pending.into_iter().map(Request::from).collect()
    }
}
