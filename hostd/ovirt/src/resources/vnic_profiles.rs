//! vNIC profiles. In Quorate, rate limits and mirroring are settings of a NIC, so they are copied to the profile's
//! NICs.

use hostd_api::host_device::DeviceMappingView;
use hostd_api::network::NetworkDetails;
use serde_json::{Value, json};
use statemachine::network::NicFilter;
use statemachine::state::{DeviceSelector, Nic};

use super::catalogs::{MAC_FILTER, reference_by_name};
use super::networks::{is_vm_network, profile_reference};
use super::{dns_label, qos};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result};

const QOS: &str = "qos";
const MIRRORING: &str = "port_mirroring";

pub(super) fn collections() -> Vec<Collection> {
    let profiles = |path| {
        Collection::new(path, "vnic_profile", list)
            .on_add(add)
            .on_update(update)
            .on_remove(|call: Call| async move { call.delete(&path_of(&call.item)).await })
    };
    vec![profiles("vnicprofiles"), profiles("networks/*/vnicprofiles")]
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (mut profiles, annotations, qos_entries) =
        (Vec::new(), call.unfiltered_site_annotations().await?, qos::all(&call).await?);
    let mappings = if_visible(call.read_list::<DeviceMappingView>("device-mappings").await)?.unwrap_or_default();
    for network in call.items_where("networks", |it| call.parent.is_null() || it.id() == call.parent.id()).await? {
        for (key, profile) in network["_profiles"].as_object().into_iter().flatten() {
            let (profile_item, path) = (profile_reference(network.key(), key), format!("{}/{key}", network.key()));
            let is_vf = mappings.iter().any(|it| it.profiles.contains(&path));
            let stored_annotation = |name| annotations.get(&annotation_key(profile_item.id(), name));
            let qos = qos_entries.iter().find(|it| stored_annotation(QOS).is_some_and(|id| id == it.id()));
            let elements = json!({
                // oVirt names the first profile after its network.
                "name": if key == Nic::DEFAULT_PROFILE { network.text("name") } else { key },
                "_profile": key, "_network": network.key(), "network": reference_by_name("networks", network.key()),
                "pass_through": {"mode": if is_vf { "enabled" } else { "disabled" }}, "migratable": !is_vf,
                "network_filter": (profile["filter"] == "mac" && !is_vf).then(|| reference_by_name("networkfilters", MAC_FILTER)),
                "qos": qos.map(qos::reference_to), "_rates": qos.map_or([0, 0], qos::in_out_rates_kbps),
                "port_mirroring": stored_annotation(MIRRORING).is_some(),
            });
            profiles.push(profile_item.merged(elements));
        }
    }
    Ok(profiles)
}

fn path_of(profile: &Value) -> String {
    format!("networks/{}/profiles/{}", profile.text("_network"), profile.text("_profile"))
}

/// Gives a NIC the rates and the mirroring of `profile`, before it moves there. A setting that its former profile has
/// in common with that one is kept, because `/v1` may have set it.
pub(super) async fn apply_policy(call: &Call, profile: &Value, nic: &mut Nic) -> Result {
    let profiles = call.items_by_id("vnicprofiles").await?;
    let former_profile = profiles.get(profile_reference(&nic.network, nic.profile_name()).id()).unwrap_or(&Value::Null);
    let rates = |it: &Value| serde_json::from_value::<[u32; 2]>(it["_rates"].clone()).unwrap_or_default();
    if rates(profile) != rates(former_profile) {
        [nic.rate_in_kbps, nic.rate_out_kbps] = rates(profile);
    }
    if (profile[MIRRORING] == true) != (former_profile[MIRRORING] == true) {
        nic.mirror = profile[MIRRORING] == true;
    }
    Ok(())
}

async fn change_nics(call: &Call, profile: &Value, change: Value) -> Result {
    let network: NetworkDetails = call.read_item(&format!("networks/{}", profile.text("_network"))).await?;
    let physical = network.nics.iter().filter(|it| it.profile == profile.text("_profile")).map(|it| (it.vm, &it.nic));
    let nics: Vec<_> = physical.chain(network.addresses.iter().map(|it| (it.vm, &it.nic))).collect();
    for (vm, nic) in nics {
        call.patch(&format!("vms/{vm}/nics/{nic}"), change.clone()).await?;
    }
    Ok(())
}

pub(super) async fn set_nic_rate_limits(call: &Call, profile: &Value, [inbound, outbound]: [u32; 2]) -> Result {
    match profile["_rates"] == json!([inbound, outbound]) {
        true => Ok(()),
        false => change_nics(call, profile, json!({"rate_in_kbps": inbound, "rate_out_kbps": outbound})).await,
    }
}

/// The settings of a profile that are copied to its NICs. `None` leaves one unchanged.
struct ProfilePolicy {
    /// `null` removes it.
    qos: Option<Value>,
    is_mirroring: Option<bool>,
}

impl ProfilePolicy {
    async fn read(call: &Call, is_vf: bool) -> Result<ProfilePolicy> {
        let policy = ProfilePolicy {
            qos: qos::read_reference(call, QOS, "network").await?.filter(|it| it.id() != call.item[QOS].id()),
            is_mirroring: call.input.flag(MIRRORING)?.filter(|it| *it != (call.item[MIRRORING] == true)),
        };
        let has_qos = !policy.qos.as_ref().unwrap_or(&call.item[QOS]).is_null();
        if is_vf && (has_qos || policy.is_mirroring.unwrap_or(call.item[MIRRORING] == true)) {
            return Err(call.input.invalid("pass_through", "excludes `qos` and `port_mirroring`; remove them"));
        }
        Ok(policy)
    }

    /// The annotations are written last, so that a repeated request completes a failed one.
    async fn write(&self, call: &Call, id: &str) -> Result {
        if let Some(qos) = self.qos.as_ref().filter(|_| !call.item.is_null()) {
            set_nic_rate_limits(call, &call.item, qos::in_out_rates_kbps(qos)).await?;
        }
        if let Some(mirror) = self.is_mirroring.filter(|_| !call.item.is_null()) {
            change_nics(call, &call.item, json!({"mirror": mirror})).await?;
        }
        let values = json!({
            annotation_key(id, QOS): self.qos.as_ref().map(Tree::id),
            annotation_key(id, MIRRORING): self.is_mirroring.map(|it| if it { "true" } else { "" }),
        });
        call.annotate_site(values).await
    }
}

/// An empty element requests no filter.
async fn read_filter(call: &Call) -> Result<Option<NicFilter>> {
    let is_given = call.input.has("network_filter");
    let has_filter = call.optional_reference("network_filter", "networkfilters").await?.is_some();
    Ok(is_given.then_some(if has_filter { NicFilter::Mac } else { NicFilter::Vlan }))
}

fn read_pass_through_enabled(call: &Call) -> Result<Option<bool>> {
    call.input.choice("pass_through/mode", &[("enabled", true), ("disabled", false)])
}

/// oVirt's request names no ports, and only an admin knows which are cabled to the network. So the mapping must have
/// the name of the profile or of the network.
async fn enable_pass_through(call: &Call, network: &str, profile: &str) -> Result {
    if call.input.is_set("migratable")? {
        return Err(call.input.invalid("migratable", "must be false, because a guest with a VF cannot migrate"));
    }
    if call.lookup("networks", reference_by_name("networks", network).id()).await?["port_isolation"] == true {
        return Err(call
            .input
            .invalid("pass_through", "would bypass the network's `port_isolation`; use another network"));
    }
    if read_filter(call).await? == Some(NicFilter::Mac) {
        return Err(call.input.invalid("network_filter", "does not apply to a VF; omit it"));
    }
    let mappings = call.read_list::<DeviceMappingView>("device-mappings").await?;
    let has_vfs = |it: &DeviceMappingView| it.devices.iter().any(|it| matches!(it.selector, DeviceSelector::Vfs(_)));
    let mapping_name =
        [profile, network].into_iter().find(|name| mappings.iter().any(|it| it.name == *name && has_vfs(it)));
    let Some(mapping) = mapping_name else {
        let reason = format!(
            "needs a device mapping of VFs with the name of the profile or network; run `quorate device-mapping \
             create {profile} --device HOST,vfs=ADDRESS`"
        );
        return Err(call.input.invalid("pass_through", &reason));
    };
    let path = format!("networks/{network}/profiles/{profile}/vf-mapping");
    call.write("PUT", &path, json!({"mapping": mapping})).await.map(drop)
}

async fn add(call: Call) -> Result<String> {
    let network = call.optional_reference("network", "networks").await?.unwrap_or_else(|| Value::clone(&call.parent));
    let name = call.input.required("name")?;
    let key = dns_label(&name);
    if network.is_null() {
        return Err(call.input.missing("network"));
    }
    if !is_vm_network(&network) {
        let reason = format!("the network {} is not for VMs; give it the usage `vm` first", network.text("name"));
        return Err(Fault::conflict(reason));
    }
    if network["_profiles"].get(&key).is_some() || network["name"] == name {
        return Err(Fault::conflict(format!("the network already has the profile {key}; choose another name")));
    }
    let (is_vf, is_isolated) = (read_pass_through_enabled(&call)? == Some(true), network["port_isolation"] == true);
    let (policy, path) =
        (ProfilePolicy::read(&call, is_vf).await?, format!("networks/{}/profiles/{key}", network.key()));
    if is_vf {
        enable_pass_through(&call, network.key(), &key).await?;
    } else {
        call.input.ignore_elements(&["migratable"]);
        let body = json!({"filter": read_filter(&call).await?, "isolated": is_isolated.then_some(true)});
        call.write("PUT", &path, body).await?;
    }
    let id = profile_reference(network.key(), &key).id().to_owned();
    match policy.write(&call, &id).await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&path, fault).await),
    }
}

async fn update(call: Call) -> Result {
    call.require_unchanged("network", "networks").await?;
    let was_vf = call.item.text("pass_through/mode") == "enabled";
    let is_vf = read_pass_through_enabled(&call)?.unwrap_or(was_vf);
    let policy = ProfilePolicy::read(&call, is_vf).await?;
    match (was_vf, is_vf) {
        (false, true) => enable_pass_through(&call, call.item.text("_network"), call.item.text("_profile")).await?,
        (true, false) => return Err(call.input.invalid("pass_through", "cannot be disabled; create another profile")),
        (true, true) => {}
        (false, false) => {
            call.input.ignore_elements(&["migratable"]);
            if let Some(filter) = read_filter(&call).await? {
                call.write("PUT", &path_of(&call.item), json!({"filter": filter})).await?;
            }
        }
    }
    policy.write(&call, call.item.id()).await
}
