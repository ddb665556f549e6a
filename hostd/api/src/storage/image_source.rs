//! Images that are refreshed from a URL.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::storage::{DiskId, DomainId, ImageSource};
use utoipa::ToSchema;

use crate::{SecretText, time};

/// `POST /v1/image-sources`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ImageSourceCreate {
    /// Also the name of the disk with the newest version.
    pub name: String,
    /// http or https. Its credentials and query are never shown.
    #[schema(value_type = String)]
    pub url: SecretText,
    /// A list of SHA-256 or SHA-512 checksums that includes the file of `url`.
    #[serde(default)]
    #[schema(value_type = Option<String>)]
    pub checksum_url: Option<SecretText>,
    /// Default: as for a new disk.
    #[serde(default)]
    pub storage: Option<String>,
    pub every_minutes: u32,
    /// The number of newest versions that are kept even if they are unused.
    pub keep: u8,
}

/// `PATCH /v1/image-sources/{source}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ImageSourcePatch {
    #[schema(value_type = Option<String>)]
    pub url: Option<SecretText>,
    #[schema(value_type = Option<String>)]
    pub checksum_url: Option<SecretText>,
    pub remove_checksum_url: bool,
    /// For later versions.
    pub storage: Option<String>,
    pub every_minutes: Option<u32>,
    pub keep: Option<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageSourceView {
    pub name: String,
    /// Without the credentials and the query.
    pub url: String,
    pub checksum_url: Option<String>,
    pub storage: String,
    pub every_minutes: u32,
    pub keep: u8,
    /// Whether a refresh is running or requested.
    pub is_refreshing: bool,
    /// When the last refresh ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub checked: Option<Timestamp>,
    /// The error of the last refresh.
    pub failure: Option<String>,
    /// Newest first.
    pub versions: Vec<ImageVersionView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageVersionView {
    pub number: u32,
    pub disk: DiskId,
    /// The name of the disk.
    pub name: String,
    pub checksum: String,
}

impl ImageSourceView {
    pub fn all(state: &State) -> Vec<ImageSourceView> {
        state.image_sources.iter().map(|(name, source)| ImageSourceView::of(state, name, source)).collect()
    }

    pub fn of(state: &State, name: &str, source: &ImageSource) -> ImageSourceView {
        let settings = &source.settings;
        let versions = state.versions_of_image(name).into_iter().rev().filter_map(|(disk, version)| {
            let name = state.disks.get(&disk)?.name.clone();
            Some(ImageVersionView { number: version.number, disk, name, checksum: version.checksum.clone() })
        });
        ImageSourceView {
            name: name.to_owned(),
            url: settings.url.redacted.clone(),
            checksum_url: settings.checksum_url.as_ref().map(|url| url.redacted.clone()),
            storage: state.domains.get(&settings.domain).map(|domain| domain.name.clone()).unwrap_or_default(),
            every_minutes: settings.schedule.every_minutes,
            keep: settings.schedule.keep,
            is_refreshing: source.is_refreshing(),
            checked: source.checked_ms.map(time::of_ms),
            failure: source.failure.clone(),
            versions: versions.collect(),
        }
    }
}

/// The input of `quorate image-source fetch`, which hostd runs. That command writes an `ImageRefreshOutcome`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ImageFetchOrder {
    pub url: SecretText,
    pub checksum_url: Option<SecretText>,
    /// The checksum of the newest version.
    pub known_checksum: Option<String>,
    pub disk: DiskId,
    pub domain: DomainId,
}

impl ImageFetchOrder {
    pub const FILE: &str = "order.json";
    pub const OUTCOME_FILE: &str = "outcome.json";
}
