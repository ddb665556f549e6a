//! Storage domains, and their attachment to a data center.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hostd_api::host::HostView;
use hostd_api::storage::{DiskView, DomainView};
use serde_json::{Value, json};
use statemachine::storage::{DomainPlace, DomainStatus};

use super::export_domains::{self, is_export};
use super::{data_centers, hosts};
use crate::call::{Call, JOB_START_TIMEOUT, annotation_key};
use crate::collection::Collection;
use crate::input::Input;
use crate::search::Field::{Choice, Text};
use crate::site::decode;
use crate::wire::Tree;
use crate::{Fault, Result};

const ISCSI_PORT: u16 = 3260;

const GIB: u64 = 1 << 30;
/// A host must mount or log in to a new domain first.
const INITIALIZATION_TIMEOUT: Duration = Duration::from_secs(120);
/// The annotation of a data domain that was created as an ISO domain.
const IS_ISO_KEY: &str = "is_iso";
const STATUSES: &str = "active inactive locked maintenance detaching unattached unknown";
const NFS_VERSIONS: &[(&str, Option<&str>)] = &[
    ("auto", None),
    ("v3", Some("3")),
    ("v4", Some("4")),
    ("v4_0", Some("4.0")),
    ("v4_1", Some("4.1")),
    ("v4_2", Some("4.2")),
];

pub(super) fn collections() -> Vec<Collection> {
    let domains = Collection::new("storagedomains", "storage_domain", list)
        .with_search_fields(&[
            ("datacenter", Text("_data_center")),
            ("status", Choice("status", STATUSES)),
            ("type", Choice("storage/type", "nfs iscsi fcp localfs posixfs glusterfs")),
        ])
        .constants(json!({"master": false}))
        .on_add(add)
        .on_update(update)
        .on_remove(remove);
    let attached = Collection::new("datacenters/*/storagedomains", "storage_domain", list_attached)
        .on_add(attach)
        .on_remove(|call| set_phase(call, "detached"))
        .action("activate", |call| set_phase(call, "active"))
        .action("deactivate", |call| set_phase(call, "maintenance"));
    vec![domains, attached]
}

/// The id of a domain that the element `path` names as the place of a disk.
pub(super) fn require_data_domain(input: &Input, path: &str, domain: &Value) -> Result<String> {
    match is_export(domain) {
        true => Err(input.invalid(path, "is an export domain; choose a data domain")),
        false => Ok(domain.id().to_owned()),
    }
}

pub(super) fn render_storage(place: &DomainPlace) -> Value {
    match place {
        DomainPlace::Local { path, .. } => json!({"type": "localfs", "path": path}),
        DomainPlace::Shared { path } => json!({"type": "posixfs", "path": path}),
        DomainPlace::Nfs { export, version } => {
            let (address, path) = export.split_once(":/").unwrap_or_default();
            let version = super::option_name(NFS_VERSIONS, version.as_deref());
            json!({"type": "nfs", "address": address, "path": format!("/{path}"), "nfs_version": version})
        }
        DomainPlace::Cephfs { ceph, file_system, path } => json!({
            "type": "posixfs", "vfs_type": "ceph", "path": format!("{}:{path}", ceph.monitors.join(",")),
            "mount_options": format!("name={},mds_namespace={file_system}", ceph.client),
        }),
        // oVirt's own type for RBD, `managed_block_storage`, has no volume group and no thin disks.
        DomainPlace::Rbd { pool, image, .. } => json!({
            "type": "fcp", "volume_group": {"logical_units": {"logical_unit": [{"id": format!("rbd:{pool}/{image}")}]}},
        }),
        DomainPlace::Block { luns, iscsi } => {
            let portal = iscsi.as_ref().and_then(|it| it.portal.split(',').next()?.parse::<SocketAddr>().ok());
            let units: Vec<_> = luns.iter().map(|lun| json!({"id": lun})).collect();
            json!({
                "type": if iscsi.is_some() { "iscsi" } else { "fcp" }, "target": iscsi.as_ref().map(|it| &it.target),
                "address": portal.map(|it| it.ip()), "port": portal.map(|it| it.port()),
                "_portals": iscsi.as_ref().map(|it| &it.portal),
                "volume_group": {"logical_units": {"logical_unit": units}},
            })
        }
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (data_centers, annotations) = (data_centers::views(&call).await?, call.site_annotations().await?);
    let (disks, mut committed) = (call.read_list::<DiskView>("disks").await?, BTreeMap::new());
    for disk in disks.iter() {
        *committed.entry(&disk.storage).or_insert(0) += disk.bytes;
    }
    let render = |it: &DomainView| {
        let status = match it.status {
            DomainStatus::Uninitialized => "locked",
            DomainStatus::Active => "active",
            DomainStatus::Inactive => "inactive",
            DomainStatus::Maintenance => "maintenance",
            DomainStatus::Detaching => "detaching",
            DomainStatus::Detached => "unattached",
        };
        let owner = data_centers.iter().find(|owner| owner.storage.contains(&it.name) && status != "unattached");
        json!({
            "id": it.id, "name": it.name, "status": status, "storage": render_storage(&it.place),
            "type": if annotations.contains_key(&annotation_key(&it.id.to_string(), IS_ISO_KEY)) { "iso" } else { "data" },
            "committed": committed.get(&it.name).unwrap_or(&0),
            // The Prometheus exporter reads only this status.
            "external_status": if it.status == DomainStatus::Inactive { "error" } else { "ok" },
            "available": it.space.map(|it| it.free_bytes),
            "used": it.space.map(|it| it.total_bytes.saturating_sub(it.free_bytes)),
            "warning_low_space_indicator": it.warning_percent,
            "critical_space_action_blocker": it.critical_bytes.map(|bytes| bytes / GIB),
            "data_centers": {"data_center": owner.map(|it| [call.data_center_reference(it.id)])},
            "_data_center": owner.map(|it| &it.name),
        })
    };
    let exports = export_domains::list(&call).await?;
    Ok(call.read_list("storage").await?.iter().map(render).chain(exports).collect())
}

async fn list_attached(call: Call) -> Result<Vec<Value>> {
    call.items_where("storagedomains", |it| it["_data_center"] == call.parent["name"]).await
}

fn read_thresholds(input: &Input) -> Result<Value> {
    Ok(json!({
        "warning_percent": input.number::<u8>("warning_low_space_indicator")?,
        "critical_bytes": input.number::<u32>("critical_space_action_blocker")?.map(|gib| u64::from(gib) * GIB),
    }))
}

/// oVirt repeats a LUN for each portal. Returns `place` and `password`.
pub(super) fn read_block_storage(storage: &Input, is_iscsi: bool) -> Result<Value> {
    let (mut luns, mut portals, mut logins) = (Vec::new(), Vec::new(), Vec::new());
    let units =
        ["logical_units/logical_unit", "volume_group/logical_units/logical_unit"].map(|it| storage.element_paths(it));
    // A LUN that is in use is rejected all the same.
    storage.ignore_elements(&["override_luns"]);
    for unit in units.iter().flatten().map(|path| storage.part(path)) {
        luns.extend(Some(unit.required("id")?).filter(|lun| !luns.contains(lun)));
        let port = unit.number("port")?.unwrap_or(ISCSI_PORT);
        if is_iscsi {
            let address: IpAddr = unit.parsed("address", "an IP address")?.ok_or_else(|| unit.missing("address"))?;
            portals.extend(Some(SocketAddr::new(address, port).to_string()).filter(|it| !portals.contains(it)));
            logins.push((unit.required("target")?, unit.trimmed_text("username")?, unit.text("password")?));
        }
    }
    logins.dedup();
    if logins.len() > 1 {
        return Err(storage.invalid("logical_units", "must have the same target and credentials for all LUNs"));
    }
    let iscsi =
        logins.first().map(|(target, user, _)| json!({"portal": portals.join(","), "target": target, "user": user}));
    Ok(
        json!({"place": {"block": {"luns": luns, "iscsi": iscsi}}, "password": logins.first().map(|(.., password)| password)}),
    )
}

async fn add(call: Call) -> Result<String> {
    let data_center = call.optional_reference("data_center", "datacenters").await?;
    // oVirt requires a host, so none of its clients waits for a domain without one. It attaches a local one itself.
    let is_unattached = call.input.has("host") && call.input.peek("storage/type") != "localfs";
    let id = create(&call, is_unattached || data_center.is_some()).await?;
    if let Some(data_center) = data_center {
        let domain = call.lookup("storagedomains", &id).await?;
        let attach_call = Call::new(&call, "datacenters/*/storagedomains", data_center.into())?.with_item(domain);
        let with_context =
            |it: Fault| Fault { detail: format!("the domain was added, but not attached: {}", it.detail), ..it };
        attach_item(attach_call).await.map_err(with_context)?;
    }
    Ok(id)
}

async fn create(call: &Call, is_unattached: bool) -> Result<String> {
    let (storage, host) = (call.input.part("storage"), call.optional_reference("host", "hosts").await?);
    let types = ["nfs", "posixfs", "localfs", "iscsi", "fcp"].map(|name| (name, name));
    let body = match storage.choice("type", &types)?.ok_or_else(|| storage.missing("type"))? {
        "nfs" => {
            let export = format!("{}:{}", storage.required("address")?, storage.required("path")?);
            json!({"place": {"nfs": {"export": export, "version": storage.choice("nfs_version", NFS_VERSIONS)?}}})
        }
        "posixfs" => {
            storage.ignore_elements(&["vfs_type"]);
            json!({"place": {"shared": {"path": storage.required("path")?}}})
        }
        "localfs" => {
            let host: HostView = call.read_item(&hosts::path(&host.ok_or_else(|| call.input.missing("host"))?)).await?;
            json!({"place": {"local": {"host": host.id, "path": storage.required("path")?}}})
        }
        block => read_block_storage(&storage, block == "iscsi")?,
    };
    let kind = call.input.choice("type", &["data", "iso", "export"].map(|name| (name, name)))?;
    let name = call.input.required("name")?;
    // Disks name their domain, so an export domain cannot share a name with another one.
    if !call.items_where("storagedomains", |it| it["name"] == name).await?.is_empty() {
        return Err(Fault::conflict(format!("the storage domain {name} exists; choose another name")));
    }
    if kind == Some("export") {
        return export_domains::add(call, &name, decode(body["place"].to_string().as_bytes())?).await;
    }
    let thresholds = read_thresholds(&call.input)?;
    call.post("storage", body.merged(json!({"name": name}))).await?;
    let path = format!("storage/{}", crate::site::percent_encoded(&name));
    call.patch(&path, thresholds).await?;
    let id = call.read_item::<DomainView>(&path).await?.id.to_string();
    if kind == Some("iso") {
        call.annotate_site(json!({annotation_key(&id, IS_ISO_KEY): "true"})).await?;
    }
    if is_unattached || kind == Some("iso") {
        let mut remaining_wait = INITIALIZATION_TIMEOUT;
        while call.read_item::<DomainView>(&path).await?.status == DomainStatus::Uninitialized {
            if !call.sleep_if_time_remains(&mut remaining_wait).await {
                let message =
                    format!("the domain was added, but no host has initialized it; see `quorate storage show {name}`");
                return Err(Fault::new(504, message));
            }
        }
        set_phase(call.with_item(json!({"id": id})), "detached").await?;
    }
    Ok(id)
}

async fn update(call: Call) -> Result {
    call.input.ignore_elements(&["host", "storage/vfs_type"]);
    if is_export(&call.item) {
        return call.reject_unread_input();
    }
    // Ansible repeats the LUNs in the form of a new domain.
    let lun_ids =
        |units: &Value| units["logical_unit"].elements().iter().map(|it| it.id().to_owned()).collect::<BTreeSet<_>>();
    if lun_ids(&call.input.peek("storage/logical_units")) == lun_ids(call.item.at("storage/volume_group/logical_units"))
    {
        call.input.take("storage/logical_units");
    }
    let change = read_thresholds(&call.input)?.merged(json!({"name": call.input.trimmed_text("name")?}));
    call.patch(&format!("storage/{}", call.item.id()), change).await
}

async fn remove(call: Call) -> Result {
    call.input.ignore_elements(&["?host"]);
    if is_export(&call.item) {
        return export_domains::remove(&call).await;
    }
    let body = json!({"force": call.input.is_set("?destroy")?});
    call.write("DELETE", &format!("storage/{}", call.item.id()), body).await.map(drop)
}

async fn set_phase(call: Call, phase: &str) -> Result {
    if is_export(&call.item) {
        return export_domains::set_phase(&call, phase).await;
    }
    let (path, mut remaining_wait) = (format!("storage/{}", call.item.id()), JOB_START_TIMEOUT);
    call.patch(&path, json!({"phase": phase})).await?;
    while call.read_item::<DomainView>(&path).await?.status == DomainStatus::Detaching
        && call.sleep_if_time_remains(&mut remaining_wait).await
    {}
    Ok(())
}

async fn attach(call: Call) -> Result<String> {
    attach_item(call.with_item(call.body_as_reference("storagedomains").await?)).await
}

/// A domain that was added without a host is active in some data center, and leaves it while it is empty.
async fn attach_item(call: Call) -> Result<String> {
    let (domain, path) = (&call.item, format!("storage/{}", call.item.id()));
    if is_export(domain) && domain["status"] != "unattached" && domain["_data_center"] != call.parent["name"] {
        return Err(Fault::conflict("the domain is attached to another data center; detach it there first"));
    }
    if !is_export(domain) && domain["_data_center"] != call.parent["name"] {
        if domain["status"] != "unattached" {
            if call.read_item::<DomainView>(&path).await?.disks > 0 {
                return Err(Fault::conflict("the domain is in use in another data center; detach it there first"));
            }
            set_phase(call.clone(), "detached").await?;
        }
        call.write("PUT", &format!("{path}/data-center"), json!({"data_center": call.parent.key()})).await?;
    }
    set_phase(call.clone(), "active").await.map(|()| domain.id().to_owned())
}
