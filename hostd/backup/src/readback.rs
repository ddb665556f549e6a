//! Reading all data of one backup as a restore would, to verify it or to salvage what is left of it.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use backup_protocol::{Gap, Manifest, SALVAGE_KEY, Salvage, Stored, Verification};

use crate::backup::rewrite::{self, DiskChunks};
use crate::blobs::BlobReader;
use crate::error::{Error, Result, catch_damage};
use crate::repository::Repository;
use crate::restore::thread_count;
use crate::tags::ORIGINAL_KEY;
use crate::tree::{BackupTree, Chunk, DiskTree};
use crate::{Environment, catalog, parallel, suspects};

struct Readback {
    manifest: Manifest,
    readable: DiskChunks,
    read_bytes: u64,
    gaps: Vec<Gap>,
    first_error: Option<Error>,
}

pub(crate) fn verify(repository: &Repository, name: &str, environment: &dyn Environment) -> Result<Verification> {
    let repository = &repository.with_fresh_cache();
    let result = catalog::find(repository, name)
        .and_then(|backup| read(repository, &BlobReader::open(repository)?, backup.tree, environment));
    let (read_bytes, problem) = match catch_damage(result)? {
        Ok(Readback { read_bytes, gaps, first_error, .. }) => {
            let lost_bytes: u64 = gaps.iter().map(|gap| gap.length).sum();
            let first_gap = gaps.first().map(|gap| format!("disk {} at offset {}", gap.disk, gap.offset));
            let problem = first_gap.zip(first_error).map(|(first_gap, error)| {
                format!("{lost_bytes} bytes are unreadable, beginning with {first_gap}: {error}")
            });
            (read_bytes, problem)
        }
        Err(error) => {
            suspects::record(repository, &error);
            (0, Some(error.to_string()))
        }
    };
    let problems = Vec::from_iter(problem.map(|it| format!("backup {name}: {it}").replace(char::is_control, " ")));
    Ok(Verification { read_bytes, damaged_backups: problems.iter().map(|_| name.to_owned()).collect(), problems })
}

/// The gaps are in the manifest of the new backup, so no restore of it has a gap that is not listed.
pub(crate) fn salvage(repository: &Repository, name: &str, environment: Arc<dyn Environment>) -> Result<Stored> {
    let backup = catalog::find(repository, name)?;
    if backup.entry.salvaged_from.is_some() {
        return Err(Error::other("the backup is a salvaged one").next_step("salvage the damaged backup again"));
    }
    let (id, reader) = (backup.entry.info.id, Arc::new(BlobReader::open(repository)?));
    let Readback { mut manifest, readable, gaps, .. } = read(repository, &reader, backup.tree, &*environment)?;
    if gaps.is_empty() {
        return Err(Error::other("all its data is readable").next_step("restore it without --salvage"));
    }
    manifest.label.schedule = None;
    let definition = manifest.definition.as_object_mut();
    let definition = definition.ok_or_else(|| Error::damaged("its definition is no JSON object"))?;
    definition.remove(ORIGINAL_KEY);
    definition.insert(SALVAGE_KEY.to_owned(), serde_json::json!(Salvage { backup: id.clone(), gaps }));
    rewrite::run(repository, Some(&id), manifest, (&reader, &readable), environment)?
}

fn read(
    repository: &Repository,
    reader: &BlobReader,
    root: rustic_core::Id,
    environment: &dyn Environment,
) -> Result<Readback> {
    let BackupTree { manifest, disks, .. } = BackupTree::read(reader, root)?;
    let disk_maps = disks.iter().map(|disk| map_disk(reader, disk)).collect::<Result<Vec<_>>>()?;
    let total_bytes = disk_maps.iter().flat_map(|(chunks, _)| chunks).map(|chunk| chunk.size_bytes).sum();
    let (done_bytes, mut suspect_packs) = (AtomicU64::new(0), HashSet::new());
    let mut result = Readback {
        manifest,
        readable: DiskChunks::new(),
        read_bytes: total_bytes,
        gaps: Vec::new(),
        first_error: None,
    };
    for (DiskTree { disk, .. }, (chunks, mut lost_ranges)) in disks.into_iter().zip(disk_maps) {
        let errors = parallel::map(thread_count(), &chunks, |chunk| {
            let error = catch_damage(reader.read_chunk(chunk, &mut vec![0; chunk.size_bytes as usize]))?.err();
            let earlier_bytes = done_bytes.fetch_add(chunk.size_bytes, Ordering::Relaxed);
            environment.progress(earlier_bytes + chunk.size_bytes, total_bytes);
            Ok(error.map(Box::new))
        })?;
        let mut readable = Vec::new();
        for (chunk, error) in chunks.into_iter().zip(errors) {
            match error {
                Some(error) => lost_ranges.push((chunk.offset..chunk.end(), *error)),
                None => readable.push(chunk),
            }
        }
        result.readable.insert(disk.id, readable.into());
        lost_ranges.sort_unstable_by_key(|(range, _)| range.start);
        for run in lost_ranges.chunk_by(|a, b| a.0.end == b.0.start) {
            let (offset, end) = (run[0].0.start, run[run.len() - 1].0.end);
            result.gaps.push(Gap { disk: disk.name.clone(), offset, length: end - offset });
        }
        for (_, error) in lost_ranges {
            if suspect_packs.insert(error.pack) {
                suspects::record(repository, &error);
            }
            result.first_error.get_or_insert(error);
        }
    }
    Ok(result)
}

/// The chunks with data, and the ranges whose chunks are unknown.
type DiskMap = (Vec<Chunk>, Vec<(Range<u64>, Error)>);

fn map_disk(reader: &BlobReader, disk: &DiskTree) -> Result<DiskMap> {
    let (mut chunks, mut lost_ranges, mut part_count) = (Vec::new(), Vec::new(), 0);
    let groups = match catch_damage(disk.groups(reader))? {
        Ok(groups) => groups,
        Err(error) => return Ok((chunks, vec![(0..disk.disk.size_bytes, error)])),
    };
    for group in groups {
        match catch_damage(group.parts(reader))? {
            Ok(parts) => {
                part_count += parts.len() as u64;
                chunks.extend(parts.into_iter().flat_map(|part| part.chunks).filter(|chunk| !chunk.is_zero()));
            }
            Err(error) => lost_ranges.push((group.range(), error)),
        }
    }
    if lost_ranges.is_empty() {
        disk.check_part_count(part_count)?;
    }
    Ok((chunks, lost_ranges))
}
