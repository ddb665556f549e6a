//! The NUMA nodes of a host, its LUNs, and the discovery of iSCSI targets.

use std::net::{IpAddr, SocketAddr};

use hostd_api::host::HostView;
use hostd_api::numa::NumaNodeView;
use hostd_api::storage::{DomainView, IscsiTargets};
use serde_json::{Value, json};
use statemachine::storage::DomainPlace;

use super::{data_centers, hosts};
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{decode, uuid_from_name};
use crate::wire::{Tree, reference};

const ISCSI_PORT: u16 = 3260;

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("hosts/*/numanodes", "host_numa_node", list_numa_nodes),
        Collection::new("hosts/*/storage", "host_storage", list_luns),
    ]
}

/// The numbers of a Linux CPU list, such as `0-3,8`.
fn parse_cpu_list(list: &str) -> impl Iterator<Item = u16> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        Some(first.parse().ok()?..=last.parse().ok()?)
    };
    list.split(',').filter_map(range).flatten()
}

async fn list_numa_nodes(call: Call) -> Result<Vec<Value>> {
    let host: HostView = call.read_item(&hosts::path(&call.parent)).await?;
    let render = |node: &NumaNodeView| {
        let cores: Vec<_> = parse_cpu_list(&node.cpus).map(|index| json!({"index": index})).collect();
        json!({
            "id": uuid_from_name(format!("{}/numa/{}", call.parent.id(), node.id)), "index": node.id,
            "memory": node.memory.iter().map(|it| it.total_mib).sum::<u64>(), "cpu": {"cores": {"core": cores}},
            "host": reference("hosts", call.parent.id()),
        })
    };
    Ok(host.numa_nodes.iter().map(render).collect())
}

/// Hosts do not report unused LUNs, so these are the LUNs of the data center's storage domains.
async fn list_luns(call: Call) -> Result<Vec<Value>> {
    let data_center = data_centers::find_by_cluster(&call, call.parent.text("_cluster")).await?;
    let (mut items, domain_names) = (Vec::new(), data_center.map(|it| it.storage).unwrap_or_default());
    for domain in call.read_list::<DomainView>("storage").await?.iter().filter(|it| domain_names.contains(&it.name)) {
        let DomainPlace::Block { luns, iscsi } = &domain.place else { continue };
        let portal = iscsi.as_ref().and_then(|it| it.portal.split(',').next()?.parse::<SocketAddr>().ok());
        items.extend(luns.iter().map(|lun| {
            let unit = json!({
                "id": lun, "status": "used", "storage_domain_id": domain.id, "address": portal.map(|it| it.ip()),
                "port": portal.map(|it| it.port()), "target": iscsi.as_ref().map(|it| &it.target),
            });
            json!({
                "id": uuid_from_name(format!("{}/lun/{lun}", domain.id)), "type": if iscsi.is_some() { "iscsi" } else { "fcp" },
                "logical_units": {"logical_unit": [unit]}, "host": reference("hosts", call.parent.id()),
            })
        }));
    }
    Ok(items)
}

/// The host that serves the request queries the portal.
pub(super) async fn discover_targets(call: Call) -> Result<Value> {
    let iscsi = call.input.part("iscsi");
    let address = iscsi.parsed::<IpAddr>("address", "an IP address")?.ok_or_else(|| iscsi.missing("address"))?;
    let portal = SocketAddr::new(address, iscsi.number("port")?.unwrap_or(ISCSI_PORT));
    let response = call.write_raw("POST", "iscsi-discoveries", json!({"portal": portal})).await?;
    let targets = decode::<IscsiTargets>(&response)?.targets;
    let describe = |it| json!({"address": address, "port": portal.port(), "portal": portal, "target": it});
    let details: Vec<_> = targets.iter().map(describe).collect();
    Ok(json!({"discovered_targets": {"iscsi_details": details}, "iscsi_targets": {"iscsi_target": targets}}))
}
