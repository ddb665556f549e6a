//! S3 Object Lock (ADR 78). The server keeps each version of a file until its lock ends, but anyone who can write can
//! still hide it below a newer version or a delete marker.

use std::sync::atomic::{AtomicU64, Ordering};

use backup_protocol::{Location, Response};
use jiff::{SignedDuration, Timestamp};

use crate::error::{Error, Result};
use crate::parallel::{self, REQUEST_THREADS};
use crate::store::versions::{Version, VersionedBucket};
use crate::{Environment, store};

/// Each thread may hold one pack in memory.
const UNDELETE_THREADS: usize = 8;
/// A request for a failover that was withdrawn must not return. Its site writes it again if it still applies.
const FAILOVER_REQUEST_PREFIX: &str = "site/request.";

fn connect(location: &Location) -> Result<Option<VersionedBucket>> {
    let (Location::S3(location), settings) = store::split_settings(location) else { return Ok(None) };
    VersionedBucket::connect(location, settings.proxy.as_deref()).map(Some)
}

/// Newer backups share old packs, so the lock from the upload is not enough. All versions are locked, because the newest
/// one may not be the real one.
pub(crate) fn extend_locks(location: &Location, environment: &dyn Environment) -> Result<Response> {
    let bucket = connect(location)?;
    let policy = bucket.as_ref().map(VersionedBucket::lock_policy).transpose()?.flatten();
    let Some((bucket, policy)) = bucket.zip(policy) else { return Ok(Response::Locked { days: None, files: 0 }) };
    let retain_until = Timestamp::now().checked_add(SignedDuration::from_hours(24 * i64::from(policy.days)));
    let retain_until = retain_until.map_err(|_| Error::invalid("the bucket's default retention is out of range"))?;
    let mut files = bucket.list(&|| environment.progress(0, 0))?;
    files.retain(|_, versions| versions.first().is_some_and(has_data));
    let total_bytes = files.values().flatten().map(|version| version.size_bytes).sum();
    let done_bytes = AtomicU64::new(0);
    parallel::for_each(REQUEST_THREADS, files.iter(), |(name, versions)| {
        for version in versions.iter().filter(|version| has_data(version)) {
            bucket.lock(name, version, &policy, retain_until)?;
            let earlier_bytes = done_bytes.fetch_add(version.size_bytes, Ordering::Relaxed);
            environment.progress(earlier_bytes + version.size_bytes, total_bytes);
        }
        Ok(())
    })?;
    Ok(Response::Locked { days: Some(policy.days), files: files.len() as u64 })
}

/// Only adds versions and removes delete markers, so it can be repeated with an earlier time.
pub(crate) fn undelete(location: &Location, since_ms: u64, environment: &dyn Environment) -> Result<Response> {
    let unversioned_error =
        || Error::other("only S3 keeps the versions of files").next_step("use the file server's snapshots");
    let bucket = connect(location)?.ok_or_else(unversioned_error)?;
    let since = i64::try_from(since_ms / 1000).ok().and_then(|second| Timestamp::from_second(second).ok());
    let since = since.ok_or_else(|| Error::invalid("the time is out of range"))?;
    let files = bucket.list(&|| environment.progress(0, 0))?;
    if !files.get("config").is_some_and(|versions| versions.iter().any(has_data)) {
        return Err(
            Error::no_repository().next_step("check the URL; without versioning, a bucket keeps no deleted file")
        );
    }
    let candidates = files.iter().filter(|(name, _)| !name.starts_with(FAILOVER_REQUEST_PREFIX));
    let hidden_files: Vec<_> = candidates
        .filter_map(|(name, versions)| Some((name, &versions[..=find_version_to_restore(versions, since)?])))
        .collect();
    let restored_bytes = |versions: &[Version]| versions.last().map_or(0, |version| version.size_bytes);
    let (done_bytes, total_bytes) =
        (AtomicU64::new(0), hidden_files.iter().map(|(_, versions)| restored_bytes(versions)).sum());
    parallel::for_each(UNDELETE_THREADS, hidden_files.iter(), |(name, versions)| {
        let Some((version_to_restore, newer_versions)) = versions.split_last() else { return Ok(()) };
        match newer_versions.iter().all(|version| version.is_delete_marker) {
            true => newer_versions.iter().try_for_each(|marker| bucket.remove_delete_marker(name, marker))?,
            false => bucket.rewrite(name, version_to_restore)?,
        }
        environment.progress(
            done_bytes.fetch_add(restored_bytes(versions), Ordering::Relaxed) + restored_bytes(versions),
            total_bytes,
        );
        Ok(())
    })?;
    Ok(Response::Undeleted { files: hidden_files.len() as u64 })
}

/// False for a delete marker, and for the empty object with which append-only credentials remove a file.
fn has_data(version: &Version) -> bool {
    version.size_bytes > 0
}

/// The position of the version that should be the current one, unless it is. `versions` are newest first.
///
/// A file that was created since then gets its first content, because no writer ever changes a file. That also covers
/// the servers that update the time of a version when its lock is extended.
fn find_version_to_restore(versions: &[Version], since: Timestamp) -> Option<usize> {
    let restore_index = match versions.iter().position(|version| version.modified_at < since) {
        Some(earlier_index) if has_data(&versions[earlier_index]) => earlier_index,
        earlier_index => versions[..earlier_index.unwrap_or(versions.len())].iter().rposition(has_data)?,
    };
    let is_current = restore_index == 0 || (has_data(&versions[0]) && versions[0].etag == versions[restore_index].etag);
    (!is_current).then_some(restore_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a time and a content, oldest first. `-` is a delete marker, and `_` an empty object.
    fn undeleted(history: &str) -> Option<char> {
        let version = |word: &str| Version {
            id: String::new(),
            modified_at: Timestamp::from_second(word[..1].parse().unwrap()).unwrap(),
            is_delete_marker: word.ends_with('-'),
            size_bytes: u64::from(!word.ends_with(['-', '_'])),
            etag: word[1..].to_owned(),
        };
        let versions: Vec<_> = history.rsplit(' ').map(version).collect();
        versions[find_version_to_restore(&versions, Timestamp::from_second(5).unwrap())?].etag.chars().next()
    }

    #[test]
    fn only_the_changes_since_the_given_time_are_undone() {
        for history in ["1a 5-", "1a 6_", "1a 6b 7-", "1b 2- 3a 6c", "6a 7b", "1b 2- 6a 7-", "8a 6b"] {
            assert_eq!(undeleted(history), Some('a'), "{history}");
        }
        for history in ["1a", "6a", "1a 2-", "1a 2_ 6-", "1a 2b", "1a 6b 7a", "6-"] {
            assert_eq!(undeleted(history), None, "{history}");
        }
    }
}
