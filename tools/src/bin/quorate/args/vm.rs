//! `quorate vm ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::spec::{DiskBody, VmSpecBody};
use statemachine::state::{MachineType, Nic};

use super::smbios::{SmbiosOptions, parse_smbios};
use super::{
    CpuArgs, DuplicateArgs, FirstBootArgs, FirstBootFiles, MetadataArgs, MigrationArgs, OriginArgs, Os, Pages, Panic,
    PinningPolicy, Release, SchedulingArgs, Strategy, Wait, Watchdog, parse_clock_offset, parse_disk, parse_duration,
    parse_memory_mib, parse_nic,
};

#[derive(Debug, Subcommand)]
pub enum VmCommand {
    /// Create a VM
    ///
    /// The VM boots from its first disk, or from --kernel. If no disk or CD-ROM is bootable, it tries a network boot
    /// (PXE), which with BIOS needs the package `ipxe-qemu` on the hosts. Any cloud-init option gives the guest a
    /// cloud-init seed.
    ///
    /// The paths of disks, ISO images and kernels refer to the hosts. They must be under a directory in `allowed_paths`
    /// of `hostd.toml`, or be devices that all hosts share.
    ///
    /// `vm start`, `vm show` and the portal warn about a disk that has no boot loader or needs the other firmware, a
    /// VMDK or archive attached as a raw disk, and an invalid ISO image. They check only the first 64 KiB, so an EFI
    /// system partition without a loader is noticed only on the graphical console. The VM starts despite a warning,
    /// unless the size of an ISO image is not a whole number of sectors.
    #[command(after_help = "Examples:
  quorate vm create web1 --image debian-13.qcow2 --size 20GiB
  quorate vm create web2 --template debian-13 --instance-type medium --start
  quorate vm create old1 --disk id=root,path=/srv/vm/old1.qcow2,format=qcow2 --memory 2GiB --start
  quorate vm create web1 --kernel /srv/vm/vmlinuz --initrd /srv/vm/initrd.img --vcpus 2 --memory 1GiB \\
      --disk id=root,path=/srv/vm/web1.raw --cmdline 'console=ttyS0 root=/dev/vda1' --start --wait
  quorate vm create win1 --os windows --clock-offset +09:00 --disk id=root,path=/srv/vm/win1.qcow2,format=qcow2 --memory 4GiB
  quorate vm create web3 --image debian-13.qcow2 --nic id=lan,bridge=br0 \\
      --user admin --ssh-key ~/.ssh/id_ed25519.pub --address lan=192.0.2.5/24 --gateway lan=192.0.2.1
  quorate vm create db2 \\
      --disk id=root,path=/srv/vm/db2.qcow2,format=qcow2,backing=/srv/vm/base.raw:raw,on-error=enospc
  quorate vm create db1 --file db1.json      # the body of POST /v1/vms, JSON or YAML")]
    Create(Box<CreateArgs>),
    /// Change a VM; hardware changes apply at the next start, but disks and NICs are hot-plugged immediately
    ///
    /// Omitted options keep their values; the defaults below apply to `vm create`. `vm show` marks hardware changes as
    /// pending. Priority, eviction strategy and probes apply immediately, labels at the next placement, and migration
    /// options to the next migration. `none` clears --topology, --cpu-weight, --cpu-cap and the numeric migration
    /// options. --address and --gateway change only the NICs that they name.
    ///
    /// A NIC loses its MAC address if you give that to another NIC; to get a generated address, remove the NIC and add
    /// it again. A device loses its slot if that is no longer free or the machine type lacks it.
    ///
    /// The definition, the metadata (description, comment, tags, delete protection) and the cluster change in this
    /// order, in separate requests. If a later one is rejected, the command lists the changes that were applied. A
    /// restore does not revert the metadata, and clones, templates and `vm export` do not copy it.
    #[command(
        after_help = "--disk, --nic and --cdrom replace the whole list: devices that are not repeated are detached.
To add or remove one disk or NIC, use `quorate vm hotplug` and `quorate vm hotunplug`.
A device that keeps its ID keeps its MAC address, its slot and, with the same path, its serial number.
Other options that are not repeated return to their defaults, and the command prints them.

Examples:
  quorate vm set web1 --memory 2GiB --run-strategy always
  quorate vm set web1 --disk id=root,path=disk:web1-root --disk id=data,path=disk:data1,iops=500 --dry-run"
    )]
    #[command(name = "set", alias = "change")]
    Change(Box<ChangeArgs>),
    /// List VMs
    ///
    /// The column `CLUSTER` appears if the VMs are in several clusters, and `TAGS` if any has a tag.
    ///
    /// The normal statuses are `Down`, `WaitForLaunch`, `PoweringUp`, `Up` and `PoweringDown`. In `WaitForLaunch`, the
    /// VM waits for a host (see `quorate why`) or for its process to start. It is `Paused` by a command, its watchdog
    /// or panic action, an I/O error or an expired lease. In `MigratingFrom` it still belongs to the source host, and
    /// in `MigratingTo` to the destination. `SavingState`, `Suspended` and `RestoringState` are the steps of a suspend
    /// and resume. `Unknown` means that its host is unreachable, so the VM may still be running.
    #[command(after_help = "Examples:
  quorate vm list
  quorate vm list 'name=web* and status=up and tag=prod'
  quorate vm list 'memory>=8GiB and not (host=n1 or ha=true)'")]
    List {
        /// Only the VMs that match, by name, id, status, host, cluster, pool, tag, description, comment, os, hostname,
        /// address, mac, network, vcpus, memory, ha or protected
        search: Vec<String>,
    },
    /// Show the details of a VM
    ///
    /// `desired` is the requested state, `observed` is the state that the host last reported, and `epoch` identifies
    /// the VM's permit. Optional settings appear if they differ from the default.
    ///
    /// Further lines show a hot plug or migration in progress, the balloon target, the file of a suspended VM, an I/O
    /// error, and the restart backoff in a crash loop (`next start`). The time of `last exit` is a seq if that part of
    /// the log was trimmed. If no host can run the VM, the last line gives the reason, and the VM starts once a host
    /// fits.
    #[command(after_help = "Example:\n  quorate vm show web1 -o yaml")]
    Show { vm: String },
    /// Start a VM, or resume it; the scheduler chooses the host
    ///
    /// If a storage job locks the VM or one of its disks, the command names the job and succeeds; the VM starts when
    /// the job ends. --wait returns when the VM is `Up`, and fails with the cause if the guest exits first.
    #[command(after_help = "Examples:
  quorate vm start web1 --wait
  quorate vm start web1 --cdrom disk:rescue.iso --boot-order CD1,root  # run once: the definition does not change")]
    Start {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        /// Start the VM on this host
        #[arg(long)]
        host: Option<String>,
        /// For this run only, the devices to boot, in order: disk IDs, NIC IDs, and CD1 to CD4, such as CD1,root
        ///
        /// The VM must be stopped.
        #[arg(long, value_name = "DEVICES", value_delimiter = ',')]
        boot_order: Vec<String>,
        /// For this run only, the ISO image in drive CD1: a host path, disk:NAME, or `none`; repeat for CD2 to CD4
        ///
        /// Missing drives are added, and further drives keep their media.
        #[arg(long, value_name = "PATH")]
        cdrom: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shut down a VM with the ACPI power button, or force it off
    #[command(after_help = "Examples:\n  quorate vm stop web1 --wait\n  quorate vm stop web1 --power-off")]
    Stop {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        /// Power off immediately without a guest shutdown; discards the saved memory of a suspended VM
        #[arg(long)]
        power_off: bool,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shut down a VM with the ACPI power button and start it again, which applies its pending changes
    ///
    /// The VM may start on another host, and its run-once settings end. The reboot is rejected if no host could start
    /// the VM, and `vm stop` cancels it. To restart only the operating system, as a VM of a stateless pool must, use
    /// `quorate guest reboot`.
    #[command(after_help = "Examples:\n  quorate vm reboot web1\n  quorate vm reboot web1 web2 --wait")]
    #[command(alias = "restart")]
    Reboot {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    #[command(flatten)]
    Action(VmAction),
    /// Live-migrate a running VM, including its local disks, to another host
    ///
    /// Without --to, the scheduler chooses the host. A host has at most two outgoing and two incoming migrations, and
    /// the cluster at most five in total. --wait fails if the VM stays on its source host.
    #[command(after_help = "Examples:\n  quorate vm migrate web1 --wait\n  quorate vm migrate web1 --to n2")]
    Migrate {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        /// Destination host
        #[arg(long, alias = "host", value_name = "HOST")]
        to: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Suspend a running VM to a file on its host; `start` resumes it
    ///
    /// The file is in `asleep` under hostd's data directory, and the disks stay reserved. --wait fails if the VM keeps
    /// running.
    ///
    /// The VM resumes on the same host. If that fails, for example under a different kernel, the file is kept and `vm
    /// show` gives the reason. `vm stop --power-off` discards the saved memory.
    #[command(after_help = "Example:\n  quorate vm suspend web1 --wait && quorate vm start web1 --wait")]
    Suspend {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Add disks and NICs to a VM; they are hot-plugged if it is running
    #[command(after_help = "Example:\n  quorate vm hotplug web1 --disk id=data,path=/srv/vm/data.raw --wait")]
    #[command(name = "hotplug", alias = "plug")]
    Plug {
        vm: String,
        /// Disk to add, as for `vm create`
        #[arg(long, value_name = "DISK", value_parser = parse_disk, required_unless_present = "nic")]
        disk: Vec<DiskBody>,
        /// NIC to add, as for `vm create`
        #[arg(long, value_name = "NIC", value_parser = parse_nic)]
        nic: Vec<Nic>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Remove disks and NICs from a VM; a running guest must release them. Disks are not deleted
    ///
    /// The devices also leave the boot order. A later `vm hotplug` does not remember their options, such as a MAC
    /// address or serial number, so the command prints them. --wait returns when the guest has released the devices.
    #[command(after_help = "Example:\n  quorate vm hotunplug web1 data --wait")]
    #[command(name = "hotunplug", alias = "unplug")]
    Unplug {
        vm: String,
        /// IDs of disks and NICs
        #[arg(required = true, value_name = "DEVICE")]
        devices: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Set the link of a NIC up or down, as if its cable were plugged or pulled; kept across restarts
    #[command(after_help = "Example:\n  quorate vm link web1 net0 down")]
    Link {
        vm: String,
        /// ID of the NIC
        nic: String,
        #[arg(value_parser = ["up", "down"])]
        state: String,
    },
    /// Set the security groups, rate limits or mirroring of a NIC; applies to a running guest immediately
    #[command(after_help = "Omitted options keep their values.

Examples:
  quorate vm nic web1 net0 --groups web,admin
  quorate vm nic web1 net0 --rate-in 100Mbit --rate-out none")]
    Nic(super::NicArgs),
    /// Capture the packets of a running VM's NIC, in the pcapng format
    ///
    /// The capture ends at a limit or with Ctrl-C. The exit code is 1 if the VM stops or migrates first; the file is
    /// then still valid. Only its owner can read the file.
    #[command(after_help = "Examples:
  quorate vm capture web1 --for 30s --write web1.pcapng
  quorate vm capture web1 | tcpdump -lnr - port 53")]
    Capture(super::CaptureArgs),
    /// Set the balloon target of a running VM, up to the memory that it was started with
    ///
    /// The minimum is 64 MiB. Automatic ballooning may shrink the guest further.
    #[command(after_help = "Example:\n  quorate vm memory web1 512MiB")]
    Memory {
        vm: String,
        #[arg(value_name = "SIZE", value_parser = parse_memory_mib)]
        memory: u64,
    },
    /// Connect to a VM's serial console; Ctrl-] disconnects
    ///
    /// The session works from any host, and survives a live migration. With piped input, end of file does not close it,
    /// and Ctrl-] is sent as data. A slow reader never blocks the guest: the last 64 KiB of unread output are buffered,
    /// and a line reports how much was dropped.
    #[command(after_help = "Examples:
  quorate vm console web1
  quorate vm console web1 --for 10s </dev/null | grep login:")]
    Console {
        vm: String,
        /// Disconnect after this time
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
        for_duration: Option<std::time::Duration>,
    },
    /// Open a VM's graphical console in a VNC viewer, or save a screenshot
    ///
    /// The VM needs UEFI or BIOS. Without `remote-viewer` (Debian package `virt-viewer`), the command prints a local
    /// port for another viewer, and serves it to the current user until Ctrl-C. Up to 8 viewers can share a console,
    /// and they stay connected during a live migration.
    ///
    /// In boot menus and without a USB tablet driver, the guest's pointer follows relative movement. If the two
    /// pointers drift apart, move yours against an edge of the display.
    ///
    /// A BIOS guest shows all text output from power-on. Firmware and boot loader text also appears on the serial
    /// console, but a graphical menu, such as GRUB's default, does not.
    #[command(after_help = "Examples:\n  \
         quorate vm vnc web1                        # opens remote-viewer, if installed\n  \
         quorate vm vnc web1 --screenshot web1.png")]
    #[command(name = "vnc", alias = "screen")]
    Screen {
        vm: String,
        /// Save a PNG screenshot instead of opening a viewer
        #[arg(long = "screenshot", alias = "picture", value_name = "FILE")]
        picture: Option<PathBuf>,
    },
    /// Log in to a VM on a network with ssh, from any host or workstation
    ///
    /// The guest's host key is stored in `known_hosts` under the VM's ID. The exit code is that of `ssh`.
    #[command(after_help = "Examples:
  quorate vm ssh web1
  quorate vm ssh ann@web1 -- -L 8080:localhost:80
  quorate vm ssh web1 -- uptime")]
    Ssh(SshArgs),
    /// Connect standard input and output to a TCP port of a VM on a network
    ///
    /// The connection goes to the VM's first NIC on a network, and the guest sees it come from its gateway. It survives
    /// a live migration, and needs the role operator on the VM.
    #[command(after_help = "Examples:
  printf 'GET / HTTP/1.0\\r\\n\\r\\n' | quorate vm connect web1 80
  scp -o ProxyCommand='quorate vm connect %h %p' report.pdf ann@web1:")]
    Connect {
        vm: String,
        #[arg(value_parser = clap::value_parser!(u16).range(1..))]
        port: u16,
    },
    /// Clone a VM with copies of its disks
    #[command(after_help = "Example:\n  quorate vm clone web1 web1-test --snapshot before-upgrade")]
    Clone {
        #[command(flatten)]
        args: DuplicateArgs,
        /// Cluster of the clone [default: that of the source]
        #[arg(long)]
        cluster: Option<String>,
    },
    /// Export a VM's definition, own disks, UEFI variables and TPM state to a local OVA file, even while it runs
    ///
    /// `quorate import FILE --upload` restores it.
    #[command(after_help = "Example:\n  quorate vm export web1 web1.ova")]
    Export { vm: String, file: PathBuf },
    /// Delete a stopped VM with its snapshots and the disks created with it; other disks and paths are kept
    #[command(after_help = "Example:\n  quorate vm stop web1 --wait && quorate vm delete web1")]
    Delete {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
    },
}

// Verbs that take only VMs and do not wait. `commands/vm.rs` runs all of them in the same way. This is no doc comment,
// because clap would show it as the description of `quorate vm`.
#[derive(Debug, Subcommand)]
pub enum VmAction {
    /// Hard-reset a VM; it stays on its host
    #[command(after_help = "Example:\n  quorate vm reset web1")]
    Reset(VmNames),
    /// Pause a VM's vCPUs; it keeps its memory and its host
    #[command(after_help = "Example:\n  quorate vm pause web1 && quorate vm resume web1")]
    Pause(VmNames),
    /// Resume a paused VM; after a disk I/O error, retry immediately
    ///
    /// If the guest has an agent, its clock is set.
    #[command(after_help = "Example:\n  quorate vm resume web1")]
    Resume(VmNames),
    /// Cancel a VM's live migration
    ///
    /// The VM stays on its source host, unless it has already switched over to the destination.
    #[command(after_help = "Example:\n  quorate vm cancel-migration web1")]
    CancelMigration(VmNames),
}

#[derive(Debug, Args)]
pub struct VmNames {
    #[arg(required = true, value_name = "VM")]
    vms: Vec<String>,
}

impl VmAction {
    /// The VMs, the last segment of the API path, and the text that follows `vm NAME` in the confirmation.
    pub fn parts(&self) -> (&[String], &'static str, &'static str) {
        match self {
            VmAction::Reset(names) => (&names.vms, "reset", "is being reset"),
            VmAction::Pause(names) => (&names.vms, "pause", "is being paused"),
            VmAction::Resume(names) => (&names.vms, "resume", "is being resumed"),
            VmAction::CancelMigration(names) => (&names.vms, "cancel-migration", "stays on its host"),
        }
    }
}

#[derive(Debug, Args)]
pub struct SshArgs {
    /// The default user is the one in the VM's cloud-init settings
    #[arg(value_name = "[USER@]VM")]
    pub destination: String,
    /// Options for ssh, and a command to run
    #[arg(last = true, value_name = "ARGUMENT")]
    pub arguments: Vec<std::ffi::OsString>,
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// UUID of the VM, which only a site admin may choose [default: a new one]
    ///
    /// No VM may have it as its ID or SMBIOS UUID. A storage domain that is imported later with a VM of this ID adds
    /// its snapshots to this VM.
    #[arg(long, value_name = "UUID")]
    pub id: Option<hostd_api::inventory::ChosenId>,
    /// Name, unique in the site: letters, digits, periods, -, _ and +
    ///
    /// A name has up to 64 characters, and its letters may be of any alphabet.
    #[arg(required_unless_present = "file")]
    pub name: Option<String>,
    /// Read the definition from a JSON or YAML file, or - for standard input; options override it
    ///
    /// The definition is the body of `POST /v1/vms`, such as `{name: web1, run_strategy: Always, spec: {vcpus: 2,
    /// memory_mib: 1024, kernel: /srv/vm/vmlinuz, disks: [{id: root, path: /srv/vm/web1.qcow2, format: qcow2, on_error:
    /// enospc, rate_limit: {iops: 2000, burst_iops: 8000}}]}}`.
    #[arg(long, short, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Run strategy [default: manual]
    #[arg(long, value_enum)]
    pub run_strategy: Option<Strategy>,
    /// Name or id of its cluster [default: the first that you administer]
    #[arg(long)]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub origin: OriginArgs,
    #[command(flatten)]
    pub machine: MachineArgs,
    #[command(flatten)]
    pub scheduling: SchedulingArgs,
    /// Create the VM without NICs; by default it gets one on the network `default`, if that exists
    ///
    /// That NIC is `net0`. It is not added with --nic, --file or --template.
    #[arg(long, conflicts_with = "nic")]
    pub no_nics: bool,
    /// Add no cloud-init disk; by default a VM with --image and a NIC on a network gets one with your SSH key
    #[arg(long, conflicts_with_all = ["host_name", "user", "address", "gateway", "dns", "user_data"])]
    pub no_cloud_init: bool,
    /// Start the VM after creating it
    #[arg(long)]
    pub start: bool,
    /// With --start: wait until it runs
    #[command(flatten)]
    pub wait: Wait,
    #[command(flatten)]
    pub metadata: MetadataArgs,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    pub vm: String,
    /// New name
    #[arg(long, value_name = "NAME")]
    pub rename: Option<String>,
    /// Move the VM, which must be stopped, to this cluster
    #[arg(long)]
    pub cluster: Option<String>,
    /// Run strategy
    #[arg(long, value_enum)]
    pub run_strategy: Option<Strategy>,
    #[command(flatten)]
    pub machine: MachineArgs,
    #[command(flatten)]
    pub scheduling: SchedulingArgs,
    /// Boot without an initial RAM disk
    #[arg(long, conflicts_with = "initrd")]
    pub no_initrd: bool,
    /// Remove all disks
    #[arg(long, conflicts_with = "disk")]
    pub no_disks: bool,
    /// Remove all CD-ROM drives
    #[arg(long, conflicts_with = "cdrom")]
    pub no_cdroms: bool,
    /// Restore the default boot order
    #[arg(long, conflicts_with = "boot_order")]
    pub no_boot_order: bool,
    /// Remove the Windows unattend file
    #[arg(long, conflicts_with = "unattend")]
    pub no_unattend: bool,
    /// Remove all NICs
    #[arg(long, conflicts_with = "nic")]
    pub no_nics: bool,
    /// Remove the cloud-init configuration
    #[arg(long = "no-cloud-init", alias = "no-first-boot", conflicts_with_all = ["host_name", "user", "address", "gateway", "dns", "user_data"])]
    pub no_first_boot: bool,
    #[command(flatten)]
    pub metadata: MetadataArgs,
    /// Add tags, and keep the others
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub add_tag: Vec<String>,
    /// Remove tags, and keep the others
    #[arg(long, value_name = "TAG", value_delimiter = ',')]
    pub remove_tag: Vec<String>,
}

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
    use MachineType::{QBios1, QBios2, QDirect1, QUefi1, QUefi2};
    let all = [QUefi2, QBios2, QUefi1, QBios1, QDirect1];
    let found = all.into_iter().find(|machine| machine.as_str() == text);
    found.ok_or_else(|| format!("expected one of {}", all.map(MachineType::as_str).join(", ")))
}

/// The virtual hardware of a VM. An omitted option keeps its current or default value.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct MachineArgs {
    /// Firmware; none for direct kernel boot [default: uefi without --kernel]
    #[arg(long, value_enum)]
    pub firmware: Option<Firmware>,
    /// Machine type: q-uefi-2, q-bios-2, q-uefi-1, q-bios-1 or q-direct-1 [default: the newest for the firmware that
    /// the site supports]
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
    /// Windows unattend file (answer file), given to the guest on an additional CD-ROM; viewers of the VM can read it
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
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub tpm: Option<bool>,
    /// Enable UEFI Secure Boot
    ///
    /// The keys are enrolled when the variable store is initialized, so set this before the first start. A later
    /// `false` keeps the keys.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub secure_boot: Option<bool>,
    /// Use transitional virtio devices, for drivers older than virtio 1.0 (Linux before 4.0) or without
    /// message-signaled interrupts
    ///
    /// They also have legacy IDs, registers and interrupt lines, as on QEMU's `pc`. This requires BIOS, and allows at
    /// most 7 disks and NICs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub virtio_transitional: Option<bool>,
    /// Linux kernel: bzImage, or ELF with a PVH note; a path on the hosts
    #[arg(long, value_name = "PATH")]
    pub kernel: Option<String>,
    /// Initial RAM disk; a path on the hosts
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
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,
    /// Memory: 512MiB, 2GiB
    ///
    /// The size is a multiple of 2 MiB, and 512 MiB by default.
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_mib)]
    pub memory: Option<u64>,
    /// Memory that automatic ballooning leaves to the guest; `auto` is its memory divided by the overcommit ratio of the
    /// cluster [default: auto]
    ///
    /// The range is from 64 MiB to --memory.
    #[arg(long, value_name = "SIZE", value_parser = parse_guaranteed_mib)]
    pub guaranteed_memory: Option<u64>,
    /// Disk: id=NAME,path=PATH[,OPTION...]; repeatable, replaces all disks
    ///
    /// For a disk on a storage domain, the path is disk:NAME. `ro` makes the disk read-only, and `shareable` lets
    /// several VMs write to a raw disk. `iops=N` and `mib-per-second=N` are rate limits.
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
    #[arg(long, value_name = "DISK", value_parser = parse_disk)]
    pub disk: Vec<DiskBody>,
    /// NIC: id=NAME,network=NETWORK[,OPTION...] or id=NAME,bridge=BRIDGE[,OPTION...]; repeatable, replaces all NICs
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
    /// Highly available: restart the VM on another host when its host fails
    ///
    /// The VM also restarts when it fails itself. The guest has a lease, so it pauses while its host is isolated.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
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
    pub migration: MigrationArgs,
}

fn parse_guaranteed_mib(text: &str) -> Result<u64, String> {
    if text == "auto" { Ok(0) } else { parse_memory_mib(text) }
}

impl MachineArgs {
    /// Applies the given options to `spec` of the VM named `vm`. `files` has the contents of the cloud-init files.
    /// The caller sets the machine type for `--firmware`, because its version depends on the VM or the site.
    pub fn apply(self, vm: &str, files: FirstBootFiles, spec: &mut VmSpecBody) {
        fn over<T>(field: &mut Option<T>, given: Option<T>) {
            if given.is_some() {
                *field = given;
            }
        }
        over(&mut spec.machine, self.machine_type);
        if self.machine_type.or(self.firmware.map(MachineType::from)).is_some_and(MachineType::has_firmware) {
            // Clear the settings of direct kernel boot.
            (spec.kernel, spec.initrd, spec.cmdline) = (Some(String::new()), Some(String::new()), Some(String::new()));
        }
        over(&mut spec.uefi_variables, self.uefi_variables);
        let image = |path: String| if path == "none" { String::new() } else { path };
        over(&mut spec.cdroms, (!self.cdrom.is_empty()).then(|| self.cdrom.into_iter().map(image).collect()));
        over(&mut spec.boot_order, (!self.boot_order.is_empty()).then_some(self.boot_order));
        if let Some(options) = &self.smbios {
            options.apply(spec.smbios.get_or_insert_default());
        }
        over(&mut spec.os, self.os.map(Into::into));
        over(&mut spec.clock_offset_minutes, self.clock_offset);
        over(&mut spec.tpm, self.tpm);
        over(&mut spec.secure_boot, self.secure_boot);
        over(&mut spec.virtio_transitional, self.virtio_transitional);
        over(&mut spec.kernel, self.kernel);
        over(&mut spec.initrd, self.initrd);
        over(&mut spec.cmdline, self.cmdline);
        over(&mut spec.vcpus, self.vcpus);
        over(&mut spec.memory_mib, self.memory);
        over(&mut spec.guaranteed_memory_mib, self.guaranteed_memory);
        over(&mut spec.disks, (!self.disk.is_empty()).then_some(self.disk));
        over(&mut spec.nics, (!self.nic.is_empty()).then_some(self.nic));
        over(&mut spec.highly_available, self.ha);
        over(&mut spec.release, self.release.map(Into::into));
        over(&mut spec.pages, self.pages.map(Into::into));
        over(&mut spec.cpu_policy, self.cpu_policy.map(Into::into));
        over(&mut spec.numa_nodes, self.numa_nodes);
        over(&mut spec.on_watchdog, self.on_watchdog.map(Into::into));
        over(&mut spec.on_panic, self.on_panic.map(Into::into));
        self.cpu.apply(&mut spec.cpu);
        self.first_boot.apply(vm, files, &mut spec.first_boot);
        self.migration.apply(&mut spec.migration);
    }
}
