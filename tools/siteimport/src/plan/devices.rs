//! The disks, NICs and other devices of a VM or template.

use hostd_api::site_import::PlanResult;
use ovirt::Tree;
use serde_json::{Value, json};

use super::draft::{Draft, LunRequests, Request, VmRequests};
use super::infrastructure::{data_center_of, domain_data_center};
use super::luns;
use super::networks::isolation_warning;
use super::planner::{Planner, RuleResult};
use super::site::name_of;
use crate::inventory::{ZERO_ID, number_at, put, take};

const MIN_DISK_BYTES: u64 = 1 << 20;

/// The VM or template on the source.
#[derive(Clone, Copy)]
pub(super) struct DeviceOwner<'a> {
    pub(super) collection: &'static str,
    pub(super) id: &'a str,
    pub(super) cluster: &'a str,
}

/// The data that a guest can read from a disk. `actual_size` is only that of its top layer.
pub(super) fn data_bytes(disk: &Value) -> u64 {
    let size = number_at(disk, "provisioned_size").unwrap_or(0);
    ["actual_size", "total_size"].iter().filter_map(|path| number_at(disk, path)).max().map_or(size, |it| it.min(size))
}

/// The request that creates a disk. Its first storage domain determines that here.
pub(super) fn plan_disk(planner: &Planner<'_>, draft: &mut Draft, prefix: &str, object: &Value) -> RuleResult<Value> {
    let name = name_of("disk", object);
    if number_at(object, "provisioned_size").is_none_or(|bytes| bytes == 0) {
        return Err(format!("the source does not report the size of disk {name}"));
    }
    let mut body = draft.writable_body("disk", prefix, object);
    let domains = take(&mut body, "storage_domains");
    let (domains, single_domain) = (domains["storage_domain"].elements(), take(&mut body, "storage_domain"));
    let domain = planner.require_imported(draft, "storage_domain", domains.first().unwrap_or(&single_domain).id())?;
    if domains.len() > 1 {
        draft.note_changed(&format!("{prefix}storage_domains"), "", "a disk is on one domain");
    }
    put(&mut body, "storage_domains/storage_domain/id", domain);
    put(&mut body, "id", object.id());
    if number_at(object, "provisioned_size") < Some(MIN_DISK_BYTES) {
        draft.override_value(
            &mut body,
            prefix,
            "provisioned_size",
            &MIN_DISK_BYTES.to_string(),
            "a disk has at least 1 MiB",
        );
    }
    if !take(&mut body, "quota").id().is_empty() {
        draft.note_dropped(&format!("{prefix}quota"), "", "a disk counts toward the quota of its VM");
    }
    if !take(&mut body, "disk_profile").id().is_empty() {
        draft.note_changed(
            &format!("{prefix}disk_profile"),
            "",
            "it gets the default profile of its domain, without limits",
        );
    }
    if object["status"] == "illegal" {
        draft.warn(PlanResult::Changed, &format!("{prefix}status"), "the disk is illegal, so it cannot be downloaded");
    }
    Ok(body)
}

pub(super) fn plan_devices(
    planner: &mut Planner<'_>,
    draft: &mut Draft,
    device_owner: DeviceOwner<'_>,
) -> RuleResult<VmRequests> {
    let source = planner.source;
    for name in ["diskattachments", "nics"] {
        let is_needed = device_owner.collection == "vms" || name != "nics";
        if is_needed && !source.is_read(&format!("{}/{}/{name}", device_owner.collection, device_owner.id)) {
            return Err(format!("the source does not list its {name}"));
        }
    }
    let (subcollection, mut requests) =
        (|name| source.subcollection(device_owner.collection, device_owner.id, name), VmRequests::default());
    // The engine's order is arbitrary, and the guest sees the bootable disk first.
    let mut attachments: Vec<_> = subcollection("diskattachments").iter().collect();
    attachments.sort_by_key(|it| {
        (
            it["bootable"] != "true",
            it.text("logical_name").is_empty(),
            it.text("logical_name"),
            source.find("disks", it.id()).text("name"),
            it.id(),
        )
    });
    for it in attachments {
        let Some((disk, body)) = plan_attachment(planner, draft, device_owner, it)? else { continue };
        if luns::is_lun(&disk) {
            let (position, wwid) =
                (requests.disks.len() + requests.luns.len(), luns::logical_unit(&disk).id().to_owned());
            requests.luns.push(LunRequests { position, wwid, disk, attachment: body });
        } else {
            requests.disks.push((disk, body));
        }
    }
    let mut nics: Vec<_> = subcollection("nics").iter().collect();
    nics.sort_by_key(|it| (it.text("name").len(), it.text("name")));
    let items = nics.into_iter().map(|it| plan_nic(planner, draft, device_owner, it)).collect();
    requests.devices.push(Request::Replace { path: "nics".to_owned(), key: &["id"], items });
    for cdrom in subcollection("cdroms") {
        let file = cdrom.text("file/id");
        let medium = planner.reference("disk", file);
        if medium.is_none() && !file.is_empty() {
            draft.note_dropped("cdroms/file", file, "the image is not imported, so the drive is empty");
        }
        let body = json!({"file": medium.unwrap_or(json!({"id": ""}))});
        requests.devices.push(Request::Put { path: format!("cdroms/{ZERO_ID}"), body });
    }
    let watchdogs: Vec<_> =
        subcollection("watchdogs").iter().map(|it| draft.writable_body("watchdog", "watchdogs/", it)).collect();
    if watchdogs.iter().any(|it| it["action"] == "dump") {
        draft.note_changed("watchdogs/action", "dump", "the guest gets an NMI, and writes the dump itself");
    }
    let consoles = subcollection("graphicsconsoles")
        .iter()
        .map(|it| draft.writable_body("graphics_console", "graphics_consoles/", it));
    let lists: [(_, &[&str], Vec<_>); 3] = [
        ("watchdogs", &["model"], watchdogs),
        ("graphicsconsoles", &["protocol"], consoles.collect()),
        (
            "numanodes",
            &["index"],
            plan_numa_nodes(draft, source.find("vms", device_owner.id), subcollection("numanodes")),
        ),
    ];
    for (path, key, items) in lists.into_iter().filter(|(.., items)| !items.is_empty()) {
        requests.devices.push(Request::Replace { path: path.to_owned(), key, items });
    }
    for (name, element) in [("hostdevices", "host_devices"), ("mediateddevices", "mediated_devices")] {
        for device in subcollection(name) {
            draft.note_dropped(element, device.text("name"), "give the VM a device of a mapping of this site");
            planner.add_manual_step(format!("Give {} its host devices before its cutover.", draft.object.name));
        }
    }
    Ok(requests)
}

fn plan_attachment(
    planner: &mut Planner<'_>,
    draft: &mut Draft,
    device_owner: DeviceOwner<'_>,
    source_attachment: &Value,
) -> RuleResult<Option<(Value, Value)>> {
    let object = planner.source.find("disks", source_attachment.id());
    if object.is_null() {
        return Err(format!("the source does not list its disk {}", source_attachment.id()));
    }
    let name = name_of("disk", object);
    let is_lun = luns::is_lun(object);
    let is_supported =
        if is_lun { device_owner.collection == "vms" } else { ["", "image"].contains(&object.text("storage_type")) };
    if !is_supported {
        let why = "an external volume, or the direct LUN of a template, is not copied";
        draft.warn(PlanResult::Dropped, &format!("disks/{name}"), why);
        return Ok(None);
    }
    if !source_attachment.at("disk/snapshot").is_null() {
        return Err(format!("it has a snapshot of disk {name} attached; detach that first"));
    }
    // An engine shows the attachment of a snapshot's disk like that of the disk itself.
    if object["shareable"] != "true"
        && source_attachment["read_only"] != "true"
        && planner.source.attachment_counts.get(source_attachment.id()) > Some(&1)
    {
        return Err(format!("disk {name} is attached to several VMs, as during a backup; detach its snapshot first"));
    }
    let prefix = format!("disks/{name}/");
    let disk = if is_lun {
        luns::plan_disk(planner, draft, &prefix, object)?
    } else {
        plan_disk(planner, draft, &prefix, object)?
    };
    let domain = planner.site_id(disk.text("storage_domains/storage_domain/id"));
    if planner
        .site
        .by_id("storage_domain", domain)
        .is_some_and(|site_domain| domain_data_center(site_domain) != data_center_of(planner, device_owner.cluster))
    {
        return Err(format!(
            "disk {name} is mapped to another data center than its cluster; change one of the mappings"
        ));
    }
    let mut body =
        draft.writable_body("disk_attachment", &prefix, &source_attachment.clone().merged(json!({"disk": null})));
    put(&mut body, "disk", json!({"id": source_attachment.id()}));
    let is_sata = ["ide", "sata"].contains(&body.text("interface"));
    if body["interface"] == "spapr_vscsi" || is_sata && body["read_only"] == "true" {
        draft.override_value(&mut body, &prefix, "interface", "virtio_scsi", "this site has no such disk on that bus");
    } else if body["interface"] == "ide" {
        draft.note_changed(&format!("{prefix}interface"), "ide", "the guest sees a SATA disk");
    }
    Ok(Some((disk, body)))
}

fn plan_nic(planner: &Planner<'_>, draft: &mut Draft, device_owner: DeviceOwner<'_>, object: &Value) -> Value {
    let prefix = &format!("nics/{}/", object.text("name"));
    let mut body = draft.writable_body("nic", prefix, object);
    put(&mut body, "id", object.id());
    match object.text("interface") {
        "" | "virtio" | "e1000e" => {}
        model @ ("e1000" | "rtl8139") => {
            draft.note_changed(&format!("{prefix}interface"), model, "the guest sees an e1000e")
        }
        _ => draft.override_value(&mut body, prefix, "interface", "virtio", "this site lacks the model"),
    }
    let profile = object.text("vnic_profile/id");
    let reference = planner.reference("vnic_profile", profile);
    if reference.is_none() && !profile.is_empty() {
        draft.note_dropped(
            &format!("{prefix}vnic_profile"),
            profile,
            "the profile is not imported, so the NIC is not connected",
        );
    }
    if profile.is_empty() {
        draft.note_changed(&format!("{prefix}vnic_profile"), "", "the guest does not see a NIC until it has a profile");
    }
    if let Some(why) = isolation_warning(planner, profile).filter(|_| reference.is_some()) {
        draft.override_value(&mut body, prefix, "linked", "false", why);
    }
    put(&mut body, "vnic_profile", reference.unwrap_or(json!("")));
    for it in planner.source.list(&format!(
        "{}/{}/nics/{}/networkfilterparameters",
        device_owner.collection,
        device_owner.id,
        object.id()
    )) {
        draft.note_dropped(
            &format!("{prefix}network_filter_parameters"),
            it.text("name"),
            "the filter has no parameters",
        );
    }
    body
}

/// Here the nodes divide the vCPUs and the memory evenly.
fn plan_numa_nodes(draft: &mut Draft, vm: &Value, nodes: &[Value]) -> Vec<Value> {
    let mut nodes: Vec<_> = nodes.iter().collect();
    nodes.sort_by_key(|it| number_at(it, "index"));
    let count = nodes.len() as u64;
    let vcpus = ["sockets", "cores", "threads"].map(|it| number_at(&vm["cpu"]["topology"], it).unwrap_or(1));
    let (vcpus, memory) = (vcpus.into_iter().fold(1, u64::saturating_mul), number_at(vm, "memory").unwrap_or(0) >> 20);
    let is_evenly_split = |(index, node): (u64, &&Value)| {
        let mut cores: Vec<_> =
            node.at("cpu/cores/core").elements().iter().filter_map(|it| number_at(it, "index")).collect();
        cores.sort_unstable();
        let vcpus_per_node = vcpus / count;
        let has_share = number_at(node, "memory").and_then(|it| it.checked_mul(count)) == Some(memory);
        has_share
            && vcpus.is_multiple_of(count)
            && cores.into_iter().eq(index * vcpus_per_node..(index + 1) * vcpus_per_node)
    };
    if !(0..).zip(&nodes).all(is_evenly_split) {
        draft.note_dropped("numa_nodes", "", "the nodes of a VM have equal shares of its memory and consecutive vCPUs");
        return Vec::new();
    }
    nodes.into_iter().map(|it| draft.writable_body("vm_numa_node", "numa_nodes/", it)).collect()
}
