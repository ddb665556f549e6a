//! Finds the devices that the host itself uses. sysfs places a disk or an interface below the USB and PCI devices that
//! it depends on, so a device is in use if anything below it is.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use statemachine::storage::direct_lun_wwid;
use statemachine::{HostId, State};

use super::system::{System, has_vfio_driver, link_name, list_directory, read, read_count, read_hex};

use std::ops::RangeInclusive;

const PROG_IF_BITS: u32 = 8;
const MOUNTINFO_DEVICE_NUMBER_FIELD: usize = 2;

/// PCI base class and subclass codes.
const CHIPSET_CLASSES: [RangeInclusive<u32>; 3] = [MEMORY_CONTROLLERS, BRIDGES, SYSTEM_PERIPHERALS];
const MEMORY_CONTROLLERS: RangeInclusive<u32> = 0x0500..=0x05ff;
const BRIDGES: RangeInclusive<u32> = 0x0600..=0x06ff;
const SYSTEM_PERIPHERALS: RangeInclusive<u32> = 0x0800..=0x08ff;
const SMBUS: u32 = 0x0c05;
const IPMI: u32 = 0x0c07;
const OTHER_SERIAL_BUS: u32 = 0x0c80;
const PERFORMANCE_COUNTERS: u32 = 0x1101;

/// What the site's configuration needs from a host, which the kernel may not show as in use.
#[derive(Debug, Default)]
pub(super) struct RequiredDevices {
    pub(super) uplinks: BTreeSet<String>,
    /// The paths of the disks of running guests, which open them without `O_EXCL`.
    pub(super) guest_disks: BTreeSet<String>,
}

impl RequiredDevices {
    pub(super) fn for_host(state: &State, host: HostId) -> RequiredDevices {
        let uplinks = state.physical_networks.values().filter_map(|network| network.uplink_of(host));
        let specs = state.permits_on(host).filter_map(|(_, vm, _)| vm.granted_spec.as_ref());
        let volumes = specs.flat_map(|spec| spec.volumes()).map(|volume| match direct_lun_wwid(volume.path) {
            Some(wwid) => format!("/dev/disk/by-id/scsi-{wwid}"),
            None => volume.path.to_owned(),
        });
        RequiredDevices {
            uplinks: uplinks.map(str::to_owned).collect(),
            guest_disks: volumes.filter(|path| path.starts_with("/dev/")).collect(),
        }
    }
}

/// The sysfs directories of everything in use, each with the reason.
pub(super) struct DevicesInUse(Vec<(PathBuf, String)>);

impl DevicesInUse {
    pub(super) fn scan(system: &dyn System, required_devices: &RequiredDevices) -> DevicesInUse {
        let (mounts, swaps) = (read(&system.path("proc/self/mountinfo")), read(&system.path("proc/swaps")));
        // Only paths in /dev are resolved, because any other could be on a hung mount.
        let device_name = |path: &str| {
            let node = system.path("dev").join(path.strip_prefix("/dev/")?).canonicalize().ok()?;
            node.file_name()?.to_str().map(str::to_owned)
        };
        // Btrfs shows only the device's path, and a root file system may show only its number.
        let mounted_device_numbers: BTreeSet<&str> =
            mounts.lines().filter_map(|line| line.split(' ').nth(MOUNTINFO_DEVICE_NUMBER_FIELD)).collect();
        let sources = mounts.lines().filter_map(|line| line.split_once(" - ")?.1.split(' ').nth(1));
        let btrfs = system.path("sys/fs/btrfs");
        let btrfs_members =
            list_directory(&btrfs).into_iter().flat_map(|id| list_directory(&btrfs.join(id).join("devices")));
        let mounted: BTreeSet<String> = sources.filter_map(device_name).chain(btrfs_members).collect();
        let swap_devices: BTreeSet<String> = swaps.split_whitespace().filter_map(device_name).collect();
        let guest_devices: BTreeSet<String> =
            required_devices.guest_disks.iter().filter_map(|path| device_name(path)).collect();

        let mut host_use = DevicesInUse(Vec::new());
        host_use.add_class(system, "block", |name, directory| {
            if mounted.contains(name) || mounted_device_numbers.contains(read(&directory.join("dev")).as_str()) {
                Some("is mounted".to_owned())
            } else if swap_devices.contains(name) {
                Some("is swap space".to_owned())
            } else if guest_devices.contains(name) {
                Some("is a disk of a running VM".to_owned())
            } else {
                list_directory(&directory.join("holders")).first().map(|holder| format!("is part of {holder}"))
            }
        });
        let addressed_interfaces = system.interfaces_with_addresses();
        host_use.add_class(system, "net", |name, directory| {
            if addressed_interfaces.contains(name) {
                Some("has an IP address".to_owned())
            } else if required_devices.uplinks.contains(name) {
                Some("is the uplink of a network".to_owned())
            } else {
                list_directory(directory)
                    .iter()
                    .find_map(|entry| Some(format!("is part of {}", entry.strip_prefix("upper_")?)))
            }
        });
        host_use.add_class(system, "watchdog", |_, _| Some("is a watchdog".to_owned()));
        host_use
    }

    fn add_class(&mut self, system: &dyn System, class: &str, reason: impl Fn(&str, &Path) -> Option<String>) {
        for (name, directory, locations) in class_devices(system, class) {
            let Some(reason) = reason(&name, &directory) else { continue };
            self.0.extend(locations.into_iter().map(|location| (location, format!("{name} {reason}"))));
        }
    }

    /// Why the host needs this PCI function or USB device.
    pub(super) fn reason(&self, device: &Path) -> Option<String> {
        let device = device.canonicalize().ok()?;
        let class = read_hex(&device.join("class")).map(|class| class >> PROG_IF_BITS);
        // Memory controllers, bridges, system peripherals, SMBus, IPMI, SPI flash and performance counters.
        if class.is_some_and(|class| {
            CHIPSET_CLASSES.iter().any(|range| range.contains(&class))
                || matches!(class, SMBUS | IPMI | OTHER_SERIAL_BUS | PERFORMANCE_COUNTERS)
        }) {
            return Some("it is part of the chipset".to_owned());
        }
        if let Some((_, reason)) = self.0.iter().find(|(location, _)| location.starts_with(&device)) {
            return Some(reason.clone());
        }
        if read(&device.join("boot_vga")) == "1" && !has_vfio_driver(&device) {
            return Some("it shows the host's console".to_owned());
        }
        // Its unbind blocks for as long as a process computes on the GPU, which sysfs does not show.
        if link_name(&device.join("driver")).is_some_and(|driver| driver == "nvidia") {
            return Some("it is bound to the driver nvidia".to_owned());
        }
        let mdev_types = device.join("mdev_supported_types");
        if list_directory(&mdev_types)
            .iter()
            .any(|name| !list_directory(&mdev_types.join(name).join("devices")).is_empty())
        {
            return Some("it has mediated devices".to_owned());
        }
        (read_count(&device.join("sriov_numvfs")) > 0).then(|| "it has enabled VFs".to_owned())
    }

    /// The last check before the host loses a device. It also finds users of a disk that sysfs does not show, such as
    /// ZFS and other mount namespaces. The periodic scan omits that probe, which makes a concurrent mount fail.
    pub(super) fn ensure_unused(&self, system: &dyn System, device: &Path) -> Result<(), String> {
        let name = device.file_name().unwrap_or_default().display();
        let device = device.canonicalize().map_err(|_| format!("this host has no device {name}"))?;
        let busy_disk = || {
            let mut disks = class_devices(system, "block");
            disks.retain(|(_, _, locations)| locations.iter().any(|location| location.starts_with(&device)));
            let busy = disks.into_iter().find(|(disk, ..)| system.is_busy(&system.path("dev").join(disk)));
            busy.map(|(disk, ..)| format!("{disk} is open exclusively"))
        };
        match self.reason(&device).or_else(busy_disk) {
            Some(reason) => Err(format!("the host uses {name} ({reason}); end that use, or map another device")),
            None => Ok(()),
        }
    }
}

/// The name, the directory and the places in the device tree of each device of a class that has hardware.
fn class_devices(system: &dyn System, class: &str) -> Vec<(String, PathBuf, Vec<PathBuf>)> {
    let class = system.path("sys/class").join(class);
    let describe = |name: String| {
        let directory = class.join(&name).canonicalize().ok()?;
        // With native multipath, a namespace is below a virtual subsystem, which links to its controllers.
        let subsystem = directory.ancestors().find(|it| it.parent().is_some_and(|it| it.ends_with("nvme-subsystem")));
        let locations = match subsystem {
            Some(it) => list_directory(it).iter().filter_map(|entry| it.join(entry).canonicalize().ok()).collect(),
            None if directory.ancestors().any(|it| it.ends_with("devices/virtual")) => return None,
            None => vec![directory.clone()],
        };
        Some((name, directory, locations))
    };
    list_directory(&class).into_iter().filter_map(describe).collect()
}
