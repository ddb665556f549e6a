//! The kinds of overwrites. The rules are in `decide/storage/overwrite.rs`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, Image, ImageFormat, Job, JobStep, MIB, VolumeId};
use crate::state::State;

const QCOW2_OVERHEAD_DIVISOR: u64 = 64;
const QCOW2_FIXED_OVERHEAD_BYTES: u64 = 16 * MIB;

pub(crate) const OVERWRITE_MODE_LEVEL: u32 = 13;

/// What takes the writes of an overwrite, if not a raw copy of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverwriteMode {
    /// The disk's top volume. Nothing is copied, and nothing can be undone.
    InPlace,
    /// An image file of at most `bytes`, which the commit converts. Default: [`qcow2_file_limit`].
    Image { format: ImageFormat, bytes: Option<u64> },
}

/// The image file that a client writes to replace the content of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StagedImage {
    /// The volume with the file. Absent until the commit, which also sets the size of `image`.
    pub volume: Option<VolumeId>,
    pub image: Image,
}

/// The size of a fully allocated qcow2 image of a disk, with a margin for its tables.
pub fn qcow2_file_limit(disk_bytes: u64) -> u64 {
    (disk_bytes + disk_bytes / QCOW2_OVERHEAD_DIVISOR + QCOW2_FIXED_OVERHEAD_BYTES).next_multiple_of(MIB)
}

impl Job {
    /// Whether the job was canceled, and keeps its locks only until its last write has ended.
    pub fn is_draining(&self) -> bool {
        matches!(self.steps.first(), Some(JobStep::Drain))
    }
}

impl State {
    /// The disk whose top volume takes the writes of this job.
    pub fn disk_written_in_place(&self, job: &Job) -> Option<DiskId> {
        let JobStep::Overwrite { disk, staged } = job.steps.first()? else { return None };
        (self.disks.get(disk)?.top == Some(*staged)).then_some(*disk)
    }
}
