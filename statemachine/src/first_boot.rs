//! Builds the cloud-init seed from a VM's cloud-init settings ([`FirstBoot`]).
//!
//! [`normalize`] normalizes user input. [`seed_image`] repeats the validation of the settings, so stored settings
//! always produce a seed. [`unattend_file`] is the equivalent for Windows.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use seed::sysprep::{self, SysprepValues};
use seed::{Addresses, Seed};
use thiserror::Error;

use crate::ids::VmId;
use crate::names;
use crate::reasons;
use crate::state::{FirstBoot, FirstUser, GuestSecret, Interface, Nic, SealedDocument, VmSpec};

const BYTE_ORDER_MARK: char = '\u{feff}';

const MAX_QUOTED_CHARS: usize = 64;

const _: () = assert!(FirstBoot::MAX_KEYS == Seed::MAX_SSH_KEYS && FirstBoot::MAX_KEY_BYTES == Seed::MAX_SSH_KEY_BYTES);

/// Why a seed cannot be built from the settings.
#[derive(Debug, Error)]
pub enum FirstBootError {
    #[error("{}", reasons::cloud_init_value_invalid(&format!("{field} {text:?}"), .example))]
    Malformed { field: &'static str, text: String, example: &'static str },
    #[error("{}", reasons::cloud_init_nic_missing(.0))]
    UnknownNic(String),
    #[error("{}", reasons::cloud_init_dhcp_twice(.0))]
    DuplicateNic(String),
    #[error("{}", reasons::cloud_init_two_gateways(.nic, .first, .second))]
    ConflictingGateways { nic: String, first: IpAddr, second: IpAddr },
    #[error("{}", reasons::CLOUD_INIT_DNS_NEEDS_NIC)]
    DnsWithoutNic,
    #[error("{}", reasons::CLOUD_INIT_HOSTNAME_INVALID)]
    InvalidHostName,
    #[error("{why}")]
    Seed { why: String },
}

/// The seed format that this guest uses.
pub fn seed_layout(spec: &VmSpec) -> seed::SeedLayout {
    if spec.names_cards { seed::SeedLayout::NamedNics } else { seed::SeedLayout::Original }
}

/// Normalizes the settings for storage, and derives omitted values from the VM.
pub fn normalize(first_boot: &FirstBoot, vm_name: &str, nics: &[Nic]) -> Result<FirstBoot, FirstBootError> {
    let trimmed = |text: &String| text.trim().to_owned();
    let mut normalized = FirstBoot {
        host_name: trimmed(&first_boot.host_name),
        user: first_boot.user.as_ref().map(normalized_user),
        interfaces: first_boot.interfaces.iter().flat_map(normalized_interface).collect(),
        dns: first_boot.dns.iter().map(trimmed).collect(),
        user_data: first_boot.user_data.as_deref().map(seed::normalize_user_data),
    };
    if normalized.host_name.is_empty() {
        normalized.host_name = names::guest_hostname(vm_name).ok_or(FirstBootError::InvalidHostName)?;
    }
    if let Some(interface) =
        normalized.interfaces.iter().find(|interface| !nics.iter().any(|nic| nic.id == interface.nic))
    {
        return Err(FirstBootError::UnknownNic(interface.nic.clone()));
    }
    match nics {
        _ if normalized.dns.is_empty() || !normalized.interfaces.is_empty() => {}
        // The name servers wait for the first NIC.
        [] => {}
        [only_nic] => {
            normalized.interfaces.push(Interface { nic: only_nic.id.clone(), addresses: Vec::new(), gateway: None })
        }
        _ => return Err(FirstBootError::DnsWithoutNic),
    }
    Ok(normalized)
}

/// What validation makes of user data before it looks for the sealed form.
pub fn normalized_user_data(text: &str) -> String {
    seed::normalize_user_data(text)
}

/// The decrypted secrets of a VM. An empty value is not set.
#[derive(Default)]
pub struct PlainSecrets {
    pub password: String,
    /// The password in the format of `/etc/shadow`.
    pub password_hash: String,
    pub product_key: String,
    pub domain_password: String,
}

/// Checks a secret before it is encrypted. `field` is its name.
pub fn check_secret(field: &str, text: &str) -> Result<(), String> {
    match text.len() <= GuestSecret::MAX_BYTES && sysprep::is_valid_value(text) {
        true => Ok(()),
        false => Err(reasons::first_boot_value_invalid(&field, &GuestSecret::MAX_BYTES)),
    }
}

/// The text of the guest's unattend file, if it has one.
pub fn unattend_file(spec: &VmSpec, secrets: &PlainSecrets) -> Option<String> {
    let settings = &spec.sysprep;
    let values = SysprepValues {
        computer_name: &settings.computer_name,
        user: &settings.user,
        password: &secrets.password,
        product_key: &secrets.product_key,
        domain: &settings.domain,
        domain_user: &settings.domain_user,
        domain_password: &secrets.domain_password,
        organizational_unit: &settings.organizational_unit,
        organization: &settings.organization,
        time_zone: &settings.time_zone,
        input_locale: &settings.input_locale,
        system_locale: &settings.system_locale,
        ui_language: &settings.ui_language,
        user_locale: &settings.user_locale,
    };
    match (settings.is_set(), spec.unattend.is_empty()) {
        (true, true) => Some(values.generate_answer_file()),
        (true, false) => Some(values.substitute_variables(&spec.unattend)),
        (false, true) => None,
        (false, false) => Some(spec.unattend.clone()),
    }
}

/// Builds the seed disk for `first_boot` and the other settings of `spec`.
pub fn seed_image(
    first_boot: &FirstBoot,
    vm: VmId,
    spec: &VmSpec,
    secrets: &PlainSecrets,
) -> Result<Vec<u8>, FirstBootError> {
    let seed = checked_seed(first_boot, vm, spec, &secrets.password_hash)?;
    let seed = Seed { instance_id: spec.effective_instance_id(vm).to_string(), ..seed };
    seed.image(seed_layout(spec)).map_err(|error| FirstBootError::Seed { why: error.to_string() })
}

/// Checks that [`seed_image`] will succeed.
pub(crate) fn check(first_boot: &FirstBoot, spec: &VmSpec) -> Result<(), FirstBootError> {
    // Any VM id works here, because it only determines the MAC addresses. So does any hash.
    let vm = VmId::default();
    let user_data = first_boot.user_data.as_deref().map(|text| SealedDocument::outline_of(text).to_owned());
    let first_boot = &FirstBoot { user_data, ..first_boot.clone() };
    checked_seed(first_boot, vm, spec, "").map(drop)
}

/// An unplugged NIC is still listed on the guest's seed disk.
fn nic_of(interface: &Interface, nics: &[Nic]) -> Nic {
    nics.iter().find(|nic| nic.id == interface.nic).cloned().unwrap_or_else(|| Nic::new(&interface.nic, ""))
}

fn checked_seed(first_boot: &FirstBoot, vm: VmId, spec: &VmSpec, password_hash: &str) -> Result<Seed, FirstBootError> {
    let dns = parse_all("name server", &first_boot.dns, reasons::EXPECTED_NAME_SERVER)?;
    let mut entries: Vec<(&str, seed::Interface)> = Vec::with_capacity(first_boot.interfaces.len());
    for interface in &first_boot.interfaces {
        let entry = seed_interface(interface, vm, &spec.nics, &dns)?;
        match entries.iter_mut().find(|(id, _)| *id == interface.nic) {
            Some((id, existing_entry)) => merge(id, existing_entry, entry)?,
            None => entries.push((&interface.nic, entry)),
        }
    }
    let seed = Seed {
        instance_id: vm.to_string(),
        host_name: first_boot.host_name.clone(),
        user: first_boot.user.as_ref().map(|user| seed::User {
            name: user.name.clone(),
            ssh_keys: user.ssh_keys.clone(),
            sudo: true,
        }),
        password_hash: spec.password.is_set().then(|| password_hash.to_owned()),
        dns_search: spec.dns_search.clone(),
        network: entries.iter().map(|(_, entry)| entry.clone()).collect(),
        user_data: first_boot.user_data.clone(),
    };
    match seed.check() {
        Ok(()) => Ok(seed),
        // Users know NICs by id, not by MAC address.
        Err(error) => Err(FirstBootError::Seed {
            why: entries.iter().fold(error.to_string(), |why, (id, entry)| why.replace(&entry.mac.to_string(), id)),
        }),
    }
}

/// Splits SSH keys that were passed as whole files: one key per line, with comments and blank lines.
pub(crate) fn normalized_user(user: &FirstUser) -> FirstUser {
    let is_key = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let is_private_key = |text: &String| text.contains("-----BEGIN");
    let key_lines = |text: &String| match is_private_key(text) {
        true => vec![text.clone()],
        false => text.lines().map(|line| line.trim_matches(is_blank)).filter(is_key).map(str::to_owned).collect(),
    };
    FirstUser { name: user.name.trim().to_owned(), ssh_keys: user.ssh_keys.iter().flat_map(key_lines).collect() }
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() || character == BYTE_ORDER_MARK
}

/// The methods for IPv6 become a separate entry, which a copy of the VM keeps.
fn normalized_interface(interface: &Interface) -> Vec<Interface> {
    let ipv6_method =
        |address: &String| Some(address.trim().to_ascii_lowercase()).filter(|it| Interface::is_ipv6_method(it));
    let methods: Vec<String> = interface.addresses.iter().filter_map(ipv6_method).collect();
    let addresses = interface.addresses.iter().filter(|address| ipv6_method(address).is_none()).cloned().collect();
    let without_methods = Interface { addresses, ..interface.clone() };
    let mut entries = split_dhcp(&without_methods);
    if !methods.is_empty() {
        let (nic, gateway) = match without_methods.addresses.is_empty() {
            true => entries.pop().map(|entry| (entry.nic, entry.gateway)).unwrap_or_default(),
            false => (without_methods.nic.trim().to_owned(), None),
        };
        entries.push(Interface { nic, addresses: methods, gateway });
    }
    entries
}

/// `dhcp` in a list of static addresses becomes a separate entry.
fn split_dhcp(interface: &Interface) -> Vec<Interface> {
    let (dhcp_entries, static_addresses): (Vec<&str>, Vec<&str>) = interface
        .addresses
        .iter()
        .map(|address| address.trim())
        .partition(|address| address.eq_ignore_ascii_case("dhcp"));
    let gateway = interface.gateway.as_deref().map(str::trim).filter(|gateway| !gateway.is_empty());
    let nic = interface.nic.trim().to_owned();
    let entry = Interface {
        nic: nic.clone(),
        addresses: static_addresses.iter().map(|address| netmask_to_prefix(address)).collect(),
        gateway: gateway.map(str::to_owned),
    };
    match dhcp_entries.is_empty() || static_addresses.is_empty() {
        true => vec![entry],
        false => vec![entry, Interface { nic, addresses: Vec::new(), gateway: None }],
    }
}

fn seed_interface(
    interface: &Interface,
    vm: VmId,
    nics: &[Nic],
    dns: &[IpAddr],
) -> Result<seed::Interface, FirstBootError> {
    let nic = nic_of(interface, nics);
    let static_addresses: Vec<String> =
        interface.addresses.iter().filter(|it| !Interface::is_ipv6_method(it)).cloned().collect();
    let addresses: Vec<IpNet> = parse_all("address", &static_addresses, reasons::EXPECTED_INTERFACE_ADDRESS)?;
    let gateway =
        interface.gateway.as_ref().map(|text| parse("gateway", text, reasons::EXPECTED_GATEWAY)).transpose()?;
    let (gateway4, gateway6) = match gateway {
        Some(IpAddr::V4(gateway)) => (Some(gateway), None),
        Some(IpAddr::V6(gateway)) => (None, Some(gateway)),
        None => (None, None),
    };
    let has_method = |method: &str| interface.addresses.iter().any(|it| it == method);
    Ok(seed::Interface {
        mac: nic.effective_mac(vm),
        addresses: if interface.addresses.is_empty() { Addresses::Dhcp } else { Addresses::Static(addresses) },
        dhcp6: has_method(Interface::DHCP6),
        slaac: has_method(Interface::SLAAC),
        gateway4,
        gateway6,
        dns: dns.to_vec(),
    })
}

/// Merges two entries for the same NIC.
fn merge(id: &str, target: &mut seed::Interface, addition: seed::Interface) -> Result<(), FirstBootError> {
    target.addresses = match (std::mem::replace(&mut target.addresses, Addresses::Dhcp), addition.addresses) {
        (Addresses::Static(existing), Addresses::Static(added)) => Addresses::Static([existing, added].concat()),
        (Addresses::DhcpAndStatic(existing), Addresses::Static(added)) => {
            Addresses::DhcpAndStatic([existing, added].concat())
        }
        (Addresses::Dhcp, Addresses::Static(fixed)) | (Addresses::Static(fixed), Addresses::Dhcp) => {
            Addresses::DhcpAndStatic(fixed)
        }
        _ => return Err(FirstBootError::DuplicateNic(id.to_owned())),
    };
    let gateway_conflict =
        |first: IpAddr, second: IpAddr| Err(FirstBootError::ConflictingGateways { nic: id.to_owned(), first, second });
    match (target.gateway4, addition.gateway4, target.gateway6, addition.gateway6) {
        (Some(first), Some(second), ..) if first != second => return gateway_conflict(first.into(), second.into()),
        (.., Some(first), Some(second)) if first != second => return gateway_conflict(first.into(), second.into()),
        _ => {}
    }
    target.dhcp6 |= addition.dhcp6;
    target.slaac |= addition.slaac;
    target.gateway4 = target.gateway4.or(addition.gateway4);
    target.gateway6 = target.gateway6.or(addition.gateway6);
    Ok(())
}

/// `192.0.2.5/255.255.255.0` as `192.0.2.5/24`.
fn netmask_to_prefix(address: &str) -> String {
    let ip_and_mask = address.split_once('/').and_then(|(ip, mask)| Some((ip, mask.parse::<Ipv4Addr>().ok()?)));
    let cidr = ip_and_mask.and_then(|(ip, mask)| Some(format!("{ip}/{}", ipnet::ipv4_mask_to_prefix(mask).ok()?)));
    cidr.unwrap_or_else(|| address.to_owned())
}

fn parse_all<T: std::str::FromStr>(
    what: &'static str,
    texts: &[String],
    example: &'static str,
) -> Result<Vec<T>, FirstBootError> {
    texts.iter().map(|text| parse(what, text, example)).collect()
}

fn parse<T: std::str::FromStr>(field: &'static str, text: &str, example: &'static str) -> Result<T, FirstBootError> {
    text.parse().map_err(|_| FirstBootError::Malformed {
        field,
        text: text.chars().take(MAX_QUOTED_CHARS).collect(),
        example,
    })
}
