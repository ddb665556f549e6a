//! The element `initialization/nic_configurations`, as the interfaces of the cloud-init settings.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use statemachine::state::Interface;

use super::{Vm, nics};
use crate::input::Input;
use crate::{Fault, Result};

const DHCP: &str = "dhcp";

#[derive(Clone, Copy)]
enum BootProtocol {
    Static,
    /// With the values for [`Interface::addresses`].
    Automatic(&'static [&'static str]),
    Off,
}

const IPV4_PROTOCOLS: &[(&str, BootProtocol)] =
    &[("static", BootProtocol::Static), ("none", BootProtocol::Off), ("dhcp", BootProtocol::Automatic(&[DHCP]))];
const IPV6_PROTOCOLS: &[(&str, BootProtocol)] = &[
    ("static", BootProtocol::Static),
    ("none", BootProtocol::Off),
    ("dhcp", BootProtocol::Automatic(&[Interface::DHCP6])),
    ("autoconf", BootProtocol::Automatic(&[Interface::SLAAC])),
    ("poly_dhcp_autoconf", BootProtocol::Automatic(&[Interface::DHCP6, Interface::SLAAC])),
];

/// The interfaces have the guest's names. `None` if the element is absent.
pub(super) fn read(initialization: &Input) -> Result<Option<Vec<Interface>>> {
    let mut interfaces = initialization.has("nic_configurations").then(Vec::new);
    let paths = initialization.element_paths("nic_configurations/nic_configuration");
    for path in &paths {
        interfaces.get_or_insert_default().extend(read_configuration(&initialization.part(path))?);
    }
    let list = initialization.peek("nic_configurations");
    let is_consumed = |(name, _): (&String, &Value)| name == "nic_configuration" && paths.is_empty();
    if list.as_object().map_or(list.as_str().is_some_and(|it| it.trim().is_empty()), |it| it.iter().all(is_consumed)) {
        initialization.ignore_elements(&["nic_configurations"]);
    }
    Ok(interfaces)
}

/// One interface for each IP version that is configured.
fn read_configuration(configuration: &Input) -> Result<Vec<Interface>> {
    let (nic, mut interfaces) = (configuration.required("name")?, Vec::new());
    for (element, ip, protocols) in
        [("boot_protocol", "ip", IPV4_PROTOCOLS), ("ipv6_boot_protocol", "ipv6", IPV6_PROTOCOLS)]
    {
        let ip = configuration.part(ip);
        ip.ignore_elements(&["version"]);
        let has_address = ip.peek("address").as_str().is_some_and(|text| !text.trim().is_empty());
        let implied = if has_address { BootProtocol::Static } else { BootProtocol::Off };
        let (addresses, gateway) = match configuration.choice(element, protocols)?.unwrap_or(implied) {
            BootProtocol::Static => (vec![read_address_with_prefix(&ip)?.to_string()], ip.trimmed_text("gateway")?),
            BootProtocol::Automatic(methods) => (methods.iter().map(|it| (*it).to_owned()).collect(), None),
            BootProtocol::Off => (Vec::new(), None),
        };
        // As in oVirt, they count only for `static`.
        ip.ignore_elements(&["address", "netmask", "gateway"]);
        if !addresses.is_empty() {
            interfaces.push(Interface { nic: nic.clone(), addresses, gateway });
        }
    }
    if configuration.flag("on_boot")? == Some(false) && !interfaces.is_empty() {
        let reason = "cannot be false, because cloud-init activates every NIC that it configures; omit the NIC";
        return Err(configuration.invalid("on_boot", reason));
    }
    Ok(interfaces)
}

fn read_address_with_prefix(ip: &Input) -> Result<IpNet> {
    let address: IpAddr = ip.parsed("address", "an IP address")?.ok_or_else(|| ip.missing("address"))?;
    let mask = ip.required("netmask")?;
    let by_mask = mask.parse().ok().and_then(|mask| IpNet::with_netmask(address, mask).ok());
    let network = by_mask.or_else(|| IpNet::new(address, mask.parse().ok()?).ok());
    network.ok_or_else(|| ip.invalid("netmask", "must be a netmask or a prefix length"))
}

/// Replaces the guest's names with the IDs of the VM's NICs.
pub(super) fn with_nic_ids(vm: &Vm, mut interfaces: Vec<Interface>) -> Result<Vec<Interface>> {
    let nics = &vm.spec.nics;
    let is_single = nics.len() == 1 && interfaces.windows(2).all(|pair| pair[0].nic == pair[1].nic);
    for interface in &mut interfaces {
        let by_name = nics.iter().find(|nic| nics::name(vm, nic) == interface.nic);
        let position = interface.nic.strip_prefix("eth").and_then(|it| it.parse().ok()).or(is_single.then_some(0));
        let reason = "the element `nic_configuration/name` matches no NIC of the VM; use the NIC's name, or eth0 for \
                   the first";
        interface.nic = by_name.or_else(|| nics.get(position?)).ok_or_else(|| Fault::bad_request(reason))?.id.clone();
    }
    Ok(interfaces)
}

/// The reverse of [`with_nic_ids`]. Clients mostly use the names from `eth0`, unless the NICs have such names.
pub(super) fn with_guest_names(vm: &Vm, mut interfaces: Vec<Interface>) -> Vec<Interface> {
    let nics = &vm.spec.nics;
    let has_eth_names = nics.iter().any(|nic| nics::name(vm, nic).starts_with("eth"));
    for interface in &mut interfaces {
        if let Some(index) = nics.iter().position(|nic| nic.id == interface.nic) {
            interface.nic = if has_eth_names { nics::name(vm, &nics[index]).into() } else { format!("eth{index}") };
        }
    }
    interfaces
}

/// oVirt has one protocol and one address for each IP version, so a NIC with more shows its first static address.
pub(super) fn render(interfaces: &[Interface]) -> Value {
    let mut names: Vec<&str> = Vec::new();
    for interface in interfaces {
        if !names.contains(&interface.nic.as_str()) {
            names.push(&interface.nic);
        }
    }
    let render_nic =
        |name: &str| render_configuration(name, &interfaces.iter().filter(|it| it.nic == name).collect::<Vec<_>>());
    match names.is_empty() {
        true => Value::Null,
        false => json!({"nic_configuration": names.into_iter().map(render_nic).collect::<Vec<_>>()}),
    }
}

fn render_configuration(name: &str, entries: &[&Interface]) -> Value {
    let addresses = || entries.iter().flat_map(|entry| &entry.addresses);
    let has_method = |method: &str| addresses().any(|address| address == method);
    let ip = |is_ipv4: bool| {
        let network =
            addresses().filter_map(|it| it.parse::<IpNet>().ok()).find(|it| it.addr().is_ipv4() == is_ipv4)?;
        let gateway = entries.iter().filter_map(|it| it.gateway.as_ref()).find(|it| it.contains(':') != is_ipv4);
        let netmask = if is_ipv4 { network.netmask().to_string() } else { network.prefix_len().to_string() };
        Some(json!({"address": network.addr().to_string(), "netmask": netmask, "gateway": gateway}))
    };
    let (ipv4, ipv6) = (ip(true), ip(false));
    let protocol = match (&ipv4, has_method(DHCP) || entries.iter().any(|entry| entry.addresses.is_empty())) {
        (Some(_), _) => "static",
        (None, true) => "dhcp",
        (None, false) => "none",
    };
    let ipv6_protocol = match (&ipv6, has_method(Interface::DHCP6), has_method(Interface::SLAAC)) {
        (Some(_), ..) => "static",
        (None, true, true) => "poly_dhcp_autoconf",
        (None, true, false) => "dhcp",
        (None, false, true) => "autoconf",
        (None, false, false) => "none",
    };
    json!({
        "name": name, "on_boot": true, "boot_protocol": protocol, "ip": ipv4, "ipv6_boot_protocol": ipv6_protocol,
        "ipv6": ipv6,
    })
}
