//! Direct LUNs, which oVirt has as disks with `lun_storage`. Settings that only oVirt has are annotations of the site.

use std::net::SocketAddr;
use std::sync::Arc;

use hostd_api::storage::LunView;
use serde_json::{Value, json};
use statemachine::storage::{DiskId, Iscsi, LUN_PREFIX};

use super::vm::Vm;
use super::{read_annotation_value, storage_domains};
use crate::call::{Call, with_prefix};
use crate::input::Input;
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result, stored};

/// oVirt's alias, which need not be unique. It applies while the LUN has the name in [`ALIASED_NAME_KEY`].
const ALIAS_KEY: &str = "alias";
const ALIASED_NAME_KEY: &str = "alias_of";
/// In Quorate, it is a setting of each attachment. This is the value for the first one.
const SHAREABLE_KEY: &str = "shareable";
/// `sgio` is `unfiltered`, which is the default of `uses_scsi_reservation` in new attachments.
const SGIO_UNFILTERED_KEY: &str = "unfiltered";
/// Followed by the id of a VM to which the LUN has an inactive attachment.
const INACTIVE_IN_VM_PREFIX: &str = "inactive_in/";
const LOGICAL_UNITS_PATH: &str = "lun_storage/logical_units/logical_unit";
/// Ansible sends its defaults for these with every disk, and oVirt ignores them for a LUN.
const IMAGE_ELEMENTS: &[&str] = &["format", "sparse", "storage_domains", "provisioned_size"];
/// What a host reports about a logical unit.
const REPORTED_ELEMENTS: &str = "discard_max_size discard_zeroes_data disk_id lun_mapping paths portal product_id serial size \
                        status vendor_id";

fn key(id: &str, name: &str) -> String {
    stored::site_object_key("disk", id, name)
}

pub(super) fn is_lun(disk: &Value) -> bool {
    disk["storage_type"] == "lun"
}

async fn views(call: &Call) -> Result<Arc<Vec<LunView>>> {
    Ok(if_visible(call.read_list::<LunView>("luns").await)?.unwrap_or_default())
}

pub(super) async fn list(call: &Call) -> Result<Vec<Value>> {
    let mut disks = Vec::new();
    let views = views(call).await?;
    for lun in views.iter() {
        disks.push(render(call, lun).await?);
    }
    Ok(disks)
}

pub(super) async fn find(call: &Call, id: &str) -> Result<Option<Value>> {
    let Ok(id) = id.parse::<DiskId>() else { return Ok(None) };
    match views(call).await?.iter().find(|lun| lun.id == id) {
        Some(lun) => render(call, lun).await.map(Some),
        None => Ok(None),
    }
}

/// The id of the disk with this path, if that is a direct LUN.
pub(super) async fn id_of_path(call: &Call, path: &str) -> Result<Option<String>> {
    let Some(wwid) = path.strip_prefix(LUN_PREFIX) else { return Ok(None) };
    Ok(views(call).await?.iter().find(|lun| lun.wwid.eq_ignore_ascii_case(wwid)).map(|lun| lun.id.to_string()))
}

async fn render(call: &Call, lun: &LunView) -> Result<Value> {
    let (id, annotations) = (lun.id.to_string(), call.unfiltered_site_annotations().await?);
    let annotation_of = |name: &str| annotations.get(&key(&id, name));
    let name =
        annotation_of(ALIAS_KEY).filter(|_| annotation_of(ALIASED_NAME_KEY) == Some(&lun.name)).unwrap_or(&lun.name);
    let (mut all_vms, mut inactive_in, prefix) = (lun.vms.clone(), Vec::new(), key(&id, INACTIVE_IN_VM_PREFIX));
    for (vm, _) in with_prefix(&annotations, &prefix).collect::<Vec<_>>() {
        all_vms.extend(if_visible(Vm::load(call, vm).await)?.map(|vm| vm.name.clone()));
        inactive_in.push(vm);
    }
    // Like oVirt, this shows only the first portal.
    let iscsi = lun.iscsi.as_ref();
    let portal = iscsi.and_then(|it| it.portals().next()?.parse::<SocketAddr>().ok());
    let unit = json!({
        "id": lun.wwid, "disk_id": id, "size": lun.bytes, "address": portal.map(|it| it.ip()),
        "port": portal.map(|it| it.port()), "target": iscsi.map(|it| &it.target),
        "username": iscsi.and_then(|it| it.user.as_ref()),
    });
    Ok(json!({
        "id": id, "name": name, "alias": name, "description": lun.description, "storage_type": "lun",
        "content_type": "data", "backup": "none", "wipe_after_delete": false,
        "sgio": if annotation_of(SGIO_UNFILTERED_KEY).is_some() { "unfiltered" } else { "disabled" },
        "shareable": if lun.vms.is_empty() { annotation_of(SHAREABLE_KEY).is_some() } else { lun.shareable },
        "lun_storage": {
            "id": lun.wwid, "type": if iscsi.is_some() { "iscsi" } else { "fcp" },
            "logical_units": {"logical_unit": [unit]},
        },
        "_path": format!("{LUN_PREFIX}{}", lun.wwid), "_is_registered": lun.is_registered,
        "_portals": iscsi.map(|it| it.portals().collect::<Vec<_>>()), "_inactive_in": inactive_in,
        "_vms": lun.vms, "_all_vms": all_vms, "_vm_count": all_vms.len(),
    }))
}

/// Consumes `sgio`, and returns whether it is `unfiltered`. `filtered` would pass every command except the reservations.
fn read_sgio_unfiltered(input: &Input) -> Result<Option<bool>> {
    input.choice("sgio", &[("disabled", false), ("unfiltered", true)])
}

/// The element `lun_storage`.
struct LunStorage {
    wwid: String,
    iscsi: Option<Iscsi>,
    password: Value,
}

fn read_storage(input: &Input) -> Result<LunStorage> {
    let units = input.element_paths(LOGICAL_UNITS_PATH);
    let has_target = units.iter().any(|unit| input.has(&format!("{unit}/target")));
    let is_iscsi = input.choice("lun_storage/type", &[("iscsi", true), ("fcp", false)])?.unwrap_or(has_target);
    units.iter().for_each(|unit| input.part(unit).ignore_elements(&REPORTED_ELEMENTS.split(' ').collect::<Vec<_>>()));
    input.ignore_elements(&["lun_storage/host", "lun_storage/id"]);
    // Without a target, the hosts have their own sessions, as they do for a LUN next to a storage domain.
    let mut block = storage_domains::read_block_storage(&input.part("lun_storage"), is_iscsi && has_target)?;
    let wwid = match block.at("place/block/luns").elements() {
        [Value::String(wwid)] => wwid.clone(),
        [] => return Err(input.missing(LOGICAL_UNITS_PATH)),
        _ => return Err(input.invalid(LOGICAL_UNITS_PATH, "must have one LUN; create a disk for each")),
    };
    let iscsi = crate::site::decode(block.at("place/block/iscsi").to_string().as_bytes())?;
    Ok(LunStorage { wwid, iscsi, password: block["password"].take() })
}

/// Consumes the alias. Returns a free name for the LUN, and the alias if it differs.
async fn read_native_name_and_alias(call: &Call, default: Option<&str>) -> Result<Option<(String, Option<String>)>> {
    let candidates = [
        read_annotation_value(&call.input, "alias")?,
        read_annotation_value(&call.input, "name")?,
        default.map(str::to_owned),
    ];
    let Some(alias) = candidates.into_iter().flatten().find(|it| !it.is_empty()) else { return Ok(None) };
    if statemachine::names::normalize_vm(&alias).is_ok() && views(call).await?.iter().all(|lun| lun.name != alias) {
        return Ok(Some((alias, None)));
    }
    Ok(Some((format!("{:.50}_{:.8}", super::dns_label(&alias), call.backend.new_id().to_string()), Some(alias))))
}

/// An empty value removes its key, which an earlier LUN with this id may have left.
async fn annotate(
    call: &Call,
    id: &str,
    name: Option<(String, Option<String>)>,
    shareable_and_unfiltered: [Option<bool>; 2],
) -> Result {
    let [shareable, unfiltered] = shareable_and_unfiltered.map(|flag| flag.map(|it| if it { "true" } else { "" }));
    let mut values = json!({key(id, SHAREABLE_KEY): shareable, key(id, SGIO_UNFILTERED_KEY): unfiltered});
    if let Some((name, alias)) = name {
        values[key(id, ALIASED_NAME_KEY)] = alias.as_ref().map_or("", |_| name.as_str()).into();
        values[key(id, ALIAS_KEY)] = alias.unwrap_or_default().into();
    }
    call.patch("annotations", json!({"values": values})).await
}

pub(super) async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    let is_unfiltered = read_sgio_unfiltered(input)?;
    input.ignore_elements(IMAGE_ELEMENTS);
    input.choice("storage_type", &[("lun", ())])?;
    input.choice("content_type", &[("data", ())])?;
    let LunStorage { wwid, iscsi, password } = read_storage(input)?;
    let default_name = call.parent["name"].as_str().map_or("lun".to_owned(), |vm| format!("{vm}_Disk"));
    let (name, is_shareable) =
        (read_native_name_and_alias(&call, Some(&default_name)).await?, input.is_set("shareable")?);
    let body = json!({
        "id": input.uuid("id")?, "name": name.as_ref().map(|(native_name, _)| native_name), "description": read_annotation_value(input, "description")?,
        "wwid": wwid, "iscsi": iscsi, "password": password,
    });
    let id = call.write("POST", "luns", body).await?.id.unwrap_or_default();
    match annotate(&call, &id, name, [Some(is_shareable), is_unfiltered.or(Some(false))]).await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&format!("luns/{id}"), fault).await),
    }
}

/// Ansible repeats `lun_storage` with every change. Returns the CHAP password, which alone may differ.
fn read_password_change(call: &Call) -> Result<Option<String>> {
    let LunStorage { wwid, iscsi, password } = read_storage(&call.input)?;
    let (unit, portals) = (&call.item.at(LOGICAL_UNITS_PATH)[0], call.item["_portals"].elements());
    let matches_current = |it: &Iscsi| {
        unit["target"] == it.target.as_str()
            && it.user.as_deref().is_none_or(|user| unit["username"] == user)
            && it.portals().all(|portal| portals.iter().any(|current_portal| *current_portal == portal))
    };
    match wwid.eq_ignore_ascii_case(unit.id()) && iscsi.as_ref().is_none_or(matches_current) {
        true => Ok(password.as_str().filter(|it| !it.is_empty()).map(str::to_owned)),
        false => {
            Err(call.input.invalid("lun_storage", "cannot be changed; change a connection with `quorate lun set`"))
        }
    }
}

pub(super) async fn update(call: Call) -> Result {
    let (input, id) = (&call.input, call.item.id());
    let is_unfiltered = read_sgio_unfiltered(input)?;
    input.ignore_elements(IMAGE_ELEMENTS);
    let password = if input.has("lun_storage") { read_password_change(&call)? } else { None };
    let (name, description) =
        (read_native_name_and_alias(&call, None).await?, read_annotation_value(input, "description")?);
    let shareable = input.flag("shareable")?;
    let is_attached = !call.item["_vms"].elements().is_empty();
    if is_attached && shareable.is_some() {
        return Err(Fault::conflict("`shareable` of an attached LUN cannot be changed; detach it first"));
    }
    if is_attached && is_unfiltered.is_some_and(|it| it != (call.item["sgio"] == "unfiltered")) {
        return Err(Fault::conflict(
            "`sgio` of an attached LUN cannot be changed; detach it first, or set `uses_scsi_reservation` of the \
             attachment",
        ));
    }
    if name.is_some() || description.is_some() || password.is_some() {
        ensure_registered(&call, &call.item).await?;
        let change = json!({"name": name.as_ref().map(|(native_name, _)| native_name), "description": description, "password": password});
        call.patch(&format!("luns/{id}"), change).await?;
    }
    annotate(&call, id, name, [shareable, is_unfiltered]).await
}

/// A LUN that is not registered exists only while a VM has it, and has no name of its own.
async fn ensure_registered(call: &Call, lun: &Value) -> Result {
    if lun["_is_registered"] == true {
        return Ok(());
    }
    let name = format!("lun-{:.8}", lun.id());
    call.post("luns", json!({"id": lun.id(), "name": name, "wwid": lun.at("lun_storage/id")})).await
}

/// Records whether the LUN has an inactive attachment to the VM.
pub(super) async fn set_inactive(call: &Call, lun: &Value, vm: &Vm, is_inactive: bool) -> Result {
    if is_inactive == is_inactive_in(lun, vm) {
        return Ok(());
    }
    let mut values =
        json!({key(lun.id(), &format!("{INACTIVE_IN_VM_PREFIX}{}", vm.id)): if is_inactive { "true" } else { "" }});
    if is_inactive {
        ensure_registered(call, lun).await?;
        values[key(lun.id(), SHAREABLE_KEY)] = if lun["shareable"] == true { "true" } else { "" }.into();
    }
    call.annotate_site(values).await
}

pub(super) fn is_inactive_in(lun: &Value, vm: &Vm) -> bool {
    lun["_inactive_in"].elements().contains(&vm.id.to_string().into())
}

/// For a LUN that no VM has any more. Its data stays.
pub(super) async fn delete(call: &Call, lun: &Value) -> Result {
    if lun["_is_registered"] == true { call.delete(&format!("luns/{}", lun.id())).await } else { Ok(()) }
}
