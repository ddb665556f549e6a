use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;

use pnet_base::MacAddr;
use statemachine::state::{DeviceBooking, HardwareId, HostPciDevice, VfSettings, VirtualFunction};

use super::system::{System, link_name, read};
use super::*;

const NVME: &str = "0000:01:00.0";
/// In the IOMMU group of `NVME`.
const XHCI: &str = "0000:01:00.1";
const PF: &str = "0000:02:00.0";
const VF: &str = "0000:02:10.0";
const STICK: &str = "sys/devices/0000:01:00.1/usb1/1-2";
const NAMESPACE: &str = "sys/devices/virtual/nvme-subsystem/nvme-subsys0/nvme0n1";
const ID: HardwareId = HardwareId { vendor: 0x8086, product: 0x10c9 };
const MAC: MacAddr = MacAddr(0x52, 0x54, 0, 1, 2, 3);
const VM: VmId = VmId(uuid::Uuid::nil());

/// A sysfs tree in a directory, with the kernel's reactions to writes.
struct FakeSystem {
    root: tempfile::TempDir,
    busy: BTreeSet<&'static str>,
    with_addresses: BTreeSet<String>,
    needs: RequiredDevices,
    vfs: RefCell<BTreeMap<u16, (MacAddr, Option<u16>)>>,
}

impl System for FakeSystem {
    fn root(&self) -> &Path {
        self.root.path()
    }

    fn write(&self, attribute: &Path, value: &str) -> Result<(), String> {
        let directory = attribute.parent().unwrap();
        match attribute.file_name().unwrap().to_str().unwrap() {
            "unbind" => fs::remove_file(self.pci_path(value).join("driver")).unwrap(),
            "bind" => {
                let is_forced = read(&self.pci_path(value).join("driver_override")) == "vfio-pci";
                assert_eq!(is_forced, directory.ends_with("vfio-pci"), "the driver does not match");
                std::os::unix::fs::symlink(directory, self.pci_path(value).join("driver")).unwrap();
            }
            "create" => {
                fs::create_dir_all(self.mdev_path(value)).unwrap();
                fs::create_dir_all(directory.join("devices").join(value)).unwrap();
                let available: u16 = read(&directory.join("available_instances")).parse().unwrap();
                fs::write(directory.join("available_instances"), (available - 1).to_string()).unwrap();
            }
            "remove" => fs::remove_dir_all(directory).unwrap(),
            "sriov_numvfs" if directory.join("fails").exists() => return Err("no MMIO space".to_owned()),
            "sriov_numvfs" if value != "0" && read(attribute) != "0" => return Err("busy".to_owned()),
            _ => fs::write(attribute, value).unwrap(),
        }
        Ok(())
    }

    fn is_busy(&self, node: &Path) -> bool {
        self.busy.iter().any(|busy| self.path(busy) == node)
    }

    fn interfaces_with_addresses(&self) -> BTreeSet<String> {
        self.with_addresses.clone()
    }

    fn configure_vf(&self, interface: &str, vf: u16, mac: MacAddr, vlan: Option<u16>) -> Result<(), String> {
        assert_eq!(interface, "eth1");
        self.vfs.borrow_mut().insert(vf, (mac, vlan));
        Ok(())
    }

    fn load_vfio_pci(&self) {
        self.file("sys/bus/pci/drivers/vfio-pci/bind", "");
    }
}

impl FakeSystem {
    fn new() -> FakeSystem {
        let (busy, with_addresses, needs, vfs) = Default::default();
        let it = FakeSystem { root: tempfile::tempdir().unwrap(), busy, with_addresses, needs, vfs };
        for (address, class, group, driver) in [
            ("0000:00:03.0", "0x060400", 1, "pcieport"),
            (NVME, "0x010802", 1, "nvme"),
            (XHCI, "0x0c0330", 1, "xhci_hcd"),
            (PF, "0x020000", 2, "igb"),
            (VF, "0x020000", 3, "igbvf"),
        ] {
            let (device, group) = (format!("sys/devices/{address}"), format!("sys/kernel/iommu_groups/{group}"));
            it.files(&device, &[("vendor", "0x8086"), ("device", "0x10c9"), ("class", class), ("reset", "")]);
            it.link(&format!("sys/bus/pci/devices/{address}"), &device);
            it.link(&format!("{group}/devices/{address}"), &device);
            it.link(&format!("{device}/iommu_group"), &group);
            it.link(&format!("{device}/driver"), &format!("sys/bus/pci/drivers/{driver}"));
        }
        it.files(&format!("sys/devices/{PF}"), &[("sriov_totalvfs", "7"), ("sriov_numvfs", "1")]);
        it.link(&format!("sys/devices/{PF}/virtfn0"), &format!("sys/devices/{VF}"));
        it.link("sys/class/net/eth1", &format!("sys/devices/{PF}/net/eth1"));
        it.link("sys/class/net/eth2", &format!("sys/devices/{VF}/net/eth2"));
        it.link("sys/class/block/nvme0n1p1", &format!("{NAMESPACE}/nvme0n1p1"));
        it.link(&format!("{NAMESPACE}/../nvme0"), &format!("sys/devices/{NVME}/nvme/nvme0"));
        it.file("sys/class/block/nvme0n1p1/dev", "259:1");
        it.link("dev/disk/by-id/data", "dev/nvme0n1p1");
        it.files(STICK, &[("idVendor", "8086"), ("idProduct", "10c9"), ("product", "Stick\x1b[2J")]);
        it.files(STICK, &[("busnum", "1"), ("devnum", "4")]);
        it.files(&format!("{STICK}/.."), &[("idVendor", "1d6b"), ("idProduct", "0002"), ("bDeviceClass", "09")]);
        for (name, below) in [("1-2", "."), ("usb1", ".."), ("1-2:1.0", "1-2:1.0")] {
            it.link(&format!("sys/bus/usb/devices/{name}"), &format!("{STICK}/{below}"));
        }
        it.link("sys/class/block/sda", &format!("{STICK}/1-2:1.0/block/sda"));
        it.files("dev", &[("sda", ""), ("bus/usb/001/004", "")]);
        it.file("sys/class/mdev_bus/mtty/mdev_supported_types/mtty-1/available_instances", "24");
        it
    }

    fn file(&self, path: &str, content: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), format!("{content}\n")).unwrap();
    }

    fn files(&self, directory: &str, files: &[(&str, &str)]) {
        files.iter().for_each(|(name, content)| self.file(&format!("{directory}/{name}"), content));
    }

    fn link(&self, link: &str, directory: &str) {
        fs::create_dir_all(self.path(link).parent().unwrap()).unwrap();
        fs::create_dir_all(self.path(directory)).unwrap();
        std::os::unix::fs::symlink(self.path(directory), self.path(link)).unwrap();
    }

    fn claims(&self) -> Claims<'_> {
        Claims::lock(self, &self.path("run"), CLAIMS_TIMEOUT).unwrap()
    }

    fn host_use(&self) -> DevicesInUse {
        DevicesInUse::scan(self, &self.needs)
    }

    fn scan(&self) -> HostDevices {
        inventory::scan(self, &self.host_use(), &self.claims().names(), &[])
    }

    fn claim(&self, device: BookedDevice) -> Result<PathBuf, String> {
        self.claims().claim(&self.host_use(), VM, &booking(device)).map(Option::unwrap)
    }

    fn release(&self) {
        assert_eq!(self.claims().release_except(&BTreeSet::new()), [""; 0]);
    }

    fn drivers(&self) -> [String; 3] {
        [NVME, XHCI, VF].map(|address| link_name(&self.pci_path(address).join("driver")).unwrap_or_default())
    }
}

const HOST_DRIVERS: [&str; 3] = ["nvme", "xhci_hcd", "igbvf"];

fn booking(device: BookedDevice) -> DeviceBooking {
    DeviceBooking { id: "card".to_owned(), mapping: "cards".to_owned(), slot: 2, device }
}

fn pci(address: &str) -> BookedDevice {
    let group = if address == VF { vec![VF.to_owned()] } else { vec![NVME.to_owned(), XHCI.to_owned()] };
    BookedDevice::Pci { address: address.to_owned(), hardware_id: ID, group, vf: None, nic: None }
}

fn vf_nic() -> BookedDevice {
    let vf = Some(VirtualFunction { pf: PF.to_owned(), index: 0 });
    let nic = Some(VfSettings { pf_interface: "eth1".to_owned(), mac: MAC, vlan: Some(42) });
    BookedDevice::Pci { address: VF.to_owned(), hardware_id: ID, group: vec![VF.to_owned()], vf, nic }
}

#[test]
fn the_inventory_has_groups_vfs_names_and_usb_devices() {
    let system = FakeSystem::new();
    system.file("usr/share/misc/pci.ids", "1af4  Red Hat\n\t10c9  Other\n8086  Intel\n# note\n\t10c9  82576");
    fs::remove_file(system.pci_path(NVME).join("reset")).unwrap();
    let devices = system.scan();
    assert!(devices.pci_at(NVME).unwrap().lacks_reset);
    let expected = HostPciDevice {
        address: VF.to_owned(),
        hardware_id: ID,
        class: 0x020000,
        description: "Intel 82576".to_owned(),
        iommu_group: Some(3),
        vf: Some(VirtualFunction { pf: PF.to_owned(), index: 0 }),
        ..HostPciDevice::default()
    };
    assert_eq!(devices.pci_at(VF), Some(&expected));
    let pf = devices.pci_at(PF).unwrap().pf.clone().unwrap();
    assert_eq!((pf.interface.as_deref(), pf.total_vfs, pf.enabled_vfs), (Some("eth1"), 7, 1));
    let uses: Vec<_> = devices.pci.iter().map(|it| it.host_use_reason.as_deref()).collect();
    assert_eq!(uses, [Some("it is part of the chipset"), None, None, Some("it has enabled VFs"), None]);
    let usb: Vec<_> = devices.usb.iter().map(|it| (&*it.port, &*it.description, it.controller.as_deref())).collect();
    assert_eq!(usb, [("1-2", "Stick [2J", Some(XHCI))]);
}

#[test]
fn a_device_that_the_host_uses_is_reported_and_never_taken() {
    type Change = fn(&mut FakeSystem);
    const MOUNTS: &str = "proc/self/mountinfo";
    let cases: [(&str, &str, Change); 12] = [
        (XHCI, "it has mediated devices", |it| {
            it.file("sys/devices/0000:01:00.1/mdev_supported_types/a/devices/b", "")
        }),
        (NVME, "nvme0n1p1 is mounted", |it| it.file(MOUNTS, "22 1 259:1 / / rw - ext4 /dev/root rw")),
        (NVME, "nvme0n1p1 is mounted", |it| it.file("sys/fs/btrfs/1234/devices/nvme0n1p1", "")),
        (NVME, "nvme0n1p1 is swap space", |it| it.file("proc/swaps", "Filename\n/dev/nvme0n1p1 partition")),
        (NVME, "nvme0n1p1 is part of dm-0", |it| it.file("sys/class/block/nvme0n1p1/holders/dm-0", "")),
        (NVME, "nvme0n1p1 is a disk of a running VM", |it| {
            it.needs.guest_disks = ["/dev/disk/by-id/data".into()].into()
        }),
        (XHCI, "sda is mounted", |it| it.file(MOUNTS, "22 1 0:31 / /mnt rw shared:1 - fuseblk /dev/sda rw")),
        (XHCI, "it shows the host's console", |it| it.file("sys/devices/0000:01:00.1/boot_vga", "1")),
        (XHCI, "wd0 is a watchdog", |it| it.link("sys/class/watchdog/wd0", "sys/devices/0000:01:00.1/watchdog/wd0")),
        (VF, "eth2 has an IP address", |it| it.with_addresses = ["eth2".into()].into()),
        (VF, "eth2 is the uplink of a network", |it| it.needs.uplinks = ["eth2".into()].into()),
        (VF, "eth2 is part of bond0", |it| it.file("sys/class/net/eth2/upper_bond0", "")),
    ];
    for (address, reason, change) in cases {
        let mut system = FakeSystem::new();
        change(&mut system);
        assert_eq!(system.scan().pci_at(address).unwrap().host_use_reason.as_deref(), Some(reason));
        let error = system.claim(pci(if address == VF { VF } else { NVME })).unwrap_err();
        assert!(error.contains(&format!("the host uses {address} ({reason})")), "{error}");
        assert_eq!(system.drivers(), HOST_DRIVERS);
    }
}

#[test]
fn a_claim_checks_what_the_report_cannot_know() {
    type Change = fn(&mut FakeSystem);
    let cases: [(&str, Change); 4] = [
        ("nvme0n1p1 is open exclusively", |it| it.busy = ["dev/nvme0n1p1"].into()),
        ("another process has", |it| it.busy = ["dev/vfio/1"].into()),
        ("has changed", |it| it.file("sys/devices/0000:01:00.0/device", "0x1234")),
        ("has changed", |it| it.file("sys/kernel/iommu_groups/1/devices/0000:02:00.0", "")),
    ];
    for (expected, change) in cases {
        let mut system = FakeSystem::new();
        change(&mut system);
        let error = system.claim(pci(NVME)).unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert_eq!(system.drivers(), HOST_DRIVERS);
    }
}

#[test]
fn the_wait_for_a_hung_change_times_out() {
    let system = FakeSystem::new();
    let hung = system.claims();
    let error = Claims::lock(&system, &system.path("run"), Duration::from_millis(50)).map(drop).unwrap_err();
    assert!(error.contains("hung driver"), "{error}");
    drop(hung);
    system.claim(pci(NVME)).unwrap();
}

#[test]
fn a_group_returns_to_its_drivers_once_no_vmm_has_it() {
    let mut system = FakeSystem::new();
    for _ in 0..2 {
        assert_eq!(system.claim(pci(NVME)), Ok(system.pci_path(NVME)));
    }
    system.busy = ["dev/vfio/1"].into();
    system.release();
    system.busy.clear();
    let mapped = DeviceSelector::Pci(NVME.to_owned());
    let kept = retained_while_idle(&system.scan(), &[&mapped]);
    system.claims().release_except(&kept);
    assert_eq!(system.drivers(), ["vfio-pci", "vfio-pci", "igbvf"]);
    assert!(retained_while_idle(&system.scan(), &[&mapped, &DeviceSelector::Vfs(NVME.to_owned())]).is_empty());
    system.release();
    assert_eq!(system.drivers(), HOST_DRIVERS);
    assert!(system.claims().names().is_empty());
}

#[test]
fn a_vf_has_the_address_and_vlan_only_while_it_is_that_nic() {
    let system = FakeSystem::new();
    for end in [FakeSystem::release as fn(&FakeSystem), |it| drop(it.claim(pci(VF)).unwrap())] {
        system.claim(vf_nic()).unwrap();
        assert_eq!(system.vfs.borrow()[&0], (MAC, Some(42)));
        end(&system);
        assert_eq!(system.vfs.borrow()[&0], (MacAddr::zero(), None));
    }
}

#[test]
fn the_number_of_vfs_changes_only_while_none_is_used() {
    let mut system = FakeSystem::new();
    let set = |system: &FakeSystem| system.claims().set_vf_count(&system.host_use(), PF, 4);
    system.claim(vf_nic()).unwrap();
    assert!(set(&system).unwrap_err().contains("a guest has 0000:02:10.0"));
    system.release();
    system.with_addresses = ["eth2".into()].into();
    assert!(set(&system).unwrap_err().contains("eth2 has an IP address"));
    system.with_addresses = ["eth1".into()].into();
    assert_eq!((set(&system), read(&system.pci_path(PF).join("sriov_numvfs"))), (Ok(()), "4".to_owned()));
}

#[test]
fn a_failed_number_of_vfs_is_not_tried_again() {
    let system = FakeSystem::new();
    let set = |count| system.claims().set_vf_count(&system.host_use(), PF, count);
    fs::write(system.pci_path(PF).join("fails"), "").unwrap();
    let error = set(4).unwrap_err();
    fs::remove_file(system.pci_path(PF).join("fails")).unwrap();
    assert_eq!([set(4), set(0), set(4)], [Err(error), Ok(()), Ok(())]);
}

#[test]
fn a_mediated_device_counts_as_capacity_and_is_removed() {
    let system = FakeSystem::new();
    let mdev = BookedDevice::Mdev { parent: "mtty".to_owned(), mdev_type: "mtty-1".to_owned(), instance: 0 };
    let path = system.claim(mdev.clone()).unwrap();
    assert_eq!(system.claim(mdev), Ok(path.clone()));
    system.write(&system.mdev_types_path("mtty").join("mtty-1/create"), "of-the-admin").unwrap();
    assert_eq!(system.scan().mdev_types[0].capacity, 23);
    system.release();
    assert!(!path.exists() && system.mdev_path("of-the-admin").exists());
}

#[test]
fn a_usb_device_has_one_holder_and_another_product_is_not_connected() {
    let system = FakeSystem::new();
    let bookings = [booking(BookedDevice::Usb { port: "1-2".to_owned(), hardware_id: ID, controller: None })];
    let device = usb::desired_devices(&system, &bookings).remove(&2).unwrap();
    let open = || usb::open(&system, &system.needs, &device);
    let held = open().unwrap();
    assert!(open().unwrap_err().contains("another process"));
    drop(held);
    open().unwrap();
    system.file("proc/swaps", "/dev/sda");
    assert!(open().unwrap_err().contains("the host uses 1-2"));
    system.files(STICK, &[("devnum", "5")]);
    assert_ne!(usb::desired_devices(&system, &bookings)[&2].node, device.node);
    system.files(STICK, &[("idProduct", "0001")]);
    assert!(usb::desired_devices(&system, &bookings).is_empty());
}

#[test]
fn a_truncated_report_has_no_partial_group() {
    let function = |number: u32| HostPciDevice { iommu_group: Some(number / 3), ..HostPciDevice::default() };
    let mut devices = HostDevices { pci: (0..1030).map(function).collect(), ..HostDevices::default() };
    assert_eq!((inventory::truncate(&mut devices), devices.pci.len()), (7, 1023));
}
