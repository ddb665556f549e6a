//! Creates a VM from an OVF, by the requests that a client would send for its settings and devices.

use roxmltree::{Document, Node, ParsingOptions};
use serde_json::{Value, json};

use super::{
    BOOT_DEVICES, BOOT_SEQUENCES, DISK_INTERFACES, ENUM_SETTINGS, MEMORY_SETTINGS, NIC_INTERFACES, RESOURCE_TYPE_CPU,
    RESOURCE_TYPE_DISK, RESOURCE_TYPE_MEMORY, RESOURCE_TYPE_NIC, SETTINGS, TOPOLOGY,
};
use crate::call::Call;
use crate::fault::shortened;
use crate::resources::MIB;
use crate::site::{decode, if_visible};
use crate::wire::Tree;
use crate::{Fault, ROOT, Request, Result};

const OVF_DATA_PATH: &str = "initialization/configuration/data";
const NODES_MAX: u32 = 20_000;
/// The parser compares each attribute of an element with all earlier ones.
const EQUALS_SIGNS_MAX: usize = 8192;

/// The bodies of the requests. A NIC has the names of its network and profile in `_network` and `_profile`.
#[derive(Debug, PartialEq)]
pub(super) struct Definition {
    pub(super) vm: Value,
    pub(super) disks: Vec<Value>,
    nics: Vec<Value>,
}

pub(in crate::resources) fn is_requested(call: &Call) -> bool {
    call.input.has(OVF_DATA_PATH)
}

fn child<'a, 'x>(node: Node<'a, 'x>, name: &str) -> Option<Node<'a, 'x>> {
    node.children().find(|it| it.tag_name().name() == name)
}

fn text<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    child(node, name)?.text().filter(|text| !text.trim().is_empty())
}

fn attribute<'a>(node: Node<'a, '_>, name: &str) -> Option<&'a str> {
    node.attributes().find(|it| it.name() == name).map(|it| it.value()).filter(|value| !value.is_empty())
}

/// OVF 0.9 has the kind of a section in an attribute, and OVF 1 in its name.
fn is_section(node: Node<'_, '_>, kind: &str) -> bool {
    node.tag_name().name() == kind || attribute(node, "type").is_some_and(|it| it.ends_with(&format!(":{kind}_Type")))
}

fn number(node: Node<'_, '_>, name: &str) -> std::result::Result<Option<usize>, String> {
    let parse = |text: &str| text.trim().parse::<u32>().map_err(|_| format!("its {name} is not a number"));
    Ok(text(node, name).map(parse).transpose()?.map(|it| it as usize))
}

fn option_by_index<'a>(
    node: Node<'_, '_>,
    name: &str,
    options: &[&'a str],
) -> std::result::Result<Option<&'a str>, String> {
    let find = |index: usize| options.get(index).copied().ok_or_else(|| format!("its {name} {index} is unknown"));
    number(node, name)?.map(find).transpose()
}

fn parse(envelope: &str) -> std::result::Result<Definition, String> {
    if envelope.matches('=').count() > EQUALS_SIGNS_MAX {
        return Err(format!("it has more than {EQUALS_SIGNS_MAX} attributes"));
    }
    let options = ParsingOptions { allow_dtd: false, nodes_limit: NODES_MAX, ..Default::default() };
    let document = Document::parse_with_options(envelope.trim(), options).map_err(|it| shortened(&it.to_string()))?;
    textfile::check_xml_depth(&document).map_err(|error| error.to_string())?;
    let section = |kind| document.descendants().find(|it| is_section(*it, kind));
    let system = section("VirtualSystem").ok_or("it has no virtual system")?;
    let items: Vec<_> = system.descendants().filter(|it| it.tag_name().name() == "Item").collect();
    let items_of_kind = |kind| items.iter().copied().filter(move |it| text(*it, "ResourceType") == Some(kind));
    let (cpu, memory) = items_of_kind(RESOURCE_TYPE_CPU)
        .zip(items_of_kind(RESOURCE_TYPE_MEMORY))
        .next()
        .ok_or("it lacks the vCPUs or the memory")?;
    if text(cpu, "num_of_sockets").is_none() || text(memory, "AllocationUnits").is_some_and(|it| it != "MegaBytes") {
        return Err("it is not in oVirt's dialect; use `quorate import`".to_owned());
    }
    let os = section("OperatingSystemSection");
    let ids = [Some(system), os].into_iter().flatten().filter_map(|it| attribute(it, "id"));
    let bytes = |node, name| Ok::<_, String>(number(node, name)?.filter(|it| *it > 0).map(|mib| mib as u64 * MIB));
    let mut vm = json!({
        "id": ids.filter_map(|id| id.parse::<uuid::Uuid>().ok()).next(), "memory": bytes(memory, "VirtualQuantity")?,
        "os": {"type": os.and_then(|it| text(it, "Description"))},
        "tpm_enabled": items.iter().any(|it| text(*it, "Type") == Some("tpm")),
        "cpu": {"mode": (text(system, "UseHostCpu") == Some("true")).then_some("host_passthrough")},
    });
    SETTINGS.iter().for_each(|(name, path)| vm.set(path, text(system, name)));
    TOPOLOGY.iter().for_each(|(name, path)| vm.set(path, text(cpu, name)));
    for (name, path) in MEMORY_SETTINGS {
        vm.set(path, bytes(system, name)?);
    }
    for (name, path, options) in ENUM_SETTINGS {
        vm.set(path, option_by_index(system, name, options)?);
    }
    if let Some(sequence) = option_by_index(system, "default_boot_sequence", &BOOT_SEQUENCES)? {
        let device = |letter| BOOT_DEVICES.iter().find(|it| it.0 == letter).map(|it| it.1);
        vm.set("os/boot/devices/device", sequence.chars().filter_map(device).collect::<Vec<_>>());
    }
    let layers = section("DiskSection").into_iter().flat_map(|it| it.children());
    let disks = parse_disk_attachments(
        layers.filter(|it| it.tag_name().name() == "Disk"),
        &items_of_kind(RESOURCE_TYPE_DISK).collect::<Vec<_>>(),
    )?;
    let nic = |item| {
        Ok(json!({
            "name": text(item, "Name"), "mac": {"address": text(item, "MACAddress")}, "linked": text(item, "Linked"),
            "interface": option_by_index(item, "ResourceSubType", &NIC_INTERFACES)?, "plugged": text(item, "IsPlugged"),
            "_network": text(item, "Connection"), "_profile": text(item, "OtherResourceType"),
        }))
    };
    Ok(Definition {
        vm,
        disks,
        nics: items_of_kind(RESOURCE_TYPE_NIC).map(nic).collect::<std::result::Result<_, String>>()?,
    })
}

/// Each layer of a disk has an element, and all of them have the disk's settings.
fn parse_disk_attachments<'a, 'x: 'a>(
    layers: impl Iterator<Item = Node<'a, 'x>>,
    items: &[Node<'_, '_>],
) -> std::result::Result<Vec<Value>, String> {
    let mut disk_attachments: Vec<Value> = Vec::new();
    for layer in layers {
        let id_from_file = attribute(layer, "fileRef").and_then(|file| file.split_once('/')).map(|(disk, _)| disk);
        let id = id_from_file.or(attribute(layer, "diskId")).and_then(|id| id.parse::<uuid::Uuid>().ok());
        let id = id.ok_or("one of its disks has no id")?.to_string();
        // The disks with a snapshot's memory have no interface.
        let Some(interface) = attribute(layer, "disk-interface") else { continue };
        let interface = DISK_INTERFACES.iter().find(|it| it.0 == interface).map_or(interface, |it| it.1);
        let item = items.iter().find(|it| text(**it, "HostResource").is_some_and(|file| file.contains(&id)));
        let item_text = |name| item.and_then(|it| text(*it, name));
        if disk_attachments.iter().all(|it| it["disk"].id() != id) {
            disk_attachments.push(json!({
                "disk": {"id": id}, "interface": interface, "bootable": attribute(layer, "boot"),
                "read_only": attribute(layer, "read-only").or(item_text("IsReadOnly")),
                "pass_discard": attribute(layer, "pass-discard"),
                "active": attribute(layer, "plugged").or(item_text("IsPlugged")),
            }));
        }
    }
    Ok(disk_attachments)
}

/// Returns the id of the new object.
pub(super) async fn post(call: &Call, path: &str, body: Value) -> Result<String> {
    call.reject_unread_input()?;
    let body = crate::call::without_nulls(body).to_string().into_bytes();
    let (method, accept) = ("POST".to_owned(), "application/json".to_owned());
    let reply =
        crate::handle((**call).clone(), Request { method, target: format!("{ROOT}/{path}"), accept, body }).await;
    let tree: Value = decode(reply.body.as_bytes())?;
    match reply.status {
        200..300 => Ok(tree.id().to_owned()),
        status => {
            Err(Fault::new(status, format!("cannot apply the OVF: {}", tree.text("detail").trim_matches(['[', ']']))))
        }
    }
}

/// A NIC must not silently get another network or filter.
async fn with_profile(call: &Call, nic: Value, is_copy: bool) -> Result<Value> {
    let mut profile = None;
    if let Some(name) = nic["_network"].as_str() {
        let profile_name = nic["_profile"].as_str().unwrap_or(name);
        let networks = call.items_where("networks", |it| it["name"] == name).await?;
        let is_match =
            |it: &Value| it["name"] == profile_name && networks.iter().any(|network| it["_network"] == network.key());
        let reason = format!(
            "names the network {:?} with the profile {:?}; create them",
            shortened(name),
            shortened(profile_name)
        );
        let matching_profile = call.items_where("vnicprofiles", is_match).await?.pop();
        profile = Some(json!({"id": matching_profile.ok_or_else(|| call.input.invalid(OVF_DATA_PATH, &reason))?.id()}));
    }
    let mac = if is_copy { Value::Null } else { nic["mac"].clone() };
    Ok(nic.merged(json!({"vnic_profile": profile, "mac": mac, "_network": null, "_profile": null})))
}

/// Consumes the OVF. Also returns whether the request is for a copy, which has no id.
pub(super) fn read_definition_and_copy_flag(call: &Call) -> Result<(Definition, bool)> {
    let input = &call.input;
    input.choice("initialization/configuration/type", &[("ovf", ()), ("ova", ())])?;
    let mut parsed = parse(&input.required(OVF_DATA_PATH)?)
        .map_err(|reason| input.invalid(OVF_DATA_PATH, &format!("is invalid: {reason}")))?;
    let is_copy = input.is_set("initialization/regenerate_ids")? | input.is_set("?clone")?;
    if is_copy {
        parsed.vm["id"].take();
    }
    Ok((parsed, is_copy))
}

/// The elements of the request override those of the OVF.
pub(in crate::resources) async fn add(call: Call) -> Result<String> {
    let (definition, is_copy) = read_definition_and_copy_flag(&call)?;
    create(&call, definition, is_copy, crate::call::without_nulls(call.input.take_all())).await
}

pub(super) async fn create(call: &Call, definition: Definition, is_copy: bool, overrides: Value) -> Result<String> {
    let Definition { vm, disks, nics } = definition;
    let mut devices = Vec::new();
    for attachment in disks {
        // As in oVirt, a client can also restore its disks afterwards, or beside those of the original VM.
        let disk = if_visible(call.lookup("disks", attachment["disk"].id()).await)?;
        if disk.is_some_and(|it| it["shareable"] == true || it["_vm_count"] == 0) {
            devices.push(("diskattachments", attachment));
        }
    }
    for nic in nics {
        devices.push(("nics", with_profile(call, nic, is_copy).await?));
    }
    let id = post(call, "vms", vm.merged(overrides)).await?;
    for (collection, device) in devices {
        if let Err(fault) = post(call, &format!("vms/{id}/{collection}"), device).await {
            // Delete protection would keep the incomplete VM. Its disks stay, as they were not created with it.
            call.patch(&format!("vms/{id}/metadata"), json!({"delete_protected": false})).await?;
            return Err(call.undo_creation(&format!("vms/{id}"), fault).await);
        }
    }
    Ok(id)
}
