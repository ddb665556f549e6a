//! The binary form of a [`VmSpecChange`]. A change without tagged fields has the bytes that older leaders decode (ADR 0031).

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{MachineChange, VmSpecChange};
use crate::state::{
    Cpu, Devices, Disk, FirstBoot, MemoryPages, MigrationPolicy, Nic, OnPanic, OnWatchdog, ReleaseClass, VmFields,
};

/// The first two variants have the bytes of `Option<MachineChange>`, which older releases send here.
#[derive(Serialize, Deserialize)]
#[serde(rename = "MachineBytes")]
enum MachineChangeWire {
    Keep,
    Set(MachineChange),
    Tagged(Option<MachineChange>, Box<VmFields>),
}

/// Declares the positional fields after `machine`, and copies them in both directions.
macro_rules! positional {
    ($($field:ident: $type:ty,)*) => {
        #[derive(Serialize, Deserialize)]
        #[serde(rename = "VmSpecChange")]
        struct ChangeBytes {
            machine: MachineChangeWire,
            $($field: $type,)*
        }

        impl From<VmSpecChange> for ChangeBytes {
            fn from(change: VmSpecChange) -> ChangeBytes {
                let VmSpecChange { machine, fields, $($field,)* } = change;
                let machine = match fields.is_empty() {
                    true => machine.map_or(MachineChangeWire::Keep, MachineChangeWire::Set),
                    false => MachineChangeWire::Tagged(machine, Box::new(fields)),
                };
                ChangeBytes { machine, $($field,)* }
            }
        }

        impl From<ChangeBytes> for VmSpecChange {
            fn from(bytes: ChangeBytes) -> VmSpecChange {
                let (machine, fields) = match bytes.machine {
                    MachineChangeWire::Keep => (None, VmFields::default()),
                    MachineChangeWire::Set(machine) => (Some(machine), VmFields::default()),
                    MachineChangeWire::Tagged(machine, fields) => (machine, *fields),
                };
                VmSpecChange { machine, fields, $($field: bytes.$field,)* }
            }
        }
    };
}

// This list never changes.
positional! {
    vcpus: Option<u32>,
    memory_mib: Option<u64>,
    kernel: Option<String>,
    initrd: Option<String>,
    cmdline: Option<String>,
    disks: Option<Vec<Disk>>,
    highly_available: Option<bool>,
    release: Option<ReleaseClass>,
    nics: Option<Vec<Nic>>,
    cpu: Option<Cpu>,
    pages: Option<MemoryPages>,
    first_boot: Option<FirstBoot>,
    on_watchdog: Option<OnWatchdog>,
    on_panic: Option<OnPanic>,
    migration: Option<MigrationPolicy>,
    plug: Devices,
    unplug: Vec<String>,
}

impl Serialize for VmSpecChange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => VmSpecChange::serialize(self, serializer),
            false => ChangeBytes::from(self.clone()).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for VmSpecChange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<VmSpecChange, D::Error> {
        match deserializer.is_human_readable() {
            true => VmSpecChange::deserialize(deserializer),
            false => ChangeBytes::deserialize(deserializer).map(VmSpecChange::from),
        }
    }
}
