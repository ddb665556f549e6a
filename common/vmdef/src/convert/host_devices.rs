//! Finds the site's device mapping for a device of the source host. An address never matches, because another host
//! can have a different card there.

use guest::{HostDeviceRequest, VmSpec};

use super::Options;
use super::nics::check_used;
use crate::error::{Error, Result};
use crate::model::{HostBus, SourceHostDevice};

/// A device mapping that the imported VM may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteDeviceMapping {
    pub name: String,
    pub bus: HostBus,
    /// The USB vendor and product, if all of its entries select the same.
    pub usb_id: Option<(u16, u16)>,
}

/// Returns the PCI and the USB devices of the VM. `free_slots` is what its disks and NICs leave.
pub fn map_host_devices(
    source: &[SourceHostDevice],
    free_slots: usize,
    options: &Options,
    notices: &mut Vec<String>,
) -> Result<[Vec<HostDeviceRequest>; 2]> {
    check_used("--device", &options.devices, source.iter().map(|device| device.id.clone()))?;
    let (mut pci, mut usb) = (Vec::new(), Vec::new());
    for device in source {
        let SourceHostDevice { id, details, slot, bus: _, mapping: _, usb_id: _ } = device;
        let title = format!("its host device {id}: {details}");
        let Some(mapping) = find(device, options)? else {
            notices.push(format!(
                "{title}; it is left out, because no device mapping matches; {}",
                mapping_advice(device, options)
            ));
            continue;
        };
        let (requests, max) = match mapping.bus {
            HostBus::Pci => (&mut pci, VmSpec::MAX_PCI_DEVICES.min(free_slots)),
            HostBus::Usb => (&mut usb, usize::from(VmSpec::USB_PORTS)),
        };
        if requests.len() == max {
            notices.push(format!("{title}; it is left out, because the VM can have at most {max} such devices"));
            continue;
        }
        // The importer may still drop the device, so this does not say that the VM gets it.
        notices.push(format!("{title}; it matches the site's device mapping {}", mapping.name));
        requests.push(HostDeviceRequest { id: id.clone(), mapping: mapping.name.clone(), slot: *slot });
    }
    Ok([pci, usb])
}

fn find<'a>(device: &SourceHostDevice, options: &'a Options) -> Result<Option<&'a SiteDeviceMapping>> {
    let is_usable = |it: &&SiteDeviceMapping| device.bus.is_none_or(|bus| bus == it.bus);
    let usable: Vec<&SiteDeviceMapping> = options.device_mappings.iter().filter(is_usable).collect();
    let find_by_name = |name: &str| usable.iter().copied().find(|it| it.name == name);
    if let Some(name) = options.devices.get(&device.id) {
        return find_by_name(name).map(Some).ok_or_else(|| {
            Error::Unsupported(format!(
                "there is no device mapping {name:?} for the bus of device {}; choose one from `quorate \
                 device-mapping list`",
                device.id
            ))
        });
    }
    if let Some(name) = &device.mapping {
        return Ok(find_by_name(name).or_else(|| find_by_name(&name.to_lowercase().replace(['_', '.'], "-"))));
    }
    let mut matches = usable.into_iter().filter(|it| it.usb_id.is_some() && it.usb_id == device.usb_id);
    Ok(matches.next().filter(|_| matches.next().is_none()))
}

fn mapping_advice(device: &SourceHostDevice, options: &Options) -> String {
    let (bus, selector) = match (device.bus, device.usb_id) {
        (Some(HostBus::Usb), Some((vendor, product))) => ("usb", format!("usb={vendor:04x}:{product:04x}")),
        (Some(HostBus::Usb), None) => ("usb", "usb-port=PORT".to_owned()),
        _ if device.details.contains("mdev") => ("pci", "mdev=PARENT/TYPE".to_owned()),
        _ => ("pci", "pci=ADDRESS".to_owned()),
    };
    let (id, vm) = (&device.id, &options.name);
    format!(
        "to add it, run `quorate device-mapping create MAPPING --device HOST,{selector}`, then import with `--device \
         {id}=MAPPING`, or run `quorate vm set {vm} --{bus}-device MAPPING,id={id}` with that option for each device"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConvertedVm, Selection, read};

    fn convert(text: &str, chosen: &[(&str, &str)]) -> Result<ConvertedVm> {
        let mapping = |name: &str, bus, usb_id| SiteDeviceMapping { name: name.to_owned(), bus, usb_id };
        let options = Options {
            name: "a".to_owned(),
            device_mappings: vec![
                mapping("tesla-t4", HostBus::Pci, None),
                mapping("stick", HostBus::Usb, Some((0x0781, 0x5583))),
                mapping("key1", HostBus::Usb, Some((1, 2))),
                mapping("key2", HostBus::Usb, Some((1, 2))),
            ],
            devices: chosen.iter().map(|&(id, name)| (id.to_owned(), name.to_owned())).collect(),
            ..Options::default()
        };
        read(text, "a", &Selection::default())?.convert(&options)
    }

    fn devices(text: &str, chosen: &[(&str, &str)]) -> Vec<String> {
        let spec = convert(text, chosen).unwrap().spec;
        spec.host_devices().map(|it| format!("{}={}", it.id, it.mapping)).collect()
    }

    #[test]
    fn only_an_option_a_name_or_a_unique_usb_id_matches() {
        let text = "memory: 64\nhostpci0: 01:00\nhostpci1: mapping=Tesla_T4,pcie=1\nhostpci2: mapping=stick\n\
                    usb0: host=0781:5583,usb3=1\nusb1: 0001:0002\nusb2: spice\n";
        assert_eq!(devices(text, &[]), ["hostpci1=tesla-t4", "usb0=stick"]);
        assert_eq!(devices(text, &[("usb0", "key2")]), ["hostpci1=tesla-t4", "usb0=key2"]);
        let notices = convert(text, &[]).unwrap().notices.join("\n");
        for part in ["vm set a --pci-device MAPPING,id=hostpci0", "HOST,usb=0001:0002", "pcie=1", "usb2: spice"] {
            assert!(notices.contains(part), "no {part:?} in {notices}");
        }
        for wrong in [("usb2", "stick"), ("usb0", "tesla-t4"), ("usb0", "missing")] {
            assert!(convert(text, &[wrong]).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn every_format_has_host_devices() {
        let libvirt = "<domain type='kvm'><name>a</name><memory unit='MiB'>64</memory><vcpu>1</vcpu><devices>
            <hostdev type='mdev'/><interface type='hostdev'><mac address='02:00:00:00:00:01'/></interface>
            <hostdev type='usb'><source><vendor id='0x0781'/><product id='0x5583'/></source></hostdev>
            </devices></domain>";
        assert_eq!(devices(libvirt, &[("hostdev0", "tesla-t4")]), ["hostdev0=tesla-t4", "hostdev1=stick"]);
        let notices = convert(libvirt, &[]).unwrap().notices.join("\n");
        assert!(notices.contains("--nic id=net0,network=NETWORK,profile=sriov,mac=02:00:00:00:00:01"), "{notices}");
        let kubevirt = "{apiVersion: v1, kind: VirtualMachineInstance, metadata: {name: a}, spec: {domain: {
            memory: {guest: 64Mi}, devices: {gpus: [{name: g, deviceName: nvidia.com/Tesla_T4}],
            hostDevices: [{name: h, deviceName: kubevirt.io/stick}]}}}}";
        assert_eq!(devices(kubevirt, &[]), ["g=tesla-t4", "h=stick"]);
        let vmx = "memSize = 64\npciPassthru0.present = TRUE\nusb.autoConnect.device0 = \"vid:0781 pid:5583\"\n";
        assert_eq!(devices(vmx, &[("pcipassthru0", "tesla-t4")]), ["pcipassthru0=tesla-t4", "hostdev0=stick"]);
        let ovf = "<Envelope><VirtualSystem id='a'><VirtualHardwareSection>
            <Item><ResourceType>3</ResourceType><VirtualQuantity>1</VirtualQuantity></Item>
            <Item><ResourceType>4</ResourceType><VirtualQuantity>64</VirtualQuantity></Item>
            <Item><ResourceType>0</ResourceType><Type>hostdev</Type><Device>usb_1_4</Device></Item>
            </VirtualHardwareSection></VirtualSystem></Envelope>";
        assert_eq!(devices(ovf, &[("hostdev0", "stick")]), ["hostdev0=stick"]);
        for (is_placeholder, notices) in [(true, 0), (false, 1)] {
            let flag = format!("<SpecParams><iommuPlaceholder>{is_placeholder}</iommuPlaceholder></SpecParams>");
            let text = ovf.replace("usb_1_4</Device>", &format!("pci_0000_01_00_1</Device>{flag}"));
            let all = convert(&text, &[]).unwrap().notices;
            assert_eq!(all.iter().filter(|it| it.contains("host device")).count(), notices, "{all:?}");
        }
    }

    #[test]
    fn each_form_of_a_vmware_usb_rule_is_one_device() {
        for rule in ["0x0781:0x5583 autoclean:0", "0x781:0x5583", "vid:0x0781 pid:0x5583 autoclean:1"] {
            let key = "usb.autoConnect.device0";
            let vmx = format!("memSize = 64\n{key} = \"{rule}\"\n{key}.flags = \"force\"\n");
            assert_eq!(devices(&vmx, &[]), ["hostdev0=stick"], "{rule}");
            assert_eq!(read(&vmx, "a", &Selection::default()).unwrap().host_devices.len(), 1);
        }
    }

    #[test]
    fn a_vmware_vf_on_a_distributed_switch_is_a_nic() {
        let vmx = "memSize = 64\npciPassthru31.present = TRUE\npciPassthru31.dvs.portgroupId = dvportgroup-7\n";
        let vm = read(vmx, "a", &Selection::default()).unwrap();
        assert_eq!((vm.host_devices.len(), vm.nics[0].is_vf, vm.nics[0].network.as_str()), (0, true, "dvportgroup-7"));
    }
}
