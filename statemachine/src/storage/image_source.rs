//! Image sources: URLs from which the leader keeps a disk or an ISO image up to date (ADR 95).

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{DiskId, DomainId, SnapshotSchedule};
use crate::state::{Sealed, State};

/// A failed refresh is repeated after this time, unless its schedule is shorter.
const RETRY_MINUTES: u32 = 60;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SealedUrl {
    /// Without the credentials and the query.
    #[serde(rename = "shown")]
    pub redacted: String,
    pub sealed: Sealed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageSourceSettings {
    pub url: SealedUrl,
    /// A list of checksums that includes the image.
    pub checksum_url: Option<SealedUrl>,
    pub domain: DomainId,
    /// `keep` counts the newest version too.
    pub schedule: SnapshotSchedule,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageSource {
    pub settings: ImageSourceSettings,
    /// Whether a refresh is due regardless of the schedule.
    pub is_requested: bool,
    /// The disk that the running refresh may create. Its ID is also the fencing token of that refresh.
    pub staged: Option<DiskId>,
    /// When the last refresh ended.
    pub checked_ms: Option<u64>,
    /// The error of the last refresh.
    pub failure: Option<String>,
}

/// A disk that a refresh has created. The newest one has the name of its source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageVersion {
    pub source: String,
    pub number: u32,
    /// `ALGORITHM:HEX`: the published checksum, or else that of the unpacked image.
    pub checksum: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageRefreshOutcome {
    Unchanged,
    /// The staged disk is complete.
    Uploaded {
        checksum: String,
    },
    Failed(String),
}

impl ImageSourceSettings {
    pub(crate) fn has_same_urls(&self, other: &ImageSourceSettings) -> bool {
        (&self.url, &self.checksum_url) == (&other.url, &other.checksum_url)
    }
}

impl ImageSource {
    pub(crate) const MAX: usize = 256;

    pub fn is_refreshing(&self) -> bool {
        self.is_requested || self.staged.is_some()
    }

    /// When the next refresh is due. One that has started is due at once, because its leader may have failed.
    pub fn due_ms(&self) -> u64 {
        let interval_minutes = self.settings.schedule.every_minutes;
        let minutes = if self.failure.is_some() { interval_minutes.min(RETRY_MINUTES) } else { interval_minutes };
        self.checked_ms
            .filter(|_| !self.is_refreshing())
            .map_or(0, |checked_ms| checked_ms + u64::from(minutes) * 60_000)
    }
}

impl State {
    /// The source whose refresh is most overdue.
    pub fn due_image_source(&self, now_ms: u64) -> Option<&String> {
        let due = self
            .image_sources
            .iter()
            .filter(|(_, source)| source.due_ms() <= now_ms && !self.is_paused_after_restore());
        due.min_by_key(|(_, source)| source.due_ms()).map(|(name, _)| name)
    }

    /// Oldest first.
    pub fn versions_of_image(&self, source: &str) -> Vec<(DiskId, &ImageVersion)> {
        let source_versions = self.image_versions.iter().filter(|(_, version)| version.source == source);
        let mut versions: Vec<_> = source_versions.map(|(disk, version)| (*disk, version)).collect();
        versions.sort_by_key(|(_, version)| version.number);
        versions
    }

    /// The version that has the name of its source.
    pub fn current_image(&self, source: &str) -> Option<(DiskId, &ImageVersion)> {
        let disk = *self.disk_names.get(source)?;
        Some((disk, self.image_versions.get(&disk).filter(|version| version.source == source)?))
    }

    /// Whether a refresh may delete the disk.
    pub(crate) fn is_refreshed_image(&self, disk: DiskId) -> bool {
        self.image_versions.get(&disk).is_some_and(|version| self.image_sources.contains(&version.source))
            || self.image_sources.values().any(|source| source.staged == Some(disk))
    }
}
