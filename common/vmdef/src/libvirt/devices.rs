//! Reads the `<devices>` of a libvirt domain.

use guest::{BlockSize, Discard};

use crate::error::Result;
use crate::model::{Image, Location, Restriction, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm};
use crate::tree::Node;
use crate::values;

pub(super) fn read(devices: &Node, vm: &mut SourceVm) -> Result<()> {
    // libvirt orders drives by target name within a bus, and buses by their first drive.
    let in_file_order = devices.children("disk");
    let mut drives = in_file_order.clone();
    drives.sort_by_cached_key(|drive| {
        let name = drive.peek("target/@dev").unwrap_or_default();
        (
            in_file_order.iter().position(|other| other.peek("target/@bus") == drive.peek("target/@bus")),
            name.len(),
            name,
        )
    });
    for drive in drives {
        let (kind, name) =
            (drive.take_text("@device").unwrap_or("disk"), drive.take_text("target/@dev").unwrap_or("disk"));
        drive.set_label(format!("{kind} {name}"));
        match kind {
            "cdrom" => read_cdrom(drive, vm)?,
            "disk" | "lun" => read_disk(drive, name, devices, vm)?,
            _ => vm.add_notice(format!("its {kind} {name}: {}", drive.take_summary())),
        }
        if kind == "lun" {
            vm.add_notice(format!("the SCSI passthrough of lun {name}: it becomes an ordinary disk"));
        }
    }
    for (number, interface) in devices.children("interface").into_iter().enumerate() {
        let mut nic = read_nic(interface, format!("net{number}"))?;
        // Only the XML of a running domain has the bridge and the VLAN that the network resolves to.
        if interface.peek("@type") == Some("network") && interface.peek("source/@bridge").is_none() {
            nic.notices.push(format!(
                "the libvirt network {:?} of NIC {}: its NAT, VLAN and isolation are not in the file; compare `virsh \
                 net-dumpxml` with the NIC's bridge",
                nic.network, nic.id
            ));
        }
        vm.nics.push(nic);
    }
    crate::host_devices::parse_libvirt(devices, vm);
    if let Some(tpm) = devices.peek_node("tpm")
        && tpm.peek("backend/@version") != Some("1.2")
        && tpm.peek("backend/@type").is_none_or(|kind| kind == "emulator")
    {
        tpm.ignore("the conversion reports that the TPM is new");
        vm.tpm = true;
    }
    vm.on_watchdog = devices.take("watchdog/@action", values::watchdog_action).unwrap_or_default();
    Ok(())
}

fn read_cdrom(drive: &Node, vm: &mut SourceVm) -> Result<()> {
    let medium = read_location(drive).map(|location| location.to_string());
    vm.cdroms.push(SourceCdrom { medium, boot_index: drive.take_positive("boot/@order")? });
    drive.ignore("the other settings belong to the medium, which is reported");
    Ok(())
}

fn read_disk(drive: &Node, name: &str, devices: &Node, vm: &mut SourceVm) -> Result<()> {
    let Some(location) = read_location(drive) else {
        vm.add_notice(format!("its disk {name}, which has no image that can be copied: {}", drive.take_summary()));
        return Ok(());
    };
    let format_from_suffix = values::format_of_suffix(&location.to_string()).unwrap_or("raw");
    let format = drive.take_text("driver/@type").unwrap_or_else(|| {
        if format_from_suffix != "raw" {
            vm.add_notice(format!(
                "the format of disk {name} is not specified: it is taken as {format_from_suffix}, by the file name"
            ));
        }
        format_from_suffix
    });
    let mut disk = SourceDisk {
        id: name.to_owned(),
        image: Image { encrypted: is_encrypted(drive), ..Image::new(location, Some(format)) },
        backing: backing_chain(drive),
        bus: read_bus(drive, name, devices),
        boot_index: drive.take_positive("boot/@order")?,
        serial: drive.take_text("serial").map(str::to_owned),
        read_only: drive.child("readonly").is_some(),
        shareable: drive.child("shareable").is_some(),
        on_error: drive.take("driver/@error_policy", values::error_policy).unwrap_or_default(),
        ..SourceDisk::default()
    };
    if disk.bus == SourceBus::VirtioScsi && disk.serial.is_none() {
        // A LUN has the identity of the host's device.
        match scsi_alias(drive).filter(|_| drive.peek("@device") != Some("lun")) {
            Some(alias) => disk.default_serial_to_drive_id(&alias),
            None => {
                vm.add_notice(format!("the /dev/disk/by-id name of disk {name}, which is not in the file: it changes"))
            }
        }
    }
    // QEMU ignores discard requests by default, which keeps a preallocated image allocated.
    if drive.peek("driver/@discard").is_none() || drive.take_if_equal("driver/@discard", "ignore") {
        disk.discard = Discard::Ignore;
    }
    if drive.take_if_equal("blockio/@logical_block_size", "4096") {
        disk.block_size = BlockSize::B4096;
        drive.take_if_equal("blockio/@physical_block_size", "4096");
    }
    disk.rate_limit.iops = drive.take("iotune/total_iops_sec", values::iops);
    disk.rate_limit.bytes_per_second =
        drive.take("iotune/total_bytes_sec", |bytes| values::bytes_per_second(values::number(bytes)?));
    vm.disks.push(disk);
    Ok(())
}

/// Only the XML of a running domain has the aliases that libvirt makes from the addresses.
fn scsi_alias(drive: &Node) -> Option<String> {
    drive.peek("alias/@name").map(str::to_owned).or_else(|| {
        let address = drive.peek_node("address")?;
        let parts = ["@controller", "@bus", "@target", "@unit"].map(|part| address.peek(part).unwrap_or("0"));
        Some(format!("scsi{}", parts.join("-")))
    })
}

fn is_encrypted(drive: &Node) -> bool {
    let encryption = drive.peek_node("source/encryption").or_else(|| drive.peek_node("encryption"));
    encryption.inspect(|it| it.ignore("the conversion reports that the copy is decrypted")).is_some()
}

/// An empty `<backingStore/>` ends the chain.
fn backing_chain(drive: &Node) -> Vec<Image> {
    let stores = std::iter::successors(drive.child("backingStore"), |store| store.child("backingStore"));
    let image = |store: &Node| {
        Some(Image {
            encrypted: is_encrypted(store),
            ..Image::new(read_location(store)?, store.take_text("format/@type"))
        })
    };
    stores.map_while(image).collect()
}

fn read_location(drive: &Node) -> Option<Location> {
    let source = drive.peek_node("source")?;
    if let Some(path) = drive.take_text("source/@file").or_else(|| drive.take_text("source/@dev")) {
        // The ESX driver writes `[datastore] directory/file.vmdk`.
        return Some(if path.starts_with('[') { Location::Other(path.to_owned()) } else { Location::from_path(path) });
    }
    if let Some((pool, volume)) = source.peek("@pool").zip(source.peek("@volume")) {
        source.take_text("@pool").and(source.take_text("@volume"));
        return Some(Location::LibvirtVolume { pool: pool.to_owned(), volume: volume.to_owned() });
    }
    let (protocol, name) = (source.take_text("@protocol")?, source.take_text("@name").unwrap_or_default());
    let address = |host: &Node| {
        let name = host.take_text("@name")?;
        let name = if name.contains(':') { format!("[{name}]") } else { name.to_owned() };
        Some(host.take_text("@port").map_or_else(|| name.clone(), |port| format!("{name}:{port}")))
    };
    if protocol == "rbd" {
        let monitors: Vec<_> = source.children("host").into_iter().filter_map(address).collect();
        let monitors = monitors.join("\\;").replace(':', "\\:");
        let snapshot = source.take_text("snapshot/@name").map(|name| format!("@{name}")).unwrap_or_default();
        let option = if monitors.is_empty() { "" } else { ":mon_host=" };
        return Some(Location::Uri(format!("rbd:{name}{snapshot}{option}{monitors}")));
    }
    let name = name.trim_start_matches('/');
    if let Some(socket) = source.take_text("host/@socket") {
        return Some(Location::Uri(format!("{protocol}+unix:///{name}?socket={socket}")));
    }
    // libvirt's default is LUN 0, and QEMU has none.
    let lun = if protocol == "iscsi" && !name.contains('/') { "/0" } else { "" };
    let host = source.child("host").and_then(address).unwrap_or_default();
    Some(Location::Uri(format!("{protocol}://{host}/{name}{lun}")))
}

/// For a SCSI disk, the bus depends on the controller that its address refers to.
fn read_bus(drive: &Node, name: &str, devices: &Node) -> SourceBus {
    let bus_from_name = match name.get(..2) {
        Some("vd") => "virtio",
        Some("sd") => "scsi",
        _ => "ide",
    };
    let index = drive.peek("address/@controller").unwrap_or("0");
    let is_drive_controller =
        |it: &&Node| it.peek("@type") == Some("scsi") && it.peek("@index").unwrap_or("0") == index;
    let model =
        devices.peek_all("controller").find(is_drive_controller).and_then(|controller| controller.peek("@model"));
    match (drive.take_text("target/@bus").unwrap_or(bus_from_name), model) {
        ("virtio", _) => SourceBus::Virtio,
        ("scsi", Some(model)) if model.starts_with("virtio") => SourceBus::VirtioScsi,
        ("scsi", Some(model)) => SourceBus::Emulated(format!("scsi ({model})")),
        (other, _) => SourceBus::Emulated(other.to_owned()),
    }
}

fn read_nic(interface: &Node, id: String) -> Result<SourceNic> {
    interface.set_label(format!("NIC {id}"));
    let model = interface.take_text("model/@type").unwrap_or("the hypervisor's default model");
    let mut nic = SourceNic {
        id,
        mac: interface.take("mac/@address", values::mac),
        emulated_model: (!model.starts_with("virtio")).then(|| model.to_owned()),
        boot_index: interface.take_positive("boot/@order")?,
        ..SourceNic::default()
    };
    let kind = interface.take_text("@type").unwrap_or("unknown");
    nic.is_vf = kind == "hostdev";
    let (bridge, network) = (interface.take_text("source/@bridge"), interface.take_text("source/@network"));
    nic.alternative_network_name = bridge.and(network).map(str::to_owned);
    match (kind, bridge.or(network)) {
        // vdsm's placeholder for a NIC without a network.
        (_, Some(";vdsmdummy;")) => nic.restrictions.push(Restriction::Disconnected),
        ("bridge" | "network", Some(name)) => nic.network = name.to_owned(),
        (_, name) => {
            nic.network = name.or_else(|| interface.take_text("source/@dev")).unwrap_or(kind).to_owned();
            nic.restrictions.push(Restriction::NotBridged(format!("type {kind}")));
        }
    }
    nic.restrictions.extend(read_restrictions(interface)?);
    let rate = |path| interface.take(path, |text| values::rate_kbps(text, 1000)).unwrap_or(0);
    nic.rates_kbps = ["bandwidth/inbound/@average", "bandwidth/outbound/@average"].map(rate);
    let hex = |path| interface.peek(path).and_then(values::hex);
    if let Some((bus, slot)) = hex("address/@bus").zip(hex("address/@slot")) {
        nic.set_pci_address(bus, slot);
    }
    Ok(nic)
}

fn read_restrictions(interface: &Node) -> Result<Vec<Restriction>> {
    let mut restrictions = Vec::new();
    if let Some(vlan) = interface.child("vlan") {
        let tags: Vec<_> = vlan.children("tag").iter().filter_map(|tag| tag.take_text("@id")).collect();
        restrictions.push(match (vlan.take_bool("@trunk")?, &tags[..]) {
            (None | Some(false), [tag]) => Restriction::Vlan((*tag).to_owned()),
            _ => Restriction::Trunk(tags.join(", ")),
        });
    }
    restrictions.extend(interface.take_text("source/@portgroup").map(|name| Restriction::PortGroup(name.to_owned())));
    let is_down = |state: &str| ["up", "down"].contains(&state).then_some(state == "down");
    if interface.take_strict("link/@state", "up or down", is_down)? == Some(true) {
        restrictions.push(Restriction::Disconnected);
    }
    if interface.take_bool("port/@isolated")? == Some(true) {
        restrictions.push(Restriction::Filter("port isolation".to_owned()));
    }
    // Open vSwitch, OVN and 802.1Qb* apply their own rules to a virtual port.
    for name in ["filterref", "virtualport"] {
        restrictions.extend(
            interface.peek_node(name).map(|node| Restriction::Filter(format!("{name} {}", node.take_summary()))),
        );
    }
    Ok(restrictions)
}
