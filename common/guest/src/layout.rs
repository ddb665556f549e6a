//! The binary form of a spec. It starts with a layout number, and always uses the oldest layout that can represent the
//! spec, so a spec without new features keeps its original bytes. A newer layout enters the log only at the feature
//! level that [`VmSpec::feature_level`] returns.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    Cpu, Disk, FirstBoot, MachineType, MemoryPages, MigrationPolicy, Nic, OnPanic, OnWatchdog, OsKind, ReleaseClass,
    VmFields, VmSpec,
};

const LEVEL3_SPEC_LEVEL: u32 = 3;
const NAMED_NICS_LEVEL: u32 = 4;

/// A spec as it is stored in logs and snapshots. A variant's number and fields never change. The number comes first,
/// where the original format, with one machine type and one layout, had the machine type.
#[derive(Serialize, Deserialize)]
pub(crate) enum Layout {
    #[serde(rename = "First")]
    Level1(Level1Spec),
    #[serde(rename = "Second")]
    Level3(Box<Level3Spec>),
    /// Level 4: the second layout, for a guest whose seed names its NICs.
    #[serde(rename = "NamedCards")]
    NamedNics(Box<Level3Spec>),
    /// Level 8.
    #[serde(rename = "Third")]
    Firmware(Box<FirmwareSpec>),
    /// The last layout: every later field is a tagged one (ADR 0031).
    Tagged(Box<FirmwareSpec>, Box<VmFields>),
}

/// `q-direct-1` without NICs.
#[derive(Serialize, Deserialize)]
#[serde(rename = "First")]
pub(crate) struct Level1Spec {
    vcpus: u32,
    memory_mib: u64,
    kernel: String,
    initrd: Option<String>,
    cmdline: String,
    disks: Vec<Level1Disk>,
    highly_available: bool,
    release: Option<ReleaseClass>,
}

/// A raw disk with `on_error = stop` and no rate limit.
#[derive(Serialize, Deserialize)]
#[serde(rename = "FirstDisk")]
struct Level1Disk {
    id: String,
    path: String,
    read_only: bool,
    shareable: bool,
}

/// Level 3: adds machine types, disk formats, NICs, CPU settings, cloud-init, watchdog and panic actions, and the
/// migration policy.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "Second")]
pub(crate) struct Level3Spec {
    machine: MachineType,
    vcpus: u32,
    memory_mib: u64,
    kernel: String,
    initrd: Option<String>,
    cmdline: String,
    disks: Vec<Disk>,
    highly_available: bool,
    release: Option<ReleaseClass>,
    nics: Vec<Nic>,
    cpu: Cpu,
    pages: MemoryPages,
    first_boot: Option<FirstBoot>,
    on_watchdog: OnWatchdog,
    on_panic: OnPanic,
    migration: MigrationPolicy,
}

/// Adds firmware settings: UEFI variables, CD-ROM drives, and operating systems other than Linux.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Third")]
pub(crate) struct FirmwareSpec {
    #[serde(rename = "second")]
    level3: Level3Spec,
    names_cards: bool,
    uefi_variables: Option<String>,
    cdroms: Vec<String>,
    os: OsKind,
    clock_offset_minutes: i32,
    tpm: bool,
    secure_boot: bool,
    virtio_transitional: bool,
}

impl Level1Disk {
    fn from_disk(disk: &Disk) -> Option<Level1Disk> {
        let level1 = Level1Disk {
            id: disk.id.clone(),
            path: disk.path.clone(),
            read_only: disk.read_only,
            shareable: disk.shareable,
        };
        (*disk == Disk::from(&level1)).then_some(level1)
    }
}

impl From<&Level1Disk> for Disk {
    fn from(level1: &Level1Disk) -> Disk {
        Disk { read_only: level1.read_only, shareable: level1.shareable, ..Disk::raw(&level1.id, &level1.path) }
    }
}

impl Level1Spec {
    /// The part of the spec that this layout can represent.
    fn from_spec(spec: &VmSpec) -> Option<Level1Spec> {
        let VmSpec { vcpus, memory_mib, highly_available, release, .. } = *spec;
        let disks = spec.disks.iter().map(Level1Disk::from_disk).collect::<Option<Vec<_>>>()?;
        let (kernel, initrd, cmdline) = (spec.kernel.clone(), spec.initrd.clone(), spec.cmdline.clone());
        Some(Level1Spec { vcpus, memory_mib, kernel, initrd, cmdline, disks, highly_available, release })
    }
}

impl From<&Level1Spec> for VmSpec {
    fn from(level1: &Level1Spec) -> VmSpec {
        let Level1Spec { vcpus, memory_mib, ref kernel, ref initrd, ref cmdline, ref disks, highly_available, release } =
            *level1;
        VmSpec {
            machine: MachineType::QDirect1,
            vcpus,
            memory_mib,
            kernel: kernel.clone(),
            initrd: initrd.clone(),
            cmdline: cmdline.clone(),
            disks: disks.iter().map(Disk::from).collect(),
            highly_available,
            release,
            ..VmSpec::default()
        }
    }
}

impl FirmwareSpec {
    fn from_parts(level3: Level3Spec, spec: &VmSpec) -> FirmwareSpec {
        let VmSpec { names_cards, os, clock_offset_minutes, tpm, secure_boot, virtio_transitional, .. } = *spec;
        let (uefi_variables, cdroms) = (spec.uefi_variables.clone(), spec.cdroms.clone());
        FirmwareSpec {
            level3,
            names_cards,
            uefi_variables,
            cdroms,
            os,
            clock_offset_minutes,
            tpm,
            secure_boot,
            virtio_transitional,
        }
    }
}

impl From<FirmwareSpec> for VmSpec {
    fn from(firmware_spec: FirmwareSpec) -> VmSpec {
        let FirmwareSpec {
            level3,
            names_cards,
            uefi_variables,
            cdroms,
            os,
            clock_offset_minutes,
            tpm,
            secure_boot,
            virtio_transitional,
        } = firmware_spec;
        VmSpec {
            names_cards,
            uefi_variables,
            cdroms,
            os,
            clock_offset_minutes,
            tpm,
            secure_boot,
            virtio_transitional,
            ..VmSpec::from(level3)
        }
    }
}

/// Generates both conversions from one field list, so that neither can miss a field.
macro_rules! level3_conversions {
    ($($field:ident),* $(,)?) => {
        impl Level3Spec {
            fn of(spec: VmSpec) -> Level3Spec {
                let VmSpec { $($field),*, .. } = spec;
                Level3Spec { $($field),* }
            }
        }

        impl From<Level3Spec> for VmSpec {
            fn from(second: Level3Spec) -> VmSpec {
                let Level3Spec { $($field),* } = second;
                VmSpec { $($field),*, ..VmSpec::default() }
            }
        }
    };
}

level3_conversions!(
    machine,
    vcpus,
    memory_mib,
    kernel,
    initrd,
    cmdline,
    disks,
    highly_available,
    release,
    nics,
    cpu,
    pages,
    first_boot,
    on_watchdog,
    on_panic,
    migration,
);

impl Layout {
    /// The oldest layout that can represent the spec.
    pub(crate) fn from_spec(spec: &VmSpec) -> Layout {
        let fields = VmFields::of(spec);
        if !fields.is_empty() {
            return Layout::Tagged(
                Box::new(FirmwareSpec::from_parts(Level3Spec::of(spec.clone()), spec)),
                Box::new(fields),
            );
        }
        if let Some(level1) = Level1Spec::from_spec(spec).filter(|level1| VmSpec::from(level1) == *spec) {
            return Layout::Level1(level1);
        }
        let level3 = Box::new(Level3Spec::of(spec.clone()));
        let names_cards = spec.names_cards;
        let round_tripped = VmSpec { names_cards, ..VmSpec::from((*level3).clone()) };
        match round_tripped == *spec {
            true if names_cards => Layout::NamedNics(level3),
            true => Layout::Level3(level3),
            false => Layout::Firmware(Box::new(FirmwareSpec::from_parts(*level3, spec))),
        }
    }

    /// The feature level that hosts need to decode this layout.
    pub(crate) fn feature_level(&self) -> u32 {
        match self {
            Layout::Level1(_) => 1,
            Layout::Level3(_) => LEVEL3_SPEC_LEVEL,
            Layout::NamedNics(_) => NAMED_NICS_LEVEL,
            Layout::Firmware(_) => MachineType::FIRMWARE_LEVEL,
            Layout::Tagged(_, fields) => fields.feature_level(),
        }
    }
}

impl From<Layout> for VmSpec {
    fn from(layout: Layout) -> VmSpec {
        match layout {
            Layout::Level1(level1) => VmSpec::from(&level1),
            Layout::Level3(level3) => VmSpec::from(*level3),
            Layout::NamedNics(level3) => VmSpec { names_cards: true, ..VmSpec::from(*level3) },
            Layout::Firmware(firmware_spec) => VmSpec::from(*firmware_spec),
            Layout::Tagged(firmware_spec, fields) => {
                let mut spec = VmSpec::from(*firmware_spec);
                fields.apply_to(&mut spec);
                spec
            }
        }
    }
}

// JSON is self-describing and needs no layout.
impl Serialize for VmSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => VmSpec::serialize(self, serializer),
            false => Layout::from_spec(self).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for VmSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<VmSpec, D::Error> {
        match deserializer.is_human_readable() {
            true => VmSpec::deserialize(deserializer),
            false => Layout::deserialize(deserializer).map(VmSpec::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use pnet_base::MacAddr;

    use super::*;
    use crate::bytes::{decode, encode};
    use crate::{BackingImage, CpuModel, DiskFormat, FirstUser, Interface, OnError, RateLimit, Topology};

    fn spec(nics: Vec<Nic>) -> VmSpec {
        VmSpec {
            machine: MachineType::QDirect1,
            vcpus: 2,
            memory_mib: 512,
            kernel: "/srv/vmlinuz".to_owned(),
            initrd: None,
            cmdline: "console=ttyS0".to_owned(),
            disks: vec![Disk::raw("root", "/srv/root")],
            nics,
            highly_available: true,
            release: Some(ReleaseClass::Power),
            ..VmSpec::default()
        }
    }

    fn nic(id: &str) -> Nic {
        Nic::new(id, "br0")
    }

    /// The struct as it was before specs had layouts.
    #[derive(Serialize)]
    struct Former {
        machine: MachineType,
        vcpus: u32,
        memory_mib: u64,
        kernel: String,
        initrd: Option<String>,
        cmdline: String,
        disks: Vec<FormerDisk>,
        highly_available: bool,
        release: Option<ReleaseClass>,
    }

    #[derive(Serialize)]
    struct FormerDisk {
        id: String,
        path: String,
        read_only: bool,
        shareable: bool,
    }

    /// One disk for each feature that needs a newer layout.
    fn newer_disks() -> [Disk; 5] {
        let limit = RateLimit { iops: Some(100), ..RateLimit::default() };
        let base = BackingImage { path: "/srv/base".to_owned(), format: DiskFormat::Raw };
        let disk = || Disk::raw("root", "/srv/root");
        [
            Disk { format: DiskFormat::Qcow2, ..disk() },
            Disk { format: DiskFormat::Qcow2, backing: vec![base], ..disk() },
            Disk { on_error: OnError::Report, ..disk() },
            Disk { rate_limit: Some(limit), ..disk() },
            Disk { slot: Some(1), ..disk() },
        ]
    }

    #[test]
    fn a_spec_without_new_features_keeps_its_original_bytes() {
        let VmSpec { machine, vcpus, memory_mib, kernel, initrd, cmdline, disks, highly_available, release, .. } =
            spec(Vec::new());
        let disks = disks
            .into_iter()
            .map(|Disk { id, path, read_only, shareable, .. }| FormerDisk { id, path, read_only, shareable })
            .collect();
        let former = Former { machine, vcpus, memory_mib, kernel, initrd, cmdline, disks, highly_available, release };
        assert_eq!(encode(&spec(Vec::new())), encode(&former));
        assert_eq!(spec(Vec::new()).feature_level(), 1);
    }

    #[test]
    fn every_layout_round_trips() {
        let own = Nic { mac: Some(MacAddr::new(2, 0, 0, 0, 0, 1)), ..nic("own") };
        let with_disk = |disk| VmSpec { disks: vec![disk], ..spec(Vec::new()) };
        let disks = newer_disks().map(with_disk);
        let old = || spec(Vec::new());
        let first_boot = FirstBoot {
            host_name: "web".to_owned(),
            user: Some(FirstUser { name: "me".to_owned(), ssh_keys: vec!["ssh-ed25519 AAAA me".to_owned()] }),
            interfaces: vec![Interface {
                nic: "lan".to_owned(),
                addresses: vec!["192.0.2.5/24".to_owned()],
                gateway: Some("192.0.2.1".to_owned()),
            }],
            dns: vec!["192.0.2.2".to_owned()],
            user_data: Some("#!/bin/sh".to_owned()),
        };
        let newer = [
            VmSpec { cpu: Cpu { model: CpuModel::V3, ..Cpu::default() }, ..old() },
            VmSpec {
                cpu: Cpu { topology: Some(Topology { sockets: 1, cores: 1, threads: 2 }), ..Cpu::default() },
                ..old()
            },
            VmSpec { cpu: Cpu { weight: Some(50), cap_percent: Some(150), ..Cpu::default() }, ..old() },
            VmSpec { pages: MemoryPages::Mib2, ..old() },
            VmSpec { first_boot: Some(first_boot), ..old() },
            VmSpec { on_watchdog: OnWatchdog::None, ..old() },
            VmSpec { on_panic: OnPanic::Reset, ..old() },
            VmSpec { migration: MigrationPolicy { downtime_ms: Some(9), ..MigrationPolicy::default() }, ..old() },
        ];
        assert!(newer.iter().all(|spec| spec.feature_level() == 3));
        let with_nics = spec(vec![nic("lan"), own]);
        for spec in disks.iter().cloned().chain([old(), with_nics]).chain(newer) {
            assert_eq!(decode::<VmSpec>(&encode(&spec)), spec);
            let json = serde_json::to_string(&spec).unwrap();
            assert_eq!(serde_json::from_str::<VmSpec>(&json).unwrap(), spec);
        }
        let named = VmSpec { names_cards: true, ..spec(vec![nic("lan")]) };
        assert_eq!(decode::<VmSpec>(&encode(&named)), named);
        assert_eq!(named.feature_level(), 4);
        let uefi = VmSpec { uefi_variables: Some("/srv/root.efivars".to_owned()), ..named.clone() };
        let cdroms = VmSpec { cdroms: vec!["/srv/debian.iso".to_owned(), String::new()], ..old() };
        let windows = VmSpec { os: OsKind::Windows, ..old() };
        let local_time = VmSpec { clock_offset_minutes: -210, ..old() };
        let tpm = VmSpec { tpm: true, ..old() };
        let secure_boot = VmSpec { secure_boot: true, ..old() };
        let unnamed = VmSpec { names_cards: false, ..uefi.clone() };
        for spec in [unnamed, uefi, cdroms, windows, local_time, tpm, secure_boot] {
            assert_eq!((decode::<VmSpec>(&encode(&spec)), spec.feature_level()), (spec, 8));
        }
        assert_eq!(spec(vec![nic("lan")]).feature_level(), 3);
        assert_eq!(disks.map(|spec| spec.feature_level()), [3; 5]);
    }

    #[test]
    fn missing_json_fields_take_their_defaults() {
        let mut json = serde_json::to_value(spec(Vec::new())).unwrap();
        for new in ["nics", "cpu", "pages", "first_boot", "on_watchdog", "on_panic", "migration"] {
            json.as_object_mut().unwrap().remove(new).unwrap();
        }
        // Clients of earlier releases reject unknown fields.
        let later = ["uefi_variables", "cdroms", "os", "clock_offset_minutes", "tpm", "secure_boot"];
        assert!(later.iter().all(|later| json.get(later).is_none()));
        json["disks"] = serde_json::json!([{"id": "root", "path": "/srv/root"}]);
        assert_eq!(serde_json::from_value::<VmSpec>(json.clone()).unwrap(), spec(Vec::new()));
        json["floppy"] = true.into();
        assert!(serde_json::from_value::<VmSpec>(json).is_err());
    }
}
