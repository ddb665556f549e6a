//! Networks and vNIC profiles. Quorate's networks belong to the site, so every cluster and data center has them all.

use hostd_api::host_device::DeviceMappingView;
use hostd_api::network::{NetworkKind, NetworkView};
use serde_json::{Value, json};
use statemachine::network::NicFilter;
use statemachine::state::{DeviceSelector, Nic};

use super::catalogs::{MAC_FILTER, named};
use super::{data_centers, dns_label};
use crate::call::Call;
use crate::collection::Collection;
use crate::search::Field::{Number, Text};
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result};

pub(super) fn collections() -> Vec<Collection> {
    let networks = |path| {
        Collection::new(path, "network", list)
            .searched_by(&[
                ("datacenter", Text("_data_centers")),
                ("vlanid", Number("vlan/id")),
                ("mtu", Number("mtu")),
            ])
            .constants(json!({"usages": {"usage": ["vm"]}, "stp": false, "display": false, "profile_required": true}))
            .annotated(&["name", "description", "comment"])
            .always_read(&["data_center"])
            .on_update(update)
    };
    let profiles = |path| {
        Collection::new(path, "vnic_profile", profiles)
            .constants(json!({"pass_through": {"mode": "disabled"}, "port_mirroring": false, "migratable": true}))
            .annotated(&["name", "description"])
            .on_add(add_profile)
            .on_update(update_profile)
            .on_remove(|call: Call| async move { call.delete(&profile_path(&call.item)).await })
    };
    let remove = |call: Call| async move { call.delete(&format!("networks/{}", call.item.key())).await };
    vec![
        networks("networks").on_add(add).on_remove(remove),
        networks("datacenters/*/networks").on_add(add).on_remove(remove),
        networks("clusters/*/networks").on_add(assign),
        profiles("vnicprofiles"),
        profiles("networks/*/vnicprofiles"),
    ]
}

pub(super) fn profile_reference(network: &str, profile: &str) -> Value {
    named("vnicprofiles", &format!("{network}/{profile}"))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let data_centers = data_centers::views(&call).await?;
    let names: Vec<_> = data_centers.iter().map(|it| &it.name).collect();
    let requested = call.parent["_data_center"].as_str().unwrap_or(call.parent.text("name"));
    let data_center = data_centers.iter().find(|it| it.name == requested).or(data_centers.first());
    let render = |it: &NetworkView| {
        let physical = if let NetworkKind::Physical(physical) = &it.kind { Some(physical) } else { None };
        // An overlay has no profiles, but a NIC needs one.
        let profiles =
            physical.map_or(json!({Nic::DEFAULT_PROFILE: {"filter": NicFilter::Mac}}), |it| json!(it.profiles));
        named("networks", &it.name).merged(json!({
            "name": it.name, "_key": it.name, "mtu": it.mtu, "_profiles": profiles, "_data_centers": names,
            "vlan": physical.and_then(|it| it.vlan).map(|id| json!({"id": id})),
            "required": physical.is_some_and(|it| it.required),
            "status": if it.problems.is_empty() { "operational" } else { "non_operational" },
            "data_center": data_center.map(|it| call.data_center_reference(it.id)),
        }))
    };
    Ok(call.read_list("networks").await?.iter().map(render).collect())
}

fn settings(call: &Call) -> Result<Value> {
    let input = &call.input;
    let vlan = input.number::<u16>("vlan/id")?.or(input.has("vlan").then_some(0));
    // To oVirt, 0 is the default.
    let mtu = input.number::<u16>("mtu")?.map(|mtu| if mtu == 0 { 1500 } else { mtu });
    Ok(json!({"vlan": vlan, "mtu": mtu, "required": input.flag("required")?}))
}

async fn add(call: Call) -> Result<String> {
    call.referenced("data_center", "datacenters").await?;
    let (name, body) = (dns_label(&call.input.required("name")?), settings(&call)?);
    // oVirt attaches a network to NICs later. Here an untagged one would put guests on the hosts' own segment at once.
    if body["vlan"].as_u64().unwrap_or(0) == 0 {
        let next = format!("is required; create an untagged or overlay network with `quorate network create {name}`");
        return Err(call.input.invalid("vlan", &next));
    }
    call.post("networks", body.merged(json!({"name": name}))).await?;
    Ok(named("networks", &name).id().to_owned())
}

async fn update(call: Call) -> Result {
    let mut change = settings(&call)?;
    let is_for_one = call.referenced("data_center", "datacenters").await?.is_some() || !call.parent.is_null();
    if is_for_one
        && call.item["_data_centers"].elements().len() > 1
        && (change["vlan"].as_u64() > Some(0) || change["mtu"].is_u64())
    {
        let why = "all data centers share this network; use another name, or change it for all without `data_center`";
        return Err(Fault::conflict(why));
    }
    if change["vlan"] == 0 {
        if !call.item["vlan"].is_null() {
            return Err(call.input.invalid("vlan", "cannot be removed here; use `quorate network set`"));
        }
        change["vlan"].take();
    }
    call.patch(&format!("networks/{}", call.item.key()), change).await
}

async fn assign(call: Call) -> Result<String> {
    let network = call.body_as_reference("networks").await?;
    call.patch(&format!("networks/{}", network.key()), json!({"required": call.input.flag("required")?})).await?;
    Ok(network.id().to_owned())
}

async fn profiles(call: Call) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    let mappings = if_visible(call.read_list::<DeviceMappingView>("device-mappings").await)?.unwrap_or_default();
    for network in call.all_where("networks", |it| call.parent.is_null() || it.id() == call.parent.id()).await? {
        for (key, profile) in network["_profiles"].as_object().into_iter().flatten() {
            let path = format!("{}/{key}", network.key());
            let is_vf = mappings.iter().any(|it| it.profiles.contains(&path));
            all.push(profile_reference(network.key(), key).merged(json!({
                // oVirt names the first profile after its network.
                "name": if key == Nic::DEFAULT_PROFILE { network.text("name") } else { key },
                "_profile": key, "_network": network.key(), "network": named("networks", network.key()),
                "pass_through": {"mode": if is_vf { "enabled" } else { "disabled" }}, "migratable": !is_vf,
                "network_filter": (profile["filter"] == "mac" && !is_vf).then(|| named("networkfilters", MAC_FILTER)),
            })));
        }
    }
    Ok(all)
}

fn profile_path(profile: &Value) -> String {
    format!("networks/{}/profiles/{}", profile.text("_network"), profile.text("_profile"))
}

/// An empty element requests no filter.
async fn filter(call: &Call) -> Result<Option<NicFilter>> {
    let is_given = call.input.has("network_filter");
    let has_filter = call.referenced("network_filter", "networkfilters").await?.is_some();
    Ok(is_given.then_some(if has_filter { NicFilter::Mac } else { NicFilter::Vlan }))
}

fn pass_through(call: &Call) -> Result<Option<bool>> {
    call.input.choice("pass_through/mode", &[("enabled", true), ("disabled", false)])
}

/// oVirt's request names no ports, and only an admin knows which are cabled to the network. So the mapping must have
/// the name of the profile or of the network.
async fn enable_pass_through(call: &Call, network: &str, profile: &str) -> Result {
    if call.input.is_set("migratable")? {
        return Err(call.input.invalid("migratable", "must be false, because a guest with a VF cannot migrate"));
    }
    if filter(call).await? == Some(NicFilter::Mac) {
        return Err(call.input.invalid("network_filter", "does not apply to a VF; omit it"));
    }
    let mappings = call.read_list::<DeviceMappingView>("device-mappings").await?;
    let has_vfs = |it: &DeviceMappingView| it.devices.iter().any(|it| matches!(it.selector, DeviceSelector::Vfs(_)));
    let found = [profile, network].into_iter().find(|name| mappings.iter().any(|it| it.name == *name && has_vfs(it)));
    let Some(mapping) = found else {
        let next = format!(
            "needs a device mapping of VFs with the name of the profile or network; run `quorate device-mapping \
             create {profile} --device HOST,vfs=ADDRESS`"
        );
        return Err(call.input.invalid("pass_through", &next));
    };
    let path = format!("networks/{network}/profiles/{profile}/vf-mapping");
    call.write("PUT", &path, json!({"mapping": mapping})).await.map(drop)
}

async fn add_profile(call: Call) -> Result<String> {
    let network = call.referenced("network", "networks").await?.unwrap_or_else(|| Value::clone(&call.parent));
    let name = call.input.required("name")?;
    let key = dns_label(&name);
    if network.is_null() {
        return Err(call.input.missing("network"));
    }
    if network["_profiles"].get(&key).is_some() || network["name"] == name {
        return Err(Fault::conflict(format!("the network already has the profile {key}; choose another name")));
    }
    if pass_through(&call)? == Some(true) {
        enable_pass_through(&call, network.key(), &key).await?;
    } else {
        let body = json!({"filter": filter(&call).await?});
        call.write("PUT", &format!("networks/{}/profiles/{key}", network.key()), body).await?;
    }
    Ok(profile_reference(network.key(), &key).id().to_owned())
}

async fn update_profile(call: Call) -> Result {
    call.require_unchanged("network", "networks").await?;
    match (pass_through(&call)?, call.item.text("pass_through/mode") == "enabled") {
        (Some(true), false) => {
            return enable_pass_through(&call, call.item.text("_network"), call.item.text("_profile")).await;
        }
        (Some(false), true) => {
            return Err(call.input.invalid("pass_through", "cannot be disabled; create another profile"));
        }
        (_, true) => return call.finish_input(),
        (_, false) => {}
    }
    let Some(filter) = filter(&call).await? else { return Ok(()) };
    call.write("PUT", &profile_path(&call.item), json!({"filter": filter})).await.map(drop)
}
