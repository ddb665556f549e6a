//! Reads Proxmox VE's `/etc/pve/qemu-server/VMID.conf` (`man 5 qm.conf`): one setting per line, followed by sections
//! for snapshots and pending changes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guest::{Cpu, CpuModel, Discard, MachineType, MemoryPages, OsKind, Topology};

use crate::error::{Error, Result};
use crate::model::{
    BootClass, BootIndex, Image, Location, Restriction, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm,
};
use crate::tree::{IgnoreRule, Node};
use crate::values;

const MAX_QUOTED_CHARS: usize = 60;
const DEFAULT_MEMORY_MIB: u32 = 512;
const LAST_ROOT_BUS_NIC: u8 = 5;

const IRRELEVANT: &[IgnoreRule] = &[
    IgnoreRule { reason: "text for users", patterns: "description" },
    IgnoreRule { reason: "bookkeeping of Proxmox VE", patterns: "digest meta parent fleecing-images" },
    IgnoreRule { reason: "an imported VM is a new generation, and Quorate assigns the ID", patterns: "vmgenid" },
    IgnoreRule {
        reason: "what every Quorate VM has or does",
        patterns: "agent acpi=1 kvm=1 reboot=1 numa=0 tablet hotplug rng0 serial0=socket tdf freeze=0
            protection=0 template=0 cpulimit=0 watchdog/model",
    },
    IgnoreRule { reason: "every VM has a VGA display with a VNC console", patterns: "vga keyboard" },
    IgnoreRule {
        reason: "I/O tuning and jobs of the source host, which the guest does not see",
        patterns: "**/cache **/aio **/iothread **/queues **/detect_zeroes **/replicate",
    },
    IgnoreRule { reason: "the image has the size", patterns: "**/size" },
    IgnoreRule { reason: "Quorate's default", patterns: "**/discard=on **/media=disk **/ssd=0 **/snapshot=0" },
];

/// In the order in which Proxmox VE looks for the first disk.
const DRIVE_BUSES: [&str; 4] = ["ide", "scsi", "virtio", "sata"];
/// The PCI slot of `net0`. The NICs up to `net5` use the following slots, and the others are on a bridge.
const FIRST_NIC_SLOT: u8 = 18;
/// Common settings without options, by which a file is recognized if it has no device.
const PLAIN_SETTINGS: [&str; 8] = ["name", "cores", "sockets", "ostype", "bios", "agent", "vga", "vmgenid"];
/// The keys of a `netN` value that are not a NIC model.
const NIC_OPTIONS: [&str; 10] =
    ["model", "macaddr", "bridge", "firewall", "link_down", "mtu", "queues", "rate", "tag", "trunks"];

pub(crate) fn read(text: &str, file_stem: &str) -> Result<SourceVm> {
    let mut vm = SourceVm::default();
    let config = parse(text, &mut vm)?;
    values::check_architecture(config.take_text("arch"))?;
    vm.name = config.take_text("name").map_or_else(|| format!("vm{file_stem}"), str::to_owned);
    vm.autostart = config.take_bool("onboot")?.unwrap_or(false);
    // The SPICE displays always share it.
    let shares_clipboard =
        |option: &str| option == "clipboard=vnc" || option.trim_start_matches("type=").starts_with("qxl");
    vm.clipboard = config.peek("vga").is_some_and(|vga| vga.split(',').any(shares_clipboard));
    read_cpu_and_memory(&config, &mut vm)?;
    read_firmware(&config, &mut vm)?;
    read_smbios(&config, &mut vm)?;
    // Windows types (`win11`, `w2k8`, `wvista`, `wxp`) use local time unless `localtime` disables it.
    if config.take_text("ostype").is_some_and(|system| system.starts_with(['w', 'W'])) {
        vm.os = OsKind::Windows;
    }
    vm.local_time = config.take_bool("localtime")?.unwrap_or(vm.os == OsKind::Windows);
    vm.on_watchdog = config.take("watchdog/action", values::watchdog_action).unwrap_or_default();
    read_devices(&config, &mut vm)?;
    crate::host_devices::parse_proxmox(&config, &mut vm);
    vm.notices.extend(config.unconsumed_notices(&[IRRELEVANT]));
    Ok(vm)
}

/// Splits `scsi12` into `scsi` and 12.
fn split_numbered_key(key: &str) -> Option<(&str, u8)> {
    let (kind, number) = key.split_at(key.find(|c: char| c.is_ascii_digit())?);
    Some((kind, number.parse().ok()?))
}

/// For a setting whose value is a list of options: the name of the option that may be written without its name.
fn default_option(key: &str) -> Option<&'static str> {
    match split_numbered_key(key).map_or(key, |(kind, _)| kind) {
        "ide" | "scsi" | "virtio" | "sata" | "efidisk" | "tpmstate" => Some("file"),
        "net" | "watchdog" => Some("model"),
        "cpu" => Some("cputype"),
        "memory" => Some("current"),
        "machine" => Some("type"),
        "boot" => Some("legacy"),
        "smbios" => Some("unnamed"),
        _ => None,
    }
}

fn parse(text: &str, vm: &mut SourceVm) -> Result<Node> {
    let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let is_key = |key: &str| {
        key.starts_with(|c: char| c.is_ascii_lowercase())
            && key.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-.".contains(c))
    };
    let mut settings = Vec::new();
    for line in lines().take_while(|line| !line.starts_with('[')) {
        let setting = line.split_once(':').map(|(key, value)| (key.trim(), value.trim()));
        let (key, value) = setting.filter(|(key, _)| is_key(key)).ok_or_else(|| {
            let start: String = line.chars().take(MAX_QUOTED_CHARS).collect();
            Error::UnknownFormat(format!("{start:?} is not a Proxmox VE setting, and the file is not XML"))
        })?;
        let (key, value) = match key {
            "cdrom" => ("ide2", format!("{value},media=cdrom")),
            _ => (key, value.to_owned()),
        };
        settings.push(match default_option(key) {
            Some(default) => {
                let options = value.split(',').map(str::trim).filter(|option| !option.is_empty());
                let options = options.map(|option| option.split_once('=').unwrap_or((default, option)));
                let mut node = Node::from_settings(options.map(|(k, v)| Node::new(k.trim(), v, Vec::new())).collect());
                node.rename(key);
                node
            }
            None => Node::new(key, &value, Vec::new()),
        });
    }
    let config = Node::from_settings(settings).enforce_limits("Proxmox VE configuration")?;
    let is_hardware = |setting: &Node| default_option(setting.name()).is_some();
    if config.peek_node("rootfs").is_some() {
        return Err(Error::Unsupported("it defines a container, and Quorate runs only VMs".to_owned()));
    } else if config.peek_node("spec").is_some() {
        return Err(Error::Unsupported("it is a Quorate definition; use `quorate vm create --file`".to_owned()));
    } else if !config.peek_children().any(|it| is_hardware(it) || PLAIN_SETTINGS.contains(&it.name())) {
        return Err(Error::UnknownFormat("it has no hardware settings of a VM".to_owned()));
    }
    for section in lines().filter_map(|line| line.strip_prefix('[')).map(|line| line.trim_end_matches(']')) {
        match section {
            "PENDING" => vm.add_notice("its pending changes ([PENDING]): it gets the settings that it ran with"),
            _ if section.starts_with("special:") => vm.add_notice(format!("its section [{section}]")),
            _ => vm.add_notice(format!("its snapshot {section}: only the current state of the disks is copied")),
        }
    }
    Ok(config)
}

fn read_cpu_and_memory(config: &Node, vm: &mut SourceVm) -> Result<()> {
    let (sockets, cores) = (config.take_positive("sockets")?.unwrap_or(1), config.take_positive("cores")?.unwrap_or(1));
    let maximum = sockets.saturating_mul(cores);
    vm.vcpus = config.take_positive("vcpus")?.unwrap_or(maximum);
    if vm.vcpus < maximum {
        vm.max_vcpus = maximum;
    }
    vm.cpu.topology = (sockets > 1).then_some(Topology { sockets, cores, threads: 1 });
    // With NUMA enabled, Proxmox VE makes each socket a node, unless `numa0` and the following keys define the nodes.
    if config.peek_node("numa0").is_none() && config.take_if_equal("numa", "1") && sockets > 1 {
        vm.numa_nodes = sockets;
    }
    match config.take_text("cpu/cputype") {
        None => {}
        Some("host" | "max") => vm.cpu.model = CpuModel::Host,
        // A guest gets the newest version of the level that its cluster supports, which has AES if all hosts do.
        Some("x86-64-v2" | "x86-64-v2-AES") => vm.cpu.model = CpuModel::V2,
        Some("x86-64-v3") => vm.cpu.model = CpuModel::V3,
        Some(other) => vm.notice_cpu_model(other),
    }
    vm.cpu.weight = config.take("cpuunits", |units| values::positive(units).filter(|it| *it <= Cpu::MAX_WEIGHT));
    let percent = |threads: &str| Some((values::number::<f64>(threads)? * 100.0).round() as u32);
    let bounds = Cpu::MIN_CAP_PERCENT..=MachineType::QUefi2.max_vcpus() * 100;
    vm.cpu.cap_percent = config.take("cpulimit", |limit| percent(limit).filter(|it| bounds.contains(it)));
    vm.memory_mib =
        config.take_strict("memory/current", "a number of MiB", values::positive)?.unwrap_or(DEFAULT_MEMORY_MIB).into();
    if config.peek_node("memory").is_some_and(|memory| memory.peek_children().count() != 1) {
        return Err(Error::missing("`memory` as a single number of MiB"));
    }
    let balloon = config.take("balloon", values::number);
    (vm.guaranteed_memory_mib, vm.ballooning_disabled) = (balloon.unwrap_or(0), balloon == Some(0));
    let pages = |size: &str| match size {
        "2" | "any" => Some(MemoryPages::Mib2),
        "1024" => Some(MemoryPages::Gib1),
        _ => None,
    };
    vm.pages = config.take("hugepages", pages).unwrap_or_default();
    Ok(())
}

fn read_firmware(config: &Node, vm: &mut SourceVm) -> Result<()> {
    let is_ovmf = |name: &str| ["seabios", "ovmf"].contains(&name).then_some(name == "ovmf");
    vm.uefi = config.take_strict("bios", "seabios or ovmf", is_ovmf)?.unwrap_or(false);
    vm.virtio_transitional = config.take_text("machine/type").is_none_or(values::is_i440fx);
    // Variables of the older type `2m` belong to an incompatible firmware build, so they remain and are reported.
    if let Some(disk) = config.peek_node("efidisk0").filter(|disk| vm.uefi && disk.take_if_equal("efitype", "4m")) {
        vm.uefi_variables = read_image(disk);
        vm.secure_boot = disk.take_bool("pre-enrolled-keys")?.unwrap_or(false);
    }
    if let Some(state) = config.peek_node("tpmstate0").filter(|state| state.peek("version") == Some("v2.0")) {
        state.ignore("the conversion reports that the TPM is new");
        vm.tpm = true;
    }
    Ok(())
}

fn read_smbios(config: &Node, vm: &mut SourceVm) -> Result<()> {
    let Some(options) = config.child("smbios1") else { return Ok(()) };
    let is_encoded = options.take_bool("base64")?.unwrap_or(false);
    let decode = |text: &str| match is_encoded {
        true => String::from_utf8(STANDARD.decode(text).ok()?).ok(),
        false => Some(text.to_owned()),
    };
    let [manufacturer, product, version, serial, sku, family] =
        ["manufacturer", "product", "version", "serial", "sku", "family"]
            .map(|name| options.take(name, decode).unwrap_or_default());
    let uuid = options.take("uuid", values::uuid);
    vm.smbios = guest::Smbios { uuid, manufacturer, product, version, serial, sku, family };
    Ok(())
}

fn read_devices(config: &Node, vm: &mut SourceVm) -> Result<()> {
    let nodes_of_kind = |kind: &str| {
        let number = |node: &Node| {
            split_numbered_key(node.name()).filter(|(node_kind, _)| *node_kind == kind).map(|(_, number)| number)
        };
        let mut nodes: Vec<_> = config.peek_children().filter_map(|node| Some((number(node)?, node))).collect();
        nodes.sort_by_key(|(number, _)| *number);
        nodes
    };
    let boot_order: Option<Vec<&str>> = config
        .take_text("boot/order")
        .map(|boot_order| boot_order.split([';', ' ']).filter(|it| !it.is_empty()).collect());
    let boot_index =
        |key: &str| (1..).zip(boot_order.iter().flatten()).find(|(_, it)| **it == key).map(|(index, _)| index);
    for key in boot_order.iter().flatten() {
        let is_device = split_numbered_key(key).is_some_and(|(kind, _)| kind == "net" || DRIVE_BUSES.contains(&kind));
        if !is_device || config.peek_node(key).is_none() {
            vm.add_notice(format!("{key} in its boot order"));
        }
    }
    let controller = config.take_text("scsihw").unwrap_or("lsi");
    for kind in DRIVE_BUSES {
        let bus = match kind {
            "virtio" => SourceBus::Virtio,
            "scsi" if controller.starts_with("virtio-scsi") => SourceBus::VirtioScsi,
            "scsi" => SourceBus::Emulated(format!("scsi ({controller})")),
            _ => SourceBus::Emulated(kind.to_owned()),
        };
        for (_, node) in nodes_of_kind(kind) {
            read_drive(node, bus.clone(), boot_index(node.name()), vm)?;
        }
    }
    for (number, node) in nodes_of_kind("net") {
        let slot = (number <= LAST_ROOT_BUS_NIC).then(|| FIRST_NIC_SLOT + number);
        let mut nic = SourceNic { slot, boot_index: boot_index(node.name()), ..read_nic(node)? };
        // On Q35, these slots are on a PCI bridge too.
        if slot.is_none() || !vm.virtio_transitional {
            nic.notices.push(format!(
                "the PCI bus of NIC net{number}: an interface name such as enp6s18 changes in the guest; settings that \
                 match the MAC address still apply"
            ));
        }
        vm.nics.push(nic);
    }
    let boot_disk = config.take_text("bootdisk");
    if boot_order.is_none() {
        read_legacy_boot_order(config, boot_disk, vm);
    }
    Ok(())
}

/// `boot: cdn` orders the classes disk, CD-ROM and network. Only the disk that `bootdisk` names can boot.
fn read_legacy_boot_order(config: &Node, boot_disk: Option<&str>, vm: &mut SourceVm) {
    config.child("boot");
    let letters = config.take("boot/legacy", |it| it.chars().all(|letter| "acdn".contains(letter)).then_some(it));
    if letters.is_none() && boot_disk.is_none() {
        return;
    }
    let letters = letters.unwrap_or("cdn");
    let has_boot_disk = vm.disks.iter().any(|disk| Some(disk.id.as_str()) == boot_disk);
    if letters.contains('c') && !has_boot_disk && !vm.disks.is_empty() {
        vm.add_notice(
            "the entry c of its boot order, because bootdisk names no disk: add one with `quorate vm set NAME \
             --boot-order`",
        );
    }
    let class = |letter| match letter {
        'c' => has_boot_disk.then_some(BootClass::Disk),
        'd' => Some(BootClass::Cdrom),
        'n' => Some(BootClass::Network),
        // Proxmox VE has no floppy drives.
        _ => None,
    };
    let original_disk_ids = vm.disk_ids();
    vm.disks.sort_by_key(|disk| Some(disk.id.as_str()) != boot_disk);
    vm.assign_boot_order(&letters.chars().filter_map(class).collect::<Vec<_>>(), usize::MAX);
    vm.restore_disk_order(&original_disk_ids);
}

/// `STORAGE:VOLUME` or a path. Volumes without a suffix are block devices, which are raw.
fn read_image(drive: &Node) -> Option<Image> {
    let volume = drive.take_text("file").or_else(|| drive.take_text("volume")).filter(|volume| *volume != "none")?;
    let format = drive.take_text("format").or_else(|| values::format_of_suffix(volume)).unwrap_or("raw");
    let location = match volume.starts_with('/') {
        true => Location::Path(volume.to_owned()),
        false => Location::ProxmoxVolume(volume.to_owned()),
    };
    Some(Image::new(location, Some(format)))
}

fn read_drive(node: &Node, bus: SourceBus, boot_index: BootIndex, vm: &mut SourceVm) -> Result<()> {
    let (key, image) = (node.name(), read_image(node));
    let volume = image.as_ref().map(|image| image.location.to_string());
    let stem = volume.as_deref().map(|it| it.trim_end_matches(".qcow2").trim_end_matches(".raw")).unwrap_or_default();
    if stem.ends_with("-cloudinit") || stem.ends_with(":cloudinit") {
        vm.notice_cloud_init(&format!("{key}: {}", node.take_summary()));
        return Ok(());
    }
    let is_cdrom = |media: &str| ["disk", "cdrom"].contains(&media).then_some(media == "cdrom");
    if node.take_strict("media", "disk or cdrom", is_cdrom)? == Some(true) || stem == "cdrom" {
        vm.cdroms.push(SourceCdrom { medium: volume, boot_index });
        return Ok(());
    }
    let Some(image) = image else {
        vm.add_notice(format!("its disk {key}, which has no volume: {}", node.take_summary()));
        return Ok(());
    };
    let mut disk = SourceDisk {
        id: key.to_owned(),
        image,
        bus,
        boot_index,
        // Proxmox VE decodes percent signs, so such a serial is reported instead.
        serial: node.take("serial", |serial| (!serial.contains('%')).then(|| serial.to_owned())),
        read_only: node.take_bool("ro")?.unwrap_or(false),
        on_error: node.take("werror", values::error_policy).unwrap_or_default(),
        ..SourceDisk::default()
    };
    if node.peek("serial").is_none() {
        disk.default_serial_to_drive_id(key);
    }
    if node.take("backup", values::boolean) == Some(false) {
        vm.add_notice(format!("{key} backup=0: snapshots and exports of the VM include this disk"));
    }
    if node.peek("discard").is_none() || node.take_if_equal("discard", "ignore") {
        disk.discard = Discard::Ignore;
    }
    let parse_mib_rate = |text: &str| values::bytes_per_second((values::number::<f64>(text)? * 1048576.0) as u64);
    disk.rate_limit.iops = node.take("iops", values::iops);
    disk.rate_limit.bytes_per_second = node.take("mbps", parse_mib_rate);
    // The option declares that every node reaches the volume. It does not mean that several VMs write to it.
    if node.take_bool("shared")? == Some(true) {
        vm.add_notice(format!(
            "{key} shared=1: only this VM may write the disk; if others do too, make it `shareable`"
        ));
    }
    vm.disks.push(disk);
    Ok(())
}

/// `virtio=BC:24:11:2A:3B:4C,bridge=vmbr0,tag=100`.
fn read_nic(node: &Node) -> Result<SourceNic> {
    let is_model = |it: &&Node| !NIC_OPTIONS.contains(&it.name()) && it.peek("").and_then(values::mac).is_some();
    let shorthand_option = node.enter().peek_children().find(is_model);
    let model = shorthand_option.map(Node::name).or_else(|| node.take_text("model")).unwrap_or("an unspecified model");
    let mut nic = SourceNic {
        id: node.name().to_owned(),
        mac: shorthand_option.and_then(|it| it.take("", values::mac)).or_else(|| node.take("macaddr", values::mac)),
        emulated_model: (model != "virtio").then(|| model.to_owned()),
        network: node.take_text("bridge").unwrap_or("user").to_owned(),
        ..SourceNic::default()
    };
    nic.rates_kbps = [node.take("rate", |text| values::rate_kbps(text, 1 << 20)).unwrap_or(0); 2];
    let restrictions = [
        node.peek("bridge").is_none().then(|| Restriction::NotBridged("user-mode NAT".to_owned())),
        node.take_text("tag").map(|tag| Restriction::Vlan(tag.to_owned())),
        node.take_text("trunks").map(|tags| Restriction::Trunk(tags.to_owned())),
        (node.take_bool("link_down")? == Some(true)).then_some(Restriction::Disconnected),
        (node.take_bool("firewall")? == Some(true)).then(|| Restriction::Filter("the Proxmox VE firewall".to_owned())),
    ];
    nic.restrictions.extend(restrictions.into_iter().flatten());
    Ok(nic)
}
