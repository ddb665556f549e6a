//! Definitions of VMs as other products write them.
//!
//! Each format has a reader, which makes a [`Found`] of it: [`libvirt`], [`proxmox`], [`ovf`]. [`Found::into_vm`] makes a VM of that, with what is to be
//! done for its disks, and says what it could not take.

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

/// Where hosts look for images when nobody has said otherwise.
const IMAGES: &str = "/var/lib/quorate/images";

/// Windows, Ubuntu and systems of Red Hat have what is asked for, an installed Debian does not.
const NO_VARIABLES: &str = "its UEFI boot entries: its disk must have \\EFI\\BOOT\\BOOTX64.EFI, which `grub-install --removable` makes in the old machine";

/// A TPM gives its keys to nobody.
const NO_KEYS: &str = "the keys in its TPM: it gets a new one, and a disk that was locked with the old one asks for its recovery key; \
     have that at hand, or before you copy the disk suspend BitLocker in the old machine (`manage-bde -protectors -disable C: -rebootcount 0`)";

/// A system that never had a virtio disk may not find its own.
const NO_CONTROLLER: &str = "the controller of its first disk, which becomes virtio; before you copy it, give the old machine that driver: \
     `virtio_blk` in the initramfs of Linux, `viostor` of virtio-win in Windows, loaded at boot";

/// The image that was in a drive.
fn medium(image: &str) -> String {
    format!("the image {image} in its CD-ROM drive; `quorate vm change NAME --cdrom PATH` puts one in")
}

/// A machine of another product.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    pub name: String,
    pub vcpus: u32,
    pub topology: Option<Topology>,
    pub memory_mib: u64,
    /// It does not boot by boot sectors.
    pub by_uefi: bool,
    /// Where its UEFI variables are, as `qemu-img convert` has to be given them.
    pub uefi_variables: Option<String>,
    /// It has a TPM 2.0.
    pub tpm: bool,
    pub secure_boot: bool,
    /// Its devices had the ids from before virtio 1.0, as those of QEMU's older machine have. Systems remember what they boot from by them.
    pub virtio_transitional: bool,
    pub os: OsKind,
    /// Its hardware clock is in the local time of its host, and not in UTC.
    pub in_local_time: bool,
    /// What the clock is ahead of that.
    pub clock_ahead_minutes: i32,
    /// Its host starts it.
    pub starts_by_itself: bool,
    /// In the order in which they are tried.
    pub disks: Vec<FoundDisk>,
    /// Of an OVF: the file of each, beside it or in its archive.
    pub files: Vec<String>,
    /// CD-ROM drives. They come without what is in them, which may be long gone.
    pub cdroms: usize,
    pub nics: Vec<FoundNic>,
    /// What has no counterpart, in words.
    pub not_taken: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundDisk {
    /// `sda`, `scsi0`: what it was called there.
    pub name: String,
    pub source: Source,
    pub read_only: bool,
    pub shareable: bool,
    /// Its initramfs may hold the driver of this one alone. None: SATA, IDE, or SCSI of another make.
    pub bus: Option<DiskBus>,
}

/// Where the content of a disk is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A path that hosts of Quorate may have too, in a format that they read.
    Path(String, DiskFormat),
    /// What `qemu-img convert` has to be given on the old host, as a shell has it.
    Elsewhere(String),
}

impl Default for Source {
    fn default() -> Source {
        Source::Elsewhere(String::new())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FoundNic {
    pub mac: Option<MacAddr>,
    /// The bridge or network that it was plugged into.
    pub network: String,
    /// The number in the name that the guest gives it: `ens18`.
    pub slot: Option<u8>,
    /// That name, where it will be another.
    pub was_called: Option<String>,
}

/// How a machine is to be taken.
#[derive(Debug, Clone, Default)]
pub struct Wishes {
    pub name: Option<String>,
    /// Where its disks will be; as they are named, when left out.
    pub images: Option<String>,
    /// Bridges of the hosts, by what they were called there.
    pub bridges: BTreeMap<String, String>,
    /// By boot sectors, whatever it did.
    pub by_bios: bool,
    /// What local time is ahead of UTC, here and now.
    pub local_time_minutes: i32,
}

impl Wishes {
    /// Where what is copied goes.
    fn directory(&self) -> &str {
        self.images.as_deref().unwrap_or(IMAGES).trim_end_matches('/')
    }
}

/// A VM of ours.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Imported {
    pub definition: VmCreate,
    /// Commands that make its disks.
    pub copy: Vec<String>,
    pub not_taken: Vec<String>,
    /// Instructions for the first start, which is always left to the operator.
    pub start: String,
}

/// Reads a definition of any of these formats. `path` tells what the file is called, and where.
pub fn read(text: &str, path: &str) -> Result<Found, String> {
    let start = text.trim_start();
    match start.starts_with('<') {
        false => proxmox::read(text, path),
        true => {
            let document = roxmltree::Document::parse(start).map_err(|error| format!("it is damaged: {error}"))?;
            match document.root_element().tag_name().name() {
                "domain" => libvirt::read(document.root_element()),
                "Envelope" => ovf::read(document.root_element(), path),
                other => Err(format!("<{other}> is neither a <domain> of libvirt nor an <Envelope> of OVF")),
            }
        }
    }
}

impl Found {
    pub fn into_vm(self, wishes: &Wishes) -> Result<Imported, String> {
        let by_uefi = self.by_uefi && !wishes.by_bios;
        let Found { vcpus, topology, memory_mib, uefi_variables, cdroms, mut not_taken, .. } = self;
        let name = match &wishes.name {
            Some(name) => name.clone(),
            None => plain_name(&self.name, &mut not_taken)?,
        };
        if self.disks.first().is_some_and(|disk| disk.bus.is_none()) {
            not_taken.push(NO_CONTROLLER.to_owned());
        }
        let mut copy = Vec::new();
        let mut ids = BTreeSet::new();
        let disks: Vec<DiskBody> =
            self.disks.into_iter().map(|disk| disk.into_body(&name, wishes, &mut ids, &mut copy)).collect();
        let uefi_variables = uefi_variables.filter(|_| by_uefi).map(|source| {
            // Where the disk is, all of its hosts find both.
            let own = disks.iter().find(|disk| !disk.read_only && !disk.shareable && !disk.path.starts_with("/dev/"));
            let path = own.map_or_else(|| format!("{}/{name}", wishes.directory()), |disk| disk.path.clone());
            let path = format!("{path}.efivars");
            copy.push(format!("qemu-img convert -O raw {source} {}", quoted(&path)));
            path
        });
        if by_uefi && uefi_variables.is_none() {
            not_taken.push(NO_VARIABLES.to_owned());
        }
        let tpm = by_uefi && self.tpm;
        if self.tpm {
            not_taken.push(if tpm { NO_KEYS } else { "its TPM, which takes UEFI" }.to_owned());
        }
        let mut slots = BTreeSet::new();
        let nics: Vec<_> = (0..)
            .zip(self.nics)
            .map(|(number, nic)| nic.into_nic(number, wishes, &mut slots, &mut not_taken))
            .collect();
        let was_transitional = self.virtio_transitional && !by_uefi;
        let is_transitional = was_transitional && disks.len() + nics.len() <= VmSpec::MAX_TRANSITIONAL;
        if was_transitional && !is_transitional {
            not_taken.push("the old ids of its virtio devices, which are too many for them: a Linux older than 4.0 does not find its disks".to_owned());
        }
        let mut clock_offset_minutes = self.clock_ahead_minutes;
        if self.in_local_time {
            clock_offset_minutes += wishes.local_time_minutes;
            not_taken.push(format!(
                "the time zone of its host: its clock starts at UTC{}, which is local time on this machine now; \
                 `quorate vm change {name} --clock-offset OFFSET` sets another",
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
        let start = start_steps(&name, self.starts_by_itself);
        let machine = if by_uefi { MachineType::QUefi1 } else { MachineType::QBios1 };
        let spec = VmSpecBody {
            machine: Some(machine),
            uefi_variables,
            vcpus: Some(vcpus),
            // A whole number of large pages.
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
            "{start}\nthe old machine started with its host. Turn that off there, and after the first start here, run:\n  \
             quorate vm change {name} --run-strategy always"
        ),
        false => start,
    }
}

/// The name, or the nearest that a VM can have.
fn plain_name(found: &str, not_taken: &mut Vec<String>) -> Result<String, String> {
    if let Ok(name) = names::vm(found) {
        return Ok(name);
    }
    let near: String =
        found.chars().map(|sign| if sign.is_alphanumeric() || "._+-".contains(sign) { sign } else { '-' }).collect();
    let near: String = near.trim_matches('-').chars().take(names::VM_MAX).collect();
    let name =
        names::vm(&near).map_err(|_| format!("{found:?} cannot be the name of a VM; name another with --name"))?;
    not_taken.push(format!("the name {found:?}: {name}"));
    Ok(name)
}

/// `preferred`, or with a number behind it.
fn free(preferred: &str, taken: &mut BTreeSet<String>) -> String {
    let names = std::iter::once(preferred.to_owned()).chain((2..).map(|number| format!("{preferred}-{number}")));
    let name = names.into_iter().find(|name| !taken.contains(name)).unwrap_or_default();
    taken.insert(name.clone());
    name
}

impl FoundDisk {
    fn into_body(self, vm: &str, wishes: &Wishes, ids: &mut BTreeSet<String>, copy: &mut Vec<String>) -> DiskBody {
        let id: String = self.name.to_lowercase().chars().filter(char::is_ascii_alphanumeric).collect();
        let id = free(if id.is_empty() { "disk" } else { &id }, ids);
        let (path, format) = match (&self.source, &wishes.images) {
            (Source::Path(path, format), None) => (path.clone(), *format),
            (source, _) => {
                let path = format!("{}/{vm}-{id}.qcow2", wishes.directory());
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

impl FoundNic {
    fn into_nic(self, number: usize, wishes: &Wishes, slots: &mut BTreeSet<u8>, not_taken: &mut Vec<String>) -> Nic {
        let id = format!("net{number}");
        if let Some(name) = self.was_called {
            not_taken.push(format!(
                "the name {name} of network card {id}: the guest calls it otherwise; settings by its address go on"
            ));
        }
        let slot = self.slot.filter(|slot| (1..=VmSpec::SLOTS).contains(slot) && slots.insert(*slot));
        let bridge = wishes.bridges.get(&self.network).cloned().unwrap_or(self.network);
        Nic { mac: self.mac, slot, ..Nic::new(&id, &bridge) }
    }
}

/// As a shell takes it whole.
pub fn quoted(text: &str) -> String {
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "/._-+:=@%,".contains(sign);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
