//! The location of a backup repository, as its worker takes it.

use backup_protocol::{Location, S3Location, Secret};
use statemachine::backup::RepositoryLocation;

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
