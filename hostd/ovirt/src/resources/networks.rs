//! Networks and their labels. Quorate's networks belong to the site, so every cluster and data center has them all.
//!
//! A network without the usage `vm` is only a record, so that no API can connect a guest to it.

use hostd_api::network::{NetworkKind, NetworkView};
use serde_json::{Value, json};
use statemachine::network::{NicFilter, PhysicalNetwork};
use statemachine::state::Nic;

use super::catalogs::reference_by_name;
use super::{data_centers, dns_label, network_usages, records};
use crate::call::{Call, annotation_key, with_prefix};
use crate::collection::Collection;
use crate::search::Field::{Number, Text};
use crate::search::Fields;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const UNTAGGED_VLAN: u16 = 0;
const LABEL_BYTES_MAX: usize = 50;

const KIND: &str = "network";
pub(super) const MANAGEMENT_NAME: &str = "ovirtmgmt";
/// As in `/v1`.
const MTU_MIN: u16 = 576;
/// The annotation that shows the default MTU as oVirt's 0.
const HAS_DEFAULT_MTU_KEY: &str = "has_default_mtu";
const DATA_CENTER_KEY: &str = "data_center";
const LABEL_KEY: &str = "label";
/// With a host's id, the annotation with the interface of a network that is a record.
const HOST_UPLINK_PREFIX: &str = "uplink/";

pub(super) fn collections() -> Vec<Collection> {
    let fields: Fields =
        &[("datacenter", Text("_data_centers")), ("vlanid", Number("vlan/id")), ("mtu", Number("mtu"))];
    let networks = |path| {
        let collection = Collection::new(path, KIND, list).with_search_fields(fields).always_read(&["data_center"]);
        collection.on_add(add).on_update(update).on_remove(remove)
    };
    let cluster_networks = Collection::new("clusters/*/networks", KIND, network_usages::list)
        .with_search_fields(fields)
        .always_read(&["data_center"])
        .on_add(assign_to_cluster)
        .on_update(|call: Call| async move {
            let usages = network_usages::read_changes(&call, &call.item)?;
            update(call.clone()).await?;
            network_usages::write_changes(&call, &call.item, &usages).await
        });
    let labels = Collection::new("networks/*/networklabels", "network_label", list_labels)
        .on_add(add_label)
        .on_remove(|call: Call| async move { set_label(&call, "").await });
    vec![networks("networks"), networks("datacenters/*/networks"), cluster_networks, labels]
}

pub(super) fn profile_reference(network: &str, profile: &str) -> Value {
    reference_by_name("vnicprofiles", &format!("{network}/{profile}"))
}

/// An uplink that no host has. It differs for each network, because two networks cannot share a segment.
pub(super) fn placeholder_uplink(id: &str) -> String {
    format!("none-{id:.8}")
}

pub(super) fn is_vm_network(network: &Value) -> bool {
    !network["_profiles"].is_null()
}

fn render(view: &NetworkView) -> Value {
    let physical = match &view.kind {
        NetworkKind::Physical(physical) | NetworkKind::Layer2(physical) => Some(physical),
        NetworkKind::Overlay(_) => None,
    };
    // An overlay has no profiles, but a NIC needs one.
    let profiles = physical.map_or(json!({Nic::DEFAULT_PROFILE: {"filter": NicFilter::Mac}}), |it| json!(it.profiles));
    let is_isolated = |name: &String| view.profile_options.get(name).is_some_and(|it| it.isolated);
    // An empty uplink is the interface with each host's cluster address.
    let lan = view.physical();
    reference_by_name("networks", &view.name).merged(json!({
        "_key": view.name, "mtu": view.mtu, "_profiles": profiles, "usages": {"usage": ["vm"]},
        "vlan": physical.and_then(|it| it.vlan).map(|id| json!({"id": id})),
        "required": physical.is_some_and(|it| it.required),
        "port_isolation": physical.is_some_and(|it| it.profiles.keys().all(is_isolated)),
        "status": if view.problems.is_empty() { "operational" } else { "non_operational" },
        "_uplink": lan.map(|it| it.uplink.as_deref().unwrap_or_default()),
        "_host_uplinks": lan.map(|it| &it.host_uplinks),
        "_failing_hosts": view.problems.iter().map(|it| &it.host_name).collect::<Vec<_>>(),
    }))
}

pub(super) async fn list(call: Call) -> Result<Vec<Value>> {
    let (data_centers, annotations) = (data_centers::views(&call).await?, call.unfiltered_site_annotations().await?);
    let mut networks: Vec<_> = call.read_list("networks").await?.iter().map(render).collect();
    let mut records = records::list(&call, KIND).await?;
    records.retain(|record| networks.iter().all(|it| it.id() != record.id()));
    networks.extend(records.into_iter().map(|record| {
        let prefix = annotation_key(record.id(), HOST_UPLINK_PREFIX);
        let uplinks: Value = with_prefix(&annotations, &prefix).collect();
        record.merged(json!({"usages": {}, "port_isolation": false, "_host_uplinks": uplinks}))
    }));
    let names: Vec<_> = data_centers.iter().map(|it| &it.name).collect();
    let parent = call.parent["_data_center"].as_str().unwrap_or(call.parent.text("name"));
    let parent_data_center = data_centers.iter().find(|it| it.name == parent);
    let complete = |network: Value| {
        let stored_annotation = |name| annotations.get(&annotation_key(network.id(), name)).map(String::as_str);
        let stored_data_center = data_centers
            .iter()
            .find(|it| Some(call.data_center_reference(it.id).id()) == stored_annotation(DATA_CENTER_KEY));
        let is_default =
            network["mtu"] == PhysicalNetwork::DEFAULT_MTU && stored_annotation(HAS_DEFAULT_MTU_KEY).is_some();
        let extra_elements = json!({
            "name": network.key(), "vdsm_name": network.key(), "_data_centers": names, "_label": stored_annotation(LABEL_KEY),
            "data_center": parent_data_center.or(stored_data_center).or(data_centers.first()).map(|it| call.data_center_reference(it.id)),
            "_mtu": network["mtu"], "mtu": if is_default { json!(0) } else { network["mtu"].clone() },
        });
        network.merged(extra_elements)
    };
    Ok(networks.into_iter().map(complete).collect())
}

/// The elements of a request. `None` leaves a setting unchanged.
struct NetworkSettings {
    /// 0 is untagged.
    vlan: Option<u16>,
    /// 0 is the default.
    mtu: Option<u16>,
    required: Option<bool>,
    is_vm_network: Option<bool>,
    is_isolated: Option<bool>,
}

impl NetworkSettings {
    fn read(call: &Call) -> Result<NetworkSettings> {
        let input = &call.input;
        let has_vlan = input.has("vlan");
        let vlan = input.number::<u16>("vlan/id")?;
        if vlan.is_none() {
            input.part("vlan").reject_unread(&Value::Null)?;
            input.take("vlan");
        }
        let usages = network_usages::read_usages(input)?;
        if usages.iter().flatten().any(|it| *it != "vm") {
            return Err(input.invalid("usages", "can only have `vm` here; set the others on a cluster's network"));
        }
        let settings = NetworkSettings {
            vlan: vlan.or(has_vlan.then_some(UNTAGGED_VLAN)),
            mtu: input.number("mtu")?,
            required: input.flag("required")?,
            is_vm_network: usages.map(|it| !it.is_empty()),
            is_isolated: input.flag("port_isolation")?,
        };
        // `/v1` does not see the settings of a record.
        for (path, value, range) in
            [("vlan", vlan, PhysicalNetwork::VLANS), ("mtu", settings.mtu, MTU_MIN..=PhysicalNetwork::MAX_MTU)]
        {
            if value.is_some_and(|it| it != 0 && !range.contains(&it)) {
                return Err(input.invalid(path, &format!("must be {} to {}", range.start(), range.end())));
            }
        }
        Ok(settings)
    }

    /// The members of a request to `/v1`.
    fn request_body(&self) -> Value {
        let mtu = self.mtu.map(|mtu| if mtu == 0 { PhysicalNetwork::DEFAULT_MTU } else { mtu });
        json!({"vlan": self.vlan, "mtu": mtu, "required": self.required})
    }

    /// Creates the network or writes its record. `before` has the settings that the request omits.
    async fn define(&self, call: &Call, key: &str, current: &Value) -> Result {
        let (id, requested) = (reference_by_name("networks", key).id().to_owned(), self.request_body());
        let requested_or = |name: &str, old: &Value, default: Value| {
            [&requested[name], old].into_iter().find(|it| !it.is_null()).cloned().unwrap_or(default)
        };
        let (vlan, required) = (
            requested_or("vlan", current.at("vlan/id"), json!(0)),
            requested_or("required", &current["required"], json!(false)),
        );
        let mtu = requested_or("mtu", &current["_mtu"], json!(PhysicalNetwork::DEFAULT_MTU));
        let is_management = key == MANAGEMENT_NAME || (current["_uplink"] == "" && current["vlan"].is_null());
        if self.is_vm_network.unwrap_or(current.is_null()) {
            // Without an uplink, an untagged network would put guests on the hosts' own segment at once.
            let uplink = (vlan == 0 && !is_management).then(|| placeholder_uplink(&id));
            let body = json!({"name": key, "vlan": vlan, "mtu": mtu, "required": required, "uplink": uplink});
            return call.post("networks", body).await;
        }
        if self.is_isolated == Some(true) {
            return Err(call.input.invalid("port_isolation", "needs the usage `vm`"));
        }
        let record = json!({
            "_key": key, "vlan": (vlan != 0).then(|| json!({"id": vlan})), "mtu": mtu, "required": required,
            "_uplink": if is_management { String::new() } else { placeholder_uplink(&id) },
        });
        records::write(call, KIND, &id, &record).await
    }

    /// Writes what is not part of the network's definition.
    async fn apply_isolation_and_mtu_flag(&self, call: &Call, id: &str) -> Result {
        let network = call.lookup("networks", id).await?;
        if let Some(isolated) = self.is_isolated.filter(|it| network["port_isolation"] != *it) {
            for (profile, _) in network["_profiles"].as_object().into_iter().flatten() {
                let path = format!("networks/{}/profiles/{profile}", network.key());
                call.write("PUT", &path, json!({"isolated": isolated})).await?;
            }
        }
        let is_default = self.mtu.map(|it| it == 0).filter(|it| *it != (network["mtu"] == 0));
        call.annotate_site(
            json!({annotation_key(id, HAS_DEFAULT_MTU_KEY): is_default.map(|it| if it { "true" } else { "" })}),
        )
        .await
    }
}

async fn add(call: Call) -> Result<String> {
    let data_center = call.optional_reference("data_center", "datacenters").await?;
    let (key, settings) = (dns_label(&call.input.required("name")?), NetworkSettings::read(&call)?);
    statemachine::names::check_network(&key).map_err(|reason| call.input.invalid("name", &reason))?;
    let id = reference_by_name("networks", &key).id().to_owned();
    if let Some(existing) = call.items_by_id("networks").await?.get(&id) {
        let existing = existing.text("name");
        let reason = format!(
            "the network {existing} has this name, and all data centers share their networks; use another name"
        );
        return Err(Fault::conflict(reason));
    }
    settings.define(&call, &key, &Value::Null).await?;
    if let Err(fault) = settings.apply_isolation_and_mtu_flag(&call, &id).await {
        return Err(call.undo_creation(&format!("networks/{key}"), fault).await);
    }
    let owner = data_center.as_ref().unwrap_or(&call.parent)["id"].clone();
    call.annotate_site(json!({annotation_key(&id, DATA_CENTER_KEY): owner})).await.map(|()| id)
}

async fn update(call: Call) -> Result {
    let (settings, network) = (NetworkSettings::read(&call)?, &*call.item);
    let (mut change, path) = (settings.request_body(), format!("networks/{}", network.key()));
    let is_for_one_data_center =
        call.optional_reference("data_center", "datacenters").await?.is_some() || !call.parent.is_null();
    let changes_mtu = change["mtu"].is_u64() && change["mtu"] != network["_mtu"];
    if is_for_one_data_center
        && network["_data_centers"].elements().len() > 1
        && (settings.vlan > Some(UNTAGGED_VLAN) || changes_mtu)
    {
        let message =
            "all data centers share this network; use another name, or change it for all without `data_center`";
        return Err(Fault::conflict(message));
    }
    if settings.vlan == Some(UNTAGGED_VLAN) {
        if !network["vlan"].is_null() {
            return Err(call.input.invalid("vlan", "cannot be removed here; create another network"));
        }
        change["vlan"].take();
    }
    let has_hosts = network["_host_uplinks"].as_object().is_some_and(|it| !it.is_empty());
    match (is_vm_network(network), settings.is_vm_network.unwrap_or(is_vm_network(network))) {
        (true, true) => call.patch(&path, change).await?,
        (true, false) if network["_uplink"].is_null() => {
            return Err(call.input.invalid("usages", "must have `vm`, because an overlay is only for guests"));
        }
        (was_for_vms, becomes_for_vms)
            if has_hosts && (was_for_vms != becomes_for_vms || settings.vlan > Some(UNTAGGED_VLAN) || changes_mtu) =>
        {
            let message =
                format!("the network {} is on NICs of hosts; detach it with `setupnetworks` first", network.key());
            return Err(Fault::conflict(message));
        }
        (true, false) => {
            // It fails while NICs use the network.
            call.write_raw("DELETE", &path, json!({"dry_run": true})).await?;
            settings.define(&call, network.key(), network).await?;
            call.delete(&path).await?;
        }
        (false, becomes_for_vms) => {
            settings.define(&call, network.key(), network).await?;
            if becomes_for_vms {
                records::remove(&call, KIND, network.id()).await?;
            }
        }
    }
    settings.apply_isolation_and_mtu_flag(&call, network.id()).await
}

async fn remove(call: Call) -> Result {
    if is_vm_network(&call.item) {
        call.delete(&format!("networks/{}", call.item.key())).await?;
    }
    records::remove(&call, KIND, call.item.id()).await?;
    network_usages::clear_usages(&call, call.item.id()).await
}

async fn assign_to_cluster(call: Call) -> Result<String> {
    let network = call.find_item(call.body_as_reference("networks").await?.id()).await?;
    let call = call.with_item(network);
    let (usages, required) = (network_usages::read_changes(&call, &call.item)?, call.input.flag("required")?);
    call.optional_reference("data_center", "datacenters").await?;
    if is_vm_network(&call.item) {
        call.patch(&format!("networks/{}", call.item.key()), json!({"required": required})).await?;
    } else {
        let settings = NetworkSettings { vlan: None, mtu: None, required, is_vm_network: None, is_isolated: None };
        settings.define(&call, call.item.key(), &call.item).await?;
    }
    network_usages::write_changes(&call, &call.item, &usages).await?;
    Ok(call.item.id().to_owned())
}

/// Sets the interface that carries the network on a host. An empty name selects the network's own uplink.
pub(super) async fn set_uplink(call: &Call, network: &Value, host: &Value, interface: &str) -> Result {
    if is_vm_network(network) {
        return call
            .patch(&format!("networks/{}", network.key()), json!({"host_uplinks": {host.key(): interface}}))
            .await;
    }
    call.annotate_site(json!({annotation_key(network.id(), &format!("{HOST_UPLINK_PREFIX}{}", host.id())): interface}))
        .await
}

async fn list_labels(call: Call) -> Result<Vec<Value>> {
    let render = |label: &Value| json!({"id": label, "network": reference("networks", call.parent.id())});
    Ok(call.parent["_label"].elements().iter().map(render).collect())
}

async fn set_label(call: &Call, label: &str) -> Result {
    call.annotate_site(json!({annotation_key(call.parent.id(), LABEL_KEY): label})).await
}

async fn add_label(call: Call) -> Result<String> {
    let label = call.input.required("id")?;
    if label.len() > LABEL_BYTES_MAX || !label.bytes().all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it)) {
        return Err(call.input.invalid("id", "must have at most 50 letters, digits, `_` and `-`"));
    }
    if let Some(existing_label) = call.parent["_label"].as_str().filter(|it| *it != label) {
        return Err(Fault::conflict(format!(
            "the network has the label {existing_label}, and can have only one; remove it first"
        )));
    }
    set_label(&call, &label).await.map(|()| label)
}
