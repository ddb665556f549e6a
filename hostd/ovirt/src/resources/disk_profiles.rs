//! Disk profiles. As in a new oVirt site, each data domain has one with its id and name, and without a QoS.
//!
//! Quorate limits an attachment, so the limits of a profile's QoS are copied when a disk is attached. A change that an
//! existing attachment would miss is rejected.

use serde_json::{Value, json};
use statemachine::state::{Annotations, RateLimit};

use super::export_domains::is_export;
use super::{MIB, qos, records, storage_domains};
use crate::call::Call;
use crate::collection::Collection;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const KIND: &str = "disk_profile";
/// The annotation of a disk with the id of its profile, unless that is the default one.
pub(super) const PROFILE_KEY: &str = "ovirt/profile";
const PER_DIRECTION_LIMITS: [&str; 4] =
    ["max_read_iops", "max_write_iops", "max_read_throughput", "max_write_throughput"];

pub(super) fn collections() -> Vec<Collection> {
    let list_in_domain = |call: Call| async move {
        call.items_where("diskprofiles", |it| it["storage_domain"].id() == call.parent.id()).await
    };
    let profiles = Collection::new("diskprofiles", KIND, list).on_update(update);
    [profiles, Collection::new("storagedomains/*/diskprofiles", KIND, list_in_domain)]
        .into_iter()
        .map(|it| it.on_add(add).on_remove(remove))
        .collect()
}

/// The profiles that clients have added, for any caller, because they limit the disks of all users.
async fn custom_profiles(call: &Call) -> Result<Vec<Value>> {
    Ok(records::from_annotations(&*call.unfiltered_site_annotations().await?, KIND))
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (custom, qos_entries, mut profiles) = (custom_profiles(&call).await?, qos::all(&call).await?, Vec::new());
    for domain in call.items_by_id("storagedomains").await?.values().filter(|it| !is_export(it)) {
        let owner = json!({"storage_domain": reference("storagedomains", domain.id())});
        profiles.push(owner.clone().merged(json!({"id": domain.id(), "name": domain["name"]})));
        profiles.extend(custom.iter().filter(|it| it["_domain"] == domain.id()).map(|it| {
            let qos = qos_entries.iter().find(|qos| it["_qos"] == qos.id()).map(qos::reference_to);
            owner.clone().merged(json!({"id": it.id(), "name": it["name"], "qos": qos}))
        }));
    }
    Ok(profiles)
}

/// The reference that a disk with these annotations shows.
pub(super) async fn reference_for_disk(
    call: &Call,
    annotations: &Annotations,
    domain: Option<String>,
) -> Result<Option<Value>> {
    let disk_profile = match annotations.get(PROFILE_KEY) {
        Some(id) if custom_profiles(call).await?.iter().any(|it| it.id() == id) => Some(id.clone()),
        _ => None,
    };
    Ok(disk_profile.or(domain).map(|id| reference("diskprofiles", id)))
}

/// Consumes the `disk_profile` of a disk on `domain`. Returns the new value of [`PROFILE_KEY`], if it changes.
pub(super) async fn read_profile_change(call: &Call, domain: Option<&str>) -> Result<Option<String>> {
    let Some(profile) = call.optional_reference(KIND, "diskprofiles").await? else { return Ok(None) };
    let (custom, current) = (custom_profiles(call).await?, call.item[KIND].id());
    let [old, new] = [current, profile.id()].map(|id| custom.iter().find(|it| it.id() == id).map_or("", Tree::id));
    if old == new {
        return Ok(None);
    }
    if !new.is_empty() && domain.is_some_and(|id| id != profile["storage_domain"].id()) {
        return Err(call.input.invalid(KIND, "belongs to another storage domain"));
    }
    require_detached([&*call.item])?;
    Ok(Some(new.to_owned()))
}

/// The limit for a new attachment of a disk, if its profile has a QoS.
pub(super) async fn rate_limit(call: &Call, disk: &str) -> Result<Option<RateLimit>> {
    let (annotations, custom) = (call.annotations(&format!("disk/{disk}")).await?, custom_profiles(call).await?);
    let Some(profile) = annotations.get(PROFILE_KEY).and_then(|id| custom.iter().find(|it| it.id() == id)) else {
        return Ok(None);
    };
    qos::all(call).await?.iter().find(|it| profile["_qos"] == it.id()).map_or(Ok(None), rate_limit_of_qos)
}

/// 0 is unlimited, and throughput is in MiB/s.
fn rate_limit_of_qos(qos: &Value) -> Result<Option<RateLimit>> {
    let value = |name: &str| qos[name].as_u64().filter(|it| *it > 0);
    if let Some(name) = PER_DIRECTION_LIMITS.into_iter().find(|name| value(name).is_some()) {
        return Err(Fault::bad_request(format!(
            "the QoS {} has `{name}`, but reads and writes share one limit; use `max_iops` and `max_throughput`",
            qos.text("name")
        )));
    }
    let bytes_per_second = value("max_throughput").map(|mib| mib.saturating_mul(MIB));
    let limit = RateLimit { iops: value("max_iops"), bytes_per_second, ..RateLimit::default() };
    Ok(Some(limit).filter(|it| *it != RateLimit::default()))
}

fn require_detached<'a>(disks: impl IntoIterator<Item = &'a Value>) -> Result {
    match disks.into_iter().find(|it| !it["_all_vms"].elements().is_empty()) {
        None => Ok(()),
        Some(disk) => Err(Fault::conflict(format!(
            "the limits of disk {} cannot change while it is attached; detach it first",
            disk.text("name")
        ))),
    }
}

async fn disks_with_profile(call: &Call, profile: &Value) -> Result<Vec<Value>> {
    call.items_where("disks", |it| it[KIND].id() == profile.id()).await
}

pub(super) async fn profiles_with_qos(call: &Call, qos: &str) -> Result<Vec<Value>> {
    call.items_where("diskprofiles", |it| it["qos"]["id"] == qos).await
}

/// Checks that the profiles with the QoS `call.item` can follow its change to `changed`.
pub(super) async fn check_qos_change(call: &Call, changed: &Value) -> Result {
    for profile in profiles_with_qos(call, call.item.id()).await? {
        if rate_limit_of_qos(changed)? != rate_limit_of_qos(&call.item)? {
            require_detached(&disks_with_profile(call, &profile).await?)?;
        }
    }
    Ok(())
}

fn require_custom_profile(profile: &Value) -> Result {
    match profile.id() == profile["storage_domain"].id() {
        true => Err(Fault::conflict("the default profile of a storage domain cannot change; add another profile")),
        false => Ok(()),
    }
}

async fn write(call: &Call, domain: &str) -> Result<String> {
    let (name, current) = (records::read_unique_name(call).await?, call.item["qos"].id());
    let qos = qos::read_reference(call, "qos", "storage").await?;
    qos.iter().try_for_each(|qos| rate_limit_of_qos(qos).map(drop))?;
    let qos = qos.as_ref().map_or(current, Tree::id);
    if !call.item.is_null() && qos != current {
        require_detached(&disks_with_profile(call, &call.item).await?)?;
    }
    let id = records::existing_or_new_id(call);
    records::write(call, KIND, &id, &json!({"name": name, "_domain": domain, "_qos": qos})).await.map(|()| id)
}

async fn add(call: Call) -> Result<String> {
    let referenced_domain = call.optional_reference("storage_domain", "storagedomains").await?;
    let domain = Some(&*call.parent).filter(|it| !it.is_null()).or(referenced_domain.as_ref());
    let domain = domain.ok_or_else(|| call.input.missing("storage_domain"))?;
    if referenced_domain.as_ref().is_some_and(|it| it.id() != domain.id()) {
        return Err(call.input.invalid("storage_domain", "must be the domain in the URL"));
    }
    write(&call, &storage_domains::require_data_domain(&call.input, "storage_domain", domain)?).await
}

async fn update(call: Call) -> Result {
    require_custom_profile(&call.item)?;
    call.require_unchanged("storage_domain", "storagedomains").await?;
    write(&call, call.item["storage_domain"].id()).await.map(drop)
}

async fn remove(call: Call) -> Result {
    require_custom_profile(&call.item)?;
    require_detached(&disks_with_profile(&call, &call.item).await?)?;
    records::remove(&call, KIND, call.item.id()).await
}
