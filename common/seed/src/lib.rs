//! Builds the cloud-init seed: a small read-only disk labeled `CIDATA`, from which the NoCloud data source reads the
//! hostname, the user and SSH keys, the network configuration and the user data.
//!
//! [`Seed`] -> [`Seed::check`] (validation) -> `documents` (the files) -> `disk` (a FAT file system) -> bytes.
//!
//! A seed must always give the same bytes, because the target of a migration rebuilds the disk under the running guest.
//! So nothing here depends on the time, random numbers or hash map order, and `tests/golden.rs` pins the digests. The
//! guest remembers [`Seed::instance_id`], and runs cloud-init again if it changes.
//!
//! If the user data is an Ignition config, the disk is an OpenStack config drive instead.
//! [`unattend`] builds the equivalent for Windows: a CD-ROM with an answer file, which [`sysprep`] can generate.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod authorized_keys;
mod check;
mod disk;
mod documents;
mod error;
mod ignition;
mod iso;
mod network;
pub mod sysprep;
pub mod unattend;
mod user_data;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use pnet_base::MacAddr;

pub use error::SeedError;

/// The cloud-init settings of a guest. It has no `Debug`, because the hash and the user data are secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Seed {
    /// The guest applies a seed once per ID. Letters, digits, `-`, `_` and `.`; the VM's ID is suitable.
    pub instance_id: String,
    /// An RFC 1123 name. With dots it is the FQDN, and its first label is the hostname.
    pub host_name: String,
    /// If `None`, the image's default user is created, without any SSH key.
    pub user: Option<User>,
    /// In the format of `/etc/shadow`. It is for `user`, or else for the image's default user.
    pub password_hash: Option<String>,
    /// NICs that are not listed are left to the guest. If the list is empty, the guest uses DHCP on its first NIC.
    pub network: Vec<Interface>,
    /// The DNS search domains of all NICs.
    pub dns_search: Vec<String>,
    /// The owner's user data, passed unchanged: `#cloud-config`, a script (`#!`), a MIME message or any other
    /// cloud-init format. It overrides the other settings of the seed.
    pub user_data: Option<String>,
}

/// A login account, with SSH key authentication only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    /// Public keys as in a `.pub` file: type, base64 and an optional comment.
    pub ssh_keys: Vec<String>,
    /// May become root without a password.
    pub sudo: bool,
}

/// The configuration of one NIC. The guest matches the NIC by its MAC address, not by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    pub mac: MacAddr,
    pub addresses: Addresses,
    pub dhcp6: bool,
    /// Configures IPv6 from router advertisements.
    pub slaac: bool,
    /// In a subnet of this NIC, or on-link for a `/32` address. With DHCP, the server supplies it.
    pub gateway4: Option<Ipv4Addr>,
    /// Like `gateway4`, or link-local.
    pub gateway6: Option<Ipv6Addr>,
    pub dns: Vec<IpAddr>,
}

impl Interface {
    /// A NIC without gateways, name servers and automatic IPv6.
    pub fn new(mac: MacAddr, addresses: Addresses) -> Interface {
        Interface { mac, addresses, dhcp6: false, slaac: false, gateway4: None, gateway6: None, dns: Vec::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Addresses {
    /// DHCPv4. IPv6 always follows router advertisements.
    Dhcp,
    /// Addresses with prefix lengths: `10.77.9.5/24`.
    Static(Vec<IpNet>),
    /// DHCP plus these static addresses.
    DhcpAndStatic(Vec<IpNet>),
}

impl Addresses {
    fn static_addresses(&self) -> &[IpNet] {
        match self {
            Addresses::Dhcp => &[],
            Addresses::Static(networks) | Addresses::DhcpAndStatic(networks) => networks,
        }
    }

    fn uses_dhcp(&self) -> bool {
        matches!(self, Addresses::Dhcp | Addresses::DhcpAndStatic(_))
    }
}

/// The format version of a seed. A guest keeps the version that it started with, because its disk must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SeedLayout {
    /// The guest matches its NICs by MAC address and chooses their names.
    Original,
    /// Also names the NICs `nic0`, `nic1` and so on, because cloud-init before 22.2 does not configure a NIC without a
    /// name.
    NamedNics,
}

impl Seed {
    pub const MAX_INSTANCE_ID: usize = 128;
    /// RFC 1123.
    pub const MAX_HOST_NAME: usize = 253;
    /// A label between dots.
    pub const MAX_HOST_LABEL: usize = 63;
    /// The limit of Linux.
    pub const MAX_USER_NAME: usize = 32;
    pub const MAX_SSH_KEYS: usize = 16;
    /// An RSA key of 16384 bits has 2.8 KiB.
    pub const MAX_SSH_KEY_BYTES: usize = 4 << 10;
    pub const MAX_INTERFACES: usize = 8;
    pub const MAX_ADDRESSES: usize = 16;
    /// Resolvers read three; some guests read more.
    pub const MAX_DNS: usize = 8;
    /// The limit of older resolvers.
    pub const MAX_SEARCH_DOMAINS: usize = 6;
    pub const MAX_USER_DATA_BYTES: usize = 64 << 10;
    /// Every image has this size.
    pub const IMAGE_BYTES: usize = 1 << 20;

    /// Checks that `name` is an RFC 1123 hostname and not an IP address.
    pub fn check_host_name(name: &str) -> Result<(), SeedError> {
        check::check_host_name(name)
    }

    /// Validates the seed without building the image. A definition must pass before it is stored.
    pub fn check(&self) -> Result<(), SeedError> {
        check::check_settings(self)?;
        match ignition::config_of(self) {
            Some(config) => ignition::documents(config, self).map(drop),
            None => self.user_data.as_deref().map_or(Ok(()), user_data::check),
        }
    }

    /// Builds the disk of [`Seed::IMAGE_BYTES`]: a config drive for Ignition, otherwise a NoCloud seed.
    pub fn image(&self, layout: SeedLayout) -> Result<Vec<u8>, SeedError> {
        self.check()?;
        let image = match ignition::config_of(self) {
            Some(config) => disk::build_image(disk::CONFIG_DRIVE_LABEL, &ignition::documents(config, self)?),
            None => documents::from_seed(self, layout)
                .map_err(Into::into)
                .and_then(|it| disk::build_image(disk::NOCLOUD_LABEL, &it)),
        };
        image.map_err(SeedError::Image)
    }
}

/// Removes invisible characters that would make cloud-init ignore the user data. Use it only on input: the bytes of a
/// stored seed must not change.
pub fn normalize_user_data(text: &str) -> String {
    user_data::normalize(text)
}

/// Whether `text` is an Ignition config that another one replaces, so that it cannot take a user or a password.
pub fn replaces_ignition_config(text: &str) -> bool {
    serde_json::from_str(text).is_ok_and(|config| ignition::is_replaced(&config))
}
