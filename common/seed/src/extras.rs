//! The settings that were added after [`Seed`] was released, and the choice between cloud-init and Ignition.

use pnet_base::MacAddr;
use thiserror::Error;

use crate::{Form, Seed, SeedError, check, disk, documents, ignition};

/// With the default, a seed has the same bytes as in earlier releases.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct SeedExtras {
    /// In the format of `/etc/shadow`. It is for [`Seed::user`], or else for the image's default user.
    pub password_hash: Option<String>,
    /// The DNS search domains of all NICs.
    pub dns_search: Vec<String>,
    /// The NICs that use DHCPv6.
    pub dhcp6: Vec<MacAddr>,
    /// The NICs that configure IPv6 from router advertisements.
    pub slaac: Vec<MacAddr>,
}

/// No message quotes user data, which can hold secrets.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SeedExtrasError {
    #[error(transparent)]
    Seed(#[from] SeedError),
    #[error("{0} search domains exceed the limit of {max}: specify fewer", max = SeedExtras::MAX_SEARCH_DOMAINS)]
    TooManySearchDomains(usize),
    #[error("{0:?} is not a valid search domain: specify a name such as example.com")]
    SearchDomain(String),
    #[error("the Ignition config is not valid JSON: correct line {line}, column {column}")]
    IgnitionSyntax { line: usize, column: usize },
    #[error("user data in JSON must be an Ignition config, but {0}")]
    Ignition(&'static str),
    #[error("Ignition has no settings for addresses and DNS: write the guest's network files in the Ignition config")]
    IgnitionNetwork,
}

impl SeedExtras {
    /// The limit of older resolvers.
    pub const MAX_SEARCH_DOMAINS: usize = 6;

    /// Validates `seed` with these settings, without building the image.
    pub fn check(&self, seed: &Seed) -> Result<(), SeedExtrasError> {
        if self.dns_search.len() > SeedExtras::MAX_SEARCH_DOMAINS {
            return Err(SeedExtrasError::TooManySearchDomains(self.dns_search.len()));
        }
        let is_invalid = |name: &&String| check::host_name(name.strip_suffix('.').unwrap_or(name)).is_err();
        if let Some(name) = self.dns_search.iter().find(is_invalid) {
            return Err(SeedExtrasError::SearchDomain(name.chars().take(64).collect()));
        }
        check::settings(seed, self)?;
        match ignition::config_of(seed) {
            Some(config) => ignition::documents(config, seed, self).map(drop),
            None => Ok(check::user_data_of(seed)?),
        }
    }

    /// Builds the disk: a config drive if the user data is an Ignition config, otherwise a NoCloud seed.
    pub fn image(&self, form: Form, seed: &Seed) -> Result<Vec<u8>, SeedExtrasError> {
        self.check(seed)?;
        let image = match ignition::config_of(seed) {
            Some(config) => disk::image(disk::CONFIG_DRIVE, &ignition::documents(config, seed, self)?),
            None => documents::of(seed, self, form).map_err(Into::into).and_then(|it| disk::image(disk::NOCLOUD, &it)),
        };
        Ok(image.map_err(SeedError::Image)?)
    }

    pub(crate) fn has_automatic_ipv6(&self, mac: MacAddr) -> bool {
        self.dhcp6.contains(&mac) || self.slaac.contains(&mac)
    }
}
