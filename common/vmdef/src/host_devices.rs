//! Reads the PCI, mediated and USB devices of the source host, in every format. A device is consumed as a whole,
//! because the conversion quotes its settings in a notice.

use crate::model::{HostBus, Restriction, SourceHostDevice, SourceNic, SourceVm};
use crate::tree::Node;
use crate::values;

fn add_host_device<'a>(
    vm: &'a mut SourceVm,
    id: Option<&str>,
    bus: Option<HostBus>,
    node: &Node,
) -> &'a mut SourceHostDevice {
    let index = vm.host_devices.len();
    let id = id.map_or_else(|| format!("hostdev{index}"), str::to_owned);
    vm.host_devices.push(SourceHostDevice { id, bus, details: node.take_summary(), ..SourceHostDevice::default() });
    &mut vm.host_devices[index]
}

fn parse_usb_id((vendor, product): (&str, &str)) -> Option<(u16, u16)> {
    let hex = |text: &str| u16::from_str_radix(text.trim_start_matches("0x"), 16).ok();
    hex(vendor).zip(hex(product))
}

fn is_numbered(node: &Node, kind: &str) -> bool {
    node.name().strip_prefix(kind).and_then(values::number::<u8>).is_some()
}

pub(crate) fn parse_libvirt(devices: &Node, vm: &mut SourceVm) {
    for node in devices.peek_all("hostdev") {
        let bus = match node.peek("@type") {
            Some("pci" | "mdev") => HostBus::Pci,
            Some("usb") => HostBus::Usb,
            _ => continue,
        };
        for layout in node.peek_all("address").chain(node.peek_all("alias")) {
            layout.ignore("Quorate lays out the buses");
        }
        if let Some(boot) = node.peek_node("boot") {
            vm.add_notice(format!("booting from device hostdev{}: {}", vm.host_devices.len(), boot.take_summary()));
        }
        // libvirt reads a number without the prefix as decimal.
        let hex = |path: &str| node.peek(path).filter(|it| it.starts_with("0x"));
        let ids = hex("source/vendor/@id").zip(hex("source/product/@id")).and_then(parse_usb_id);
        add_host_device(vm, None, Some(bus), node).usb_id = ids;
    }
}

pub(crate) fn parse_proxmox(config: &Node, vm: &mut SourceVm) {
    for (kind, bus) in [("hostpci", HostBus::Pci), ("usb", HostBus::Usb)] {
        for node in config.peek_children().filter(|node| is_numbered(node, kind)) {
            let options: Vec<&str> = node.peek("").unwrap_or_default().split(',').map(str::trim).collect();
            let host = options.iter().map(|it| it.trim_start_matches("host=")).find(|it| !it.contains('='));
            // A SPICE port redirects a device of the client.
            if host != Some("spice") {
                let device = add_host_device(vm, Some(node.name()), Some(bus), node);
                device.mapping = options.iter().find_map(|it| it.strip_prefix("mapping=")).map(str::to_owned);
                device.usb_id =
                    host.filter(|_| bus == HostBus::Usb).and_then(|it| it.split_once(':')).and_then(parse_usb_id);
            }
        }
    }
}

pub(crate) fn parse_kubevirt(domain: &Node, vm: &mut SourceVm) {
    for (path, bus) in [("devices/gpus", Some(HostBus::Pci)), ("devices/hostDevices", None)] {
        for node in domain.children(path).into_iter().filter(|node| node.peek_children().next().is_some()) {
            // A resource name starts with its vendor's domain, as in `nvidia.com/T4`.
            let mapping = node.peek("deviceName").and_then(|it| it.rsplit('/').next()).map(str::to_owned);
            add_host_device(vm, node.peek("name"), bus, node).mapping = mapping;
        }
    }
}

/// Returns whether the item is a host device of oVirt or VMware.
pub(crate) fn parse_ovf_item(item: &Node, vm: &mut SourceVm) -> bool {
    let name = item.peek("Device").unwrap_or_default();
    let bus = match item.peek("Type") {
        Some("hostdev") if name.starts_with("pci_") => HostBus::Pci,
        Some("hostdev") if name.starts_with("usb_") => HostBus::Usb,
        Some("mdev") => HostBus::Pci,
        _ if item.peek("ResourceSubType") == Some("vmware.pcipassthrough") => HostBus::Pci,
        _ => return false,
    };
    if item.peek("SpecParams/iommuPlaceholder") == Some("true") {
        item.ignore("the guest never saw this member of an IOMMU group, and a booking reserves the whole group");
        return true;
    }
    for node in item.peek_children().filter(|it| ["InstanceID", "ResourceType", "Address"].contains(&it.name())) {
        node.ignore("the structure of the file, which would push the device's name out of the notice");
    }
    add_host_device(vm, None, Some(bus), item);
    true
}

fn is_usb_autoconnect(node: &Node) -> bool {
    node.name().split_once(".autoconnect.device").is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

pub(crate) fn parse_vmx(config: &Node, vm: &mut SourceVm) {
    for node in config.peek_children() {
        if is_numbered(node, "pcipassthru") {
            let network = node.take_text("networkname").or_else(|| node.take_text("dvs.portgroupid"));
            if let Some(network) = network {
                vm.nics.push(SourceNic {
                    id: node.name().to_owned(),
                    mac: ["macaddress", "generatedmacaddress"].into_iter().find_map(|it| node.take(it, values::mac)),
                    emulated_model: Some("SR-IOV".to_owned()),
                    network: network.to_owned(),
                    restrictions: vec![Restriction::NotBridged(node.take_summary())],
                    is_vf: true,
                    ..SourceNic::default()
                });
            } else {
                add_host_device(vm, Some(node.name()), Some(HostBus::Pci), node);
            }
        } else if let Some(value) = node.peek("").filter(|_| is_usb_autoconnect(node)) {
            // The other `usb` keys describe controllers and hubs, which need no notice.
            let field = |name: &str| value.split_whitespace().find_map(|it| it.strip_prefix(name));
            let pair = || value.split_whitespace().find_map(|it| it.split_once(':').and_then(parse_usb_id));
            let ids = field("vid:").zip(field("pid:")).and_then(parse_usb_id).or_else(pair);
            add_host_device(vm, None, Some(HostBus::Usb), node).usb_id = ids;
        }
    }
}
