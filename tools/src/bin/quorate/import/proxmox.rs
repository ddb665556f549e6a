//! Parses Proxmox VE's `/etc/pve/qemu-server/VMID.conf` (`man 5 qm.conf`): one setting per line, followed by snapshot
//! sections.

use std::collections::BTreeMap;

use statemachine::state::{DiskBus, DiskFormat, OsKind, Topology};

use super::{Source, SourceDisk, SourceNic, SourceVm, medium, quoted};

/// Settings that need no note: they are handled elsewhere, irrelevant, or already Quorate's behavior.
const IGNORED_SETTINGS: &[&str] = &[
    "acpi",
    "agent",
    "arch",
    "balloon",
    "boot",
    "bootdisk",
    "cores",
    "cpu",
    "cpulimit",
    "cpuunits",
    "description",
    "digest",
    "freeze",
    "hotplug",
    "keyboard",
    "kvm",
    "localtime",
    "lock",
    "machine",
    "memory",
    "meta",
    "name",
    "numa",
    "onboot",
    "ostype",
    "parent",
    "protection",
    "reboot",
    "rng0",
    "scsihw",
    "shares",
    "smbios1",
    "sockets",
    "startdate",
    "startup",
    "tablet",
    "tags",
    "tdf",
    "vcpus",
    "vga",
    "vmgenid",
    "vmstate",
    "watchdog",
    "bios",
    "efidisk0",
];
/// The PCI slot of the first NIC in Proxmox VE. Further NICs use the following slots.
const FIRST_NIC_SLOT: u8 = 18;

pub fn read(text: &str, path: &str) -> Result<SourceVm, String> {
    // The sections that follow are snapshots and pending changes.
    let lines = text.lines().take_while(|line| !line.starts_with('[')).filter(|line| !line.starts_with('#'));
    let mut settings: BTreeMap<&str, &str> = BTreeMap::new();
    for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
        let (key, value) = line.split_once(':').ok_or_else(|| {
            format!(
                "{line:?} is not a Proxmox VE setting, and the file is not XML; provide `virsh dumpxml` output, a \
                 VMID.conf, an .ovf or an .ova"
            )
        })?;
        settings.insert(key.trim(), value.trim());
    }
    let number = |key: &str, default: u32| match settings.get(key) {
        Some(value) => value.parse().map_err(|_| format!("{key}: {value} is not a number")),
        None => Ok(default),
    };
    let (sockets, cores) = (number("sockets", 1)?, number("cores", 1)?);
    let vcpus = sockets.checked_mul(cores).ok_or("it has too many vCPUs")?;
    // Newer versions write `current=2048`.
    let memory = settings.get("memory").map_or("512", |value| value.trim_start_matches("current="));
    let memory_mib = memory.parse().map_err(|_| format!("memory: {memory} is not a number of MiB"))?;
    let file = path.rsplit('/').next().unwrap_or_default().trim_end_matches(".conf");
    let mut found = SourceVm {
        name: settings.get("name").map_or_else(|| format!("vm{file}"), |name| (*name).to_owned()),
        vcpus,
        topology: (sockets > 1).then_some(Topology { sockets, cores, threads: 1 }),
        memory_mib,
        by_uefi: settings.get("bios") == Some(&"ovmf"),
        virtio_transitional: !settings.get("machine").is_some_and(|machine| machine.contains("q35")),
        autostart: settings.get("onboot") == Some(&"1"),
        // `STORAGE:VOLUME,size=4M,version=v2.0`.
        tpm: settings.get("tpmstate0").is_some_and(|value| value.contains("version=v2.0")),
        ..SourceVm::default()
    };
    // `STORAGE:VOLUME,efitype=4m,…`. The older type belongs to an incompatible firmware build.
    let variables = settings.get("efidisk0").filter(|value| value.split(',').any(|part| part == "efitype=4m"));
    found.uefi_variables = variables.map(|value| {
        let volume = value.split(',').next().unwrap_or_default().trim_start_matches("file=");
        format!("\"$(pvesm path {})\"", quoted(volume))
    });
    found.secure_boot = variables.is_some_and(|value| value.contains("pre-enrolled-keys=1"));
    // Windows types (`win11`, `w2k8`, `wvista`, `wxp`) use local time unless `localtime` disables it.
    if settings.get("ostype").is_some_and(|system| system.starts_with('w')) {
        found.os = OsKind::Windows;
    }
    found.in_local_time = match settings.get("localtime") {
        Some(value) => *value == "1",
        None => found.os == OsKind::Windows,
    };
    let scsi_is_virtio = settings.get("scsihw").is_some_and(|controller| controller.starts_with("virtio-scsi"));
    let mut disks = Vec::new();
    for (key, value) in &settings {
        let (kind, place) = key.split_at(key.find(|c: char| c.is_ascii_digit()).unwrap_or(key.len()));
        match (kind, place.parse::<u8>()) {
            ("scsi" | "virtio" | "sata" | "ide", Ok(_)) => match disk(key, value) {
                Ok(disk) => {
                    let bus = match kind {
                        "scsi" if scsi_is_virtio => Some(DiskBus::Scsi),
                        "virtio" => Some(DiskBus::Virtio),
                        _ => None,
                    };
                    let disk = SourceDisk { bus, ..disk };
                    disks.push((boot_order(&settings, key), kind, place.parse::<u8>().ok(), disk));
                }
                Err(Other::Cdrom(image)) => {
                    found.cdroms += 1;
                    found.not_taken.extend(image.as_deref().map(medium));
                }
                Err(Other::NotTaken(note)) => found.not_taken.push(note),
            },
            ("net", Ok(place)) => found.nics.push(nic(place, value, &mut found.not_taken)),
            ("serial", Ok(_)) => {}
            ("tpmstate", Ok(_)) if found.tpm => {}
            _ if IGNORED_SETTINGS.contains(key) => {}
            _ => found.not_taken.push(format!("{key}: {value}")),
        }
    }
    disks.sort_by_key(|(order, kind, place, _)| (*order, *kind, *place));
    found.disks = disks.into_iter().map(|(.., disk)| disk).collect();
    Ok(found)
}

/// `boot: order=scsi0;net0`, or `bootdisk: scsi0` in older versions.
fn boot_order(settings: &BTreeMap<&str, &str>, key: &str) -> usize {
    let order = settings.get("boot").and_then(|boot| boot.strip_prefix("order="));
    let order = order.or_else(|| settings.get("bootdisk").copied()).unwrap_or_default();
    order.split(';').position(|device| device == key).unwrap_or(usize::MAX)
}

/// A drive entry that is not a disk.
enum Other {
    /// A CD-ROM drive and its image.
    Cdrom(Option<String>),
    NotTaken(String),
}

/// `STORAGE:VOLUME,size=32G,...`.
fn disk(key: &str, value: &str) -> Result<SourceDisk, Other> {
    let mut parts = value.split(',');
    let volume = parts.next().unwrap_or_default().trim_start_matches("file=");
    let options: BTreeMap<&str, &str> = parts.filter_map(|part| part.split_once('=')).collect();
    if options.get("media") == Some(&"cdrom") || volume.contains("cloudinit") {
        return Err(match volume {
            "none" => Other::Cdrom(None),
            _ if volume.contains("cloudinit") => Other::NotTaken(format!(
                "{key}: its cloud-init drive; set users, keys and addresses with `quorate vm set`"
            )),
            _ => Other::Cdrom(Some(volume.to_owned())),
        });
    }
    let source = match volume.starts_with('/') {
        true => Source::Path(volume.to_owned(), DiskFormat::Raw),
        false => Source::Elsewhere(format!("\"$(pvesm path {})\"", quoted(volume))),
    };
    Ok(SourceDisk { name: key.to_owned(), source, read_only: options.get("ro") == Some(&"1"), ..SourceDisk::default() })
}

/// `virtio=BC:24:11:2A:3B:4C,bridge=vmbr0,tag=100`.
fn nic(place: u8, value: &str, not_taken: &mut Vec<String>) -> SourceNic {
    let options: BTreeMap<&str, &str> = value.split(',').filter_map(|part| part.split_once('=')).collect();
    let models = ["virtio", "e1000", "e1000e", "rtl8139", "vmxnet3"];
    let mac = models.iter().chain(&["macaddr"]).find_map(|model| options.get(model)?.parse().ok());
    if let Some(tag) = options.get("tag") {
        not_taken.push(format!("net{place}: VLAN tag {tag}; use a dedicated bridge on that VLAN"));
    }
    let network = options.get("bridge").copied().unwrap_or("vmbr0").to_owned();
    SourceNic { mac, network, slot: FIRST_NIC_SLOT.checked_add(place), old_name: None }
}
