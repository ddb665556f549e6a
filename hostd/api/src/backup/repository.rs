//! `/v1/repositories`.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::backup::RepositoryLocation;
use utoipa::ToSchema;

use crate::write::WriteResponse;
use crate::{SecretText, time};

/// `POST /v1/repositories`. Exactly one of `directory`, `nfs` and `s3` is required.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
// The stored request hash includes the name of this type, so another name would break retries between versions.
#[schema(as = RepositoryAdd)]
pub struct RepositoryAddRequest {
    pub name: String,
    /// A directory that every host has at this path, such as a mounted share.
    pub directory: Option<String>,
    pub nfs: Option<NfsBody>,
    pub s3: Option<S3Body>,
    /// The recovery key of an existing repository. Without it, a new repository is created.
    #[schema(value_type = Option<String>)]
    pub key: Option<SecretText>,
    /// The URL of an HTTP proxy for S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy: Option<String>,
}

/// The response to `POST /v1/repositories`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositoryAddResponse {
    #[serde(flatten)]
    pub write: WriteResponse,
    /// The hosts that cannot use the repository or were not checked, and the risks of its location.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NfsBody {
    /// `SERVER:/PATH`.
    pub export: String,
    /// Default: the newest that both sides support.
    pub version: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct S3Body {
    /// `https://HOST/BUCKET` or `https://HOST/BUCKET/PREFIX`.
    pub url: String,
    /// Default: `us-east-1`.
    pub region: Option<String>,
    pub credentials: S3Credentials,
    /// PEM certificates that hosts trust in place of their own CAs.
    pub ca: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct S3Credentials {
    pub access_key_id: String,
    #[schema(value_type = String)]
    pub secret_access_key: SecretText,
}

/// `PATCH /v1/repositories/{repository}`. Omitted fields are unchanged. Secrets are stored only if they open the
/// repository.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RepositoryPatch {
    /// Entering the recovery key confirms that it exists outside the site.
    #[schema(value_type = Option<String>)]
    pub key: Option<SecretText>,
    pub credentials: Option<S3Credentials>,
    pub maintenance: Option<bool>,
    pub site_backup: Option<bool>,
}

/// `GET /v1/repositories/{repository}/key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecoveryKey {
    #[serde(default)]
    #[schema(required = true)]
    pub site: statemachine::SiteId,
    pub repository: RepositoryView,
    #[schema(value_type = String)]
    pub key: SecretText,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepositoryView {
    pub name: String,
    pub location: RepositoryLocation,
    pub key_confirmed: bool,
    /// This site verifies and prunes the repository daily.
    pub maintenance: bool,
    /// The repository gets this site's log and secrets. It is off after an import.
    pub site_backup: bool,
    #[schema(value_type = Option<String>, format = DateTime, required = true)]
    pub verified: Option<Timestamp>,
    /// As of the last prune.
    #[schema(required = true)]
    pub stored_bytes: Option<u64>,
    /// The number of backups that cannot be restored completely.
    pub damaged_backups: usize,
    /// The first damaged files that the last verification found.
    pub problems: Vec<String>,
    /// Why the last maintenance failed.
    #[schema(required = true)]
    pub error: Option<String>,
}

impl RepositoryView {
    pub fn of(state: &State, name: &str) -> Option<RepositoryView> {
        let (repository, health) = (state.repositories.get(name)?, state.repository_health.get(name)?);
        Some(RepositoryView {
            name: name.to_owned(),
            location: repository.location.clone(),
            key_confirmed: repository.key_confirmed,
            maintenance: repository.runs_maintenance,
            site_backup: repository.stores_site_backup,
            verified: health.verified_ms.map(time::of_ms),
            stored_bytes: health.stored_bytes,
            damaged_backups: health.damaged_backups.len(),
            problems: health.problems.clone(),
            error: health.error.clone(),
        })
    }

    pub fn all(state: &State) -> Vec<RepositoryView> {
        state.repositories.iter().filter_map(|(name, _)| RepositoryView::of(state, name)).collect()
    }
}
