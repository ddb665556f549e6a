//! QoS entries. The average rates of a network QoS limit the NICs of the vNIC profiles that have it, and a storage QoS
//! limits the disks of its disk profiles. All other values are only stored.

use serde_json::{Value, json};
use statemachine::state::NicPolicy;

use super::{disk_profiles, records, vnic_profiles};
use crate::call::Call;
use crate::collection::Collection;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

pub(super) const KIND: &str = "qos";
/// Each type with its limits.
const LIMITS_BY_TYPE: [(&str, &str); 4] = [
    ("network", "inbound_average inbound_peak inbound_burst outbound_average outbound_peak outbound_burst"),
    ("storage", "max_iops max_read_iops max_write_iops max_throughput max_read_throughput max_write_throughput"),
    ("hostnetwork", "outbound_average_linkshare outbound_average_upperlimit outbound_average_realtime"),
    ("cpu", "cpu_limit"),
];
const KBPS_PER_MBPS: u32 = 1000;

pub(super) fn collections() -> Vec<Collection> {
    let list = |call: Call| async move {
        let data_center_records =
            records::list(&call, KIND).await?.into_iter().filter(|it| it["_data_center"] == call.parent.id());
        Ok(data_center_records
            .map(|it| it.merged(json!({"data_center": reference("datacenters", call.parent.id())})))
            .collect())
    };
    let entries = Collection::new("datacenters/*/qoss", KIND, list)
        .on_add(create_or_update)
        .on_update(|call: Call| async move { create_or_update(call).await.map(drop) })
        .on_remove(remove);
    vec![entries]
}

/// The entries of all data centers, for any caller, because they limit the NICs of all users.
pub(super) async fn all(call: &Call) -> Result<Vec<Value>> {
    Ok(records::from_annotations(&*call.unfiltered_site_annotations().await?, KIND))
}

pub(super) fn reference_to(qos: &Value) -> Value {
    reference(&format!("datacenters/{}/qoss", qos.text("_data_center")), qos.id())
}

/// The rates to and from a guest in kbit/s, where 0 is unlimited.
pub(super) fn in_out_rates_kbps(qos: &Value) -> [u32; 2] {
    ["inbound_average", "outbound_average"]
        .map(|name| u32::try_from(qos[name].as_u64().unwrap_or(0)).unwrap_or(u32::MAX).saturating_mul(KBPS_PER_MBPS))
}

/// Consumes a reference to a QoS of the type `kind`. An empty element gives `null`.
pub(super) async fn read_reference(call: &Call, path: &str, kind: &str) -> Result<Option<Value>> {
    let qos_reference = call.input.take(path);
    let lookup_field = if qos_reference.id().is_empty() { "name" } else { "id" };
    if qos_reference.text(lookup_field).is_empty() {
        return Ok((!qos_reference.is_null()).then_some(Value::Null));
    }
    let mut candidates = all(call).await?;
    candidates.retain(|it| it["type"] == kind && it[lookup_field] == qos_reference[lookup_field]);
    match candidates.pop() {
        Some(qos) if candidates.is_empty() => Ok(Some(qos)),
        _ => Err(call.input.invalid(path, &format!("must refer to exactly one QoS of the type `{kind}`; use its id"))),
    }
}

async fn create_or_update(call: Call) -> Result<String> {
    call.optional_reference("data_center", "datacenters").await?;
    let current_type = LIMITS_BY_TYPE.into_iter().find(|(name, _)| call.item["type"] == *name);
    let requested_type = call.input.choice("type", &LIMITS_BY_TYPE.map(|it| (it.0, it)))?;
    let (kind, limits) = requested_type.or(current_type).ok_or_else(|| call.input.missing("type"))?;
    if current_type.is_some_and(|(current_type, _)| current_type != kind) {
        return Err(call.input.invalid("type", "cannot be changed; create another QoS"));
    }
    let mut record =
        json!({"name": records::read_unique_name(&call).await?, "type": kind, "_data_center": call.parent.id()});
    for name in limits.split(' ') {
        let max = match name {
            "inbound_average" | "outbound_average" => NicPolicy::RATES_KBPS.end() / KBPS_PER_MBPS,
            "cpu_limit" => 100,
            _ => i32::MAX.unsigned_abs(),
        };
        record[name] = match call.input.number::<u32>(name)? {
            Some(value) if value > max => return Err(call.input.invalid(name, &format!("must be at most {max}"))),
            Some(value) => value.into(),
            None => call.item[name].clone(),
        };
    }
    disk_profiles::check_qos_change(&call, &record).await?;
    let id = records::existing_or_new_id(&call);
    // The record is written last, so that a repeated request completes a failed one.
    for profile in vnic_profiles_with_qos(&call, &id).await? {
        vnic_profiles::set_nic_rate_limits(&call, &profile, in_out_rates_kbps(&record)).await?;
    }
    records::write(&call, KIND, &id, &record).await.map(|()| id)
}

async fn vnic_profiles_with_qos(call: &Call, id: &str) -> Result<Vec<Value>> {
    call.items_where("vnicprofiles", |it| it["qos"].id() == id).await
}

async fn remove(call: Call) -> Result {
    let id = call.item.id();
    if let Some(profile) =
        [vnic_profiles_with_qos(&call, id).await?, disk_profiles::profiles_with_qos(&call, id).await?].concat().first()
    {
        let (qos, profile) = (call.item.text("name"), profile.text("name"));
        return Err(Fault::conflict(format!("the profile {profile} has the QoS {qos}; remove it there first")));
    }
    records::remove(&call, KIND, call.item.id()).await
}
