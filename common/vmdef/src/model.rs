//! A VM as another product defines it. Readers record facts here, and `convert` applies Quorate's limits to them.

use guest::{BlockSize, Cpu, CpuPolicy, Discard, MemoryPages, OnError, OnPanic, OnWatchdog, OsKind, RateLimit, Smbios};
use pnet_base::MacAddr;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceVm {
    pub name: String,
    /// The vCPUs that the guest ran with. The topology may have sockets for more.
    pub vcpus: u32,
    pub cpu: Cpu,
    pub cpu_policy: CpuPolicy,
    /// 0 if the guest has at most one NUMA node.
    pub numa_nodes: u32,
    pub memory_mib: u64,
    /// The limit for vCPU hot plug. 0 if the source specifies none.
    pub max_vcpus: u32,
    /// The limit for memory hot plug. 0 if the source specifies none.
    pub max_memory_mib: u64,
    /// The graphical console shares the clipboard in both directions.
    pub clipboard: bool,
    /// The lowest size to which the source balloons the guest. 0 if it has none.
    pub guaranteed_memory_mib: u64,
    /// The source never balloons the guest.
    pub ballooning_disabled: bool,
    pub pages: MemoryPages,
    pub uefi: bool,
    pub uefi_variables: Option<Image>,
    /// The file does not show that `uefi_variables` belong to a 4 MiB build of OVMF, the only one that Quorate uses.
    pub uefi_variables_may_be_2m: bool,
    pub secure_boot: bool,
    /// The VM has a TPM 2.0.
    pub tpm: bool,
    /// The devices had PCI IDs from before virtio 1.0, as on QEMU's i440fx machine. Guests identify their boot device
    /// by those IDs.
    pub virtio_transitional: bool,
    pub os: OsKind,
    /// The hardware clock uses the host's local time instead of UTC.
    pub local_time: bool,
    /// The clock's offset from that base.
    pub clock_offset_minutes: i32,
    /// The VM starts with its host.
    pub autostart: bool,
    pub highly_available: bool,
    /// The values that the guest reads, whatever byte order the file uses for the UUID.
    pub smbios: Smbios,
    pub on_watchdog: OnWatchdog,
    pub on_panic: OnPanic,
    /// In the order in which the source's firmware finds them.
    pub disks: Vec<SourceDisk>,
    pub cdroms: Vec<SourceCdrom>,
    pub nics: Vec<SourceNic>,
    pub host_devices: Vec<SourceHostDevice>,
    /// A caller that imports these takes them out. Otherwise the conversion reports them.
    pub ovirt: OvirtStorage,
    /// The settings that the model cannot hold.
    pub notices: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostBus {
    Pci,
    Usb,
}

/// A device of the source host that the guest controlled.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceHostDevice {
    /// The preferred device ID, such as `hostpci0`.
    pub id: String,
    /// `None` if the file does not specify it.
    pub bus: Option<HostBus>,
    /// Its settings, for notices.
    pub details: String,
    /// The source's name for interchangeable devices.
    pub mapping: Option<String>,
    /// Vendor and product.
    pub usb_id: Option<(u16, u16)>,
    /// Only Quorate's own packages have it.
    pub slot: Option<u8>,
}

/// A device's position in the boot order, lowest first. If no device has one, the source uses its default order.
pub type BootIndex = Option<u32>;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceDisk {
    /// The preferred device ID, such as `sda` or `scsi0`.
    pub id: String,
    /// The name that the source shows to users, if it has one.
    pub alias: String,
    pub image: Image,
    /// The backing chain, nearest image first.
    pub backing: Vec<Image>,
    pub bus: SourceBus,
    pub boot_index: BootIndex,
    pub serial: Option<String>,
    pub read_only: bool,
    pub shareable: bool,
    pub block_size: BlockSize,
    pub discard: Discard,
    pub on_error: OnError,
    pub rate_limit: RateLimit,
}

impl SourceDisk {
    /// QEMU identifies a SCSI disk without a serial number by its drive ID, from which the guest makes the name in
    /// `/dev/disk/by-id`. The same text as the serial number keeps that name.
    pub(crate) fn default_serial_to_drive_id(&mut self, device: &str) {
        if self.bus == SourceBus::VirtioScsi {
            self.serial.get_or_insert_with(|| format!("drive-{device}"));
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum SourceBus {
    #[default]
    Virtio,
    VirtioScsi,
    /// The source's name for an emulated controller, such as `sata` or `pvscsi`.
    Emulated(String),
}

/// The data of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Image {
    pub location: Location,
    /// The format as `qemu-img` names it. `None` if the definition does not specify it.
    pub format: Option<String>,
    /// The hypervisor encrypts the image with LUKS.
    pub encrypted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// An absolute path on the source host.
    Path(String),
    /// A file next to the definition, or in its archive.
    File {
        name: String,
        gzip: bool,
        chunked: bool,
    },
    /// A network address in QEMU's syntax.
    Uri(String),
    LibvirtVolume {
        pool: String,
        volume: String,
    },
    ProxmoxVolume(String),
    KubernetesClaim {
        namespace: Option<String>,
        name: String,
    },
    /// A new disk without data.
    Empty {
        bytes: u64,
    },
    /// A description of data that no single command can copy, such as a container image.
    Other(String),
}

impl Default for Location {
    fn default() -> Location {
        Location::Empty { bytes: 0 }
    }
}

impl Location {
    /// An absolute path, or a name relative to the definition.
    pub(crate) fn from_path(path: &str) -> Location {
        match path.starts_with('/') {
            true => Location::Path(path.to_owned()),
            false => Location::File { name: path.to_owned(), gzip: false, chunked: false },
        }
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Location::Path(text) | Location::Uri(text) | Location::ProxmoxVolume(text) | Location::Other(text) => {
                f.write_str(text)
            }
            Location::File { name, .. } | Location::KubernetesClaim { name, .. } => f.write_str(name),
            Location::LibvirtVolume { pool, volume } => write!(f, "{pool}/{volume}"),
            Location::Empty { bytes } => write!(f, "{bytes} empty bytes"),
        }
    }
}

impl Image {
    pub fn new(location: Location, format: Option<&str>) -> Image {
        Image { location, format: format.map(str::to_owned), encrypted: false }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceCdrom {
    pub medium: Option<String>,
    pub boot_index: BootIndex,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SourceNic {
    /// The preferred device ID, such as `net0`.
    pub id: String,
    /// The name that the source shows to users, if it has one.
    pub alias: String,
    pub mac: Option<MacAddr>,
    /// The model, unless it is virtio.
    pub emulated_model: Option<String>,
    /// The NIC was an SR-IOV virtual function.
    pub is_vf: bool,
    /// The source's bridge or network. Empty if the NIC has none.
    pub network: String,
    /// The libvirt network that manages the bridge `network`, or VirtualBox's attachment type. A user may map either
    /// name.
    pub alternative_network_name: Option<String>,
    /// Everything that limits the NIC to less than a plain port of the bridge `network`.
    pub restrictions: Vec<Restriction>,
    /// The limits of the traffic to and from the guest, in kbit/s; 0 for none.
    pub rates_kbps: [u32; 2],
    /// The PCI slot, which determines the interface name in the guest, such as `ens18`.
    pub slot: Option<u8>,
    /// The interface name in the guest, if it is known to change.
    pub guest_interface_name: Option<String>,
    pub boot_index: BootIndex,
    /// Notices that apply only if the NIC is imported.
    pub notices: Vec<String>,
}

impl SourceNic {
    /// The name by which `--bridge` maps the NIC: its network, followed by the VLAN or port group if it has one.
    pub fn segment(&self) -> String {
        self.restrictions.iter().fold(self.network.clone(), |name, restriction| match restriction {
            Restriction::Vlan(part) | Restriction::PortGroup(part) => format!("{name}.{part}"),
            _ => name,
        })
    }

    /// On bus 0, a guest names a NIC by its slot; on other buses, by bus and slot.
    pub(crate) fn set_pci_address(&mut self, bus: u8, slot: u8) {
        match bus {
            0 => self.slot = Some(slot),
            _ => self.guest_interface_name = Some(format!("enp{bus}s{slot}")),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Restriction {
    /// The network is not a bridge. The text names its kind, such as NAT.
    NotBridged(String),
    /// The NIC may have been on a bridge, but the file does not name one. The text continues "it was".
    UnknownBridge(String),
    Vlan(String),
    /// A libvirt port group, which may set a VLAN.
    PortGroup(String),
    /// The tagged VLANs that pass.
    Trunk(String),
    Disconnected,
    /// A description of a firewall, a filter or port isolation.
    Filter(String),
}

impl Restriction {
    /// For the kinds of attachment of VirtualBox and VMware Workstation, such as `NAT`. `setting` is the source's term.
    pub(crate) fn from_attachment(setting: &str, kind: &str) -> Restriction {
        match kind.eq_ignore_ascii_case("bridged") {
            true => Restriction::UnknownBridge(
                "bridged to an interface of the source host, whose network is not in the file".to_owned(),
            ),
            false => Restriction::NotBridged(format!("{setting} {kind}")),
        }
    }
}

/// The parts of an oVirt OVF that describe volumes and snapshots on a storage domain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OvirtStorage {
    /// `None` for a VM.
    pub template_version: Option<u32>,
    pub layers: Vec<OvirtLayer>,
    pub snapshots: Vec<OvirtSnapshot>,
}

/// A volume in a disk's backing chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OvirtLayer {
    /// `DISK/VOLUME` on a storage domain.
    pub file: String,
    pub snapshot_id: String,
    pub wipe_after_delete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OvirtSnapshot {
    pub id: String,
    /// oVirt lists the current state of a VM as its active snapshot.
    pub is_active: bool,
    pub description: String,
    /// `2024/03/05 14:02:11`, in UTC.
    pub created: String,
    /// The IDs of the disks with the saved memory. Empty if there is none.
    pub memory: String,
    /// The OVF of the VM at that time.
    pub definition: Option<String>,
}

/// A class of boot devices, for sources that order classes instead of devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BootClass {
    Disk,
    Cdrom,
    Network,
}

impl SourceVm {
    pub(crate) fn has_boot_order(&self) -> bool {
        let disks = self.disks.iter().map(|disk| disk.boot_index);
        let cdroms_and_nics =
            self.cdroms.iter().map(|drive| drive.boot_index).chain(self.nics.iter().map(|nic| nic.boot_index));
        disks.chain(cdroms_and_nics).any(|index| index.is_some())
    }

    /// Gives a boot index to the first disk, and to the first `limit` CD-ROM drives and NICs.
    pub(crate) fn assign_boot_order(&mut self, classes: &[BootClass], max_per_class: usize) {
        let mut indexes = 1..;
        for class in classes {
            let devices: Vec<&mut BootIndex> = match class {
                BootClass::Disk => self.disks.iter_mut().take(1).map(|disk| &mut disk.boot_index).collect(),
                BootClass::Cdrom => {
                    self.cdroms.iter_mut().take(max_per_class).map(|drive| &mut drive.boot_index).collect()
                }
                BootClass::Network => self.nics.iter_mut().take(max_per_class).map(|nic| &mut nic.boot_index).collect(),
            };
            devices.into_iter().filter(|boot| boot.is_none()).for_each(|boot| *boot = indexes.next());
        }
    }

    /// Undoes a sort that chose the boot disk, unless only its position makes that disk boot.
    pub(crate) fn restore_disk_order(&mut self, ids: &[String]) {
        if self.has_boot_order() {
            self.disks.sort_by_key(|disk| ids.iter().position(|id| *id == disk.id));
        }
    }

    pub(crate) fn disk_ids(&self) -> Vec<String> {
        self.disks.iter().map(|disk| disk.id.clone()).collect()
    }

    pub(crate) fn add_notice(&mut self, text: impl Into<String>) {
        self.notices.push(text.into());
    }

    pub(crate) fn notice_cpu_model(&mut self, model: &str) {
        self.add_notice(format!(
            "its CPU model {model}: it gets the cluster's; choose another with `quorate vm set NAME --cpu`"
        ));
    }

    pub(crate) fn notice_time_zone(&mut self, zone: &str) {
        self.add_notice(format!(
            "the time zone {zone:?} of its hardware clock: set the offset with `quorate vm set NAME --clock-offset \
             +HH:MM`"
        ));
    }

    pub(crate) fn notice_cloud_init(&mut self, what: &str) {
        self.add_notice(format!(
            "its cloud-init settings ({what}): set users, keys and addresses with `quorate vm set`"
        ));
    }
}
