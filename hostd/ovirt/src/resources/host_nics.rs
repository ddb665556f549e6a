//! The interfaces of a host, and the networks on them.

use std::net::IpAddr;
use std::sync::Arc;

use hostd_api::network::{HostNetworkView, HostNicView};
use ipnet::IpNet;
use serde_json::{Value, json};
use statemachine::network::{BondingMode, HostInterface, InterfaceKind};

use super::{host_network_setup, hosts, statistics};
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference};

/// The kernel's values of bond options that clients send as their numbers.
pub(super) const ENUMERATED_BOND_OPTIONS: [(&str, &[&str]); 3] = [
    ("mode", &["balance-rr", "active-backup", "balance-xor", "broadcast", "802.3ad", "balance-tlb", "balance-alb"]),
    ("xmit_hash_policy", &["layer2", "layer3+4", "layer2+3", "encap2+3", "encap3+4"]),
    ("lacp_rate", &["slow", "fast"]),
];

pub(super) fn collections() -> Vec<Collection> {
    let attachments = |path| {
        Collection::new(path, "network_attachment", list_attachments).on_update(host_network_setup::update_attachment)
    };
    vec![
        Collection::new("hosts/*/nics", "host_nic", list_nics),
        attachments("hosts/*/networkattachments"),
        attachments("hosts/*/nics/*/networkattachments"),
    ]
}

/// A network on an interface of a host.
pub(super) struct Attachment {
    pub(super) id: String,
    pub(super) network: Value,
    /// The NIC or bond. It is the port if the uplink is a bridge that Quorate manages.
    pub(super) nic: String,
    /// The interface that has, or would have, the host's addresses on the network.
    pub(super) interface: String,
}

pub(super) struct HostNetworkState {
    pub(super) host: Value,
    pub(super) details: Arc<HostNetworkView>,
    pub(super) attachments: Vec<Attachment>,
}

impl HostNetworkState {
    pub(super) async fn load(call: &Call, host: &Value) -> Result<HostNetworkState> {
        let path = hosts::path(host) + "/network";
        let details = call.cached(&path, call.read_item(&path)).await?;
        Ok(HostNetworkState::new(host.clone(), details, call.items_by_id("networks").await?.values()))
    }

    pub(super) fn new<'a>(
        host: Value,
        details: Arc<HostNetworkView>,
        networks: impl Iterator<Item = &'a Value>,
    ) -> HostNetworkState {
        let mut state = HostNetworkState { host, details, attachments: Vec::new() };
        state.attachments = networks.filter_map(|network| state.find_attachment(network)).collect();
        state
    }

    fn find_attachment(&self, network: &Value) -> Option<Attachment> {
        let (host_uplinks, config) = (&network["_host_uplinks"], &self.details.config);
        let uplink = host_uplinks[self.host.key()]
            .as_str()
            .or(host_uplinks[self.host.id()].as_str())
            .or(network["_uplink"].as_str())?;
        let uplink = &if uplink.is_empty() { self.management_nic()? } else { self.nic(uplink)? }.nic.name;
        let nic = if let InterfaceKind::Bridge { port } = config.kind(uplink) { port } else { uplink };
        let interface = network.at("vlan/id").as_u64().map_or(uplink.clone(), |vlan| {
            let is_same_vlan =
                |kind: &InterfaceKind| matches!(kind, InterfaceKind::Vlan { id, .. } if u64::from(*id) == vlan);
            let vlan_interface = config.upper_interfaces(uplink).find(|(_, kind)| is_same_vlan(kind));
            vlan_interface.map_or(format!("{uplink}.{vlan}"), |(name, _)| name.clone())
        });
        let id = uuid_from_name(format!("{}/attachment/{}", self.host.id(), network.id()));
        Some(Attachment { id, network: network.clone(), nic: nic.clone(), interface })
    }

    pub(super) fn nic(&self, name: &str) -> Option<&HostNicView> {
        self.details.nics.iter().find(|it| it.nic.name == name)
    }

    /// The interface with the host's cluster address.
    pub(super) fn management_nic(&self) -> Option<&HostNicView> {
        self.details.nics.iter().find(|it| it.roles.iter().any(|role| role == "management"))
    }

    pub(super) fn nic_id(&self, name: &str) -> String {
        uuid_from_name(format!("host/{}/nic/{name}", self.host["_number"]))
    }

    fn nic_reference(&self, name: &str) -> Value {
        reference(&format!("hosts/{}/nics", self.host.id()), self.nic_id(name))
    }

    fn configured_interface(&self, name: &str) -> Option<&HostInterface> {
        self.details.config.interfaces.get(name)
    }

    /// The configured addresses come first, because the host reports a change later than it applies it.
    pub(super) fn addresses(&self, name: &str) -> impl Iterator<Item = IpNet> {
        let configured = self.configured_interface(name).into_iter().flat_map(|it| &it.addresses);
        configured.chain(self.nic(name).into_iter().flat_map(|it| &it.nic.addresses)).copied()
    }

    /// The boot protocol and the address of one family.
    fn method_and_ip(&self, name: &str, is_ipv4: bool) -> (&'static str, Value) {
        let (definition, is_in_family) = (self.configured_interface(name), |ip: IpAddr| ip.is_ipv4() == is_ipv4);
        let address = self.addresses(name).find(|it| is_in_family(it.addr()));
        let method = match definition {
            Some(it) if is_ipv4 && it.dhcp => "dhcp",
            Some(it) if !is_ipv4 && it.autoconf => "autoconf",
            _ if address.is_some() => "static",
            _ => "none",
        };
        let ip = json!({
            "address": address.map(|it| it.addr()), "version": if is_ipv4 { "v4" } else { "v6" },
            "netmask": address.map(|it| if is_ipv4 { it.netmask().to_string() } else { it.prefix_len().to_string() }),
            "gateway": definition.and_then(|it| it.gateways.iter().find(|it| is_in_family(**it))),
        });
        (method, ip)
    }

    fn render_bonding(&self, name: &str) -> Option<Value> {
        let InterfaceKind::Bond { mode, members } = self.details.config.kind(name) else { return None };
        let mut options = self.details.options.for_interface(name).bond;
        let mode = *options.mode.insert(options.mode(*mode));
        // Ansible compares these texts.
        let title = match mode {
            BondingMode::ActiveBackup => Some("Active-Backup"),
            BondingMode::BalanceXor => Some("Load balance (balance-xor)"),
            BondingMode::Lacp => Some("Dynamic link aggregation (802.3ad)"),
            _ => None,
        };
        let render = |(name, value): (&str, String)| {
            let values = ENUMERATED_BOND_OPTIONS
                .iter()
                .find(|(option_name, _)| *option_name == name)
                .map_or(&[][..], |(_, it)| it);
            let value = values.iter().position(|it| *it == value).map_or(value, |number| number.to_string());
            json!({"name": name, "value": value, "type": title.filter(|_| name == "mode")})
        };
        let options: Vec<_> = options.settings().into_iter().map(render).collect();
        let members: Vec<_> = members.iter().map(|it| self.nic_reference(it)).collect();
        Some(json!({"options": {"option": options}, "slaves": {"host_nic": members}}))
    }
}

async fn list_nics(call: Call) -> Result<Vec<Value>> {
    let state = HostNetworkState::load(&call, &call.parent).await?;
    let kernel = statistics::kernel_status(&call, &call.parent).await?;
    let render = |HostNicView { nic, .. }: &HostNicView| {
        let (link, network) =
            (kernel.links.get(&nic.name), state.attachments.iter().find(|it| it.interface == nic.name));
        let [(protocol, ip), (ipv6_protocol, ipv6)] = [true, false].map(|it| state.method_and_ip(&nic.name, it));
        let (parent, vlan) = match state.details.config.kind(&nic.name) {
            InterfaceKind::Vlan { parent, id } => (Some(parent), Some(json!({"id": id}))),
            _ => (None, None),
        };
        json!({
            "id": state.nic_id(&nic.name), "name": nic.name, "mac": {"address": nic.mac}, "_host": call.parent.key(),
            "speed": nic.speed_mbps.map(|mbps| u64::from(mbps) * 1_000_000), "mtu": link.and_then(|it| it.mtu),
            "status": link.map(|it| if it.is_up { "up" } else { "down" }), "bonding": state.render_bonding(&nic.name),
            "boot_protocol": protocol, "ip": ip["address"].is_string().then_some(&ip),
            "ipv6_boot_protocol": ipv6_protocol, "ipv6": ipv6["address"].is_string().then_some(&ipv6),
            "base_interface": parent, "vlan": vlan, "host": reference("hosts", call.parent.id()),
            "network": network.map(|it| reference("networks", it.network.id())),
        })
    };
    Ok(state.details.nics.iter().map(render).collect())
}

/// The state of the host that `call.parent` is, or that it is a NIC of.
pub(super) async fn load_parent_host_state(call: &Call) -> Result<HostNetworkState> {
    match call.parent["host"]["id"].as_str() {
        Some(id) => {
            HostNetworkState::load(call, call.items_by_id("hosts").await?.get(id).unwrap_or(&Value::Null)).await
        }
        None => HostNetworkState::load(call, &call.parent).await,
    }
}

async fn list_attachments(call: Call) -> Result<Vec<Value>> {
    let state = load_parent_host_state(&call).await?;
    let render = |it: &Attachment| {
        let assignments = [true, false].map(|is_ipv4| state.method_and_ip(&it.interface, is_ipv4));
        let assignments = assignments.map(|(method, ip)| json!({"assignment_method": method, "ip": ip}));
        json!({
            "id": it.id, "host": reference("hosts", state.host.id()), "host_nic": state.nic_reference(&it.nic),
            "network": reference("networks", it.network.id()),
            "in_sync": !it.network["_failing_hosts"].elements().iter().any(|it| it == state.host.key()),
            "ip_address_assignments": {"ip_address_assignment": assignments},
        })
    };
    let is_listed = |it: &&Attachment| call.parent["host"].is_null() || call.parent["name"] == it.nic;
    Ok(state.attachments.iter().filter(is_listed).map(render).collect())
}
