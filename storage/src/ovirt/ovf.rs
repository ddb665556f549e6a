//! Parses the VM and template definitions in an OVF_STORE. They use the engine's own variant of OVF, with IDs,
//! snapshots and layers that no export has.

use std::collections::BTreeMap;

use base64::Engine;
use roxmltree::{Document, Node};
use statemachine::names;
use statemachine::state::{Cpu, Disk, DiskBus, MachineType, MemoryPages, Nic, OsKind, Topology, VmSpec};
use statemachine::storage::{DiskId, SnapshotId, VolumeId};
use uuid::Uuid;

pub(super) struct Machine {
    pub(super) id: Uuid,
    pub(super) name: String,
    /// The template version. `None` for a VM.
    pub(super) version: Option<u32>,
    pub(super) spec: VmSpec,
    pub(super) snapshots: Vec<OvfSnapshot>,
    /// The top of each disk.
    pub(super) active: BTreeMap<DiskId, VolumeId>,
    /// Disks with "wipe after delete".
    pub(super) wiped: Vec<DiskId>,
    pub(super) notes: Vec<String>,
}

pub(super) struct OvfSnapshot {
    pub(super) id: SnapshotId,
    pub(super) text: String,
    pub(super) at_ms: u64,
    pub(super) spec: VmSpec,
    pub(super) volumes: BTreeMap<DiskId, VolumeId>,
}

fn all<'a, 'i>(node: Node<'a, 'i>, name: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    node.descendants().filter(move |it| it.tag_name().name() == name)
}

/// The text of the child element `name`, or else the attribute's value, in any namespace.
fn value<'a>(node: Node<'a, '_>, name: &str) -> &'a str {
    let child = node.children().find(|it| it.tag_name().name() == name).and_then(|it| it.text());
    child.or_else(|| node.attributes().find(|it| it.name() == name).map(|it| it.value())).unwrap_or_default().trim()
}

/// The disk with a VM's UEFI variables.
pub(super) fn variables_of(vm: Uuid) -> DiskId {
    DiskId(super::derived(vm, b"variables"))
}

fn layer(disk: Node<'_, '_>) -> Option<(DiskId, VolumeId)> {
    let (disk, volume) = value(disk, "fileRef").split_once('/')?;
    Some((disk.parse().ok()?, volume.parse().ok()?))
}

pub(super) fn read(id: Uuid, text: &str) -> Result<Machine, String> {
    let document = Document::parse(text).map_err(|error| error.to_string())?;
    let (root, mut notes) = (document.root_element(), Vec::new());
    let content = all(root, "Content").next().ok_or("it has no <Content>")?;
    let now = spec(id, root, &mut notes)?;
    let mut snapshots = Vec::new();
    let of_type = |kind: &'static str| all(root, "Snapshot").filter(move |it| value(*it, "Type") == kind);
    let layers_of = |snapshot: Node<'_, '_>| -> BTreeMap<DiskId, VolumeId> {
        let layers = all(root, "Disk").filter(|disk| value(*disk, "vm_snapshot_id") == value(snapshot, "id"));
        layers.filter_map(layer).collect()
    };
    for snapshot in of_type("REGULAR") {
        let volumes = layers_of(snapshot);
        let encoded: String = value(snapshot, "VmConfiguration").split_whitespace().collect();
        let then = base64::engine::general_purpose::STANDARD
            .decode(encoded)
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let then = then.and_then(|text| spec(id, Document::parse(&text).ok()?.root_element(), &mut Vec::new()).ok());
        let created = jiff::civil::DateTime::strptime("%Y/%m/%d %H:%M:%S", value(snapshot, "CreationDate"));
        let at_ms = created
            .and_then(|created| jiff::tz::Offset::UTC.to_timestamp(created))
            .map_or(0, |at| at.as_millisecond().max(0) as u64);
        let text = value(snapshot, "Description").to_owned();
        if !value(snapshot, "Memory").is_empty() {
            notes.push(format!("snapshot {text:?} is imported without its memory, which is in QEMU's format"));
        }
        let id = value(snapshot, "id").parse().map_err(|_| "a snapshot has no id")?;
        snapshots.push(OvfSnapshot { id, text, at_ms, spec: then.unwrap_or_else(|| now.clone()), volumes });
    }
    let version = (!value(content, "TemplateType").is_empty())
        .then(|| value(content, "TemplateVersionNumber").parse().unwrap_or(1));
    let active = of_type("ACTIVE").flat_map(layers_of).collect();
    let wiped = all(root, "Disk").filter(|disk| value(*disk, "wipe-after-delete") == "true");
    let wiped = wiped.filter_map(layer).map(|(disk, _)| disk).collect();
    notes.extend(unsupported_settings(content));
    Ok(Machine { id, name: value(content, "Name").to_owned(), version, spec: now, snapshots, active, wiped, notes })
}

fn unsupported_settings(content: Node<'_, '_>) -> Vec<String> {
    let flags = [
        ("DeleteProtected", "delete protection is not imported: `quorate vm delete` deletes it with its disks"),
        ("IsStateless", "it was stateless in oVirt, but its writes persist here"),
    ];
    let mut notes: Vec<_> =
        flags.iter().filter(|(name, _)| value(content, name) == "true").map(|(_, note)| (*note).to_owned()).collect();
    let zone = value(content, "TimeZone");
    if !["", "Etc/GMT", "Etc/UTC", "UTC", "Greenwich Standard Time"].contains(&zone) {
        notes.push(format!(
            "its hardware clock ran in the time zone {zone:?}, and runs in UTC here; set the offset with `quorate vm \
             set VM --clock-offset +HH:MM`"
        ));
    }
    notes
}

fn spec(id: Uuid, root: Node<'_, '_>, notes: &mut Vec<String>) -> Result<VmSpec, String> {
    let content = all(root, "Content").next().ok_or("it has no <Content>")?;
    let items = |kind: &'static str| all(content, "Item").filter(move |item| value(*item, "ResourceType") == kind);
    let cpu = items("3").next().ok_or("it has no CPU definition")?;
    let [sockets, cores, threads] =
        ["num_of_sockets", "cpu_per_socket", "threads_per_cpu"].map(|name| value(cpu, name).parse().unwrap_or(1));
    let topology = Some(Topology { sockets, cores, threads })
        .filter(|it| it.vcpus().is_some_and(|all| (1..=VmSpec::MAX_VCPUS).contains(&all)));
    if topology.is_none() {
        notes.push(format!("it gets {} vCPUs, the maximum for a VM", VmSpec::MAX_VCPUS));
    }
    let declared: Option<u64> = items("4").next().and_then(|item| value(item, "VirtualQuantity").parse().ok());
    let declared =
        declared.filter(|mib| (1..=VmSpec::MAX_MEMORY_MIB).contains(mib)).ok_or("it has no valid memory size")?;
    let memory_mib = declared.max(VmSpec::MIN_MEMORY_MIB).next_multiple_of(MemoryPages::default().mib());
    if memory_mib != declared {
        notes.push(format!("its memory is rounded up from {declared} to {memory_mib} MiB"));
    }
    // The values are one less than in the engine's API: i440FX, then Q35 with BIOS, UEFI, Secure Boot.
    let chipset = value(content, "BiosType");
    let is_uefi = matches!(chipset, "2" | "3");
    if is_uefi {
        notes.push("it gets new UEFI variables and no TPM: its disk needs \\EFI\\BOOT\\BOOTX64.EFI, and BitLocker its recovery key".to_owned());
    }
    let system =
        all(content, "Section").find(|section| value(*section, "type").ends_with("OperatingSystemSection_Type"));
    let is_windows = system.is_some_and(|section| value(section, "Description").to_lowercase().contains("windows"));
    let unplugged: Vec<&str> = items("17")
        .filter(|item| value(*item, "IsPlugged") == "false")
        .map(|item| value(item, "HostResource"))
        .collect();
    let (disks, nics) = (disks(root, &unplugged, notes), nics(items("10"), notes));
    Ok(VmSpec {
        machine: if is_uefi { MachineType::QUefi1 } else { MachineType::QBios1 },
        vcpus: topology.and_then(|it| it.vcpus()).unwrap_or(VmSpec::MAX_VCPUS),
        cpu: Cpu { topology, ..Cpu::default() },
        memory_mib,
        uefi_variables: is_uefi.then(|| variables_of(id).path()),
        secure_boot: chipset == "3",
        virtio_transitional: matches!(chipset, "0" | "") && disks.len() + nics.len() <= VmSpec::MAX_TRANSITIONAL,
        os: if is_windows { OsKind::Windows } else { OsKind::default() },
        highly_available: value(content, "AutoStartup") == "true",
        cdroms: vec![String::new()],
        disks,
        nics,
        ..VmSpec::default()
    })
}

/// The VM's disks, boot disk first. The OVF has one `<Disk>` per layer.
fn disks(root: Node<'_, '_>, unplugged: &[&str], notes: &mut Vec<String>) -> Vec<Disk> {
    let is_memory =
        |id: DiskId| all(root, "Memory").any(|memory| memory.text().is_some_and(|text| text.contains(&id.to_string())));
    let mut nodes: Vec<_> = all(root, "Disk").collect();
    nodes.sort_by_key(|node| value(*node, "boot") != "true");
    let mut disks: Vec<Disk> = Vec::new();
    for node in nodes {
        let (alias, interface) = (value(node, "disk-alias"), value(node, "disk-interface"));
        let Some((id, _)) = layer(node).filter(|_| disks.len() < VmSpec::MAX_DISKS - 1) else {
            notes.push(format!("disk {alias:?} is not attached: it is a direct LUN, or exceeds the disk limit"));
            continue;
        };
        let text = id.to_string();
        if disks.iter().any(|disk| disk.path == id.path())
            || is_memory(id)
            || unplugged.iter().any(|it| it.starts_with(&text))
        {
            continue;
        }
        if !interface.starts_with("VirtIO") {
            notes.push(format!("disk {alias:?} was {interface:?} and is now virtio; the guest needs a virtio driver"));
        }
        let bus = if interface == "VirtIO_SCSI" { DiskBus::Scsi } else { DiskBus::Virtio };
        let [read_only, shareable] = ["read-only", "shareable"].map(|name| value(node, name) == "true");
        // Keep the serial number that the guest uses in /dev/disk/by-id.
        disks.push(Disk { bus, read_only, shareable, ..Disk::raw(&text[..20], &id.path()) });
    }
    disks
}

fn nics<'a, 'i: 'a>(items: impl Iterator<Item = Node<'a, 'i>>, notes: &mut Vec<String>) -> Vec<Nic> {
    let mut nics: Vec<Nic> = Vec::new();
    for (number, item) in (1..).zip(items) {
        let (name, network) = (value(item, "Name"), value(item, "Connection"));
        let is_bridge =
            (1..=Nic::MAX_BRIDGE_NAME).contains(&network.len()) && names::host(&network.replace('_', "a")).is_ok();
        if !is_bridge || value(item, "Linked") == "false" || nics.len() == VmSpec::MAX_NICS {
            let mac = value(item, "MACAddress");
            notes.push(format!(
                "NIC {name:?} ({mac:?}) is not imported: its link was down, or its network {network:?} is not a \
                 valid bridge name"
            ));
            continue;
        }
        if value(item, "ResourceSubType") != "3" {
            notes.push(format!("NIC {name:?} is now virtio; the guest needs a virtio driver"));
        }
        let is_valid_name = names::device(name).is_ok() && name.len() <= 15 && nics.iter().all(|nic| nic.id != name);
        let id = if is_valid_name { name.to_owned() } else { format!("card{number}") };
        nics.push(Nic { id, bridge: network.to_owned(), mac: value(item, "MACAddress").parse().ok(), slot: None });
    }
    nics
}
