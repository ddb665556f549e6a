//! Fetches what a disk holds, or what has changed in it, as any backup program can.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use futures::TryStreamExt;
use hostd_api::storage::{ContentQuery, DiskExtents, ExtentView};
use rustix::fs::{FallocateFlags, fallocate};

use super::upload::{STALLED, TRIES};
use super::{Context, job};
use crate::exit::Failure;

/// Fetching so much that is not needed is quicker than asking again.
const GAP_BYTES: u64 = 1 << 20;

fn to_fetch(extents: &[ExtentView]) -> Vec<Range<u64>> {
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for extent in extents.iter().filter(|extent| extent.dirty && !extent.zero) {
        match ranges.last_mut().filter(|last| extent.start < last.end + GAP_BYTES) {
            Some(last) => last.end = extent.start + extent.length,
            None => ranges.push(extent.start..extent.start + extent.length),
        }
    }
    ranges
}

/// Returns the bytes that were fetched. A new file that is not whole is removed; one that was to be brought up to date needs the same command again.
pub async fn into(context: &Context, disk: &str, query: &ContentQuery, path: &Path) -> Result<u64, Failure> {
    let failed = |why: std::io::Error| Failure::Local(format!("cannot write {}: {why}", path.display()));
    let (DiskExtents { etag, extents }, is_new) = (context.client.extents(disk, query).await?, query.since.is_none());
    let file = File::options().write(true).create_new(is_new).mode(0o600).open(path).map_err(failed)?;
    let ranges = to_fetch(&extents);
    let bar = job::bar(context, "download".to_owned(), ranges.iter().map(|range| range.end - range.start).sum());
    let fetch = async |range: &mut Range<u64>| {
        let mut pieces = std::pin::pin!(context.client.download(disk, query, &etag, range.clone()).await?);
        while let Some(piece) = tokio::time::timeout(STALLED, pieces.try_next()).await.unwrap_or(Ok(None))? {
            file.write_all_at(&piece, range.start).map_err(failed)?;
            range.start += piece.len() as u64;
            bar.inc(piece.len() as u64);
        }
        Ok(())
    };
    let all = async {
        file.set_len(extents.last().map_or(0, |last| last.start + last.length)).map_err(failed)?;
        for zeros in extents.iter().filter(|extent| extent.dirty && extent.zero && !is_new) {
            clear(&file, zeros.start..zeros.start + zeros.length).map_err(failed)?;
        }
        for mut range in ranges {
            let mut tries = 0;
            while !range.is_empty() {
                let before = range.start;
                match fetch(&mut range).await {
                    Err(Failure::Client(why)) if tries < TRIES && (why.is_transient() || why.is_unreachable()) => {
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                    Ok(()) if tries > TRIES => return Err(failed(std::io::ErrorKind::TimedOut.into())),
                    ended => ended?,
                }
                tries = if range.start > before { 0 } else { tries + 1 };
            }
        }
        file.sync_all().map_err(failed)
    };
    all.await.map(|()| bar.position()).inspect_err(|_| drop(is_new.then(|| std::fs::remove_file(path))))
}

fn clear(file: &File, range: Range<u64>) -> std::io::Result<()> {
    let zeros = |at: u64| file.write_all_at(&vec![0; GAP_BYTES.min(range.end - at) as usize], at);
    fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, range.start, range.end - range.start)
        .or_else(|_| range.clone().step_by(GAP_BYTES as usize).try_for_each(zeros))
}
