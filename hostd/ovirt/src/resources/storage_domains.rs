//! Storage domains, and their attachment to a data center.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use hostd_api::host::HostView;
use hostd_api::storage::DomainView;
use serde_json::{Value, json};
use statemachine::storage::{DomainPlace, DomainStatus};

use super::{data_centers, hosts};
use crate::call::{Call, SHORT_WAIT};
use crate::collection::Collection;
use crate::input::Input;
use crate::search::Field::{Choice, Text};
use crate::wire::Tree;
use crate::{Fault, Result};

const GIB: u64 = 1 << 30;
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
        .searched_by(&[
            ("datacenter", Text("_data_center")),
            ("status", Choice("status", STATUSES)),
            ("type", Choice("storage/type", "nfs iscsi fcp localfs posixfs glusterfs")),
        ])
        .constants(json!({
            "type": "data", "storage_format": "v5", "master": false, "backup": false,
            "wipe_after_delete": false, "discard_after_delete": false,
        }))
        .annotated(&["description", "comment"])
        .on_add(add)
        .on_update(update)
        .on_remove(remove);
    let attached = Collection::new("datacenters/*/storagedomains", "storage_domain", attached)
        .on_add(attach)
        .on_remove(|call| set_phase(call, "detached"))
        .action("activate", |call| set_phase(call, "active"))
        .action("deactivate", |call| set_phase(call, "maintenance"));
    let own_connection = |call: Call| async move { Ok(vec![connection(&call.parent)]) };
    let connections =
        |call: Call| async move { Ok(call.all("storagedomains").await?.values().map(connection).collect()) };
    vec![
        domains,
        attached,
        Collection::new("storagedomains/*/storageconnections", "storage_connection", own_connection),
        Collection::new("storageconnections", "storage_connection", connections),
    ]
}

/// A connection is part of its domain.
fn connection(domain: &Value) -> Value {
    domain["storage"].clone().merged(json!({"id": domain.id(), "volume_group": null}))
}

fn storage(place: &DomainPlace) -> Value {
    match place {
        DomainPlace::Local { path, .. } => json!({"type": "localfs", "path": path}),
        DomainPlace::Shared { path } => json!({"type": "posixfs", "path": path}),
        DomainPlace::Nfs { export, version } => {
            let (address, path) = export.split_once(":/").unwrap_or_default();
            let version = super::name_in(NFS_VERSIONS, version.as_deref());
            json!({"type": "nfs", "address": address, "path": format!("/{path}"), "nfs_version": version})
        }
        DomainPlace::Block { luns, iscsi } => {
            let portal = iscsi.as_ref().and_then(|it| it.portal.split(',').next()?.parse::<SocketAddr>().ok());
            let units: Vec<_> = luns.iter().map(|lun| json!({"id": lun})).collect();
            json!({
                "type": if iscsi.is_some() { "iscsi" } else { "fcp" }, "target": iscsi.as_ref().map(|it| &it.target),
                "address": portal.map(|it| it.ip()), "port": portal.map(|it| it.port()),
                "volume_group": {"logical_units": {"logical_unit": units}},
            })
        }
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let data_centers = data_centers::views(&call).await?;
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
            "id": it.id, "name": it.name, "status": status, "storage": storage(&it.place),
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
    Ok(call.read_list("storage").await?.iter().map(render).collect())
}

async fn attached(call: Call) -> Result<Vec<Value>> {
    call.all_where("storagedomains", |it| it["_data_center"] == call.parent["name"]).await
}

fn thresholds(input: &Input) -> Result<Value> {
    Ok(json!({
        "warning_percent": input.number::<u8>("warning_low_space_indicator")?,
        "critical_bytes": input.number::<u32>("critical_space_action_blocker")?.map(|gib| u64::from(gib) * GIB),
    }))
}

/// oVirt repeats a LUN for each portal. Returns `place` and `password`.
fn block_storage(storage: &Input, is_iscsi: bool) -> Result<Value> {
    let (mut luns, mut portals, mut logins) = (Vec::new(), Vec::new(), Vec::new());
    for unit in storage.each("logical_units/logical_unit").iter().map(|path| storage.part(path)) {
        luns.extend(Some(unit.required("id")?).filter(|lun| !luns.contains(lun)));
        let port = unit.number("port")?.unwrap_or(3260);
        if is_iscsi {
            let address: IpAddr = unit.parsed("address", "an IP address")?.ok_or_else(|| unit.missing("address"))?;
            portals.extend(Some(SocketAddr::new(address, port).to_string()).filter(|it| !portals.contains(it)));
            logins.push((unit.required("target")?, unit.word("username")?, unit.text("password")?));
        }
    }
    logins.dedup();
    if logins.len() > 1 {
        return Err(storage.invalid("logical_units", "must have the same target and credentials for all LUNs"));
    }
    let iscsi =
        logins.first().map(|(target, user, _)| json!({"portal": portals.join(","), "target": target, "user": user}));
    Ok(json!({"place": {"block": {"luns": luns, "iscsi": iscsi}}, "password": logins.first().map(|it| &it.2)}))
}

async fn add(call: Call) -> Result<String> {
    let (storage, host) = (call.input.part("storage"), call.referenced("host", "hosts").await?);
    let types = ["nfs", "posixfs", "localfs", "iscsi", "fcp"].map(|name| (name, name));
    let body = match storage.choice("type", &types)?.ok_or_else(|| storage.missing("type"))? {
        "nfs" => {
            let export = format!("{}:{}", storage.required("address")?, storage.required("path")?);
            json!({"place": {"nfs": {"export": export, "version": storage.choice("nfs_version", NFS_VERSIONS)?}}})
        }
        "posixfs" => {
            storage.accept_hints(&["vfs_type"]);
            json!({"place": {"shared": {"path": storage.required("path")?}}})
        }
        "localfs" => {
            let host: HostView = call.read_item(&hosts::path(&host.ok_or_else(|| call.input.missing("host"))?)).await?;
            json!({"place": {"local": {"host": host.id, "path": storage.required("path")?}}})
        }
        block => block_storage(&storage, block == "iscsi")?,
    };
    let (name, thresholds) = (call.input.required("name")?, thresholds(&call.input)?);
    call.post("storage", body.merged(json!({"name": name}))).await?;
    let path = format!("storage/{}", crate::site::encoded(&name));
    call.patch(&path, thresholds).await?;
    Ok(call.read_item::<DomainView>(&path).await?.id.to_string())
}

async fn update(call: Call) -> Result {
    call.input.accept_hints(&["host", "available", "used", "storage/vfs_type"]);
    // Ansible repeats the LUNs in the form of a new domain.
    let ids =
        |units: &Value| units["logical_unit"].elements().iter().map(|it| it.id().to_owned()).collect::<BTreeSet<_>>();
    if ids(&call.input.peek("storage/logical_units")) == ids(call.item.at("storage/volume_group/logical_units")) {
        call.input.take("storage/logical_units");
    }
    let change = thresholds(&call.input)?.merged(json!({"name": call.input.word("name")?}));
    call.patch(&format!("storage/{}", call.item.id()), change).await
}

async fn remove(call: Call) -> Result {
    call.input.accept_hints(&["?host"]);
    let body = json!({"force": call.input.is_set("?destroy")?});
    call.write("DELETE", &format!("storage/{}", call.item.id()), body).await.map(drop)
}

async fn set_phase(call: Call, phase: &str) -> Result {
    let (path, mut limit) = (format!("storage/{}", call.item.id()), SHORT_WAIT);
    call.patch(&path, json!({"phase": phase})).await?;
    while call.read_item::<DomainView>(&path).await?.status == DomainStatus::Detaching && call.wait(&mut limit).await {}
    Ok(())
}

/// A new domain is active in the data center of the host that added it, whereas oVirt's is unattached.
async fn attach(call: Call) -> Result<String> {
    let call = call.with_item(call.body_as_reference("storagedomains").await?);
    let (domain, path) = (&call.item, format!("storage/{}", call.item.id()));
    if domain["_data_center"] != call.parent["name"] {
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
