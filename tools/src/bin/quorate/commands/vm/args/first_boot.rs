//! cloud-init options of `vm create` and `vm set`.

use std::path::PathBuf;

use clap::Args;
use statemachine::names;
use statemachine::state::{FirstBoot, FirstUser, Interface};

#[derive(Debug, Clone, Default, PartialEq, Args)]
#[command(next_help_heading = "Cloud-init")]
pub(crate) struct FirstBootArgs {
    /// Guest hostname [default: derived from the VM name, if possible]
    ///
    /// A hostname has the letters a to z, digits, `-` and periods. The default replaces `_` and `+` with `-`; the
    /// option is required if that gives no valid hostname.
    #[arg(long = "hostname", value_name = "NAME")]
    pub host_name: Option<String>,
    /// Create a user with full privileges who logs in by SSH key or with --password
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// SSH key for --user, as an authorized_keys line or a .pub file; repeatable
    #[arg(long, value_name = "KEY|FILE", requires = "user")]
    pub ssh_key: Vec<String>,
    /// IP address of a NIC: NIC=ADDRESS/PREFIX, or NIC=dhcp; repeatable
    ///
    /// A NIC can use both forms, and for IPv6 also NIC=dhcp6 and NIC=slaac.
    #[arg(long, value_name = "NIC=ADDRESS", value_parser = parse_pair)]
    pub address: Vec<(String, String)>,
    /// Gateway of a NIC: NIC=ADDRESS; one for IPv4 and one for IPv6
    ///
    /// With a /32 or /128 address, the gateway can be outside the NIC's subnet.
    #[arg(long, value_name = "NIC=ADDRESS", value_parser = parse_pair)]
    pub gateway: Vec<(String, String)>,
    /// DNS server; repeatable
    ///
    /// With a single NIC and no --address, that NIC uses DHCP.
    #[arg(long, value_name = "ADDRESS")]
    pub dns: Vec<String>,
    /// Custom user-data file: #cloud-config, a script, MIME multipart, or an Ignition config
    ///
    /// The file has at most 16 KiB, and may be compressed with gzip. Do not include passwords: the content is visible
    /// in the log and in `vm show`.
    #[arg(long, value_name = "FILE")]
    pub user_data: Option<PathBuf>,
}

/// The contents of the files named in [`FirstBootArgs`].
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct FirstBootFiles {
    pub ssh_keys: Vec<String>,
    pub user_data: Option<String>,
}

impl FirstBootArgs {
    pub(crate) fn is_given(&self) -> bool {
        *self != FirstBootArgs::default()
    }

    /// `vm` is the VM name, from which the default hostname is derived.
    pub(crate) fn apply(self, vm: &str, files: FirstBootFiles, first_boot: &mut Option<FirstBoot>) {
        if !self.is_given() {
            return;
        }
        let boot = first_boot.get_or_insert_default();
        if let Some(name) = self.host_name {
            boot.host_name = name;
        }
        if boot.host_name.is_empty() {
            // If no hostname can be derived, the server rejects the empty one.
            boot.host_name = names::guest_hostname(vm).unwrap_or_default();
        }
        if let Some(name) = self.user {
            let existing_user = boot.user.take().filter(|user| user.name == name && files.ssh_keys.is_empty());
            boot.user = Some(existing_user.unwrap_or(FirstUser { name, ssh_keys: files.ssh_keys }));
        }
        let mut nics: Vec<&String> = Vec::new();
        for (nic, _) in self.address.iter().chain(&self.gateway) {
            if !nics.contains(&nic) {
                nics.push(nic);
            }
        }
        for nic in nics {
            let values_for_nic = |pairs: &[(String, String)]| -> Vec<String> {
                pairs.iter().filter(|(pair_nic, _)| pair_nic == nic).map(|(_, value)| value.clone()).collect()
            };
            let mut config = NicConfig::from_interfaces(nic, &boot.interfaces);
            config.change(values_for_nic(&self.address), values_for_nic(&self.gateway));
            let insert_index =
                boot.interfaces.iter().position(|interface| interface.nic == *nic).unwrap_or(boot.interfaces.len());
            boot.interfaces.retain(|interface| interface.nic != *nic);
            let entries = config.into_interfaces(nic);
            boot.interfaces.splice(insert_index..insert_index, entries);
        }
        if !self.dns.is_empty() {
            boot.dns = self.dns;
        }
        if files.user_data.is_some() {
            boot.user_data = files.user_data;
        }
    }
}

/// The IP configuration of one NIC.
#[derive(Default)]
struct NicConfig {
    uses_dhcp: bool,
    addresses: Vec<String>,
    gateways: Vec<String>,
}

impl NicConfig {
    fn from_interfaces(nic: &str, interfaces: &[Interface]) -> NicConfig {
        let mut config = NicConfig::default();
        for interface in interfaces.iter().filter(|interface| interface.nic == nic) {
            config.uses_dhcp |= interface.addresses.is_empty();
            config.addresses.extend(interface.addresses.iter().cloned());
            config.gateways.extend(interface.gateway.clone());
        }
        config
    }

    fn change(&mut self, addresses: Vec<String>, gateways: Vec<String>) {
        if !addresses.is_empty() {
            let (dhcp, static_addresses): (Vec<_>, Vec<_>) =
                addresses.into_iter().partition(|address| address.eq_ignore_ascii_case("dhcp"));
            (self.uses_dhcp, self.addresses) = (!dhcp.is_empty(), static_addresses);
            if self.addresses.is_empty() {
                // DHCP provides the gateway.
                self.gateways.clear();
            }
        }
        if !gateways.is_empty() {
            self.gateways = gateways;
        }
    }

    /// Each entry has at most one gateway. An entry without addresses means DHCP.
    fn into_interfaces(self, nic: &str) -> Vec<Interface> {
        let entry = |addresses, gateway| Interface { nic: nic.to_owned(), addresses, gateway };
        let is_v6 = |text: &String| text.contains(':');
        let mut entries = Vec::new();
        match &self.gateways[..] {
            [] | [_] if self.addresses.is_empty() => {}
            [] | [_] => entries.push(entry(self.addresses.clone(), self.gateways.first().cloned())),
            several => entries.extend(several.iter().map(|gateway| {
                let same_family = self.addresses.iter().filter(|address| is_v6(address) == is_v6(gateway));
                entry(same_family.cloned().collect(), Some(gateway.clone()))
            })),
        }
        if self.uses_dhcp || entries.is_empty() {
            let gateway = self.gateways.first().filter(|_| entries.is_empty()).cloned();
            entries.push(entry(Vec::new(), gateway));
        }
        entries
    }
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').map(|(nic, value)| (nic.trim(), value.trim()));
    let pair = pair.filter(|(nic, value)| !nic.is_empty() && !value.is_empty());
    let (nic, value) = pair.ok_or_else(|| format!("{text:?} names no NIC; write NIC=ADDRESS"))?;
    Ok((nic.to_owned(), value.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(texts: &[&str]) -> Vec<(String, String)> {
        texts.iter().map(|text| parse_pair(text).unwrap()).collect()
    }

    fn given(address: &[&str], gateway: &[&str]) -> FirstBootArgs {
        FirstBootArgs { address: pairs(address), gateway: pairs(gateway), ..FirstBootArgs::default() }
    }

    fn applied(args: FirstBootArgs, boot: &mut Option<FirstBoot>) -> Vec<(String, String, String)> {
        args.apply("Web_01", FirstBootFiles::default(), boot);
        let entry = |it: &Interface| (it.nic.clone(), it.addresses.join(" "), it.gateway.clone().unwrap_or_default());
        boot.as_ref().unwrap().interfaces.iter().map(entry).collect()
    }

    fn entry(nic: &str, addresses: &str, gateway: &str) -> (String, String, String) {
        (nic.to_owned(), addresses.to_owned(), gateway.to_owned())
    }

    #[test]
    fn cloud_init_gets_the_vm_name_and_nic_addresses() {
        let args = FirstBootArgs {
            user: Some("me".to_owned()),
            ssh_key: vec!["me.pub".to_owned()],
            ..given(&["lan=192.0.2.5/24", "wan=dhcp", "lan=2001:db8::5/64"], &["lan=192.0.2.1"])
        };
        let files =
            FirstBootFiles { ssh_keys: vec!["ssh-ed25519 AAAA".to_owned()], user_data: Some("#!/bin/sh".to_owned()) };
        let mut boot = None;
        args.apply("Web_01", files, &mut boot);
        let boot = boot.unwrap();
        assert_eq!((boot.host_name.as_str(), boot.user_data.as_deref()), ("Web-01", Some("#!/bin/sh")));
        assert_eq!(boot.user.unwrap().ssh_keys, ["ssh-ed25519 AAAA"]);
        assert_eq!(boot.interfaces.len(), 2);
        assert_eq!(boot.interfaces[0].addresses, ["192.0.2.5/24", "2001:db8::5/64"]);
        assert_eq!((boot.interfaces[0].gateway.as_deref(), boot.interfaces[1].addresses.len()), (Some("192.0.2.1"), 0));
        assert!(parse_pair("192.0.2.5/24").is_err());
    }

    #[test]
    fn repeated_options_are_all_kept() {
        let by_both = applied(given(&["lan=DHCP", "lan=2001:db8::5/64"], &[]), &mut None);
        assert_eq!(by_both, [entry("lan", "2001:db8::5/64", ""), entry("lan", "", "")]);
        let both = given(&["lan=192.0.2.5/24", "lan=2001:db8::5/64"], &["lan=192.0.2.1", "lan=2001:db8::1"]);
        let both = applied(both, &mut None);
        assert_eq!(both, [entry("lan", "192.0.2.5/24", "192.0.2.1"), entry("lan", "2001:db8::5/64", "2001:db8::1")]);
        let twice = applied(given(&["lan=192.0.2.5/24"], &["lan=192.0.2.1", "lan=192.0.2.2"]), &mut None);
        assert_eq!(twice, [entry("lan", "192.0.2.5/24", "192.0.2.1"), entry("lan", "192.0.2.5/24", "192.0.2.2")]);
    }

    #[test]
    fn changing_one_nic_keeps_its_gateway_and_other_nics() {
        let mut boot = None;
        applied(given(&["lan=192.0.2.5/24", "wan=dhcp"], &["lan=192.0.2.1"]), &mut boot);
        let changed = applied(given(&["lan=192.0.2.6/24"], &[]), &mut boot);
        assert_eq!(changed, [entry("lan", "192.0.2.6/24", "192.0.2.1"), entry("wan", "", "")]);
        assert_eq!(applied(given(&["lan=dhcp"], &[]), &mut boot), [entry("lan", "", ""), entry("wan", "", "")]);
    }
}
