//! `initialization/configuration`: a VM's settings in the OVF dialect of oVirt's engine, which backup scripts parse.
//!
//! Both directions translate between OVF and the elements of this API, so a restore is checked like any request.

mod read;
mod template;
mod write;

pub(in crate::resources) use self::read::{add, is_requested};
pub(in crate::resources) use self::template::add_template;
pub(crate) use self::write::with_configuration;

/// Children of the virtual system, and the elements of a VM with the same text.
const SETTINGS: [(&str, &str); 10] = [
    ("Name", "name"),
    ("Description", "description"),
    ("Comment", "comment"),
    ("DeleteProtected", "delete_protected"),
    ("AutoStartup", "high_availability/enabled"),
    ("Priority", "high_availability/priority"),
    ("TimeZone", "time_zone/name"),
    ("IsStateless", "stateless"),
    ("IsRunAndPause", "start_paused"),
    ("CustomSerialNumber", "serial_number/value"),
];
/// The same for sizes, which OVF has in MiB.
const MEMORY_SETTINGS: [(&str, &str); 2] =
    [("MinAllocatedMem", "memory_policy/guaranteed"), ("MaxMemorySizeMb", "memory_policy/max")];
/// The same for choices, which OVF has as an index.
const ENUM_SETTINGS: [(&str, &str, &[&str]); 4] = [
    ("BiosType", "bios/type", &["i440fx_sea_bios", "q35_sea_bios", "q35_ovmf", "q35_secure_boot"]),
    ("VmType", "type", &["desktop", "server", "high_performance"]),
    ("SerialNumberPolicy", "serial_number/policy", &["host", "vm", "custom", "none"]),
    (
        "CpuPinningPolicy",
        "cpu_pinning_policy",
        &["none", "manual", "resize_and_pin_numa", "dedicated", "isolate_threads"],
    ),
];
const TOPOLOGY: [(&str, &str); 3] = [
    ("num_of_sockets", "cpu/topology/sockets"),
    ("cpu_per_socket", "cpu/topology/cores"),
    ("threads_per_cpu", "cpu/topology/threads"),
];
/// By the value of `default_boot_sequence`.
const BOOT_SEQUENCES: [&str; 15] =
    ["C", "DC", "N", "CDN", "CND", "DCN", "DNC", "NCD", "NDC", "CD", "D", "CN", "DN", "NC", "ND"];
const BOOT_DEVICES: [(char, &str); 3] = [('C', "hd"), ('D', "cdrom"), ('N', "network")];
const DISK_INTERFACES: [(&str, &str); 4] =
    [("VirtIO", "virtio"), ("VirtIO_SCSI", "virtio_scsi"), ("SATA", "sata"), ("IDE", "ide")];
/// By `ResourceSubType`.
const NIC_INTERFACES: [&str; 7] =
    ["rtl8139_virtio", "rtl8139", "e1000", "virtio", "spapr_vlan", "pci_passthrough", "e1000e"];

/// Values of `ResourceType`.
const RESOURCE_TYPE_CPU: &str = "3";
const RESOURCE_TYPE_MEMORY: &str = "4";
const RESOURCE_TYPE_NIC: &str = "10";
const RESOURCE_TYPE_DISK: &str = "17";
