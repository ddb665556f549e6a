//! Parses libvirt domain XML, as printed by `virsh dumpxml NAME` (<https://libvirt.org/formatdomain.html>), including
//! on oVirt hosts.

use roxmltree::Node;
use statemachine::state::{DiskBus, DiskFormat, OsKind, Topology};

use super::{Source, SourceDisk, SourceNic, SourceVm, medium, quoted};

/// Devices that are skipped without a note, because every Quorate VM has them or none needs them.
const IGNORED_DEVICES: &[&str] = &[
    "emulator",
    "controller",
    "input",
    "serial",
    "console",
    "channel",
    "memballoon",
    "rng",
    "watchdog",
    "panic",
    "audio",
    "video",
    "graphics",
    "vsock",
];

fn child<'a, 'input>(node: Node<'a, 'input>, name: &str) -> Option<Node<'a, 'input>> {
    node.children().find(|child| child.has_tag_name(name))
}

fn attribute<'a>(node: Node<'a, '_>, path: &str, name: &str) -> Option<&'a str> {
    child(node, path)?.attribute(name)
}

fn number<T: std::str::FromStr>(text: Option<&str>) -> Option<T> {
    text?.trim().parse().ok()
}

pub fn read(domain: Node<'_, '_>) -> Result<SourceVm, String> {
    let name = child(domain, "name").and_then(|name| name.text()).ok_or("the domain has no <name>")?.to_owned();
    let vcpus = child(domain, "vcpu").and_then(|vcpu| number(vcpu.text())).ok_or("the domain has no <vcpu>")?;
    let memory = child(domain, "memory").ok_or("the domain has no <memory>")?;
    let bytes = number::<u64>(memory.text()).and_then(|amount| amount.checked_mul(unit(memory.attribute("unit"))?));
    let memory_mib = bytes.ok_or("<memory> is not a valid size")? >> 20;
    let topology = child(domain, "cpu").and_then(|cpu| child(cpu, "topology")).and_then(|topology| {
        let of = |name| number::<u32>(topology.attribute(name));
        let cores = of("cores")?.checked_mul(of("dies").unwrap_or(1))?;
        let topology = Topology { sockets: of("sockets")?, cores, threads: of("threads")? };
        (topology.vcpus() == Some(vcpus)).then_some(topology)
    });
    let mut found = SourceVm { name, vcpus, topology, memory_mib, ..SourceVm::default() };
    if let Some(os) = child(domain, "os") {
        found.virtio_transitional =
            attribute(os, "type", "machine").is_some_and(|machine| machine.starts_with("pc-i440fx"));
        let loader = child(os, "loader");
        found.by_uefi = os.attribute("firmware") == Some("efi")
            || loader.is_some_and(|loader| {
                loader.attribute("type") == Some("pflash") || loader.text().is_some_and(|path| path.contains("OVMF"))
            });
        let is_on = |feature: Node<'_, '_>| {
            feature.attribute("name") == Some("secure-boot") && feature.attribute("enabled") == Some("yes")
        };
        found.secure_boot = loader.is_some_and(|loader| loader.attribute("secure") == Some("yes"))
            || os.descendants().any(|node| node.has_tag_name("feature") && is_on(node));
        if let Some(nvram) = child(os, "nvram") {
            let file = nvram.text().map(str::trim).filter(|path| !path.is_empty());
            let file = file.or_else(|| attribute(nvram, "source", "file"));
            found.uefi_variables = file.map(quoted);
        }
        if let Some(kernel) = child(os, "kernel").and_then(|kernel| kernel.text()) {
            found
                .not_taken
                .push(format!("its kernel {kernel}: use `quorate vm set NAME --firmware none --kernel PATH`"));
        }
    }
    if is_windows(domain) {
        found.os = OsKind::Windows;
    }
    clock(domain, &mut found);
    let devices = child(domain, "devices").ok_or("the domain has no <devices>")?;
    let mut disks = Vec::new();
    for device in devices.children().filter(Node::is_element) {
        match device.tag_name().name() {
            "disk" if device.attribute("device") == Some("cdrom") => {
                found.cdroms += 1;
                found.not_taken.extend(attribute(device, "source", "file").map(medium));
            }
            "disk" => match disk(device) {
                Ok(disk) => disks.push((boot_order(device), SourceDisk { bus: bus(device, devices), ..disk })),
                Err(note) => found.not_taken.push(note),
            },
            "interface" => found.nics.push(nic(device)),
            "tpm" if attribute(device, "backend", "version") != Some("1.2") => found.tpm = true,
            name if IGNORED_DEVICES.contains(&name) => {}
            name => found.not_taken.push(format!("a device <{name}>{}", described(device))),
        }
    }
    disks.sort_by_key(|(order, _)| *order);
    found.disks = disks.into_iter().map(|(_, disk)| disk).collect();
    Ok(found)
}

/// Detects Windows by Hyper-V enlightenments or by libosinfo metadata, which `virt-install` writes.
fn is_windows(domain: Node<'_, '_>) -> bool {
    let noted = |node: Node<'_, '_>| {
        node.tag_name().name() == "os" && node.attribute("id").is_some_and(|id| id.contains("microsoft.com"))
    };
    let has_hyperv = child(domain, "features").is_some_and(|features| child(features, "hyperv").is_some());
    has_hyperv || child(domain, "metadata").is_some_and(|metadata| metadata.descendants().any(noted))
}

/// Reads `<clock offset='variable' adjustment='3600' basis='utc'>`. The adjustment is in seconds and tracks the guest's
/// changes.
fn clock(domain: Node<'_, '_>, found: &mut SourceVm) {
    let of = |name| attribute(domain, "clock", name);
    match of("offset").unwrap_or("utc") {
        "utc" => {}
        "localtime" => found.in_local_time = true,
        "variable" => {
            let seconds = number::<i32>(of("adjustment")).unwrap_or(0);
            found.clock_ahead_minutes = (f64::from(seconds) / 60.0).round() as i32;
            found.in_local_time = of("basis") == Some("localtime");
        }
        other => {
            let zone = of("timezone").unwrap_or(other);
            found.not_taken.push(format!("its clock in {zone}: use `quorate vm set NAME --clock-offset OFFSET`"));
        }
    }
}

/// The size in bytes of a libvirt unit.
fn unit(name: Option<&str>) -> Option<u64> {
    Some(match name.unwrap_or("KiB") {
        "b" | "bytes" => 1,
        "KB" => 1_000,
        "k" | "KiB" => 1 << 10,
        "MB" => 1_000_000,
        "M" | "MiB" => 1 << 20,
        "GB" => 1_000_000_000,
        "G" | "GiB" => 1 << 30,
        "TB" => 1_000_000_000_000,
        "T" | "TiB" => 1 << 40,
        _ => return None,
    })
}

/// Disks with a boot order sort first; the others keep their order in the file.
fn boot_order(disk: Node<'_, '_>) -> u32 {
    let boot = disk.children().find(|child| child.has_tag_name("boot"));
    boot.and_then(|boot| number(boot.attribute("order"))).unwrap_or(u32::MAX)
}

fn described(device: Node<'_, '_>) -> String {
    let kind = device.attribute("type").or_else(|| device.attribute("model"));
    kind.map_or_else(String::new, |kind| format!(" ({kind})"))
}

fn disk(device: Node<'_, '_>) -> Result<SourceDisk, String> {
    let name = attribute(device, "target", "dev").unwrap_or("disk").to_owned();
    let source = child(device, "source");
    let place = |name| source.and_then(|source| source.attribute(name));
    match device.attribute("device").unwrap_or("disk") {
        "disk" | "lun" => {}
        kind => {
            let medium = place("file").map_or_else(String::new, |file| format!(" with {file}"));
            return Err(format!("its {kind} {name}{medium}"));
        }
    }
    let format = match attribute(device, "driver", "type").unwrap_or("raw") {
        "raw" => Some(DiskFormat::Raw),
        "qcow2" => Some(DiskFormat::Qcow2),
        _ => None,
    };
    let source = match (place("file").or_else(|| place("dev")), format) {
        (Some(path), Some(format)) => Source::Path(path.to_owned(), format),
        (Some(path), None) => Source::Elsewhere(quoted(path)),
        (None, _) => match (place("pool"), place("volume"), place("protocol"), place("name")) {
            (Some(pool), Some(volume), ..) => {
                Source::Elsewhere(format!("\"$(virsh vol-path --pool {} {})\"", quoted(pool), quoted(volume)))
            }
            (.., Some(protocol), Some(volume)) => Source::Elsewhere(quoted(&format!("{protocol}:{volume}"))),
            _ => return Err(format!("its disk {name}, which has no medium")),
        },
    };
    let has = |name| child(device, name).is_some();
    Ok(SourceDisk { name, source, read_only: has("readonly"), shareable: has("shareable"), ..SourceDisk::default() })
}

/// For a SCSI disk, the bus depends on the controller that its address refers to.
fn bus(disk: Node<'_, '_>, devices: Node<'_, '_>) -> Option<DiskBus> {
    let index = attribute(disk, "address", "controller").unwrap_or("0");
    let is_virtio = |controller: Node<'_, '_>| {
        controller.has_tag_name("controller")
            && controller.attribute("type") == Some("scsi")
            && controller.attribute("index").unwrap_or("0") == index
            && controller.attribute("model").is_some_and(|model| model.starts_with("virtio"))
    };
    match attribute(disk, "target", "bus") {
        Some("scsi") if devices.children().any(is_virtio) => Some(DiskBus::Scsi),
        Some("virtio") => Some(DiskBus::Virtio),
        _ => None,
    }
}

fn nic(device: Node<'_, '_>) -> SourceNic {
    let source = child(device, "source");
    let named = |name| source.and_then(|source| source.attribute(name));
    let network = named("bridge").or_else(|| named("network")).or_else(|| named("dev")).unwrap_or("br0").to_owned();
    let mac = attribute(device, "mac", "address").and_then(|mac| mac.parse().ok());
    let hex = |name| {
        attribute(device, "address", name).and_then(|text| u8::from_str_radix(text.trim_start_matches("0x"), 16).ok())
    };
    // On bus 0, a guest names a NIC by its slot; on other buses, by bus and slot.
    match (hex("bus"), hex("slot")) {
        (Some(0), slot) => SourceNic { mac, network, slot, old_name: None },
        (Some(bus), Some(slot)) => SourceNic { mac, network, slot: None, old_name: Some(format!("enp{bus}s{slot}")) },
        _ => SourceNic { mac, network, ..SourceNic::default() },
    }
}
