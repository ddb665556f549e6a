//! The location of a backup repository, as its worker takes it.

use backup_protocol::{Location, S3Location, Secret, TransferSettings};
use statemachine::backup::{RepositoryLocation, RepositorySettings};

/// `credentials` is the secret access key for S3.
pub fn repository_location(location: &RepositoryLocation, credentials: Option<String>) -> Location {
    match location.clone() {
        RepositoryLocation::Directory { path } => Location::Directory(path.into()),
        RepositoryLocation::Nfs { export, version } => Location::Nfs { export, version },
        RepositoryLocation::S3 { url, region, access_key_id, ca } => {
            let secret_access_key = Secret(credentials.unwrap_or_default());
            Location::S3(S3Location { url, region, access_key_id, secret_access_key, ca })
        }
    }
}

pub fn with_repository_settings(location: Location, settings: &RepositorySettings) -> Location {
    let bytes_per_second = settings.bandwidth_mib_per_s.map(|mib| u64::from(mib) << 20);
    match (TransferSettings { proxy: settings.proxy.clone(), bytes_per_second }) {
        transfer if transfer == TransferSettings::default() => location,
        transfer => Location::Configured(Box::new(location), transfer),
    }
}
