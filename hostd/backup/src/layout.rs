//! The files of a backup.
//!
//! ```text
//! /README                      how to restore a disk with restic alone
//! /disks/ID/00001/00000301     part 301 of a disk: 4 MiB at offset 301 * 4 MiB, in the group for its GiB
//! /manifest.json               the format version, the manifest, and the number of parts of each disk
//! ```
//!
//! A part without data is left out. The last part of a disk may be shorter. `rustic_core` cannot patch a file, but it
//! skips unchanged files, so small files make a backup incremental.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Write;

use backup_protocol::{Manifest, ManifestDisk, SALVAGE_KEY};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

const MAX_DISK_ID_BYTES: usize = 255;

pub(crate) const CHUNK_BYTES: u64 = 1 << 20;
pub(crate) const PART_BYTES: u64 = 4 << 20;
pub(crate) const PARTS_PER_GROUP: u32 = 256;
/// Group names have five digits, and must sort by number.
const MAX_DISK_BYTES: u64 = 100_000 * PARTS_PER_GROUP as u64 * PART_BYTES;
pub(crate) const MAX_MANIFEST_BYTES: u64 = 64 << 20;

pub(crate) const README: &str = "README";
pub(crate) const DISKS: &str = "disks";
pub(crate) const MANIFEST: &str = "manifest.json";

const FORMAT_VERSION: u64 = 1;

pub(crate) fn group_name(group: u32) -> String {
    format!("{group:05}")
}

pub(crate) fn part_name(part: u32) -> String {
    format!("{part:08}")
}

pub(crate) fn part_offset(part: u32) -> u64 {
    u64::from(part) * PART_BYTES
}

/// Zero for a part beyond the end of the disk.
pub(crate) fn part_size(part: u32, disk_bytes: u64) -> u64 {
    disk_bytes.saturating_sub(part_offset(part)).min(PART_BYTES)
}

/// The content of `/manifest.json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ManifestFile {
    format: u64,
    pub manifest: Manifest,
    /// By disk id. A missing part reads as a hole, so only this count shows that one was lost.
    pub parts: BTreeMap<String, u64>,
}

impl ManifestFile {
    pub(crate) fn new(manifest: Manifest, parts: BTreeMap<String, u64>) -> Self {
        Self { format: FORMAT_VERSION, manifest, parts }
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        match serde_json::to_vec_pretty(self) {
            Ok(json) if json.len() as u64 <= MAX_MANIFEST_BYTES => Ok(json),
            Ok(_) => Err(Error::invalid(format!("the manifest is larger than {MAX_MANIFEST_BYTES} bytes"))),
            Err(error) => Err(Error::invalid(format!("the manifest cannot be encoded: {error}"))),
        }
    }

    pub(crate) fn decode(json: &[u8]) -> Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            format: u64,
        }
        let invalid = |cause: String| Error::damaged(format!("{MANIFEST} is invalid: {cause}"));
        let Version { format } = serde_json::from_slice(json).map_err(|error| invalid(error.to_string()))?;
        if format > FORMAT_VERSION {
            let cause =
                format!("the backup has format version {format}, and this release reads up to {FORMAT_VERSION}");
            return Err(Error::newer_format(cause));
        }
        let file: Self = serde_json::from_slice(json).map_err(|error| invalid(error.to_string()))?;
        validate_disks(&file.manifest.disks).map_err(invalid)?;
        Ok(file)
    }
}

pub(crate) fn validate_disks(disks: &[ManifestDisk]) -> Result<(), String> {
    let mut ids = HashSet::new();
    for ManifestDisk { id, size_bytes, .. } in disks {
        if !(1..=MAX_DISK_ID_BYTES).contains(&id.len())
            || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        {
            return Err(format!("disk id {id:?} must consist of ASCII letters, digits and hyphens"));
        }
        if !ids.insert(id) {
            return Err(format!("disk id {id} occurs twice"));
        }
        if *size_bytes > MAX_DISK_BYTES {
            return Err(format!("disk {id} is larger than {MAX_DISK_BYTES} bytes"));
        }
    }
    Ok(())
}

/// The content of `/README`. Its indented lines are shell commands, and contain only validated ids and numbers.
pub(crate) fn readme(file: &ManifestFile) -> String {
    let mut text = format!(
        "This snapshot is a Quorate backup of the {} {:?}. /{MANIFEST} has its definition.\n\n\
         Each disk is a directory of 4 MiB parts, named by their number. A missing part is a hole.\n\
         To restore a disk as a raw image with restic 0.14 or later, GNU tar and dd, set RESTIC_REPOSITORY,\n\
         set RESTIC_PASSWORD to the recovery key, set SNAPSHOT to the id of this snapshot, for S3 also\n\
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and run in bash:\n\n    \
         set -o pipefail\n",
        backup_protocol::subject_kind_name(&file.manifest.label.vm_id),
        file.manifest.label.vm_name
    );
    for ManifestDisk { id, name, size_bytes } in &file.manifest.disks {
        let parts = file.parts.get(id).copied().unwrap_or(0);
        let _ = write!(
            text,
            "\nDisk {name:?} ({parts} parts):\n\n    \
             rm -f ./{id}.raw && truncate -s {size_bytes} ./{id}.raw\n    \
             restic --no-lock dump \"$SNAPSHOT\" /{DISKS}/{id} |\n        \
             tar -x --to-command='dd of=./{id}.raw bs=4M seek=${{TAR_FILENAME##*/}} conv=notrunc status=none'\n"
        );
    }
    if file.manifest.definition.get(SALVAGE_KEY).is_some() {
        let _ = write!(
            text,
            "\nThis backup was salvaged from a damaged one. Its disks have gaps, which are filled with zeros.\n\
             /{MANIFEST} lists them under {SALVAGE_KEY:?}.\n"
        );
    }
    text.push_str("\nNever run `restic prune` or `restic forget --prune` on a repository that Quorate writes to.\n");
    text
}
