//! Which parts a backup has, and which of them must be read.
//!
//! The archiver takes a file from the parent snapshot, unread, if its size and mtime are equal and its blobs are in the
//! index. So an unchanged part gets the mtime that it has in the parent. Every other file gets the backup's own mtime,
//! which is later than any in the parent, whatever the clock shows.

use std::collections::HashMap;
use std::ops::Range;

use backup_protocol::{BackupOrder, FailureKind, ManifestDisk, Slice};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use rustic_core::Id;

use super::OpenSource;
use super::recheck::find_difference;
use crate::blobs::BlobReader;
use crate::catalog::{self, Backup};
use crate::error::{Error, Result};
use crate::layout::{self, ManifestFile, PART_BYTES};
use crate::repository::Repository;
use crate::tree::BackupTree;
use crate::{DiskSource, Environment};

pub(super) struct Plan {
    pub time: Timestamp,
    pub mtime: Timestamp,
    pub parent: Option<Id>,
    /// Sorted by id, because the archiver needs files in the order of their names.
    pub disks: Vec<DiskPlan>,
    pub manifest: Bytes,
    pub readme: Bytes,
    pub full_read_reason: Option<String>,
}

pub(super) struct DiskPlan {
    pub disk: ManifestDisk,
    pub source: Box<dyn DiskSource>,
    pub parts: Vec<PartPlan>,
}

#[derive(Clone, Copy)]
pub(super) struct PartPlan {
    pub number: u32,
    /// The part's mtime in the parent, if the part is unchanged.
    pub parent_mtime: Option<Timestamp>,
}

/// The inner error is the reason why the parent cannot be used. The outer one ends the backup.
type ParentResult<T> = Result<Result<T, String>>;

impl Plan {
    pub(crate) fn new(
        repository: &Repository,
        reader: &BlobReader,
        order: &BackupOrder,
        open_source: OpenSource<'_>,
        environment: &dyn Environment,
    ) -> Result<Self> {
        let manifest = &order.manifest;
        layout::validate_disks(&manifest.disks).map_err(Error::invalid)?;
        if order.sources.len() != manifest.disks.len() {
            return Err(Error::invalid("the number of sources differs from the number of disks"));
        }
        let time = i64::try_from(manifest.label.at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.ok_or_else(|| Error::invalid("the backup's time is out of range"))?;
        let parent = order.parent.as_ref().map(|name| open_parent(repository, reader, name)).transpose()?;

        let (mut disks, mut full_read_reasons, mut uses_parent) = (Vec::new(), Vec::new(), false);
        for (disk, input) in manifest.disks.iter().zip(&order.sources) {
            let source = open_source(disk, input).map_err(|error| {
                Error::new(FailureKind::Disk, format!("failed to open disk {}: {error}", disk.name))
            })?;
            let unchanged = match &parent {
                None => Ok(HashMap::new()),
                Some(Ok((_, tree))) => unchanged_parts(reader, tree, disk, &*source, order.recheck, environment)?,
                Some(Err(reason)) => Err(reason.clone()),
            };
            let unchanged = unchanged.unwrap_or_else(|reason| {
                full_read_reasons.push(format!("disk {}: {reason}", disk.name));
                HashMap::new()
            });
            uses_parent |= !unchanged.is_empty();
            let parts = overlapping_parts(source.data_ranges(), disk.size_bytes).into_iter();
            let parts =
                parts.map(|number| PartPlan { number, parent_mtime: unchanged.get(&number).copied() }).collect();
            disks.push(DiskPlan { disk: disk.clone(), source, parts });
        }
        disks.sort_by(|a, b| a.disk.id.cmp(&b.disk.id));

        let parent = parent.and_then(Result::ok).map(|(backup, _)| backup).filter(|_| uses_parent);
        let min_mtime_s = parent.as_ref().map_or(0, |parent| parent.mtime.as_second() + 1);
        let mtime = Timestamp::UNIX_EPOCH.checked_add(SignedDuration::from_secs(time.as_second().max(min_mtime_s)));
        let part_counts = disks.iter().map(|plan| (plan.disk.id.clone(), plan.parts.len() as u64)).collect();
        let file = ManifestFile::new(manifest.clone(), part_counts);
        Ok(Self {
            time,
            mtime: mtime.map_err(|_| Error::invalid("the parent backup's time is out of range"))?,
            parent: parent.map(|parent| parent.id),
            disks,
            manifest: file.encode()?.into(),
            readme: layout::readme(&file).into(),
            full_read_reason: (!full_read_reasons.is_empty()).then(|| full_read_reasons.join("; ")),
        })
    }
}

fn open_parent(repository: &Repository, reader: &BlobReader, name: &str) -> ParentResult<(Backup, BackupTree)> {
    let open = || {
        let backup = catalog::find(repository, name)?;
        let tree = BackupTree::read(reader, backup.tree)?;
        Ok((backup, tree))
    };
    into_full_read_reason(open())
}

fn into_full_read_reason<T>(result: Result<T>) -> ParentResult<T> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(error) if error.kind == FailureKind::NotFound => Ok(Err("the parent backup no longer exists".into())),
        Err(error) if error.is_damage() => Ok(Err(format!("the parent backup is damaged: {error}"))),
        Err(error) if error.is_newer_format => Ok(Err("the parent backup has a newer format".into())),
        Err(error) => Err(error),
    }
}

/// The parent's parts that no change overlaps, with their mtimes.
fn unchanged_parts(
    reader: &BlobReader,
    parent: &BackupTree,
    disk: &ManifestDisk,
    source: &dyn DiskSource,
    recheck: Option<Slice>,
    environment: &dyn Environment,
) -> ParentResult<HashMap<u32, Timestamp>> {
    let Some(tree) = parent.disk(&disk.id) else { return Ok(Err("the parent backup does not have it".into())) };
    if tree.disk.size_bytes != disk.size_bytes {
        return Ok(Err(format!("its size changed from {} to {} bytes", tree.disk.size_bytes, disk.size_bytes)));
    }
    let Some(changed) = source.changed() else {
        return Ok(Err("its changes since the parent backup are unknown".into()));
    };
    let changed = overlapping_parts(changed, disk.size_bytes);
    let mut parts_to_recheck = Vec::new();
    let mut collect_unchanged = || {
        let mut unchanged = HashMap::new();
        for part in tree.parts(reader)? {
            let part = part?;
            if let (Some(mtime), Err(_)) = (part.mtime, changed.binary_search(&part.number)) {
                unchanged.insert(part.number, mtime);
                if recheck.is_some_and(|slice| part.number.checked_rem(slice.count) == Some(slice.index)) {
                    parts_to_recheck.push(part);
                }
            }
        }
        Ok(unchanged)
    };
    let unchanged = into_full_read_reason(collect_unchanged())?;
    Ok(find_difference(disk, source, &parts_to_recheck, environment)?.map_or(unchanged, |offset| {
        Err(format!("its data at offset {offset} changed without a write of the guest; check its storage domain"))
    }))
}

/// The ascending numbers of the parts that overlap one of the ranges.
fn overlapping_parts(ranges: &[Range<u64>], disk_bytes: u64) -> Vec<u32> {
    let ranges = ranges.iter().map(|range| range.start..range.end.min(disk_bytes)).filter(|range| !range.is_empty());
    let parts = ranges.flat_map(|range| range.start / PART_BYTES..range.end.div_ceil(PART_BYTES));
    let mut numbers = Vec::new();
    for number in parts.map(|number| number as u32) {
        if numbers.last() != Some(&number) {
            numbers.push(number);
        }
    }
    // The ranges should be ascending already, but a source that breaks this rule must not cause a missed change.
    numbers.sort_unstable();
    numbers.dedup();
    numbers
}
