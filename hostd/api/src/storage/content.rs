//! Overwrites, checksums and qcow2 downloads of `/v1/disks/{disk}`.

use serde::{Deserialize, Serialize};
use statemachine::storage::ImageFormat;
use utoipa::{IntoParams, ToSchema};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct OverwriteCreate {
    /// Write to the disk itself. Nothing is copied, and canceling the job keeps what was written.
    pub in_place: bool,
    /// The writes form an image file of this format, which the commit converts. It must have no backing file.
    pub format: Option<ImageFormat>,
    /// The largest size of that file. Default: enough for a fully allocated qcow2 image.
    pub bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DiskRange {
    pub start: u64,
    pub length: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RangeList {
    /// At most 4096, in ascending order and without overlaps.
    pub ranges: Vec<DiskRange>,
}

impl RangeList {
    /// This many ranges of any size fit into [`crate::MAX_BODY_BYTES`].
    pub const MAX_RANGES: usize = 4096;
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RangesChecksum {
    /// Of the concatenated content of the ranges, in hexadecimal.
    pub sha256: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct BlockChecksumQuery {
    /// Read the disk as of this snapshot of its VM. Required while the guest runs.
    pub snapshot: Option<String>,
    /// `blake2b` (the default), `sha1` or `sha256`.
    pub algorithm: Option<String>,
    /// A multiple of 4096 from 1 MiB to 16 MiB. Default: 4 MiB.
    pub block_size: Option<u64>,
    /// Only this many bytes from the start of the disk.
    pub length: Option<u64>,
}

/// The checksum of ovirt-imageio: the digest of the digests of all blocks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockChecksum {
    pub algorithm: String,
    pub block_size: u64,
    /// In hexadecimal.
    pub checksum: String,
}

impl BlockChecksum {
    /// The first is the default.
    pub const ALGORITHMS: [&str; 3] = ["blake2b", "sha1", "sha256"];
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub struct Qcow2Query {
    /// Read the disk as of this snapshot of its VM. Required while the guest runs.
    pub snapshot: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Qcow2Info {
    /// The size of the file.
    pub bytes: u64,
    /// For `If-Match` of the requests that fetch it.
    pub etag: String,
}
