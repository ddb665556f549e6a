//! Virtual hardware options of `vm create` and `vm set`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use hostd_api::spec::{DiskBody, VmSpecBody};
use statemachine::state::{MachineType, Nic};

use super::cpu_and_migration::{CpuArgs, MigrationArgs};
use super::devices::{parse_disk, parse_nic};
use super::first_boot::{FirstBootArgs, FirstBootFiles};
use super::guest_setup::GuestSetupArgs;
use super::smbios::{SmbiosOptions, parse_smbios};
use crate::args::{Os, Pages, Panic, PinningPolicy, Release, Watchdog, parse_clock_offset, parse_memory_mib};
use crate::commands::device_mapping::HostDeviceArgs;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Firmware {
    /// OVMF, for disks with an EFI system partition (most current systems)
    Uefi,
    /// SeaBIOS, for disks with a boot sector (older guests)
    Bios,
    /// Direct kernel boot from a file on the hosts
    None,
}

impl From<Firmware> for MachineType {
    fn from(firmware: Firmware) -> MachineType {
        match firmware {
            Firmware::Uefi => MachineType::QUefi1,
            Firmware::Bios => MachineType::QBios1,
            Firmware::None => MachineType::QDirect1,
        }
    }
}

fn parse_machine_type(text: &str) -> Result<MachineType, String> {
    use MachineType::{QBios1, QBios2, QBios3, QDirect1, QUefi1, QUefi2, QUefi3};
    let machine_types = [QUefi3, QBios3, QUefi2, QBios2, QUefi1, QBios1, QDirect1];
    let matching_type = machine_types.into_iter().find(|machine| machine.as_str() == text);
    matching_type.ok_or_else(|| format!("expected one of {}", machine_types.map(MachineType::as_str).join(", ")))
}

/// The virtual hardware of a VM. An omitted option keeps its current or default value.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub(crate) struct MachineArgs {
    /// Firmware; none for direct kernel boot [default: uefi without --kernel]
    #[arg(long, value_enum)]
    pub firmware: Option<Firmware>,
    /// Machine type: q-uefi-3, q-bios-3, q-uefi-2, q-bios-2, q-uefi-1, q-bios-1 or q-direct-1 [default: the newest for
    /// the firmware that the site supports]
    ///
    /// It implies the firmware, and conflicts with a different --firmware. `vm set --firmware` keeps the VM's version.
    #[arg(long = "machine", value_name = "TYPE", value_parser = parse_machine_type)]
    pub machine_type: Option<MachineType>,
    /// UEFI variable store: a file or device on the hosts, created at the first start [default: next to the first disk]
    ///
    /// The store holds the boot entries, and takes 1.1 MiB, or 1.6 MiB with a TPM. The default is `DISK.efivars`; on a
    /// storage domain, the store is a disk. hostd creates the file only next to one of the VM's disks; elsewhere,
    /// `touch` it where all of the VM's hosts can access it. A file from QEMU, libvirt or Proxmox VE works unchanged.
    /// Move it together with the disk. Emptying it (`truncate -s 0`) resets the variables and the TPM.
    #[arg(long, value_name = "PATH")]
    pub uefi_variables: Option<String>,
    /// CD-ROM drive with this ISO image: a host path, disk:NAME, or `none`; repeatable, replaces all drives
    ///
    /// A VM has up to 4 drives, and by default a bootable disk takes precedence. `vm set` changes the media immediately
    /// if the number of drives is unchanged; `vm show` reports why an image is not inserted yet.
    #[arg(long, value_name = "PATH")]
    pub cdrom: Vec<String>,
    /// The only devices to boot, in order: disk IDs, NIC IDs, and CD1 to CD4, such as CD1,root
    #[arg(long, value_name = "DEVICES", value_delimiter = ',')]
    pub boot_order: Vec<String>,
    /// Windows unattend file (answer file), given to the guest on an additional CD-ROM; admins of the VM can read it
    ///
    /// The maximum is 64 KiB.
    #[arg(long, value_name = "FILE")]
    pub unattend: Option<PathBuf>,
    /// SMBIOS system information: NAME=VALUE[,NAME=VALUE...]
    ///
    /// Names: uuid, manufacturer, product, version, serial, sku, family. Omitted fields are kept, and an empty value
    /// restores the default. Write a comma in a value as two commas.
    ///
    /// A value has up to 255 bytes.
    #[arg(long, value_name = "FIELDS", value_parser = parse_smbios)]
    pub smbios: Option<SmbiosOptions>,
    /// Guest operating system; Windows needs additional hypervisor features [default: other]
    ///
    /// Windows has not been tested on Quorate; the implementation follows Microsoft's specification and KVM's source.
    /// `windows` requires UEFI or BIOS, and enables the Hyper-V enlightenments for the clock, timers, TLB flushes and
    /// inter-processor interrupts. They need Linux 5.11 or later with `CONFIG_KVM_HYPERV`; on other hosts the VM runs
    /// slowly, and the VMM logs the reason. A host rejects a migration if it lacks a feature that the guest had at
    /// start. A blue screen counts as a panic for --on-panic.
    #[arg(long, value_enum)]
    pub os: Option<Os>,
    /// Offset of the hardware clock from UTC at start, such as +09:00 or -03:30; Windows expects local time [default:
    /// +00:00]
    ///
    /// A time that the guest sets survives resets, migrations and `vm suspend`, but not a shutdown, so change the
    /// offset when daylight saving time starts or ends.
    #[arg(long, value_name = "OFFSET", value_parser = parse_clock_offset, allow_hyphen_values = true)]
    pub clock_offset: Option<i32>,
    /// Add a TPM 2.0, such as for disk encryption keys; requires UEFI
    ///
    /// The hosts need the package `swtpm`. The TPM state is in the UEFI variable store: keep that with the disk, or an
    /// encrypted disk needs its recovery key.
    #[arg(long)]
    pub tpm: Option<bool>,
    /// Enable UEFI Secure Boot
    ///
    /// The keys are enrolled when the variable store is initialized, so set this before the first start. A later
    /// `false` keeps the keys.
    #[arg(long)]
    pub secure_boot: Option<bool>,
    /// Share the clipboard's text between the guest and its graphical console
    ///
    /// It needs a version 3 machine type and `spice-vdagent` in the guest, and applies from the next start. The guest
    /// can then read the text that a connected user copies.
    #[arg(long)]
    pub clipboard: Option<bool>,
    /// Use transitional virtio devices, for drivers older than virtio 1.0 (Linux before 4.0) or without
    /// message-signaled interrupts
    ///
    /// They also have legacy IDs, registers and interrupt lines, as on QEMU's `pc`. This requires BIOS, and allows at
    /// most 7 disks and NICs.
    #[arg(long)]
    pub virtio_transitional: Option<bool>,
    /// Linux kernel: bzImage, or ELF with a PVH note; a path on the hosts
    #[arg(long, value_name = "PATH")]
    pub kernel: Option<String>,
    /// Initial RAM disk; a path on the hosts, or in `vm set` also `none`
    #[arg(long, value_name = "PATH")]
    pub initrd: Option<String>,
    /// Kernel command line
    ///
    /// The default is `console=ttyS0`.
    #[arg(long, value_name = "TEXT")]
    pub cmdline: Option<String>,
    /// Preset for vCPUs and memory: tiny, small, medium, large, xlarge, or one of `quorate instance-type list`
    ///
    /// --vcpus and --memory override it.
    #[arg(long, value_name = "TYPE")]
    pub instance_type: Option<String>,
    /// Number of virtual CPUs
    ///
    /// A VM has 1 (the default) to 254, and at most 64 with Secure Boot or a version 1 machine type.
    /// `vm set` adds vCPUs to a running version 3 guest, as whole sockets if it has a --topology.
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,
    /// Memory: 512MiB, 2GiB
    ///
    /// The size is a multiple of 2 MiB, and 512 MiB by default.
    /// `vm set` adds multiples of 128 MiB to a running version 3 guest, up to 16 times. A guest that started with
    /// 62 GiB or more needs multiples of 2 GiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_mib)]
    pub memory: Option<u64>,
    /// Limit for vCPU hot plug, from the next start [default: auto]
    ///
    /// `auto` is 4 times the vCPUs at the start, and at least 16. Guests with Secure Boot, dedicated CPUs or NUMA nodes
    /// have no vCPU hot plug. A larger --vcpus raises the limit.
    #[arg(long, value_name = "N", value_parser = parse_count_or_auto)]
    pub max_vcpus: Option<u32>,
    /// Limit for memory hot plug, from the next start [default: auto]
    ///
    /// `auto` is 4 times the memory at the start, up to 384 GiB, and allows no hot plug below 512 MiB. A higher limit
    /// may need hosts with more than 39 physical address bits. Guests with huge pages, PCI devices, VFs or NUMA nodes
    /// have no memory hot plug. A larger --memory raises the limit.
    #[arg(long, value_name = "SIZE", value_parser = parse_mib_or_auto)]
    pub max_memory: Option<u64>,
    /// Memory that automatic ballooning leaves to the guest; `auto` is its memory divided by the overcommit ratio of
    /// the cluster [default: auto]
    ///
    /// The range is from 64 MiB to --memory.
    #[arg(long, value_name = "SIZE", value_parser = parse_mib_or_auto)]
    pub guaranteed_memory: Option<u64>,
    /// Disk: id=NAME,path=PATH[,OPTION...]; repeatable, replaces all disks. `none` clears them
    ///
    /// For a disk on a storage domain, the path is disk:NAME, and for a direct LUN, lun:WWID. `ro` makes the disk
    /// read-only, and `shareable` lets several VMs write to a raw disk. `iops=N` and `mib-per-second=N` are rate limits.
    ///
    /// `format=raw|qcow2`: the default is raw. The format is never detected, because a guest can write any header to
    /// its raw disk. A file with a qcow2 header is accepted as raw only with an explicit `format=raw`.
    ///
    /// `backing=PATH:FORMAT`: once for each image in the qcow2 backing chain, nearest first, with the path that the
    /// overlay's header contains. Backing images are opened read-only, and must not be modified while in use.
    ///
    /// `on-error=POLICY`: `stop` (the default) pauses the guest, and retries with a backoff from 2 to 60 s and on `vm
    /// resume`. `leave-paused` waits for `vm resume`. `kill` is like `stop`, but kills the guest after 80 s, so that a
    /// highly available VM restarts on another host. `report` passes the error to the guest, and `ignore` reports
    /// success. `enospc` is `stop` when out of space, and otherwise `report`.
    ///
    /// `discard=unmap|ignore`: `unmap` (the default) returns the space that the guest frees to the storage.
    ///
    /// `block-size=512|4096|device`: the default is 512, and `device` is that of the storage. A partitioned disk needs
    /// the block size that it was partitioned with.
    ///
    /// `bus=virtio|scsi|sata`: `virtio` (the default) is /dev/vda, with the driver `virtio_blk`. `scsi` is /dev/sda,
    /// with `virtio_scsi`, which may be the only one in an initramfs from oVirt or Proxmox VE. `sata` is /dev/sda, with
    /// `ahci`, for a guest without virtio drivers.
    ///
    /// `slot=N`: the PCI slot, from 1 to 71, or to 23 with a version 1 machine type. The default is the first free one.
    ///
    /// `serial=TEXT`: the serial number, up to 36 ASCII characters, of which `virtio` and `sata` show the first 20. The
    /// default is the disk's ID.
    ///
    /// `backup=false`: no backup reads or stores the disk.
    ///
    /// `passthrough`: the guest's SCSI reservations reach a direct LUN. It needs `bus=scsi`, and prevents migration.
    #[arg(long, value_name = "DISK", value_parser = parse_disk)]
    pub disk: Vec<DiskBody>,
    /// NIC: id=NAME,network=NETWORK[,OPTION...] or id=NAME,bridge=BRIDGE[,OPTION...]; repeatable, replaces all NICs.
    /// `none` clears them, and omits the NIC on the network `default` that a new VM gets
    ///
    /// Options: ip=ADDRESS, a fixed address on an overlay network [a free one]; profile=NAME, on a physical network
    /// [default]; link=down; mac=ADDRESS; model=virtio|e1000e [virtio]; slot=N, the device's slot in the guest.
    /// On a network, as in `vm nic`: group=NAME, repeatable [the NIC keeps its groups]; rate-in=RATE; rate-out=RATE;
    /// mirror=on.
    ///
    /// A bridge must exist on every host that may run the VM. The default MAC address is from the MAC pool, or else
    /// derived from the VM and the NIC.
    #[arg(long, value_name = "NIC", value_parser = parse_nic)]
    pub nic: Vec<Nic>,
    #[command(flatten)]
    pub host_devices: HostDeviceArgs,
    /// Highly available: restart the VM on another host when its host fails
    ///
    /// The VM also restarts when it fails itself. The guest has a lease, so it pauses while its host is isolated.
    #[arg(long)]
    pub ha: Option<bool>,
    /// Release class: the evidence required to fail the VM over from an unreachable host
    ///
    /// The default is `lease` with --ha, and otherwise `operator`.
    #[arg(long, value_enum)]
    pub release: Option<Release>,
    /// Page size of guest memory
    ///
    /// The default is `any`.
    #[arg(long, value_enum)]
    pub pages: Option<Pages>,
    /// CPU pinning policy; the scheduler chooses the host cores [default: shared]
    #[arg(long, value_enum, value_name = "POLICY")]
    pub cpu_policy: Option<PinningPolicy>,
    /// Number of NUMA nodes, among which the vCPUs and the memory divide evenly; each is placed on one host node
    /// [default: 0, none]
    ///
    /// The maximum is 16.
    #[arg(long, value_name = "N")]
    pub numa_nodes: Option<u32>,
    /// Action when the guest's watchdog expires [default: reset]
    #[arg(long, value_enum)]
    pub on_watchdog: Option<Watchdog>,
    /// Action when the guest's kernel panics [default: report]
    #[arg(long, value_enum)]
    pub on_panic: Option<Panic>,
    #[command(flatten)]
    pub cpu: CpuArgs,
    #[command(flatten)]
    pub first_boot: FirstBootArgs,
    #[command(flatten)]
    pub guest_setup: GuestSetupArgs,
    #[command(flatten)]
    pub migration: MigrationArgs,
}

fn parse_mib_or_auto(text: &str) -> Result<u64, String> {
    if text == "auto" { Ok(0) } else { parse_memory_mib(text) }
}

fn parse_count_or_auto(text: &str) -> Result<u32, String> {
    if text == "auto" { Ok(0) } else { text.parse().map_err(|_| "expected a number or `auto`".to_owned()) }
}

impl MachineArgs {
    /// Applies the given options to `spec` of the VM named `vm`. `files` has the contents of the cloud-init files.
    /// The caller sets the machine type for `--firmware`, because its version depends on the VM or the site.
    pub(crate) fn apply(self, vm: &str, files: FirstBootFiles, spec: &mut VmSpecBody) {
        fn set_if_some<T>(field: &mut Option<T>, value: Option<T>) {
            if value.is_some() {
                *field = value;
            }
        }
        set_if_some(&mut spec.machine, self.machine_type);
        if self.machine_type.or(self.firmware.map(MachineType::from)).is_some_and(MachineType::has_firmware) {
            // Clear the settings of direct kernel boot.
            (spec.kernel, spec.initrd, spec.cmdline) = (Some(String::new()), Some(String::new()), Some(String::new()));
        }
        set_if_some(&mut spec.uefi_variables, self.uefi_variables);
        let image = |path: String| if path == "none" { String::new() } else { path };
        set_if_some(&mut spec.cdroms, (!self.cdrom.is_empty()).then(|| self.cdrom.into_iter().map(image).collect()));
        set_if_some(&mut spec.boot_order, (!self.boot_order.is_empty()).then_some(self.boot_order));
        if let Some(options) = &self.smbios {
            options.apply(spec.smbios.get_or_insert_default());
        }
        set_if_some(&mut spec.os, self.os.map(Into::into));
        set_if_some(&mut spec.clock_offset_minutes, self.clock_offset);
        set_if_some(&mut spec.tpm, self.tpm);
        set_if_some(&mut spec.secure_boot, self.secure_boot);
        set_if_some(&mut spec.clipboard, self.clipboard);
        set_if_some(&mut spec.virtio_transitional, self.virtio_transitional);
        set_if_some(&mut spec.kernel, self.kernel);
        set_if_some(&mut spec.initrd, self.initrd);
        set_if_some(&mut spec.cmdline, self.cmdline);
        set_if_some(&mut spec.vcpus, self.vcpus);
        set_if_some(&mut spec.memory_mib, self.memory);
        set_if_some(&mut spec.max_vcpus, self.max_vcpus);
        set_if_some(&mut spec.max_memory_mib, self.max_memory);
        set_if_some(&mut spec.guaranteed_memory_mib, self.guaranteed_memory);
        set_if_some(&mut spec.disks, (!self.disk.is_empty()).then_some(self.disk));
        set_if_some(&mut spec.nics, (!self.nic.is_empty()).then_some(self.nic));
        self.host_devices.apply(spec);
        set_if_some(&mut spec.highly_available, self.ha);
        set_if_some(&mut spec.release, self.release.map(Into::into));
        set_if_some(&mut spec.pages, self.pages.map(Into::into));
        set_if_some(&mut spec.cpu_policy, self.cpu_policy.map(Into::into));
        set_if_some(&mut spec.numa_nodes, self.numa_nodes);
        set_if_some(&mut spec.on_watchdog, self.on_watchdog.map(Into::into));
        set_if_some(&mut spec.on_panic, self.on_panic.map(Into::into));
        self.cpu.apply(&mut spec.cpu);
        self.first_boot.apply(vm, files, &mut spec.first_boot);
        self.migration.apply(&mut spec.migration);
    }
}
