//! Converts NICs. A NIC that would reach more than in the source is left out, unless a network of the site or a
//! mapping replaces its restriction.

use std::collections::{BTreeMap, BTreeSet};

use guest::{MachineType, Nic, NicModel, NicPolicy, VmSpec};

use super::{DeviceConverter, NETWORK_PREFIX, Options, networks};
use crate::error::{Error, Result};
use crate::model::{Restriction, SourceNic};

#[derive(Default)]
pub(super) struct Nics {
    pub(super) attached: Vec<Nic>,
    pub(super) omitted: Vec<String>,
    pub(super) invalid_bridges: BTreeSet<String>,
}

pub(super) fn convert(
    mut source: Vec<SourceNic>,
    machine: MachineType,
    disk_count: usize,
    options: &Options,
    devices: &mut DeviceConverter,
) -> Result<Nics> {
    for nic in &mut source {
        let is_mapped =
            |name: &mut String| options.bridges.keys().any(|old| old == name || old.starts_with(&format!("{name}.")));
        if let Some(name) = nic.alternative_network_name.take_if(is_mapped) {
            nic.network = name;
        }
    }
    check_used("--attach", &options.nics, source.iter().map(|nic| nic.id.clone()))?;
    check_used(
        bridge_option(options),
        &options.bridges,
        source.iter().flat_map(|nic| [nic.network.clone(), nic.segment()]),
    )?;
    let max_nics = VmSpec::MAX_NICS.min(usize::from(machine.slot_count()) - disk_count);
    let mut nics = Nics::default();
    for nic in source {
        let explicit_target = options.nics.get(&nic.id);
        let matching_network = networks::find(&options.networks, &nic).map(|it| format!("{NETWORK_PREFIX}{}", it.name));
        let mapped_target = options.bridges.get(&nic.segment()).or(matching_network.as_ref());
        let target = explicit_target.or(mapped_target);
        let site_network = target.and_then(|target| target.strip_prefix(NETWORK_PREFIX));
        let bridge = target.unwrap_or(&nic.network).clone();
        let is_valid = site_network.is_some() || is_bridge_name(&bridge);
        let SourceNic {
            id,
            alias,
            mac,
            emulated_model,
            is_vf,
            network,
            alternative_network_name: _,
            restrictions,
            rates_kbps: [rate_in_kbps, rate_out_kbps],
            slot,
            guest_interface_name,
            boot_index,
            notices,
        } = nic;
        let id = devices.unique_id(&id);
        let title = if alias.is_empty() || alias == id { format!("NIC {id}") } else { format!("NIC {id} ({alias:?})") };
        let mut notice = |text: String| devices.notices.push(text);

        let usable_mac =
            mac.filter(|mac| mac.is_unicast() && !mac.is_zero() && nics.attached.iter().all(|it| it.mac != Some(*mac)));
        if let Some(mac) = mac.filter(|_| usable_mac.is_none()) {
            notice(format!(
                "the MAC address {mac} of {title}, which is not a unique unicast address: it gets a new one"
            ));
        }
        if is_vf {
            let mac = usable_mac.filter(|_| !options.new_macs).map(|mac| format!(",mac={mac}")).unwrap_or_default();
            let (vm, network) = (&options.name, site_network.unwrap_or("NETWORK"));
            notice(format!(
                "the SR-IOV VF of {title}: to get one, run `quorate device-mapping create MAPPING --device \
                 HOST,vfs=ADDRESS && quorate network profile set {network} sriov --vf-mapping MAPPING && quorate vm \
                 set {vm} --nic id={id},network={network},profile=sriov{mac}` with a --nic for each other NIC"
            ));
        }
        let is_free = |slot: &u8| {
            (1..=machine.slot_count()).contains(slot) && nics.attached.iter().all(|it| it.slot != Some(*slot))
        };
        let (model, driver) = match emulated_model.is_none() || options.force_virtio {
            true => (NicModel::Virtio, "the driver (`virtio_net` on Linux, `NetKVM` on Windows)"),
            false => (NicModel::E1000e, "the driver for the Intel 82574L, which Linux and Windows include"),
        };
        let port = site_network.map_or_else(|| Nic::new(&id, &bridge), |name| Nic::on_network(&id, name));
        // Only a site that has networks can store a link state.
        let link_down =
            site_network.is_some() && explicit_target.is_none() && restrictions.contains(&Restriction::Disconnected);
        let mut nic = Nic { mac: usable_mac, slot: slot.filter(is_free), model, link_down, ..port };
        let limits = NicPolicy { rate_in_kbps, rate_out_kbps, ..NicPolicy::default() };
        if nic.is_on_network() {
            nic.set_policy(limits);
        } else if !limits.is_default() {
            notice(format!("the limits {limits} of {title}: only a NIC on a network can have them"));
        }

        // A mapping of the network replaces its kind and its VLAN, but not a filter or a trunk.
        let is_replaced = |it: &&Restriction| {
            mapped_target.is_some()
                && matches!(
                    it,
                    Restriction::NotBridged(_)
                        | Restriction::UnknownBridge(_)
                        | Restriction::Vlan(_)
                        | Restriction::PortGroup(_)
                )
        };
        let definition = options.networks.iter().find(|network| Some(network.name.as_str()) == site_network);
        let is_preserved = |it: &Restriction| match it {
            Restriction::Disconnected => link_down,
            Restriction::Filter(filter) => definition.is_some_and(|network| network.replaces_filter(filter)),
            _ => false,
        };
        let remaining: Vec<String> =
            restrictions.iter().filter(|it| !is_replaced(it) && !is_preserved(it)).map(describe).collect();
        let remaining = remaining.join(", and ");
        let cause = if !remaining.is_empty() && explicit_target.is_none() {
            Some(remaining.clone())
        } else if nics.attached.len() == max_nics {
            Some(format!("the VM has no slot for more than {max_nics} NICs"))
        } else if !is_valid && !options.keep_invalid_bridges {
            Some("that is not a valid bridge name".to_owned())
        } else {
            None
        };
        if let Some(cause) = cause {
            let boot_note = if boot_index.is_some() { ", also from the boot order" } else { "" };
            let command = hotplug_command(&nic, &restrictions, options);
            let can_filter = nic.is_on_network() && restrictions.iter().any(|it| matches!(it, Restriction::Filter(_)));
            let filter = if can_filter {
                ", with `,group=NAME` appended for a security group that replaces the filter"
            } else {
                ""
            };
            notice(format!(
                "{title} on network {network:?} is left out{boot_note}: {cause}; to add it, run `{command}`{filter}"
            ));
            nics.omitted.push(id);
            continue;
        }
        if let Some(old) = emulated_model.filter(|old| !old.eq_ignore_ascii_case(model.as_str())) {
            notice(format!(
                "the model of {title}: {old} becomes {}, so the guest needs {driver}, and the interface may get a new \
                 name and lose its static addresses",
                model.as_str()
            ));
        }
        let guest_interface_name =
            guest_interface_name.or_else(|| slot.filter(|_| nic.slot.is_none()).map(|slot| format!("ens{slot}")));
        if let Some(name) = guest_interface_name {
            notice(format!(
                "the interface name {name} of {title}: it changes in the guest; settings that match the MAC address \
                 still apply"
            ));
        }
        notices.into_iter().for_each(&mut notice);
        if !remaining.is_empty() {
            notice(format!("{title} is a plain, connected port of {}, although {remaining}", nic.attachment()));
        } else if let Some(name) = site_network {
            let detail = restrictions.iter().find(is_replaced).map(|it| format!(", where {}", describe(it)));
            let link = if link_down { ", with its link down" } else { "" };
            notice(format!(
                "the network {network:?} of {title}{}: the NIC is on network {name}{link}",
                detail.unwrap_or_default()
            ));
        } else if let Some(replaced) = restrictions.iter().find(is_replaced) {
            notice(format!("{title} is an untagged port of {bridge}; in the source {}", describe(replaced)));
        }
        if !is_valid {
            nics.invalid_bridges.insert(bridge);
        }
        devices.add_boot_entry(boot_index, &id);
        nics.attached.push(nic);
    }
    Ok(nics)
}

fn describe(restriction: &Restriction) -> String {
    match restriction {
        Restriction::NotBridged(kind) => format!("it was not on a host bridge ({kind})"),
        Restriction::UnknownBridge(place) => format!("it was {place}"),
        Restriction::Vlan(tag) => format!("it had the VLAN tag {tag}"),
        Restriction::PortGroup(name) => format!("it was in the port group {name}, which may set a VLAN"),
        Restriction::Trunk(tags) => format!("it was a trunk for the VLANs {tags}"),
        Restriction::Disconnected => "it was disconnected (link down)".to_owned(),
        Restriction::Filter(filter) => format!("its traffic was filtered by {filter}"),
    }
}

/// The command that adds a NIC later, after the one that creates its VLAN or its trunk.
fn hotplug_command(nic: &Nic, restrictions: &[Restriction], options: &Options) -> String {
    let sanitize_tags =
        |text: &str| text.replace(';', ",").replace(|it: char| !it.is_ascii_digit() && !",-".contains(it), "");
    let (Nic { id, network, .. }, name) = (nic, &options.name);
    let setup = restrictions.iter().find_map(|restriction| match restriction {
        Restriction::Vlan(tag) if network.is_empty() && !options.networks.is_empty() => {
            let tag = sanitize_tags(tag);
            Some((format!("quorate network create vlan{tag} --vlan {tag} && "), format!("network=vlan{tag}")))
        }
        Restriction::Trunk(tags) if !network.is_empty() => {
            let tags = sanitize_tags(tags);
            let profile = format!("trunk-{}", tags.replace(',', "-"));
            let create = format!("quorate network profile set {network} {profile} --trunk {tags} && ");
            Some((create, format!("network={network},profile={profile}")))
        }
        _ => None,
    });
    let port = if network.is_empty() { "bridge=BRIDGE".to_owned() } else { format!("network={network}") };
    let (setup, port) = setup.unwrap_or((String::new(), port));
    let mac = nic.mac.filter(|_| !options.new_macs).map(|mac| format!(",mac={mac}")).unwrap_or_default();
    let slot = nic.slot.map(|slot| format!(",slot={slot}")).unwrap_or_default();
    let model = if nic.model == NicModel::Virtio { String::new() } else { format!(",model={}", nic.model.as_str()) };
    let limits: String = nic.policy().options().iter().map(|option| format!(",{option}")).collect();
    format!("{setup}quorate vm hotplug {name} --nic id={id},{port}{mac}{model}{slot}{limits}")
}

/// The option that the user has typed for the mappings.
fn bridge_option(options: &Options) -> &'static str {
    if options.bridges.values().all(|target| target.starts_with(NETWORK_PREFIX)) { "--network" } else { "--bridge" }
}

/// A mapping that matches nothing is probably mistyped, and would leave its NIC on another network.
pub(super) fn check_used(
    option: &'static str,
    map: &BTreeMap<String, String>,
    source_names: impl Iterator<Item = String>,
) -> Result<()> {
    let source_names: BTreeSet<String> = source_names.filter(|name| !name.is_empty()).collect();
    match map.keys().find(|key| !source_names.contains(*key)) {
        Some(key) => {
            Err(Error::UnusedMapping { option, wanted: key.clone(), found: source_names.into_iter().collect() })
        }
        None => Ok(()),
    }
}

/// Mirrors the validation in `statemachine`.
fn is_bridge_name(name: &str) -> bool {
    name.len() <= Nic::MAX_BRIDGE_NAME
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
