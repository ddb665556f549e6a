//! Converts VM definitions of other products.
//!
//! [`libvirt`], [`proxmox`] and [`ovf`] each parse one format into a [`SourceVm`]. [`SourceVm::into_vm`] converts it to
//! a Quorate definition, the commands that copy its disks, and a list of what was not imported.

mod libvirt;
pub mod native;
mod ovf;
mod proxmox;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::spec::{DiskBody, VmSpecBody};
use hostd_api::vm::VmCreate;
use pnet_base::MacAddr;
use serde::Serialize;
use statemachine::names;
use statemachine::state::{Cpu, DiskBus, DiskFormat, MachineType, Nic, OsKind, RunStrategy, Topology, VmSpec};

use crate::output::clock_offset;

/// The default image directory on the hosts.
const IMAGES: &str = "/var/lib/quorate/images";

/// Windows, Ubuntu and Red Hat systems have this fallback boot loader; an installed Debian does not.
const NO_VARIABLES: &str = "its UEFI boot entries: its disk must have \\EFI\\BOOT\\BOOTX64.EFI; create it with `grub-install --removable` \
     in the source VM";

/// Keys cannot be exported from a TPM.
const NO_KEYS: &str = "the keys in its TPM: the VM gets a new TPM, so a disk encrypted with the old one needs its recovery key; have \
     that ready, or suspend BitLocker in the source VM before you copy the disk (`manage-bde -protectors -disable C: \
     -rebootcount 0`)";

/// A guest that never had a virtio disk may lack the driver for its boot disk.
const NO_CONTROLLER: &str = "the controller of its first disk, which becomes virtio; before you copy the disk, install the driver in the \
     source VM: `virtio_blk` in the Linux initramfs, or `viostor` from virtio-win as a Windows boot driver";

/// The note about a CD-ROM image that is not imported.
fn medium(image: &str) -> String {
    format!("the image {image} in its CD-ROM drive; insert one with `quorate vm set NAME --cdrom PATH`")
}

/// A VM as defined in another product.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceVm {
    pub name: String,
    pub vcpus: u32,
    pub topology: Option<Topology>,
    pub memory_mib: u64,
    /// The VM boots with UEFI instead of BIOS.
    pub by_uefi: bool,
    /// The location of the UEFI variables, as a `qemu-img convert` argument.
    pub uefi_variables: Option<String>,
    /// The VM has a TPM 2.0.
    pub tpm: bool,
    pub secure_boot: bool,
    /// The devices had PCI IDs from before virtio 1.0, as on QEMU's i440fx machine. Guests identify their boot device
    /// by those IDs.
    pub virtio_transitional: bool,
    pub os: OsKind,
    /// The hardware clock uses the host's local time instead of UTC.
    pub in_local_time: bool,
    /// The clock's offset from that base.
    pub clock_ahead_minutes: i32,
    /// The VM starts with its host.
    pub autostart: bool,
    /// In boot order.
    pub disks: Vec<SourceDisk>,
    /// For an OVF: each disk's file, next to the envelope or in the archive.
    pub files: Vec<String>,
    /// The number of CD-ROM drives. They are imported empty, because their images may no longer exist.
    pub cdroms: usize,
    pub nics: Vec<SourceNic>,
    /// Descriptions of the settings that cannot be imported.
    pub not_taken: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceDisk {
    /// The device name in the source, such as `sda` or `scsi0`.
    pub name: String,
    pub source: Source,
    pub read_only: bool,
    pub shareable: bool,
    /// The guest's initramfs may have a driver only for this bus. `None` for SATA, IDE and non-virtio SCSI.
    pub bus: Option<DiskBus>,
}

/// The location of a disk's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A path that Quorate hosts may also have, in a format that they support.
    Path(String, DiskFormat),
    /// A shell-quoted source argument for `qemu-img convert` on the source host.
    Elsewhere(String),
}

impl Default for Source {
    fn default() -> Source {
        Source::Elsewhere(String::new())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceNic {
    pub mac: Option<MacAddr>,
    /// The source bridge or network.
    pub network: String,
    /// The PCI slot, which determines the interface name in the guest, such as `ens18`.
    pub slot: Option<u8>,
    /// The old interface name, if it will change.
    pub old_name: Option<String>,
}

/// Options of an import.
#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    pub name: Option<String>,
    /// The directory for the disks. `None` keeps their paths.
    pub images: Option<String>,
    /// Maps source networks to host bridges.
    pub bridges: BTreeMap<String, String>,
    /// Boot with BIOS regardless of the source firmware.
    pub by_bios: bool,
    /// The client's current UTC offset.
    pub local_time_minutes: i32,
}

impl ImportOptions {
    /// The destination directory of copied disks.
    fn directory(&self) -> &str {
        self.images.as_deref().unwrap_or(IMAGES).trim_end_matches('/')
    }
}

/// The result of an import.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Imported {
    pub definition: VmCreate,
    /// Shell commands that copy the disks.
    pub copy: Vec<String>,
    pub not_taken: Vec<String>,
    /// Instructions for the first start, which is always left to the operator.
    pub start: String,
}

/// Parses a definition in any supported format. `path` provides the file's name and directory.
pub fn read(text: &str, path: &str) -> Result<SourceVm, String> {
    let start = text.trim_start();
    match start.starts_with('<') {
        false => proxmox::read(text, path),
        true => {
            let document = roxmltree::Document::parse(start).map_err(|error| format!("the XML is damaged: {error}"))?;
            match document.root_element().tag_name().name() {
                "domain" => libvirt::read(document.root_element()),
                "Envelope" => ovf::read(document.root_element(), path),
                other => Err(format!("<{other}> is neither a <domain> of libvirt nor an <Envelope> of OVF")),
            }
        }
    }
}

impl SourceVm {
    pub fn into_vm(self, options: &ImportOptions) -> Result<Imported, String> {
        let by_uefi = self.by_uefi && !options.by_bios;
        let SourceVm { vcpus, topology, memory_mib, uefi_variables, cdroms, mut not_taken, .. } = self;
        let name = match &options.name {
            Some(name) => name.clone(),
            None => valid_name(&self.name, &mut not_taken)?,
        };
        if self.disks.first().is_some_and(|disk| disk.bus.is_none()) {
            not_taken.push(NO_CONTROLLER.to_owned());
        }
        let mut copy = Vec::new();
        let mut ids = BTreeSet::new();
        let disks: Vec<DiskBody> =
            self.disks.into_iter().map(|disk| disk.into_body(&name, options, &mut ids, &mut copy)).collect();
        let uefi_variables = uefi_variables.filter(|_| by_uefi).map(|source| {
            // Store the variables next to the disk, so that every host that reaches one reaches both.
            let own = disks.iter().find(|disk| !disk.read_only && !disk.shareable && !disk.path.starts_with("/dev/"));
            let path = own.map_or_else(|| format!("{}/{name}", options.directory()), |disk| disk.path.clone());
            let path = format!("{path}.efivars");
            copy.push(format!("qemu-img convert -O raw {source} {}", quoted(&path)));
            path
        });
        if by_uefi && uefi_variables.is_none() {
            not_taken.push(NO_VARIABLES.to_owned());
        }
        let tpm = by_uefi && self.tpm;
        if self.tpm {
            not_taken.push(if tpm { NO_KEYS } else { "its TPM, which requires UEFI" }.to_owned());
        }
        let mut slots = BTreeSet::new();
        let nics: Vec<_> = (0..)
            .zip(self.nics)
            .map(|(number, nic)| nic.into_nic(number, options, &mut slots, &mut not_taken))
            .collect();
        let was_transitional = self.virtio_transitional && !by_uefi;
        let is_transitional = was_transitional && disks.len() + nics.len() <= VmSpec::MAX_TRANSITIONAL;
        if was_transitional && !is_transitional {
            not_taken.push(
                "the legacy IDs of its virtio devices, because it has too many devices: Linux older than 4.0 will \
                 not find its disks"
                    .to_owned(),
            );
        }
        let mut clock_offset_minutes = self.clock_ahead_minutes;
        if self.in_local_time {
            clock_offset_minutes += options.local_time_minutes;
            not_taken.push(format!(
                "the time zone of its host: its clock starts at UTC{}, the current local time of this machine; \
                 change it with `quorate vm set {name} --clock-offset OFFSET`",
                clock_offset(clock_offset_minutes)
            ));
        }
        if clock_offset_minutes.abs() > VmSpec::MAX_CLOCK_OFFSET_MINUTES {
            clock_offset_minutes = 0;
            not_taken.push("its clock, which was more than a day off: it starts at UTC".to_owned());
        }
        let cpu = topology.map(|topology| Cpu { topology: Some(topology), ..Cpu::default() });
        // `Always` would start the guest at once: beside the old machine, or on a disk that is still being copied.
        let run_strategy = RunStrategy::Manual;
        let start = start_steps(&name, self.autostart);
        let machine = if by_uefi { MachineType::QUefi1 } else { MachineType::QBios1 };
        let spec = VmSpecBody {
            machine: Some(machine),
            uefi_variables,
            vcpus: Some(vcpus),
            // Round up to whole 2 MiB pages.
            memory_mib: Some(memory_mib.next_multiple_of(2)),
            disks: Some(disks),
            cdroms: (cdroms > 0).then(|| vec![String::new(); cdroms.min(VmSpec::MAX_CDROMS)]),
            nics: Some(nics),
            cpu,
            tpm: tpm.then_some(true),
            secure_boot: (by_uefi && self.secure_boot).then_some(true),
            virtio_transitional: is_transitional.then_some(true),
            os: Some(self.os).filter(|os| *os != OsKind::Other),
            clock_offset_minutes: Some(clock_offset_minutes).filter(|minutes| *minutes != 0),
            ..VmSpecBody::default()
        };
        let definition = VmCreate { name, cluster: None, run_strategy, spec, scheduling: None };
        Ok(Imported { definition, copy, not_taken, start })
    }
}

/// The commands for the first start, and for autostart if the old machine had it.
fn start_steps(name: &str, had_autostart: bool) -> String {
    let name = quoted(name);
    let start = format!(
        "import does not start the VM. Shut the old machine down first, and when its disks are complete, run:\n  \
         quorate vm start {name}"
    );
    match had_autostart {
        true => format!(
            "{start}\n\
             the old machine started with its host. Turn that off there, and after the first start here, run:\n  \
             quorate vm set {name} --run-strategy always"
        ),
        false => start,
    }
}

/// Returns `found`, or the closest valid VM name.
fn valid_name(found: &str, not_taken: &mut Vec<String>) -> Result<String, String> {
    if let Ok(name) = names::vm(found) {
        return Ok(name);
    }
    let near: String = found.chars().map(|c| if c.is_alphanumeric() || "._+-".contains(c) { c } else { '-' }).collect();
    let near: String = near.trim_matches('-').chars().take(names::VM_MAX).collect();
    let name = names::vm(&near).map_err(|_| format!("{found:?} is not a valid VM name; choose another with --name"))?;
    not_taken.push(format!("the name {found:?}: renamed to {name}"));
    Ok(name)
}

/// Returns `preferred`, with a numeric suffix if it is in use.
fn unique_id(preferred: &str, taken: &mut BTreeSet<String>) -> String {
    let names = std::iter::once(preferred.to_owned()).chain((2..).map(|number| format!("{preferred}-{number}")));
    let name = names.into_iter().find(|name| !taken.contains(name)).unwrap_or_default();
    taken.insert(name.clone());
    name
}

impl SourceDisk {
    fn into_body(
        self,
        vm: &str,
        options: &ImportOptions,
        ids: &mut BTreeSet<String>,
        copy: &mut Vec<String>,
    ) -> DiskBody {
        let id: String = self.name.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
        let id = unique_id(if id.is_empty() { "disk" } else { &id }, ids);
        let (path, format) = match (&self.source, &options.images) {
            (Source::Path(path, format), None) => (path.clone(), *format),
            (source, _) => {
                let path = format!("{}/{vm}-{id}.qcow2", options.directory());
                let from = match source {
                    Source::Path(path, _) => quoted(path),
                    Source::Elsewhere(source) => source.clone(),
                };
                copy.push(format!("qemu-img convert -p -O qcow2 {from} {}", quoted(&path)));
                (path, DiskFormat::Qcow2)
            }
        };
        let (read_only, shareable, bus) = (self.read_only, self.shareable, self.bus.unwrap_or(DiskBus::Virtio));
        DiskBody { id, path, format, format_is_said: true, read_only, shareable, bus, ..DiskBody::default() }
    }
}

impl SourceNic {
    fn into_nic(
        self,
        number: usize,
        options: &ImportOptions,
        slots: &mut BTreeSet<u8>,
        not_taken: &mut Vec<String>,
    ) -> Nic {
        let id = format!("net{number}");
        if let Some(name) = self.old_name {
            not_taken.push(format!(
                "the interface name {name} of NIC {id}: it changes in the guest; settings that match the MAC address \
                 still apply"
            ));
        }
        let slot = self.slot.filter(|slot| (1..=VmSpec::SLOTS).contains(slot) && slots.insert(*slot));
        let bridge = options.bridges.get(&self.network).cloned().unwrap_or(self.network);
        Nic { mac: self.mac, slot, ..Nic::new(&id, &bridge) }
    }
}

/// Quotes `text` as a single shell argument.
pub fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:=@%,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
