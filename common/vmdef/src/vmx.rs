//! Reads VMware's `.vmx` files, as they lie on an ESXi datastore or next to a Workstation VM. Keys are
//! case-insensitive.

use guest::{OsKind, Topology};

use crate::error::{Error, Result};
use crate::model::{BootClass, Image, Location, Restriction, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm};
use crate::tree::{IgnoreRule, Node};
use crate::{values, vmware};

const IRRELEVANT: &[IgnoreRule] = &[
    IgnoreRule { reason: "text for users", patterns: "annotation guestos.detailed.data guestinfo.detailed.data" },
    IgnoreRule {
        reason: "the format of the file, and VMware's bookkeeping",
        patterns: ".encoding config.version virtualhw.productcompatibility extendedconfigfile uuid.location uuid.action
            vc.uuid vm.createdate vm.lastpowerrequesttimestamp cleanshutdown softpoweroff migrate.* vmotion.* replay.*
            sched.swap.* checkpoint.vmstate= *cpuid.# evccompatibilitymode monitor.phys_bits_used numa.autosize.*
            msg.autoanswer vmxstats.filename **/redo= **/generatedaddressoffset **/addresstype **/saswwid",
    },
    IgnoreRule { reason: "an imported VM is a new generation, and Quorate assigns the ID", patterns: "vm.genid*" },
    IgnoreRule { reason: "the conversion reports that the UEFI variables are new", patterns: "nvram" },
    IgnoreRule {
        reason: "VMware Tools and the VMware console, which do not work on KVM",
        patterns: "tools* powertype.* vmci* isolation.* hgfs.* gui.* proxyapps.* unity.* remotedisplay.*
            **/allowguestconnectioncontrol",
    },
    IgnoreRule {
        reason: "what every Quorate VM has",
        patterns: "svga.* mks.* hpet# usb.* usb:# ehci.* usb_xhci* chipset.onlinestandby=false bios.bootretry.delay",
    },
    IgnoreRule {
        reason: "Quorate lays out the buses; a changed disk bus or NIC model has its own notice",
        patterns: "pcibridge# **/pcislotnumber",
    },
    IgnoreRule {
        reason: "tuning of the source host, at its default",
        patterns: "sched.*.shares=normal sched.*.min=0 sched.*.minsize=0 sched.cpu.units sched.cpu.affinity=all
            sched.cpu.latencysensitivity=normal sched.*.throughputcap=off memallowautoscaledown **/uptcompatibility
            **/wakeonpcktrcv **/linkstatepropagation.enable **/bsdname **/displayname **/mode=persistent
            **/sharedbus=none **/sharing=none",
    },
    IgnoreRule { reason: "hot plug has default limits, and VMware stores none", patterns: "*.hotadd" },
];

/// In the order in which VMware's firmware looks for a boot disk.
const BUSES: [&str; 4] = ["ide", "scsi", "sata", "nvme"];

pub(crate) fn matches_format(text: &str) -> bool {
    let mut keys = text.lines().filter_map(|line| line.split_once('=')).map(|(key, _)| key.trim().to_ascii_lowercase());
    keys.any(|key| ["config.version", "virtualhw.version", "memsize"].contains(&key.as_str()))
}

pub(crate) fn read(text: &str, file_stem: &str) -> Result<SourceVm> {
    let config = parse(text)?;
    let guest_os = config.take_text("guestos").unwrap_or_default();
    if vmware::is_arm(guest_os) {
        return Err(Error::Architecture("arm".to_owned()));
    }
    let is_efi = |name: &str| ["bios", "efi"].iter().position(|it| it.eq_ignore_ascii_case(name)).map(|it| it == 1);
    let mut vm = SourceVm {
        name: config.take_text("displayname").unwrap_or(file_stem).to_owned(),
        vcpus: config.take_positive("numvcpus")?.unwrap_or(1),
        memory_mib: config.take_positive("memsize")?.ok_or_else(|| Error::missing("its memory size (memSize)"))?.into(),
        uefi: config.take_strict("firmware", "bios or efi", is_efi)?.unwrap_or(false),
        secure_boot: config.take_bool("uefi.secureboot.enabled")?.unwrap_or(false),
        tpm: config.take_bool("vtpm.present")?.unwrap_or(false),
        ..SourceVm::default()
    };
    if vmware::is_windows(guest_os) {
        (vm.os, vm.local_time) = (OsKind::Windows, true);
    }
    let is_allowed = |key| config.peek(key).and_then(values::boolean) == Some(false);
    vm.clipboard = is_allowed("isolation.tools.copy.disable") && is_allowed("isolation.tools.paste.disable");
    // Version 20 and later write 0 to let the host choose.
    let cores =
        config.take_strict("cpuid.corespersocket", "a number", values::number::<u32>)?.filter(|cores| *cores > 0);
    vm.cpu.topology = cores.map(|cores| Topology { sockets: vm.vcpus / cores, cores, threads: 1 });
    let version = config.take("virtualhw.version", values::number);
    if let Some(uuid) = config.take("uuid.bios", values::uuid) {
        vmware::set_identity(&mut vm, uuid, version);
    }
    for device in config.peek_children().filter(|node| node.peek_node("present").is_some()) {
        if device.peek("present").and_then(values::boolean) == Some(false) {
            device.ignore("the VM does not have the device");
        }
    }
    read_drives(&config, &mut vm)?;
    let mut nics: Vec<_> =
        config.peek_children().filter_map(|it| Some((parse_device_address(it, "ethernet")?, it))).collect();
    nics.sort_by_key(|(address, _)| *address);
    for ((number, _), node) in nics {
        if node.take_bool("present")? == Some(true) {
            vm.nics.push(read_nic(node, number)?);
        }
    }
    read_boot_order(&config, &mut vm);
    crate::host_devices::parse_vmx(&config, &mut vm);
    vm.notices.extend(config.unconsumed_notices(&[IRRELEVANT]));
    Ok(vm)
}

/// Groups the keys of a numbered device, such as `scsi0:1.fileName`, below one node.
fn parse(text: &str) -> Result<Node> {
    let mut settings = Vec::new();
    let mut devices: std::collections::BTreeMap<String, Vec<Node>> = std::collections::BTreeMap::new();
    for (number, line) in
        (1..).zip(text.lines().map(str::trim)).filter(|(_, it)| !it.is_empty() && !it.starts_with('#'))
    {
        let syntax_error =
            || Error::Syntax { format: ".vmx file", cause: format!("line {number} is not KEY = \"VALUE\"") };
        let (key, value) = line.split_once('=').ok_or_else(syntax_error)?;
        let (key, value) = (key.trim().to_ascii_lowercase(), value.trim());
        let value = match value.strip_prefix('"').map(|rest| rest.split_once('"')) {
            None if !value.contains(['“', '”', '„']) => value,
            Some(Some((value, rest))) if rest.is_empty() || rest.trim_start().starts_with('#') => value,
            _ => return Err(syntax_error()),
        };
        match key.split_once('.').filter(|(device, _)| device.ends_with(|c: char| c.is_ascii_digit())) {
            Some((device, key)) => {
                devices.entry(device.to_owned()).or_default().push(Node::new(key, &unescape(value), Vec::new()));
            }
            None => settings.push(Node::new(key, &unescape(value), Vec::new())),
        }
    }
    for (name, keys) in devices {
        let mut device = Node::from_settings(keys);
        device.rename(name);
        settings.push(device);
    }
    Node::from_settings(settings).enforce_limits(".vmx file")
}

/// VMware writes a quote as `|22`.
fn unescape(value: &str) -> String {
    let mut parts = value.split('|');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        match part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest))) {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend("|".bytes().chain(part.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The numbers in a device name such as `ethernet1` or `scsi0:1`.
fn parse_device_address(device: &Node, kind: &str) -> Option<(u32, Option<u32>)> {
    let numbers = device.name().strip_prefix(kind)?;
    match numbers.split_once(':') {
        Some((controller, unit)) => Some((controller.parse().ok()?, Some(unit.parse().ok()?))),
        None => Some((numbers.parse().ok()?, None)),
    }
}

fn read_drives(config: &Node, vm: &mut SourceVm) -> Result<()> {
    for kind in BUSES {
        let mut nodes: Vec<_> =
            config.peek_children().filter_map(|it| Some((parse_device_address(it, kind)?, it))).collect();
        nodes.sort_by_key(|(address, _)| *address);
        for ((controller, unit), node) in nodes {
            if node.take_bool("present")? != Some(true) {
                continue;
            }
            let model = config.take_text(&format!("{kind}{controller}/virtualdev"));
            if unit.is_some() {
                read_drive(node, model.map_or_else(|| kind.to_owned(), |model| format!("{kind} ({model})")), vm);
            }
        }
    }
    Ok(())
}

fn read_drive(node: &Node, bus: String, vm: &mut SourceVm) {
    let file = node.take_text("filename");
    let is_iso = file.is_some_and(|file| file.to_ascii_lowercase().ends_with(".iso"));
    let kind = node.take_text("devicetype").unwrap_or(if is_iso { "cdrom-image" } else { "disk" }).to_ascii_lowercase();
    if kind.contains("cdrom") {
        let medium = file.filter(|_| kind == "cdrom-image").map(str::to_owned);
        vm.cdroms.push(SourceCdrom { medium, boot_index: None });
        return node.ignore("the other settings belong to the medium, which is reported");
    }
    let Some(file) = file.filter(|_| kind.contains("disk")) else {
        return vm.add_notice(format!("its device {}: {}", node.name(), node.take_summary()));
    };
    vm.disks.push(SourceDisk {
        id: node.name().replace(':', "-"),
        image: Image::new(Location::from_path(file), Some("vmdk")),
        bus: SourceBus::Emulated(bus),
        shareable: node.take_if_equal("sharing", "multi-writer"),
        ..SourceDisk::default()
    });
}

fn read_nic(node: &Node, number: u32) -> Result<SourceNic> {
    let (static_mac, generated_mac) = (node.take("address", values::mac), node.take("generatedaddress", values::mac));
    let is_generated = node.peek("addresstype").is_some_and(|kind| !kind.eq_ignore_ascii_case("static"));
    let mut nic = SourceNic {
        id: format!("net{number}"),
        mac: if is_generated { generated_mac.or(static_mac) } else { static_mac.or(generated_mac) },
        emulated_model: Some(node.take_text("virtualdev").unwrap_or("vlance").to_owned()),
        ..SourceNic::default()
    };
    let kind = node.take_text("connectiontype").unwrap_or("bridged");
    let name =
        node.take_text("networkname").or_else(|| node.take_text("dvs.portgroupid")).or_else(|| node.take_text("vnet"));
    nic.network = name.unwrap_or(kind).to_owned();
    if name.is_none() || !kind.eq_ignore_ascii_case("bridged") {
        nic.restrictions.push(Restriction::from_attachment("connection type", kind));
    }
    if node.take_bool("startconnected")? == Some(false) {
        nic.restrictions.push(Restriction::Disconnected);
    }
    if let Some(filter) = node.peek_children().find(|key| key.name().starts_with("filter")) {
        nic.restrictions.push(Restriction::Filter(format!("the filter {}", filter.take_summary())));
    }
    Ok(nic)
}

/// `bios.hddOrder = "scsi0:1"` chooses the disk, and `bios.bootOrder = "cdrom,hdd,ethernet1"` orders the classes.
fn read_boot_order(config: &Node, vm: &mut SourceVm) {
    let split_list = |text: &str| text.split(',').map(|it| it.trim().to_ascii_lowercase()).collect::<Vec<_>>();
    let disk_order = config
        .take_text("bios.hddorder")
        .map(|boot_entries| split_list(&boot_entries.replace(':', "-")))
        .unwrap_or_default();
    let original_disk_ids = vm.disk_ids();
    vm.disks.sort_by_key(|disk| disk_order.iter().position(|id| *id == disk.id).unwrap_or(usize::MAX));
    let boot_entries = config.take_text("bios.bootorder").map(split_list);
    if boot_entries.is_none() && vm.disk_ids() != original_disk_ids {
        vm.assign_boot_order(&[BootClass::Disk, BootClass::Cdrom, BootClass::Network], usize::MAX);
    }
    for (index, entry) in (1..).zip(boot_entries.unwrap_or_default()) {
        let nic = entry.strip_prefix("ethernet").map(|number| format!("net{number}"));
        let boot = match entry.as_str() {
            "hdd" => vm.disks.first_mut().map(|disk| &mut disk.boot_index),
            "cdrom" => vm.cdroms.first_mut().map(|drive| &mut drive.boot_index),
            _ => vm.nics.iter_mut().find(|it| Some(&it.id) == nic.as_ref()).map(|it| &mut it.boot_index),
        };
        match boot {
            Some(boot) => *boot = Some(index),
            None => vm.add_notice(format!("{entry} in its boot order")),
        }
    }
    vm.restore_disk_order(&original_disk_ids);
}
