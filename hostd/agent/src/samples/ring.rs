//! The samples of the last day, in files of ten minutes each: `samples/<id of the first>.jsonl.gz`. `zcat` can read
//! them.
//!
//! Each sample is a separate gzip member, written in one call. A crash can only truncate the end of a file, because a
//! new hostd starts a new file. Readers then continue with the next file.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use hostd_api::sample::Sample;

pub use crate::config::SampleRetention;

const SUFFIX: &str = ".jsonl.gz";
/// The time span of one file.
const FILE_SPAN_MS: u64 = 600_000;

/// The writer of the sample files.
pub struct SampleRing {
    directory: PathBuf,
    retention: SampleRetention,
    last_id: u64,
    current: Option<(u64, File)>,
}

impl SampleRing {
    /// Continues after the last sample of an earlier hostd.
    pub fn open(directory: PathBuf, retention: SampleRetention) -> SampleRing {
        let newest = list_first_ids(&directory).ok().and_then(|files| files.last().copied());
        let last_sample_id =
            newest.and_then(|first_id| Some(read_samples(&path(&directory, first_id)).ok()?.last()?.id));
        SampleRing { directory, retention, last_id: last_sample_id.or(newest).unwrap_or(0), current: None }
    }

    /// Assigns the sample's id and writes it.
    pub fn append(&mut self, sample: &mut Sample) -> io::Result<()> {
        sample.id = sample.id.max(self.last_id + 1);
        self.last_id = sample.id;
        let mut gzip_member = GzEncoder::new(Vec::new(), Compression::fast());
        serde_json::to_writer(&mut gzip_member, sample)?;
        gzip_member.write_all(b"\n")?;
        let gzip_member = gzip_member.finish()?;
        if self.current.as_ref().is_none_or(|(first_id, _)| sample.id - first_id >= FILE_SPAN_MS) {
            fs::create_dir_all(&self.directory)?;
            let file = File::options().create(true).append(true).open(path(&self.directory, sample.id))?;
            self.current = Some((sample.id, file));
            self.trim(sample.id)?;
        }
        let written = self.current.as_mut().map_or(Ok(()), |(_, file)| file.write_all(&gzip_member));
        if written.is_err() {
            // Start a new file, because a partial write ends this one for readers.
            self.current = None;
        }
        written
    }

    fn trim(&self, now: u64) -> io::Result<()> {
        let first_ids = list_first_ids(&self.directory)?;
        let cutoff_ms = now.saturating_sub(self.retention.max_hours * 3_600_000);
        let mut total_bytes = 0;
        for (index, first_id) in first_ids.iter().enumerate().rev() {
            let path = path(&self.directory, *first_id);
            total_bytes += fs::metadata(&path)?.len();
            let is_old = first_ids.get(index + 1).is_some_and(|next_first_id| *next_first_id <= cutoff_ms);
            if is_old || total_bytes > self.retention.max_bytes {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The samples after `after`, oldest first: at most `limit` samples and roughly `bytes` bytes of JSON.
pub fn read(directory: &Path, after: u64, limit: usize, max_bytes: usize) -> io::Result<Vec<Sample>> {
    let files = list_first_ids(directory)?;
    // The file that `after` is in, or would be.
    let start_index = files.iter().rposition(|first_id| *first_id <= after).unwrap_or(0);
    let (mut page, mut taken_bytes) = (Vec::new(), 0);
    for first_id in &files[start_index..] {
        let lines = match read_lines(&path(directory, *first_id)) {
            // The file was trimmed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            lines => lines?,
        };
        for line in lines {
            if page.len() >= limit || taken_bytes >= max_bytes {
                return Ok(page);
            }
            if let Ok(sample) = serde_json::from_str::<Sample>(&line)
                && sample.id > after
            {
                taken_bytes += line.len();
                page.push(sample);
            }
        }
    }
    Ok(page)
}

/// Iterates over all samples after `after`, oldest first, because a day of samples of a full host is large. Unreadable
/// data is skipped.
pub fn since(directory: &Path, after: u64) -> io::Result<impl Iterator<Item = Sample> + use<>> {
    let files = list_first_ids(directory)?;
    let start_index = files.iter().rposition(|first_id| *first_id <= after).unwrap_or(0);
    let paths: Vec<PathBuf> = files[start_index..].iter().map(|first_id| path(directory, *first_id)).collect();
    let samples = paths.into_iter().flat_map(|path| read_lines(&path).into_iter().flatten());
    Ok(samples.filter_map(|line| serde_json::from_str::<Sample>(&line).ok()).filter(move |sample| sample.id > after))
}

fn read_samples(path: &Path) -> io::Result<Vec<Sample>> {
    Ok(read_lines(path)?.filter_map(|line| serde_json::from_str(&line).ok()).collect())
}

/// The lines of a file up to the first corruption.
fn read_lines(path: &Path) -> io::Result<impl Iterator<Item = String> + use<>> {
    let decoder = MultiGzDecoder::new(BufReader::new(File::open(path)?));
    Ok(BufReader::new(decoder).lines().map_while(Result::ok))
}

fn path(directory: &Path, first_id: u64) -> PathBuf {
    directory.join(format!("{first_id}{SUFFIX}"))
}

/// Ids of the first sample of each file, in order.
fn list_first_ids(directory: &Path) -> io::Result<Vec<u64>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let parse_first_id =
        |entry: io::Result<fs::DirEntry>| entry.ok()?.file_name().to_str()?.strip_suffix(SUFFIX)?.parse().ok();
    let mut files: Vec<u64> = entries.filter_map(parse_first_id).collect();
    files.sort_unstable();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::test_site::sample;

    const DAY: SampleRetention = SampleRetention { max_hours: 24, max_bytes: 1 << 30 };

    fn ids(directory: &Path, after: u64) -> Vec<u64> {
        read(directory, after, usize::MAX, usize::MAX).unwrap().iter().map(|sample| sample.id).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Across restarts of hostd and clock jumps, ids increase and a reader gets each sample once.
        #[test]
        fn every_sample_is_read_once_and_in_order(
            steps in prop::collection::vec((-900_000_i64..900_000, prop::bool::weighted(0.1)), 1..60),
            page in 1_usize..9,
        ) {
            let dir = tempfile::tempdir().unwrap();
            let (mut ring, mut clock, mut written) = (SampleRing::open(dir.path().into(), DAY), 10_000_000_i64, Vec::new());
            for (step, restarts) in steps {
                clock += step;
                if restarts {
                    ring = SampleRing::open(dir.path().into(), DAY);
                }
                let mut next = sample(clock.unsigned_abs());
                ring.append(&mut next).unwrap();
                written.push(next.id);
            }
            prop_assert!(written.is_sorted_by(|a, b| a < b));
            let (mut seen, mut after) = (Vec::new(), 0);
            loop {
                let found = read(dir.path(), after, page, usize::MAX).unwrap();
                let Some(last) = found.last() else { break };
                after = last.id;
                seen.extend(found.iter().map(|sample| sample.id));
            }
            prop_assert_eq!(seen, written);
        }
    }

    #[test]
    fn a_truncated_file_does_not_hide_later_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut ring = SampleRing::open(dir.path().into(), DAY);
        for at in [1000, 2000, 3000] {
            ring.append(&mut sample(at)).unwrap();
        }
        let file = path(dir.path(), 1000);
        let whole = fs::read(&file).unwrap();
        fs::write(&file, &whole[..whole.len() - 40]).unwrap();
        let mut ring = SampleRing::open(dir.path().into(), DAY);
        ring.append(&mut sample(4000)).unwrap();
        assert_eq!(ids(dir.path(), 0), [1000, 2000, 4000]);
        assert_eq!(ids(dir.path(), 2000), [4000]);
    }

    #[test]
    fn retention_limits_apply_and_write_errors_are_returned() {
        let dir = tempfile::tempdir().unwrap();
        let mut ring = SampleRing::open(dir.path().into(), SampleRetention { max_hours: 1, max_bytes: 1 << 30 });
        for minute in 0..180 {
            ring.append(&mut sample(minute * 60_000 + 1)).unwrap();
        }
        let kept = ids(dir.path(), 0);
        assert!(kept[0] > 100 * 60_000 && kept[0] <= 120 * 60_000, "an hour and a file at least: {kept:?}");
        let mut ring = SampleRing::open(dir.path().into(), SampleRetention { max_hours: 24, max_bytes: 1 });
        ring.append(&mut sample(200 * 60_000)).unwrap();
        assert_eq!(ids(dir.path(), 0), [200 * 60_000], "the newest file stays");
        let mut ring = SampleRing::open(dir.path().join("200").with_file_name("12000000.jsonl.gz").join("x"), DAY);
        assert!(ring.append(&mut sample(1)).is_err());
    }
}
