//! Converts a [`SourceVm`] to a Quorate definition, and reports every setting that changes on the way.
//!
//! The model's structs are destructured without `..`, so a field that the conversion forgets does not compile.

mod host_devices;
mod hot_plug;
mod networks;
mod nics;

pub use host_devices::{SiteDeviceMapping, map_host_devices};
pub use networks::{NETWORK_PREFIX, SiteNetwork};

use std::collections::{BTreeMap, BTreeSet};

use guest::{
    BlockSize, CpuPolicy, Disk, DiskBus, MachineType, MemoryPages, OsKind, RateLimit, Smbios, Topology, VmSpec,
};

use crate::error::Result;
use crate::model::{BootIndex, Image, OvirtStorage, SourceBus, SourceCdrom, SourceDisk, SourceVm};

/// Keys cannot be exported from a TPM.
const NEW_TPM_NOTICE: &str = "the keys in its TPM: the VM gets a new TPM, so a disk encrypted with the old \
     one needs its recovery key; have that ready, or suspend BitLocker in the source \
     VM before you copy the disk (`manage-bde -protectors -disable C: -rebootcount \
     0`)";
/// The longest ID of a disk.
const MAX_ID_BYTES: usize = 20;

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The VM's new name, for the commands in notices.
    pub name: String,
    /// The physical networks of the site. A NIC without a mapping gets the one with its VLAN, name or bridge.
    pub networks: Vec<SiteNetwork>,
    /// Maps source networks to host bridges, or to [`NETWORK_PREFIX`] and a network. `NETWORK.TAG` stands for a VLAN or
    /// a port group.
    pub bridges: BTreeMap<String, String>,
    /// Maps NIC IDs in the same way, whatever restricted the NIC in the source.
    pub nics: BTreeMap<String, String>,
    /// A host device that is not in `devices` gets the one with its name, or with its USB vendor and product.
    pub device_mappings: Vec<SiteDeviceMapping>,
    /// Maps the IDs of host devices to device mappings.
    pub devices: BTreeMap<String, String>,
    /// Keep a NIC whose network is not a valid bridge name, instead of leaving it out.
    pub keep_invalid_bridges: bool,
    /// Keep the disks in the source's order, which names them in the guest. Otherwise the boot disk comes first, so
    /// that it also boots on a site that cannot store a boot order.
    pub keep_disk_order: bool,
    /// Boot with BIOS regardless of the source firmware.
    pub force_bios: bool,
    /// Replace emulated disk controllers and NICs with virtio devices, instead of SATA and e1000e.
    pub force_virtio: bool,
    /// The caller replaces the MAC addresses, so the commands in notices must not set the old ones.
    pub new_macs: bool,
    /// The UTC offset for a clock that ran in the local time of its host.
    pub local_time_minutes: i32,
}

#[derive(Debug, Clone)]
pub struct ConvertedVm {
    /// The paths, formats and backing chains of the disks, and the path of the UEFI variables, are not set.
    pub spec: VmSpec,
    /// For each disk of `spec`: its image, followed by its backing chain.
    pub images: Vec<Vec<Image>>,
    pub uefi_variables: Option<Image>,
    pub autostart: bool,
    /// The IDs of the NICs that are left out because they would reach more than before.
    pub omitted_nics: Vec<String>,
    /// The networks in `spec` that are not valid bridge names.
    pub invalid_bridges: BTreeSet<String>,
    /// What is not imported, or changes.
    pub notices: Vec<String>,
}

/// What the conversions of the devices share.
#[derive(Default)]
struct DeviceConverter {
    ids: BTreeSet<String>,
    boot_order: Vec<(u32, String)>,
    notices: Vec<String>,
}

impl SourceVm {
    pub fn convert(self, options: &Options) -> Result<ConvertedVm> {
        let SourceVm {
            name: _,
            vcpus,
            mut cpu,
            cpu_policy,
            numa_nodes,
            memory_mib,
            max_vcpus,
            max_memory_mib,
            clipboard,
            guaranteed_memory_mib,
            ballooning_disabled,
            pages,
            uefi,
            uefi_variables,
            uefi_variables_may_be_2m,
            secure_boot,
            tpm,
            virtio_transitional,
            os,
            local_time,
            clock_offset_minutes,
            autostart,
            highly_available,
            smbios,
            on_watchdog,
            on_panic,
            disks,
            cdroms,
            nics,
            mut host_devices,
            ovirt,
            notices: source_notices,
        } = self;
        // The name may come from the file, and notices have it in commands that users paste into a shell.
        let is_special = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && !"._+-".contains(c);
        let name = if options.name.contains(is_special) { "NAME" } else { &options.name };
        let options = &Options { name: name.to_owned(), ..options.clone() };
        let mut devices = DeviceConverter::default();
        let uefi = uefi && !options.force_bios;
        let machine = if uefi { MachineType::QUefi3 } else { MachineType::QBios3 };
        let nics = nics::convert(nics, machine, disks.len().min(machine.max_disks()), options, &mut devices)?;
        let (disks, images): (Vec<Disk>, _) = devices.convert_disks(disks, machine, options).into_iter().unzip();
        let cdroms = devices.convert_cdroms(cdroms, &options.name);
        host_devices.iter_mut().for_each(|device| device.id = devices.unique_id(&device.id));
        // A PCI device never gets the slot of the cloud-init seed.
        let free_slots = usize::from(machine.slot_count()).saturating_sub(disks.len() + nics.attached.len() + 1);
        let [pci_devices, usb_devices] = map_host_devices(&host_devices, free_slots, options, &mut devices.notices)?;
        let DeviceConverter { mut boot_order, mut notices, ids: _ } = devices;
        boot_order.sort_by_key(|(index, _)| *index);

        let uefi_variables = uefi_variables.filter(|_| uefi);
        let fits_legacy_ports = disks.len() + nics.attached.len() <= VmSpec::MAX_TRANSITIONAL_DEVICES;
        if uefi {
            notices.extend(variables_notice(uefi_variables.is_some(), uefi_variables_may_be_2m, os));
        }
        let changes = [
            (tpm && uefi, NEW_TPM_NOTICE),
            (tpm && !uefi, "its TPM, which requires UEFI"),
            (secure_boot && !uefi, "Secure Boot, which requires UEFI"),
            (
                virtio_transitional && !uefi && !fits_legacy_ports,
                "the legacy IDs of its virtio devices, because it has too many devices: Linux older than 4.0 will not \
                 find its disks",
            ),
        ];
        notices.extend(changes.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
        let vcpus = fit_vcpus(vcpus, machine, secure_boot && uefi, &mut cpu.topology, &mut notices);
        if let Some(cap) = cpu.cap_percent.take_if(|cap| *cap > machine.max_vcpus() * 100) {
            notices.push(format!("its CPU limit of {cap} %, which is more than its vCPUs can use"));
        }
        let mut spec = VmSpec {
            machine,
            vcpus,
            cpu,
            cpu_policy,
            numa_nodes,
            memory_mib: fit_memory(memory_mib, pages, &mut notices),
            max_vcpus,
            max_memory_mib,
            clipboard,
            pages,
            tpm: tpm && uefi,
            secure_boot: secure_boot && uefi,
            virtio_transitional: virtio_transitional && !uefi && fits_legacy_ports,
            os,
            clock_offset_minutes: fit_clock(clock_offset_minutes, local_time, options, &mut notices),
            highly_available,
            smbios,
            on_watchdog,
            on_panic,
            disks,
            cdroms,
            nics: nics.attached,
            pci_devices,
            usb_devices,
            boot_order: boot_order.into_iter().map(|(_, id)| id).collect(),
            ..VmSpec::default()
        };
        spec.guaranteed_memory_mib = match ballooning_disabled {
            true => spec.memory_mib,
            false => fit_guaranteed_memory(guaranteed_memory_mib, spec.memory_mib, &mut notices),
        };
        if let Err(reason) = spec.check_numa() {
            notices.push(format!("its {} NUMA nodes: {reason}", std::mem::take(&mut spec.numa_nodes)));
        }
        if spec.numa_nodes != 0 && spec.cpu_policy == CpuPolicy::Shared && spec.pages == MemoryPages::Any {
            notices.push(format!(
                "memory overcommit and KSM, because its NUMA nodes are booked on host nodes; to get them, run `quorate vm \
                 set {} --numa-nodes 0`",
                options.name
            ));
        }
        hot_plug::fit_limits(&mut spec, &mut notices);
        fit_identity(&mut spec, &mut notices);
        report_ovirt_storage(ovirt, &mut notices);
        notices.extend(
            source_notices.iter().map(|notice| notice.replace("vm set NAME", &format!("vm set {}", options.name))),
        );
        // The text comes from the file, and goes to a terminal.
        let notices = notices.iter().map(|notice| notice.replace(char::is_control, " ")).collect();
        let (omitted_nics, invalid_bridges) = (nics.omitted, nics.invalid_bridges);
        Ok(ConvertedVm { spec, images, uefi_variables, autostart, omitted_nics, invalid_bridges, notices })
    }
}

impl DeviceConverter {
    /// Returns a valid device ID that is close to `preferred` and not in use.
    fn unique_id(&mut self, preferred: &str) -> String {
        let sanitized = preferred.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
        let candidate = |suffix: &str| {
            let stem = sanitized[..sanitized.len().min(MAX_ID_BYTES - suffix.len())].trim_matches(['-', '.']);
            format!("{}{suffix}", if stem.is_empty() { "device" } else { stem })
        };
        let mut candidates = std::iter::once(candidate("")).chain((2..u32::MAX).map(|it| candidate(&format!("-{it}"))));
        candidates.find(|id| self.ids.insert(id.clone())).unwrap_or_default()
    }

    fn add_boot_entry(&mut self, index: BootIndex, id: &str) {
        self.boot_order.extend(index.map(|index| (index, id.to_owned())));
    }

    fn convert_disks(
        &mut self,
        disks: Vec<SourceDisk>,
        machine: MachineType,
        options: &Options,
    ) -> Vec<(Disk, Vec<Image>)> {
        let mut disks: Vec<_> = disks.into_iter().enumerate().collect();
        // The limit must not remove a boot disk.
        disks.sort_by_key(|(_, disk)| disk.boot_index.unwrap_or(u32::MAX));
        for (_, SourceDisk { id, image, .. }) in disks.split_off(disks.len().min(machine.max_disks())) {
            let (location, max) = (image.location, machine.max_disks());
            self.notices.push(format!("disk {id} ({location}) is left out: a VM has at most {max} disks"));
        }
        if options.keep_disk_order {
            disks.sort_by_key(|(position, _)| *position);
        }
        if options.keep_disk_order && options.force_virtio {
            let from_first_emulated = disks.iter().skip_while(|(_, disk)| !matches!(disk.bus, SourceBus::Emulated(_)));
            self.notices.extend(from_first_emulated.filter(|(_, disk)| disk.bus == SourceBus::Virtio).map(
                |(_, disk)| {
                    format!(
                        "the device name of disk {}, such as /dev/vda: it changes, because a disk before it becomes \
                     virtio too; mount file systems by UUID",
                        disk.id
                    )
                },
            ));
        }
        disks.into_iter().map(|(_, disk)| self.convert_disk(disk, options)).collect()
    }

    fn convert_disk(&mut self, disk: SourceDisk, options: &Options) -> (Disk, Vec<Image>) {
        let SourceDisk {
            id,
            alias,
            image,
            backing,
            bus,
            boot_index,
            serial,
            read_only,
            shareable,
            block_size,
            discard,
            on_error,
            rate_limit,
        } = disk;
        let id = self.unique_id(&id);
        let title = if alias.is_empty() { format!("disk {id}") } else { format!("disk {id} ({alias:?})") };
        self.add_boot_entry(boot_index, &id);
        let (bus, change) = convert_bus(&bus, read_only, block_size, options);
        self.notices.extend(change.map(|change| format!("the controller of {title}: {change}")));
        let images: Vec<Image> = std::iter::once(image).chain(backing).collect();
        if images.iter().any(|image| image.encrypted) {
            self.notices.push(format!("the LUKS encryption of {title}: its copy is not encrypted"));
        }
        let disk = Disk {
            bus,
            serial,
            read_only,
            shareable,
            block_size,
            discard,
            on_error,
            rate_limit: Some(rate_limit).filter(|limit| *limit != RateLimit::default()),
            ..Disk::raw(&id, "")
        };
        (disk, images)
    }

    /// The drives are imported empty, because the hosts may not have their images.
    fn convert_cdroms(&mut self, drives: Vec<SourceCdrom>, vm: &str) -> Vec<String> {
        let count = drives.len().min(VmSpec::MAX_CDROMS);
        for (number, SourceCdrom { medium, boot_index }) in (1..).zip(drives) {
            self.notices.extend(medium.map(|image| {
                format!("the image {image} in its CD-ROM drive: insert one with `quorate vm set {vm} --cdrom PATH`")
            }));
            match number <= count {
                true => self.add_boot_entry(boot_index, &format!("CD{number}")),
                false => self.notices.push(format!("CD-ROM drive {number} is left out: a VM has at most {count}")),
            }
        }
        vec![String::new(); count]
    }
}

/// With new UEFI variables, firmware finds only the fallback boot loader. Windows, Ubuntu and Red Hat systems normally
/// have it; an installed Debian does not.
fn variables_notice(is_copied: bool, may_be_2m: bool, os: OsKind) -> Option<String> {
    let command = match os == OsKind::Windows {
        true => "`mountvol S: /s` and `bcdboot C:\\Windows /s S: /f UEFI`",
        false => "`grub-install --removable` (Linux)",
    };
    let fallback = format!(
        "its disk must have \\EFI\\BOOT\\BOOTX64.EFI; if that is missing, create it with {command} in the source VM"
    );
    match (is_copied, may_be_2m) {
        (false, _) => Some(format!("its UEFI boot entries: it gets new UEFI variables, so {fallback}")),
        (true, true) => Some(format!(
            "its UEFI variables, if their file has 128 KiB instead of 528 KiB: they belong to a 2 MiB build of OVMF, \
             and the VM does not start with them. Then empty the copy with `truncate -s 0 FILE` to get new variables, \
             for which {fallback}"
        )),
        (true, false) => None,
    }
}

/// Returns a disk's new bus, and what the user must do if the guest needs another driver for it.
fn convert_bus(
    bus: &SourceBus,
    read_only: bool,
    block_size: BlockSize,
    options: &Options,
) -> (DiskBus, Option<String>) {
    let driver_notice = |controller: &str, new: &str, linux: &str, windows: &str| {
        Some(format!(
            "{controller} becomes {new}, so before you copy the disk, make sure that the source VM can boot with that \
             driver (`{linux}` in the Linux initramfs, `{windows}` on Windows)"
        ))
    };
    match bus {
        SourceBus::Virtio => (DiskBus::Virtio, None),
        SourceBus::VirtioScsi => (DiskBus::Scsi, None),
        SourceBus::Emulated(controller_name) if options.force_virtio => {
            (DiskBus::Virtio, driver_notice(controller_name, "virtio-blk", "virtio_blk", "viostor"))
        }
        // Unlike virtio-blk, virtio-scsi does not shift the names of the guest's /dev/vd* disks.
        SourceBus::Emulated(controller_name) if !DiskBus::Sata.supports(read_only, block_size) => {
            let new = "virtio-scsi (a SATA disk must be writable and have 512-byte blocks)";
            (DiskBus::Scsi, driver_notice(controller_name, new, "virtio_scsi", "vioscsi"))
        }
        SourceBus::Emulated(controller_name) if controller_name.to_lowercase().starts_with("sata") => {
            (DiskBus::Sata, None)
        }
        SourceBus::Emulated(controller_name) => {
            (DiskBus::Sata, driver_notice(controller_name, "SATA", "ahci", "storahci"))
        }
    }
}

/// Limits the number of vCPUs, and removes the sockets that they do not fill.
fn fit_vcpus(
    requested_vcpus: u32,
    machine: MachineType,
    secure_boot: bool,
    topology: &mut Option<Topology>,
    notices: &mut Vec<String>,
) -> u32 {
    let (max, detail) = match secure_boot {
        true => (VmSpec::MAX_SECURE_BOOT_VCPUS, " with Secure Boot"),
        false => (machine.max_vcpus(), ""),
    };
    let vcpus = requested_vcpus.min(max);
    if vcpus < requested_vcpus {
        notices.push(format!("its {requested_vcpus} vCPUs: it gets {vcpus}, the maximum for a VM{detail}"));
    }
    if let Some(Topology { sockets, cores, threads }) = *topology {
        let per_socket = cores.saturating_mul(threads);
        *topology = vcpus.is_multiple_of(per_socket).then(|| Topology { sockets: vcpus / per_socket, cores, threads });
        topology.take_if(|topology| topology.highest_apic_id() > Topology::MAX_APIC_ID);
        if topology.is_none() {
            notices.push(format!(
                "its CPU topology of {sockets} sockets, {cores} cores and {threads} threads, which does not fit \
                 {vcpus} vCPUs: they are cores of one socket"
            ));
        }
    }
    vcpus
}

fn fit_memory(requested_mib: u64, pages: MemoryPages, notices: &mut Vec<String>) -> u64 {
    let mib = requested_mib.clamp(VmSpec::MIN_MEMORY_MIB, VmSpec::MAX_MEMORY_MIB).next_multiple_of(pages.mib());
    if mib != requested_mib {
        notices.push(format!("its exact memory size: it changes from {requested_mib} to {mib} MiB"));
    }
    mib
}

fn fit_guaranteed_memory(requested_mib: u64, memory_mib: u64, notices: &mut Vec<String>) -> u64 {
    if requested_mib == 0 {
        return 0;
    }
    let mib = requested_mib.max(VmSpec::MIN_MEMORY_TARGET_MIB).min(memory_mib);
    if mib != requested_mib {
        notices.push(format!("its exact guaranteed memory: it changes from {requested_mib} to {mib} MiB"));
    }
    mib
}

fn fit_clock(offset_minutes: i32, local_time: bool, options: &Options, notices: &mut Vec<String>) -> i32 {
    let minutes = offset_minutes.saturating_add(if local_time { options.local_time_minutes } else { 0 });
    if minutes.unsigned_abs() > VmSpec::MAX_CLOCK_OFFSET_MINUTES.unsigned_abs() {
        notices.push("its clock, which was more than a day off: it starts at UTC".to_owned());
        return 0;
    }
    if local_time {
        let (sign, hours, remaining_minutes) =
            (if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60);
        notices.push(format!(
            "the time zone of its host: its clock ran in local time and starts at UTC{sign}{hours:02}:{remaining_minutes:02}; \
             change that with `quorate vm set {} --clock-offset OFFSET`",
            options.name
        ));
    }
    minutes
}

/// Removes the SMBIOS strings and serial numbers that a definition cannot hold.
fn fit_identity(spec: &mut VmSpec, notices: &mut Vec<String>) {
    let Smbios { uuid: _, manufacturer, product, version, serial, sku, family } = &mut spec.smbios;
    for text in [manufacturer, product, version, serial, sku, family] {
        if text.len() > Smbios::MAX_STRING_BYTES || text.contains(char::is_control) {
            notices.push(format!(
                "its SMBIOS string {:?}: it is too long, or has control characters",
                std::mem::take(text)
            ));
        }
    }
    for disk in &mut spec.disks {
        let is_valid =
            |serial: &str| serial.len() <= Disk::MAX_SERIAL_BYTES && serial.chars().all(|c| (' '..='~').contains(&c));
        if let Some(serial) = disk.serial.take_if(|serial| !is_valid(serial)) {
            notices.push(format!(
                "the serial number {serial:?} of disk {}: it is too long, or has special characters",
                disk.id
            ));
        }
    }
}

fn report_ovirt_storage(storage: OvirtStorage, notices: &mut Vec<String>) {
    let OvirtStorage { template_version, layers, snapshots } = storage;
    notices.extend(template_version.map(|_| "its role as a template: it becomes a VM".to_owned()));
    if layers.iter().any(|layer| layer.wipe_after_delete) {
        notices.push("the wipe-after-delete setting of its disks".to_owned());
    }
    notices.extend(snapshots.iter().filter(|snapshot| !snapshot.is_active).map(|snapshot| {
        format!("its snapshot {:?}: only the current state of the disks is copied", snapshot.description)
    }));
}
