//! Checksums of a disk's content, computed on the host so that a client can verify it without a download.

use std::ops::{Range, RangeInclusive};

use futures::{StreamExt, TryStreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::storage::{BlockChecksum, BlockChecksumQuery, RangeList, RangesChecksum};
use statemachine::storage::MIB;
use storage::checksum::{self, Algorithm};
use storage::volumes::Layer;

use super::{Download, LocalDisk};

const BLOCK_ALIGNMENT_BYTES: u64 = 4096;

/// The limits and the default of ovirt-imageio.
const BLOCK_BYTES_RANGE: RangeInclusive<u64> = MIB..=16 * MIB;
const DEFAULT_BLOCK_BYTES: u64 = 4 * MIB;

fn bad_request(message: impl Into<String>) -> Problem {
    Problem::new(Code::BadRequest, message.into())
}

impl LocalDisk {
    pub async fn ranges_checksum(self, list: RangeList) -> Result<RangesChecksum, Problem> {
        let download = self.download(None)?;
        let size_bytes = download.size_bytes();
        let ranges = validate(&list, size_bytes)?;
        let sha256 = download
            .checksum(move |chain, check_cancelled| checksum::hash_ranges(chain, size_bytes, &ranges, check_cancelled));
        Ok(RangesChecksum { sha256: sha256.await? })
    }

    pub async fn block_checksum(self, query: BlockChecksumQuery) -> Result<BlockChecksum, Problem> {
        let name = query.algorithm.unwrap_or_else(|| BlockChecksum::ALGORITHMS[0].to_owned());
        let unknown = || bad_request(format!("`algorithm` must be one of {}", BlockChecksum::ALGORITHMS.join(", ")));
        let algorithm = Algorithm::parse(&name).ok_or_else(unknown)?;
        let block_size = query.block_size.unwrap_or(DEFAULT_BLOCK_BYTES);
        if !BLOCK_BYTES_RANGE.contains(&block_size) || !block_size.is_multiple_of(BLOCK_ALIGNMENT_BYTES) {
            return Err(bad_request("`block_size` must be a multiple of 4096 from 1 MiB to 16 MiB"));
        }
        let download = self.download(query.snapshot)?;
        let size_bytes = download.size_bytes();
        let length = query.length.unwrap_or(size_bytes);
        if length > size_bytes {
            return Err(bad_request(format!("`length` exceeds the disk's {size_bytes} bytes")));
        }
        let checksum = download.checksum(move |chain, check_cancelled| {
            checksum::hash_blocks(chain, length, algorithm, block_size, check_cancelled)
        });
        Ok(BlockChecksum { algorithm: name, block_size, checksum: checksum.await? })
    }
}

fn validate(list: &RangeList, size_bytes: u64) -> Result<Vec<Range<u64>>, Problem> {
    if list.ranges.len() > RangeList::MAX_RANGES {
        return Err(bad_request(format!("a request may have at most {} ranges; split it", RangeList::MAX_RANGES)));
    }
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for range in &list.ranges {
        let (start, end) = (range.start, range.start.saturating_add(range.length));
        if end > size_bytes {
            return Err(bad_request(format!("the range at offset {start} exceeds the disk's {size_bytes} bytes")));
        }
        if ranges.last().is_some_and(|last| start < last.end) {
            return Err(bad_request(format!("the range at offset {start} begins before the previous one ends")));
        }
        ranges.push(start..end);
    }
    Ok(ranges)
}

impl Download {
    /// `compute` must call its second argument regularly, which fails once the disk has changed or the client has left.
    async fn checksum(
        self,
        compute: impl FnOnce(&[Layer], &mut dyn FnMut() -> storage::Result) -> storage::Result<String> + Send + 'static,
    ) -> Result<String, Problem> {
        let results = self.stream(move |chain, emit| {
            let checksum = compute(chain, &mut || emit(None))?;
            emit(Some(checksum))
        });
        let mut checksums = results.await?.try_filter_map(|it| std::future::ready(Ok(it))).boxed();
        let result = checksums.next().await.unwrap_or_else(|| Err(std::io::Error::other(storage::Error::Interrupted)));
        result.map_err(|error| super::storage_problem(error.downcast().unwrap_or(storage::Error::Interrupted)))
    }
}
