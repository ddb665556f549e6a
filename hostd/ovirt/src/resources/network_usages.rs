//! What a cluster uses each network for. One network has each usage.
//!
//! `migration` and `display` are Quorate's network roles, which name a subnet. They take effect when a host of the
//! cluster has an address on the network, and are only annotations until then.

use hostd_api::network::NetworkRoleView;
use ipnet::IpNet;
use serde_json::{Value, json};

use super::{clusters, host_nics, networks};
use crate::Result;
use crate::call::{Call, annotation_key};
use crate::input::Input;
use crate::site::if_visible;
use crate::wire::Tree;

const CLUSTER_USAGES: [&str; 5] = ["management", "default_route", "display", "migration", "gluster"];
const NATIVE_ROLES: [&str; 2] = ["display", "migration"];
const USAGE_KEY_INFIX: &str = "usage/";

fn key(cluster: &str, usage: &str) -> String {
    annotation_key(cluster, &format!("{USAGE_KEY_INFIX}{usage}"))
}

/// Consumes `usages`.
pub(super) fn read_usages(input: &Input) -> Result<Option<Vec<&'static str>>> {
    let choices: Vec<_> = CLUSTER_USAGES.iter().chain(&["vm"]).map(|it| (*it, *it)).collect();
    let (is_given, mut usages) = (input.has("usages"), Vec::new());
    for path in input.element_paths("usages/usage") {
        usages.extend(input.choice(&path, &choices)?);
    }
    input.part("usages").reject_unread(&Value::Null)?;
    input.take("usages");
    Ok(is_given.then_some(usages))
}

/// The subnet of the first address that a host of the cluster has on the network.
async fn find_subnet(call: &Call, cluster: &str, network: &str) -> Result<Option<IpNet>> {
    for host in call.items_where("hosts", |it| it["cluster"].id() == cluster).await? {
        let state = host_nics::HostNetworkState::load(call, &host).await?;
        let attachment = state.attachments.iter().find(|it| it.network.id() == network);
        if let Some(address) = attachment.and_then(|it| state.addresses(&it.interface).next()) {
            return Ok(Some(address.trunc()));
        }
    }
    Ok(None)
}

/// The network that is on the segment of the hosts' cluster addresses.
fn management_network(networks: &[Value]) -> Option<&Value> {
    let mut on_management_uplink = networks.iter().filter(|it| it["_uplink"] == "");
    on_management_uplink
        .clone()
        .find(|it| it["vlan"].is_null())
        .or(on_management_uplink.find(|it| it.key() == networks::MANAGEMENT_NAME))
}

/// The id of the network that has the usage in the cluster `call.parent`.
async fn network_with_usage(call: &Call, networks: &[Value], usage: &str) -> Result<Option<String>> {
    let (cluster, annotations) = (call.parent.id(), call.site_annotations().await?);
    let stored_holder =
        |usage| networks.iter().find(|it| annotations.get(&key(cluster, usage)).is_some_and(|id| id == it.id()));
    let roles = if_visible(call.read_list::<NetworkRoleView>("network-roles").await)?.unwrap_or_default();
    let Some(role) = roles.iter().find(|it| it.cluster_name == call.parent.key() && it.role.as_str() == usage) else {
        let default_holder =
            stored_holder("management").or(management_network(networks)).filter(|_| usage != "gluster");
        return Ok(stored_holder(usage).or(default_holder).map(|it| it.id().to_owned()));
    };
    if let Some(requested) = stored_holder(usage)
        && find_subnet(call, cluster, requested.id()).await?.is_none()
    {
        return Ok(Some(requested.id().to_owned()));
    }
    for network in networks {
        if find_subnet(call, cluster, network.id()).await? == Some(role.subnet) {
            return Ok(Some(network.id().to_owned()));
        }
    }
    Ok(None)
}

pub(super) async fn list(call: Call) -> Result<Vec<Value>> {
    let mut networks = networks::list(call.clone()).await?;
    for usage in CLUSTER_USAGES {
        let holder = network_with_usage(&call, &networks, usage).await?;
        if let Some(network) = networks.iter_mut().find(|it| Some(it.id()) == holder.as_deref()) {
            let usages = [network.at("usages/usage").elements(), &[json!(usage)]].concat();
            network.set("usages/usage", usages);
        }
    }
    for network in &mut networks {
        network["display"] = has_usage(network, "display").into();
        network["cluster"] = crate::wire::reference("clusters", call.parent.id());
    }
    Ok(networks)
}

fn has_usage(network: &Value, usage: &str) -> bool {
    network.at("usages/usage").elements().iter().any(|it| it == usage)
}

/// Consumes `usages` and `display`. Returns the usages that the network gains or loses. As in oVirt, `vm` is not a
/// setting of the cluster.
pub(super) fn read_changes(call: &Call, network: &Value) -> Result<Vec<(&'static str, bool)>> {
    let (usages, display) = (read_usages(&call.input)?, call.input.flag("display")?);
    let change = |usage: &'static str| {
        let is_enabled = display.filter(|_| usage == "display").or(usages.as_ref().map(|it| it.contains(&usage)))?;
        (is_enabled != has_usage(network, usage)).then_some((usage, is_enabled))
    };
    Ok(CLUSTER_USAGES.into_iter().filter_map(change).collect())
}

pub(super) async fn write_changes(call: &Call, network: &Value, changes: &[(&'static str, bool)]) -> Result {
    for (usage, is_enabled) in changes {
        if NATIVE_ROLES.contains(usage) {
            let subnet = if *is_enabled { find_subnet(call, call.parent.id(), network.id()).await? } else { None };
            if subnet.is_some() || !is_enabled {
                set_role(call, &call.parent, usage, subnet).await?;
            }
        }
        call.annotate_site(json!({key(call.parent.id(), usage): if *is_enabled { network.id() } else { "" }})).await?;
    }
    Ok(())
}

async fn set_role(call: &Call, cluster: &Value, role: &str, subnet: Option<IpNet>) -> Result {
    let (method, path) = (subnet.map_or("DELETE", |_| "PUT"), clusters::path(cluster.key()));
    call.write_raw(method, &format!("{path}/network-roles/{role}"), json!({"subnet": subnet})).await.map(drop)
}

/// Applies the usages of a network on which a host of the cluster has got an address.
pub(super) async fn apply_stored_roles(call: &Call, cluster: &str, network: &str) -> Result {
    for role in NATIVE_ROLES {
        if call.site_annotations().await?.get(&key(cluster, role)).is_some_and(|id| id == network)
            && let Some(subnet) = find_subnet(call, cluster, network).await?
        {
            set_role(call, &call.lookup("clusters", cluster).await?, role, Some(subnet)).await?;
        }
    }
    Ok(())
}

/// A later network with the same name has the same id, and must not inherit the usages.
pub(super) async fn clear_usages(call: &Call, network: &str) -> Result {
    let annotations = call.site_annotations().await?;
    let usage_annotations = annotations.iter().filter(|(key, id)| *id == network && key.contains(USAGE_KEY_INFIX));
    call.annotate_site(usage_annotations.map(|(key, _)| (key.clone(), "")).collect()).await
}
