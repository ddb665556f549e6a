//! `setupnetworks`. Bonds and addresses become one trial of the host's network (ADR 39), which needs maintenance mode
//! and rolls back by itself. The interface that carries a network is a setting of that network.

use std::net::IpAddr;
use std::time::Duration;

use hostd_api::network::NetworkDetails;
use ipnet::IpNet;
use serde_json::{Value, json};
use statemachine::network::{
    BondOptions, BondingMode, ChangeStep, HostInterface, HostNetworkChange, HostNetworkConfig, HostNetworkOptions,
    InterfaceKind, PhysicalNetwork,
};

use super::host_nics::{Attachment, ENUMERATED_BOND_OPTIONS, HostNetworkState, load_parent_host_state};
use super::{hosts, network_usages, networks};
use crate::call::Call;
use crate::input::Input;
use crate::wire::Tree;
use crate::{Fault, Result};

/// The trial's timeout, and time for its rollback.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(2 * HostNetworkChange::DEFAULT_TIMEOUT_S as u64);
/// Of an interface's name.
const INTERFACE_NAME_BYTES_MAX: usize = 15;

/// The host's network as a request wants it.
struct NetworkSetup<'a> {
    state: &'a HostNetworkState,
    config: HostNetworkConfig,
    options: HostNetworkOptions,
    /// Each network that the request names, with its new uplink.
    uplinks: Vec<(Value, String)>,
}

fn read_bond_options(bond: &Input) -> Result<BondOptions> {
    let mut options = json!({"mode": BondingMode::Lacp});
    for option in bond.element_paths("bonding/options/option").iter().map(|path| bond.part(path)) {
        option.ignore_elements(&["type"]);
        let (name, text) = (option.required("name")?, option.required("value")?);
        let (values, number) =
            (ENUMERATED_BOND_OPTIONS.iter().find(|(option_name, _)| *option_name == name), text.parse::<usize>().ok());
        options[&name] = match (values, number) {
            (Some((_, values)), Some(number)) => values.get(number).copied().unwrap_or(&text).into(),
            _ if name == "arp_ip_target" => text.split(',').collect(),
            (None, Some(number)) => number.into(),
            _ => text.into(),
        };
    }
    let invalid = |error: serde_json::Error| format!("is invalid: {}", crate::fault::shortened(&error.to_string()));
    serde_json::from_value(options).map_err(|error| bond.invalid("bonding/options", &invalid(error)))
}

fn without_addresses(interface: &HostInterface) -> HostInterface {
    HostInterface { kind: interface.kind.clone(), mtu: interface.mtu, ..HostInterface::default() }
}

/// Replaces the addresses of one family.
fn assign_address(interface: &mut HostInterface, assignment: &Input) -> Result {
    let methods = ["none", "static", "dhcp", "autoconf"].map(|it| (it, it));
    let method =
        assignment.choice("assignment_method", &methods)?.ok_or_else(|| assignment.missing("assignment_method"))?;
    let address = |path| {
        let parse =
            |text: String| text.parse::<IpAddr>().map_err(|_| assignment.invalid(path, "must be an IP address"));
        assignment.trimmed_text(path)?.map(parse).transpose()
    };
    let (ip, gateway) = (address("ip/address")?, address("ip/gateway")?);
    let netmask = assignment.trimmed_text("ip/netmask")?.unwrap_or_default();
    let version = assignment.choice("ip/version", &[("v4", true), ("v6", false)])?;
    let is_ipv4 = ip.map(|it| it.is_ipv4()).or(version).unwrap_or(method != "autoconf");
    interface.addresses.retain(|it| it.addr().is_ipv4() != is_ipv4);
    interface.gateways.retain(|it| it.is_ipv4() != is_ipv4);
    *if is_ipv4 { &mut interface.dhcp } else { &mut interface.autoconf } = ["dhcp", "autoconf"].contains(&method);
    match method {
        "static" => {
            let ip = ip.ok_or_else(|| assignment.missing("ip/address"))?;
            let length = netmask.parse().ok().or_else(|| ipnet::ip_mask_to_prefix(netmask.parse().ok()?).ok());
            let address = length.and_then(|length| IpNet::new(ip, length).ok());
            interface
                .addresses
                .push(address.ok_or_else(|| assignment.invalid("ip/netmask", "must be a mask or a prefix length"))?);
            interface.gateways.extend(gateway);
            Ok(())
        }
        "dhcp" | "autoconf" if is_ipv4 != (method == "dhcp") => {
            Err(assignment.invalid("assignment_method", "must be `dhcp` for IPv4, and `autoconf` for IPv6"))
        }
        _ => Ok(()),
    }
}

impl<'a> NetworkSetup<'a> {
    fn new(state: &'a HostNetworkState) -> NetworkSetup<'a> {
        let (config, options) = (state.details.config.clone(), state.details.options.clone());
        NetworkSetup { state, config, options, uplinks: Vec::new() }
    }

    /// Consumes a reference to an interface, which may be a bond of this request.
    fn interface_name(&self, input: &Input, path: &str) -> Result<String> {
        let nic_reference = input.take(path);
        let reported = self.state.details.nics.iter().map(|it| &it.nic.name);
        let mut names = reported.chain(self.config.interfaces.keys());
        let matching_name =
            names.find(|it| nic_reference["name"] == **it || nic_reference.id() == self.state.nic_id(it));
        matching_name.cloned().ok_or_else(|| input.invalid(path, "must refer to a NIC or a bond of the host"))
    }

    /// Removes the host's addresses on a network, and returns them.
    fn take_addresses(&mut self, attachment: &Attachment) -> HostInterface {
        let name = &attachment.interface;
        let Some(former) = self.config.interfaces.remove(name) else { return HostInterface::default() };
        if !matches!(former.kind, InterfaceKind::Vlan { .. }) {
            self.config.interfaces.insert(name.clone(), without_addresses(&former));
        }
        former
    }

    fn detach(&mut self, input: &Input, path: &str) -> Result {
        let requested = input.take(path);
        let is_requested = |it: &&Attachment| {
            it.id == requested.id()
                || it.network.id() == requested["network"].id()
                || it.network["name"] == *requested.at("network/name")
        };
        let attachment = self.state.attachments.iter().find(is_requested);
        let attachment = attachment.ok_or_else(|| input.invalid(path, "must refer to a network of the host"))?;
        if self.state.management_nic().is_some_and(|it| it.nic.name == attachment.interface) {
            return Err(input.invalid(path, "has the host's cluster address, so it cannot be removed"));
        }
        self.take_addresses(attachment);
        self.uplinks.push((attachment.network.clone(), networks::placeholder_uplink(attachment.network.id())));
        Ok(())
    }

    fn remove_bond(&mut self, input: &Input, path: &str) -> Result {
        let name = self.interface_name(input, path)?;
        if !matches!(self.config.kind(&name), InterfaceKind::Bond { .. }) {
            return Err(input.invalid(path, "must refer to a bond that Quorate manages"));
        }
        let stays_on_bond =
            |it: &&Attachment| it.nic == name && self.uplinks.iter().all(|(other, _)| *other != it.network);
        if let Some(remaining_attachment) = self.state.attachments.iter().find(stays_on_bond) {
            let network = remaining_attachment.network.text("name");
            return Err(Fault::conflict(format!(
                "the bond {name} carries the network {network}; move or remove that too"
            )));
        }
        let is_bond_or_its_bridge = |other: &str, kind: &InterfaceKind| {
            other == name || matches!(kind, InterfaceKind::Bridge { port } if *port == name)
        };
        self.config.interfaces.retain(|other, it| !is_bond_or_its_bridge(other, &it.kind));
        Ok(())
    }

    fn set_bond(&mut self, bond: &Input) -> Result {
        let name = bond.required("name")?;
        let members = bond.element_paths("bonding/slaves/host_nic");
        let members = members.iter().map(|path| self.interface_name(bond, path)).collect::<Result<_>>()?;
        let options = read_bond_options(bond)?;
        bond.ignore_elements(&["id"]);
        let mode = options.mode.unwrap_or(BondingMode::Lacp).base_mode();
        self.config.interfaces.entry(name.clone()).or_default().kind = InterfaceKind::Bond { mode, members };
        self.options.interfaces.entry(name).or_default().bond = options;
        Ok(())
    }

    /// The bridge on a NIC or bond, or else that interface.
    fn uplink_for_nic(&self, nic: &str) -> String {
        let bridge = self.config.controller(nic).filter(|(_, kind)| matches!(kind, InterfaceKind::Bridge { .. }));
        bridge.map_or(nic, |(name, _)| name).to_owned()
    }

    /// A VLAN interface of the host would take the frames of the guests' network, unless both are on a bridge.
    fn add_bridge(&mut self, nic: &str) -> String {
        let name = format!("br-{nic:.8}");
        let port = self.config.interfaces.get_mut(nic);
        let mut bridge =
            port.map_or_else(HostInterface::default, |port| std::mem::replace(port, without_addresses(port)));
        bridge.kind = InterfaceKind::Bridge { port: nic.to_owned() };
        for interface in self.config.interfaces.values_mut() {
            if let InterfaceKind::Vlan { parent, .. } = &mut interface.kind
                && parent == nic
            {
                parent.clone_from(&name);
            }
        }
        self.config.interfaces.insert(name.clone(), bridge);
        for attachment in self.state.attachments.iter().filter(|it| it.nic == nic) {
            if self.uplinks.iter().all(|(network, _)| *network != attachment.network) {
                self.uplinks.push((attachment.network.clone(), nic.to_owned()));
            }
        }
        self.uplinks.iter_mut().filter(|(_, uplink)| uplink == nic).for_each(|(_, uplink)| uplink.clone_from(&name));
        name
    }

    fn attach(&mut self, network: Value, input: &Input) -> Result {
        if network["_uplink"].is_null() {
            return Err(input.invalid("network", "is an overlay, which is on no NIC"));
        }
        let current_attachment = self.state.attachments.iter().find(|it| it.network.id() == network.id());
        let nic = match current_attachment.filter(|_| !input.has("host_nic")) {
            Some(current_attachment) => current_attachment.nic.clone(),
            None => self.interface_name(input, "host_nic")?,
        };
        let assignments = input.element_paths("ip_address_assignments/ip_address_assignment");
        let is_moved = current_attachment.is_some_and(|it| it.nic != nic);
        // Quorate cannot detect how another manager has configured an address.
        let is_unmanaged = current_attachment.is_some_and(|it| {
            !self.config.interfaces.contains_key(&it.interface) && self.state.addresses(&it.interface).next().is_some()
        });
        if is_unmanaged && is_moved && assignments.is_empty() {
            return Err(input.missing("ip_address_assignments"));
        }
        let former_interface =
            current_attachment.map(|it| it.interface.clone()).filter(|it| self.config.interfaces.contains_key(it));
        let mut interface = current_attachment.map(|it| self.take_addresses(it)).unwrap_or_default();
        assignments.iter().try_for_each(|path| assign_address(&mut interface, &input.part(path)))?;
        let (mut uplink, vlan) =
            (self.uplink_for_nic(&nic), network.at("vlan/id").as_u64().and_then(|it| u16::try_from(it).ok()));
        let mtu = network["_mtu"]
            .as_u64()
            .and_then(|it| u16::try_from(it).ok())
            .filter(|it| *it > PhysicalNetwork::DEFAULT_MTU);
        if interface.has_addresses() || (is_unmanaged && !assignments.is_empty()) {
            if vlan.is_some() && uplink == nic && networks::is_vm_network(&network) {
                uplink = self.add_bridge(&nic);
            }
            let name = match (vlan, former_interface) {
                (None, _) => uplink.clone(),
                (Some(_), Some(name)) if !is_moved => name,
                (Some(vlan), _) => {
                    let suffix = format!(".{vlan}");
                    format!("{uplink:.length$}{suffix}", length = INTERFACE_NAME_BYTES_MAX - suffix.len())
                }
            };
            let uplink_interface = self.config.interfaces.get(&uplink).cloned().unwrap_or_default();
            (interface.kind, interface.mtu) = match vlan {
                Some(id) => (InterfaceKind::Vlan { parent: uplink.clone(), id }, mtu),
                None => (uplink_interface.kind, uplink_interface.mtu.max(mtu)),
            };
            self.config.interfaces.insert(name, interface);
        }
        for name in [&nic, &uplink] {
            self.config.interfaces.entry(name.clone()).and_modify(|it| it.mtu = it.mtu.max(mtu));
        }
        self.uplinks.retain(|(other, _)| *other != network);
        self.uplinks.push((network, uplink));
        Ok(())
    }

    /// oVirt rejects this too, because the guests would lose their connections.
    async fn check_no_guests_are_moved(&self, call: &Call) -> Result {
        for (network, uplink) in self.uplinks.iter().filter(|(it, _)| networks::is_vm_network(it)) {
            let current_attachment = self.state.attachments.iter().find(|it| it.network == *network);
            if current_attachment.is_none_or(|it| self.uplink_for_nic(&it.nic) == *uplink) {
                continue;
            }
            let details: NetworkDetails = call.read_item(&format!("networks/{}", network.key())).await?;
            if let Some(nic) = details.nics.iter().find(|it| it.host_name.as_deref() == Some(self.state.host.key())) {
                let (vm, network) = (&nic.vm_name, network.text("name"));
                return Err(Fault::conflict(format!(
                    "VM {vm} uses the network {network} on this host; migrate it first"
                )));
            }
        }
        Ok(())
    }

    async fn apply_host_config(&self, call: &Call) -> Result {
        let (host, current) = (&self.state.host, &self.state.details);
        let body = json!({
            "config": self.config, "options": self.options,
            "expected": current.config, "expected_options": current.options,
        });
        // `Call::write` would omit the empty maps, which are values here.
        call.reject_unread_input()?;
        let response = call.send("PUT", &(hosts::path(host) + "/network"), Some(body)).await?;
        let (change_seq, name) =
            (crate::site::decode::<hostd_api::write::WriteResponse>(&response)?.seq, host.text("name"));
        let mut remaining = CHANGE_TIMEOUT;
        while call.sleep_if_time_remains(&mut remaining).await {
            let state = HostNetworkState::load(call, host).await?;
            let view = &state.details;
            if let Some(outcome) = view.last.as_ref().filter(|it| it.request_seq == change_seq) {
                let rollback_error =
                    |reason| Err(Fault::conflict(format!("host {name} has kept its former network: {reason}")));
                return outcome.failure.as_ref().map_or(Ok(()), rollback_error);
            }
            if view.pending.as_ref().is_some_and(|it| it.step == ChangeStep::AwaitsConfirmation) {
                return Err(Fault::conflict(format!(
                    "no other host could check the new network of host {name}; send `commitnetconfig` before it rolls \
                     back, then repeat this request"
                )));
            }
        }
        Err(Fault::new(
            504,
            format!("the network change of host {name} has not ended; run `quorate host network show {name}`"),
        ))
    }

    async fn apply(mut self, call: &Call) -> Result {
        let (host, current) = (&self.state.host, &self.state.details);
        // A member of a bond cannot have a definition.
        let config = self.config.clone();
        let is_member = |name: &str| matches!(config.controller(name), Some((_, InterfaceKind::Bond { .. })));
        self.config.interfaces.retain(|name, it| it.has_addresses() || !is_member(name));
        self.options.interfaces.retain(|name, _| self.config.interfaces.contains_key(name));
        self.options = self.options.normalized();
        self.check_no_guests_are_moved(call).await?;
        if (&self.config, &self.options) != (&current.config, &current.options) {
            self.apply_host_config(call).await?;
        }
        let cluster_ip = host.text("address").parse::<IpAddr>().ok();
        let cluster_interface =
            self.config.interfaces.iter().find(|(_, it)| it.addresses.iter().any(|it| Some(it.addr()) == cluster_ip));
        let management = cluster_interface.map(|(name, _)| name).or(self.state.management_nic().map(|it| &it.nic.name));
        for (network, uplink) in &self.uplinks {
            let is_default = network["_uplink"] == *uplink || (network["_uplink"] == "" && management == Some(uplink));
            networks::set_uplink(call, network, host, if is_default { "" } else { uplink }).await?;
            network_usages::apply_stored_roles(call, host["cluster"].id(), network.id()).await?;
        }
        Ok(())
    }
}

pub(super) async fn setup_networks(call: Call) -> Result {
    let (state, input) = (HostNetworkState::load(&call, &call.item).await?, &call.input);
    // A trial always has its checks, and persists if they pass.
    input.ignore_elements(&["check_connectivity", "connectivity_timeout", "commit_on_success"]);
    let mut setup = NetworkSetup::new(&state);
    input
        .element_paths("removed_network_attachments/network_attachment")
        .iter()
        .try_for_each(|it| setup.detach(input, it))?;
    input.element_paths("modified_bonds/host_nic").iter().try_for_each(|path| setup.set_bond(&input.part(path)))?;
    for path in input.element_paths("modified_network_attachments/network_attachment") {
        let (attachment, network) =
            (input.part(&path), call.optional_reference(&format!("{path}/network"), "networks").await?);
        let id = attachment.trimmed_text("id")?;
        let attached_network =
            state.attachments.iter().find(|it| Some(&it.id) == id.as_ref()).map(|it| it.network.clone());
        attachment.ignore_elements(&["host", "in_sync"]);
        setup.attach(network.or(attached_network).ok_or_else(|| attachment.missing("network"))?, &attachment)?;
    }
    input.element_paths("removed_bonds/host_nic").iter().try_for_each(|path| setup.remove_bond(input, path))?;
    setup.apply(&call).await
}

pub(super) async fn update_attachment(call: Call) -> Result {
    call.require_unchanged("network", "networks").await?;
    let (state, network) =
        (load_parent_host_state(&call).await?, call.lookup("networks", call.item["network"].id()).await?);
    let mut setup = NetworkSetup::new(&state);
    setup.attach(network, &call.input)?;
    setup.apply(&call).await
}

/// A change persists by itself, unless no other host could check it.
pub(super) async fn commit_net_config(call: Call) -> Result {
    let state = HostNetworkState::load(&call, &call.item).await?;
    match state.details.pending {
        Some(_) => call.post(&(hosts::path(&call.item) + "/network/confirm"), json!({})).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(name: &str, vlan: Option<u16>, is_for_vms: bool) -> Value {
        json!({
            "id": name, "name": name, "vlan": vlan.map(|id| json!({"id": id})), "_mtu": 9000, "_uplink": "none-1",
            "_profiles": is_for_vms.then(|| json!({})),
        })
    }

    fn state() -> HostNetworkState {
        let nic =
            |name| json!({"name": name, "mac": null, "speed_mbps": null, "master": null, "addresses": [], "roles": []});
        let details = json!({
            "host_name": "n1", "config": {"interfaces": {}}, "nics": [nic("eth1"), nic("eth2")], "pending": null,
            "last": null, "edited": [], "is_restored": false,
        });
        HostNetworkState::new(
            json!({"id": "1"}),
            serde_json::from_value(details).map(std::sync::Arc::new).unwrap(),
            [].iter(),
        )
    }

    fn attachment(address: &str) -> Input {
        let assignment = json!({"assignment_method": "static", "ip": {"address": address, "netmask": "255.255.255.0"}});
        Input::new(
            json!({"host_nic": {"name": "bond0"}, "ip_address_assignments": {"ip_address_assignment": assignment}}),
        )
    }

    #[test]
    fn a_host_address_on_a_guest_vlan_puts_all_networks_of_the_bond_on_a_bridge() {
        let state = state();
        let mut setup = NetworkSetup::new(&state);
        let options = [("mode", "2"), ("miimon", "100"), ("xmit_hash_policy", "2")]
            .map(|(name, value)| json!({"name": name, "value": value}));
        let bonding =
            json!({"options": {"option": options}, "slaves": {"host_nic": [{"name": "eth1"}, {"name": "eth2"}]}});
        setup.set_bond(&Input::new(json!({"name": "bond0", "bonding": bonding}))).unwrap();
        setup.attach(network("storage", Some(7), false), &attachment("192.0.2.5")).unwrap();
        assert_eq!(setup.config.kind("bond0.7"), &InterfaceKind::Vlan { parent: "bond0".to_owned(), id: 7 });
        setup.attach(network("guests", Some(8), true), &attachment("198.51.100.5")).unwrap();
        let expected = json!({"interfaces": {
            "bond0": {"kind": {"bond": {"mode": "active-backup", "members": ["eth1", "eth2"]}}, "mtu": 9000},
            "br-bond0": {"kind": {"bridge": {"port": "bond0"}}, "mtu": 9000},
            "bond0.7": {"kind": {"vlan": {"parent": "br-bond0", "id": 7}}, "mtu": 9000, "addresses": ["192.0.2.5/24"]},
            "br-bond0.8": {
                "kind": {"vlan": {"parent": "br-bond0", "id": 8}}, "mtu": 9000, "addresses": ["198.51.100.5/24"],
            },
        }});
        assert_eq!(setup.config, serde_json::from_value::<HostNetworkConfig>(expected).unwrap());
        assert!(setup.uplinks.iter().all(|(_, uplink)| uplink == "br-bond0"));
        let settings = setup
            .options
            .for_interface("bond0")
            .bond
            .settings()
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(settings.collect::<Vec<_>>(), ["mode=balance-xor", "miimon=100", "xmit_hash_policy=layer2+3"]);
    }
}
