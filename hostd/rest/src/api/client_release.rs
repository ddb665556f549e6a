//! Identifies the release of the client library that sent a request (ADR 55).

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, PoisonError};

use axum::http::request::Parts;
use axum::http::{Uri, header};
use hostd_api::problem::Code;

use super::failure::Failure;
use crate::serve::PeerPid;

/// Every released client keeps the query of its server URL, so its user can state the release there.
const PARAMETER: &str = "client_release=";
/// The version in the `User-Agent` of releases 0.1, 0.2 and 0.3 alike.
const SHARED_VERSION: &str = "0.1.0";
/// Strings that serde puts into a program that decodes VMs. Each release also has those of the earlier ones.
const MARKERS: [(&str, Release); 3] = [("struct VmView", V0_1), ("q-uefi-1", V0_2), ("q-uefi-2", V0_3)];
const MARKER_MAX_BYTES: usize = 16;
const CHUNK_BYTES: u64 = 1 << 20;
const CACHED_EXECUTABLES_MAX: usize = 64;

pub(super) const V0_1: Release = Release(0, 1);
pub(super) const V0_2: Release = Release(0, 2);
pub(super) const V0_3: Release = Release(0, 3);
pub(super) const V0_4: Release = Release(0, 4);

/// A major and a minor version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Release(u32, u32);

impl Release {
    pub(super) fn parse(version: &str) -> Option<Release> {
        let mut numbers = version.split('.').map(|number| number.parse().ok());
        Some(Release(numbers.next()??, numbers.next()??)).filter(|release| *release >= V0_1)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}

/// Removes `client_release` from the query, because handlers reject unknown parameters, and returns its value.
pub(super) fn take_parameter(uri: &mut Uri) -> Result<Option<Release>, Failure> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let Some(value) = pairs.clone().find_map(|pair| pair.strip_prefix(PARAMETER)) else { return Ok(None) };
    let invalid = || Failure::new(Code::BadRequest, "the parameter client_release must be a release, such as 0.2");
    let release = Release::parse(value).ok_or_else(invalid)?;
    let others: Vec<&str> = pairs.filter(|pair| !pair.starts_with(PARAMETER)).collect();
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = format!("{}?{}", uri.path(), others.join("&")).parse().ok();
    *uri = Uri::from_parts(parts).map_err(|_| invalid())?;
    Ok(Some(release))
}

/// `None` if the sender is not built on the client library.
pub(super) async fn detect(request: &Parts) -> Option<Release> {
    let version = request.headers.get(header::USER_AGENT)?.to_str().ok()?.strip_prefix("quorate/")?;
    if version != SHARED_VERSION {
        return Release::parse(version);
    }
    // Without evidence, assume the newest of the three: an older client then fails, but none gets substituted values.
    let Some(&PeerPid(pid)) = request.extensions.get() else { return Some(V0_3) };
    let scanned = tokio::task::spawn_blocking(move || release_of_process(pid)).await;
    Some(scanned.unwrap_or_else(|error| Err(error.into())).unwrap_or_else(|error| {
        tracing::debug!(pid, %error, "cannot read the executable of a client; assuming release 0.3");
        V0_3
    }))
}

fn release_of_process(pid: i32) -> io::Result<Release> {
    type FileVersion = (u64, u64, i64, i64);
    static CACHE: Mutex<BTreeMap<FileVersion, Release>> = Mutex::new(BTreeMap::new());

    let executable = File::open(format!("/proc/{pid}/exe"))?;
    let metadata = executable.metadata()?;
    let key = (metadata.dev(), metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
    if let Some(release) = CACHE.lock().unwrap_or_else(PoisonError::into_inner).get(&key) {
        return Ok(*release);
    }
    let release = release_of_executable(executable)?;
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHED_EXECUTABLES_MAX {
        cache.clear();
    }
    cache.insert(key, release);
    Ok(release)
}

/// A program without the first marker, such as a proxy, counts as 0.3.
fn release_of_executable(mut executable: impl Read) -> io::Result<Release> {
    let mut missing = MARKERS.to_vec();
    let mut chunk = Vec::new();
    while !missing.is_empty() && executable.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? > 0 {
        missing.retain(|(marker, _)| memchr::memmem::find(&chunk, marker.as_bytes()).is_none());
        chunk.drain(..chunk.len().saturating_sub(MARKER_MAX_BYTES));
    }
    let found = MARKERS.iter().take_while(|marker| !missing.contains(marker));
    Ok(found.last().map_or(V0_3, |(_, release)| *release))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_found_across_the_end_of_a_chunk() {
        let markers = b"struct VmView q-uefi-1";
        for split in 0..=markers.len() as u64 {
            let executable = [&vec![0; (CHUNK_BYTES - split) as usize][..], markers].concat();
            assert_eq!(release_of_executable(&executable[..]).unwrap(), V0_2, "split at {split}");
        }
    }
}
