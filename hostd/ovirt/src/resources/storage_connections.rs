//! Storage connections. A domain has one, or one for each iSCSI portal. A portal that no domain uses yet is an
//! annotation of the site.

use std::net::{IpAddr, SocketAddr};

use serde_json::{Value, json};

use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::wire::Tree;
use crate::{Fault, Result};

const ISCSI_PORT: u16 = 3260;

/// Followed by the id. The value is the portal, a space and the target.
const KEY_PREFIX: &str = "ovirt/storage_connection/";

pub(super) fn collections() -> Vec<Collection> {
    let list_for_domain = |call: Call| async move { Ok(connections_of_domain(&call.parent)) };
    vec![
        Collection::new("storageconnections", "storage_connection", list).on_add(add).on_remove(remove),
        Collection::new("storagedomains/*/storageconnections", "storage_connection", list_for_domain)
            .on_add(attach)
            .on_remove(detach),
    ]
}

fn iscsi_connection(portal: SocketAddr, target: &str) -> Value {
    json!({
        "id": uuid_from_name(format!("storage_connection/{portal}/{target}")), "type": "iscsi", "address": portal.ip(),
        "port": portal.port(), "target": target, "_portal": portal,
    })
}

fn portals(domain: &Value) -> Vec<SocketAddr> {
    domain.text("storage/_portals").split(',').filter_map(|portal| portal.parse().ok()).collect()
}

/// The first one has the id of the domain.
fn connections_of_domain(domain: &Value) -> Vec<Value> {
    let primary = domain["storage"].clone().merged(json!({"id": domain.id(), "volume_group": null}));
    let extra_portals =
        portals(domain).into_iter().skip(1).map(|portal| iscsi_connection(portal, domain.text("storage/target")));
    std::iter::once(primary).chain(extra_portals).map(|it| it.merged(json!({"_domain": domain["name"]}))).collect()
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (annotations, mut connections) = (call.site_annotations().await?, Vec::<Value>::new());
    let unused = with_prefix(&annotations, KEY_PREFIX).filter_map(|(_, text)| {
        let (portal, target) = text.split_once(' ')?;
        Some(iscsi_connection(portal.parse().ok()?, target))
    });
    let unused: Vec<_> = unused.collect();
    for connection in call.items_by_id("storagedomains").await?.values().flat_map(connections_of_domain).chain(unused) {
        if connections.iter().all(|it| it.id() != connection.id()) {
            connections.push(connection);
        }
    }
    Ok(connections)
}

async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    if !input.required("type")?.eq_ignore_ascii_case("iscsi") {
        return Err(input.invalid("type", "must be `iscsi`; any other connection is created with its storage domain"));
    }
    let address: IpAddr = input.parsed("address", "an IP address")?.ok_or_else(|| input.missing("address"))?;
    let (portal, target) =
        (SocketAddr::new(address, input.number("port")?.unwrap_or(ISCSI_PORT)), input.required("target")?);
    let connection = iscsi_connection(portal, &target);
    let is_same = |it: &Value| ["address", "port", "target"].iter().all(|name| it[name] == connection[name]);
    if let Some(duplicate) = call.items().await?.into_iter().find(is_same) {
        return Err(Fault::conflict(format!("the storage connection {} has this portal and target", duplicate.id())));
    }
    let id = connection.id().to_owned();
    call.annotate_site(json!({format!("{KEY_PREFIX}{id}"): format!("{portal} {target}")})).await.map(|()| id)
}

async fn remove(call: Call) -> Result {
    call.input.ignore_elements(&["?host"]);
    if let Some(domain) = call.item["_domain"].as_str() {
        return Err(Fault::conflict(format!("the storage domain {domain} uses the connection; remove it there first")));
    }
    call.annotate_site(json!({format!("{KEY_PREFIX}{}", call.item.id()): ""})).await
}

async fn set_portals(call: &Call, portals: Vec<SocketAddr>) -> Result {
    call.write("PUT", &format!("storage/{}/portals", call.parent.id()), json!({"portals": portals})).await.map(drop)
}

async fn attach(call: Call) -> Result<String> {
    let connection = call.body_as_reference("storageconnections").await?;
    let portal = connection.text("_portal").parse().ok().filter(|it| !portals(&call.parent).contains(it));
    match portal.filter(|_| connection["target"] == *call.parent.at("storage/target")) {
        Some(portal) => set_portals(&call, [portals(&call.parent), vec![portal]].concat()).await?,
        None => return Err(Fault::conflict("a domain can only get another portal of its own iSCSI target")),
    }
    Ok(connection.id().to_owned())
}

async fn detach(call: Call) -> Result {
    // The next portal would get the id of the first one, so a repeated request would remove that too.
    let Ok(portal) = call.item.text("_portal").parse::<SocketAddr>() else {
        return Err(Fault::conflict(
            "the first connection of a domain cannot be removed; use `quorate storage set-portals`",
        ));
    };
    set_portals(&call, portals(&call.parent).into_iter().filter(|it| *it != portal).collect()).await
}
