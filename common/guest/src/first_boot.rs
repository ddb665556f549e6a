//! The cloud-init settings of a VM, which the guest reads from a small NoCloud seed disk.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::SealedDocument;

/// cloud-init settings. Every host builds an identical seed disk from these and the VM's ID. A guest applies them once
/// per ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(as = FirstBootBody)]
pub struct FirstBoot {
    /// Default: derived from the VM's name, if that is a valid hostname.
    #[schema(example = "web1")]
    pub host_name: String,
    /// An administrator account that logs in with an SSH key.
    pub user: Option<FirstUser>,
    /// NIC settings. NICs that are not listed keep the image's configuration. Several entries for one NIC are combined:
    /// for example one with DHCP and others with addresses, or one per gateway.
    pub interfaces: Vec<Interface>,
    /// Name servers, as IP addresses.
    pub dns: Vec<String>,
    /// User data, at most 16 KiB: `#cloud-config`, a script that starts with `#!`, a MIME message, or any other format
    /// that cloud-init detects by its first line. From feature level 13, also an Ignition config.
    /// Responses have `******`, except `GET /v1/vms/{vm}` for those who may change the VM. In a change, that value
    /// keeps the user data.
    pub user_data: Option<String>,
}

impl FirstBoot {
    /// The slot of the seed disk, which no other device may use.
    pub const SLOT: u8 = 16;
    pub const MAX_KEYS: usize = 16;
    /// An RSA key of 16384 bits has 2.8 KiB.
    pub const MAX_KEY_BYTES: usize = 4 << 10;
    pub const MAX_ADDRESSES: usize = 8;
    pub const MAX_DNS: usize = 4;
    /// The usual limit of cloud providers.
    pub const MAX_USER_DATA_BYTES: usize = 16 << 10;
}

/// An administrator account that logs in only with an SSH key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = FirstUserBody)]
pub struct FirstUser {
    pub name: String,
    /// Lines of OpenSSH's `authorized_keys`, without options.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
}

/// The guest's configuration of one NIC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = InterfaceBody)]
pub struct Interface {
    /// The NIC's ID in the definition.
    pub nic: String,
    /// Addresses such as `192.0.2.5/24`, or `dhcp`. Empty means DHCP. From feature level 13, also `dhcp6` and `slaac`.
    #[serde(default)]
    pub addresses: Vec<String>,
    #[serde(default)]
    pub gateway: Option<String>,
}

impl Interface {
    /// In `addresses`: DHCPv6.
    pub const DHCP6: &str = "dhcp6";
    /// In `addresses`: IPv6 addresses from router advertisements.
    pub const SLAAC: &str = "slaac";

    /// Whether an element of `addresses` is [`Interface::DHCP6`] or [`Interface::SLAAC`].
    pub fn is_ipv6_method(address: &str) -> bool {
        [Interface::DHCP6, Interface::SLAAC].contains(&address)
    }
}

impl FirstBoot {
    /// The level from which all hosts build seeds with Ignition, automatic IPv6 and the variables of unattend files.
    pub const EXTRAS_LEVEL: u32 = 13;

    /// Whether the user data is an Ignition config.
    pub fn is_ignition(&self) -> bool {
        self.user_data.as_ref().is_some_and(|text| SealedDocument::outline_of(text).starts_with('{'))
    }

    /// Every release can decode these settings, but not build their seed.
    pub(crate) fn feature_level(&self) -> u32 {
        let has_method = self.interfaces.iter().flat_map(|it| &it.addresses).any(|it| Interface::is_ipv6_method(it));
        if has_method || self.is_ignition() { FirstBoot::EXTRAS_LEVEL } else { 1 }
    }

    /// Whether all settings are empty, so that the VM gets no seed.
    pub fn is_unset(&self) -> bool {
        let FirstBoot { host_name, user, interfaces, dns, user_data } = self;
        host_name.is_empty() && user.is_none() && interfaces.is_empty() && dns.is_empty() && user_data.is_none()
    }
}
