//! The arguments of `quorate vm`. The submodules have the options of `vm create` and `vm set`.

pub(crate) mod cpu_and_migration;
pub(crate) mod create;
pub(crate) mod devices;
pub(crate) mod first_boot;
pub(crate) mod guest_setup;
pub(crate) mod machine;
mod metadata;
pub(crate) mod scheduling;
pub(crate) mod set;
mod smbios;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::routes::{self, Request};
use hostd_api::spec::DiskBody;
use hostd_api::write::WriteResponse;
use statemachine::state::Nic;

use self::create::CreateArgs;
use self::devices::{parse_disk, parse_nic};
use self::set::ChangeArgs;
use super::capture::CaptureArgs;
use super::nic::NicArgs;
use crate::args::{parse_duration, parse_memory_mib};
use crate::commands::template::DuplicateArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum VmCommand {
    /// Create a VM
    ///
    /// The VM boots from its first disk, or from --kernel. If no disk or CD-ROM is bootable, it tries a network boot
    /// (PXE), which with BIOS needs iPXE's ROMs for QEMU on the hosts. Any cloud-init option gives the guest a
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
      --disk id=root,path=/srv/vm/web1.raw --cmdline 'console=ttyS0 root=/dev/vda1' --start
  quorate vm create win1 --os windows --clock-offset +09:00 --disk id=root,path=/srv/vm/win1.qcow2,format=qcow2 --memory 4GiB
  quorate vm create web3 --image debian-13.qcow2 --nic id=lan,bridge=br0 \\
      --user admin --ssh-key ~/.ssh/id_ed25519.pub --address lan=192.0.2.5/24 --gateway lan=192.0.2.1
  quorate vm create db2 \\
      --disk id=root,path=/srv/vm/db2.qcow2,format=qcow2,backing=/srv/vm/base.raw:raw,on-error=enospc
  quorate vm create db1 --file db1.json      # the body of POST /v1/vms, JSON or YAML")]
    Create(Box<CreateArgs>),
    /// Change a VM; disks, NICs, USB, vCPUs and memory are hot-plugged; other hardware needs a restart
    ///
    /// Omitted options keep their values; the defaults below apply to `vm create`. `vm show` marks hardware changes as
    /// pending. Priority, eviction strategy and probes apply immediately, labels at the next placement, and migration
    /// options to the next migration. `none` clears --topology, --cpu-weight, --cpu-cap and the numeric migration
    /// options. --address and --gateway change only the NICs that they name.
    ///
    /// A NIC loses its MAC address if you give that to another NIC; to get a generated address, remove the NIC and add
    /// it again. A device loses its slot if that is no longer free or the machine type lacks it.
    ///
    /// The definition, the metadata (description, comment, tags, delete protection) and the cluster change together, or
    /// not at all. A restore does not revert the metadata, and clones, templates and `vm export` do not copy it.
    #[command(
        after_help = "--disk, --nic and --cdrom replace the whole list: devices that are not repeated are detached.
To add or remove one disk or NIC, use `quorate vm hotplug` and `quorate vm hotunplug`.
A device that keeps its ID keeps its MAC address, its slot and, with the same path, its serial number.
Other options that are not repeated return to their defaults, and the command prints them.

Examples:
  quorate vm set web1 --memory 2GiB --run-strategy always
  quorate vm set web1 --disk id=root,path=disk:web1-root --disk id=data,path=disk:data1,iops=500 --dry-run"
    )]
    Set(Box<ChangeArgs>),
    /// List VMs
    ///
    /// The column `CLUSTER` appears if the VMs are in several clusters, and `TAGS` if any has a tag.
    ///
    /// The normal statuses are `Down`, `WaitForLaunch`, `PoweringUp`, `Up` and `PoweringDown`. In `WaitForLaunch`, the
    /// VM waits for a host (see `quorate vm why`) or for its process to start. It is `Paused` by a command, its
    /// watchdog or panic action, an I/O error or an expired lease. In `MigratingFrom` it still belongs to the source
    /// host, and in `MigratingTo` to the destination. `SavingState`, `Suspended` and `RestoringState` are the steps of
    /// a suspend and resume. `Unknown` means that its host is unreachable, so the VM may still be running.
    #[command(after_help = "Examples:
  quorate vm list
  quorate vm list 'name=web* and status=up and tag=prod'
  quorate vm list 'memory>=8GiB and not (host=n1 or ha=true)'")]
    List {
        /// Only the VMs that match, by name, id, status, host, cluster, pool, tag, description, comment, os, hostname,
        /// address, mac, network, vcpus, memory, ha or protected
        search: Vec<String>,
        #[command(flatten)]
        filters: VmFilters,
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
    /// If a storage job locks the VM or one of its disks, the command names the job, and the VM starts when the job
    /// ends. The command returns when the VM is `Up`, and fails with the cause if the guest exits first.
    #[command(after_help = "Examples:
  quorate vm start web1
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
    },
    /// Shut down a VM with the ACPI power button, or force it off
    ///
    /// If the guest does not shut down in time, by default 60 seconds, the stop fails and the guest keeps running.
    #[command(
        after_help = "Examples:\n  quorate vm stop web1\n  quorate vm stop db1 --timeout 10m\n  quorate vm stop web1 --power-off"
    )]
    Stop {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        /// Power off immediately without a guest shutdown; discards the saved memory of a suspended VM
        #[arg(long)]
        power_off: bool,
        #[command(flatten)]
        shutdown: ShutdownArgs,
    },
    /// Shut down a VM with the ACPI power button and start it again, which applies its pending changes
    ///
    /// The VM may start on another host, and its run-once settings end. The reboot is rejected if no host could start
    /// the VM, and `vm stop` cancels it. It fails if the guest does not shut down in time. To restart only the
    /// operating system, as a VM of a stateless pool must, use `quorate guest reboot`.
    #[command(after_help = "Examples:\n  quorate vm reboot web1\n  quorate vm reboot web1 web2 --no-wait")]
    #[command(alias = "restart")]
    Reboot {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        #[command(flatten)]
        shutdown: ShutdownArgs,
    },
    #[command(flatten)]
    Action(VmAction),
    /// Live-migrate a running VM, including its local disks, to another host
    ///
    /// Without --to, the scheduler chooses the host. A host has at most two outgoing and two incoming migrations, and
    /// a cluster five, or one for each host if that is more. The command fails if the VM stays on its source.
    #[command(after_help = "Examples:\n  quorate vm migrate web1\n  quorate vm migrate web1 --to n2")]
    Migrate {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
        /// Destination host
        #[arg(long, alias = "host", value_name = "HOST")]
        to: Option<String>,
    },
    /// Make a stopped VM use a host's own files for the disks that are specified by path
    ///
    /// A VM starts only on hosts that reach the files that it last wrote. Run this after you have copied those files to
    /// another host, or if their host is lost. The host needs the writable disks, the UEFI variables, and the read-only
    /// disks that the VM wrote before. Nothing is copied or compared: the VM no longer sees data that is only in its
    /// former files.
    #[command(after_help = "Example:\n  quorate vm rebind db1 --host n2")]
    Rebind {
        vm: String,
        /// Host whose files have the VM's data
        #[arg(long)]
        host: String,
    },
    /// Suspend a running VM to a file on its host; `start` resumes it
    ///
    /// The file is in `asleep` under hostd's data directory, and the disks stay reserved. The command fails if the VM
    /// keeps running.
    ///
    /// The VM resumes on the same host. If that fails, for example under a different kernel, the file is kept and `vm
    /// show` gives the reason. `vm stop --power-off` discards the saved memory.
    #[command(after_help = "Example:\n  quorate vm suspend web1 && quorate vm start web1")]
    Suspend {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
    },
    /// Add disks and NICs to a VM; they are hot-plugged if it is running
    #[command(after_help = "Example:\n  quorate vm hotplug web1 --disk id=data,path=/srv/vm/data.raw")]
    Hotplug {
        vm: String,
        /// Disk to add, as for `vm create`
        #[arg(long, value_name = "DISK", value_parser = parse_disk, required_unless_present = "nic")]
        disk: Vec<DiskBody>,
        /// NIC to add, as for `vm create`
        #[arg(long, value_name = "NIC", value_parser = parse_nic)]
        nic: Vec<Nic>,
    },
    /// Remove disks and NICs from a VM; a running guest must release them. Disks are not deleted
    ///
    /// The devices also leave the boot order. A later `vm hotplug` does not remember their options, such as a MAC
    /// address or serial number, so the command prints them. It returns when the guest has released the devices.
    #[command(after_help = "Example:\n  quorate vm hotunplug web1 data")]
    Hotunplug {
        vm: String,
        /// IDs of disks and NICs
        #[arg(required = true, value_name = "DEVICE")]
        devices: Vec<String>,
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
    /// Set the security groups, rate limits, addresses or network of a NIC; applies to a running guest immediately
    #[command(after_help = "Omitted options keep their values. Use --addresses and --network in commands of their own.

Examples:
  quorate vm nic web1 net0 --groups web,admin
  quorate vm nic web1 net0 --rate-in 100Mbit --rate-out none
  quorate vm nic lb1 net0 --addresses 10.200.0.100
  quorate vm nic web1 net0 --network backend")]
    Nic(NicArgs),
    /// Capture the packets of a running VM's NIC, in the pcapng format
    ///
    /// The capture ends at a limit or with Ctrl-C. The exit code is 1 if the VM stops or migrates first; the file is
    /// then still valid. Only its owner can read the file.
    #[command(after_help = "Examples:
  quorate vm capture web1 --for 30s --write web1.pcapng
  quorate vm capture web1 | tcpdump -lnr - port 53")]
    Capture(CaptureArgs),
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
    /// The VM needs UEFI or BIOS. Without `remote-viewer` (package `virt-viewer`), the command prints a local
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
    Vnc {
        vm: String,
        /// Save a PNG screenshot instead of opening a viewer
        #[arg(long = "screenshot", value_name = "FILE")]
        picture: Option<PathBuf>,
    },
    /// Print the stored output of a VM's serial console, also of earlier runs and hosts
    ///
    /// The log has the last 256 KiB after each start or migration, and 1 MiB in total. Terminal escapes are removed.
    /// Output from a former project or pool user needs the role operator on the site.
    #[command(aliases = ["log", "logs"], after_help = "Example:\n  quorate vm serial-log web1")]
    SerialLog { vm: String },
    /// Save the memory of a running VM to a local ELF core file
    ///
    /// It needs the role admin. The guest is paused during the transfer. Only its owner can read the file, which
    /// contains the guest's passwords and keys. An existing file is never replaced, and an incomplete dump is deleted.
    #[command(after_help = "Example:\n  quorate vm dump web1 web1.core")]
    Dump { vm: String, file: PathBuf },
    /// Print an .rdp file that connects to the guest's own Remote Desktop server
    ///
    /// The address is the first that exists of: a floating IP address, a port forward to TCP port 3389, the address
    /// that the guest agent reports for a NIC on a bridge or a physical network, and the address on an overlay network.
    #[command(after_help = "Example:\n  quorate vm rdp win1 win1.rdp")]
    Rdp {
        vm: String,
        /// Write to this new file instead of standard output
        file: Option<PathBuf>,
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
    /// `quorate import FILE --upload --keep all` restores it.
    #[command(after_help = "Example:\n  quorate vm export web1 web1.ova")]
    Export { vm: String, file: PathBuf },
    /// Delete a stopped VM with its snapshots and the disks created with it; other disks and paths are kept
    #[command(after_help = "Example:\n  quorate vm stop web1 && quorate vm delete web1")]
    Delete {
        #[arg(required = true, value_name = "VM")]
        vms: Vec<String>,
    },
    /// Explain a VM's placement, or why it cannot be placed
    ///
    /// For a waiting VM, it shows which filter excludes each host now, and each storage job that the start waits for.
    /// For a stopped VM, it shows the placement of an earlier run, and with a role on the site, why a start would be
    /// rejected now.
    #[command(after_help = "Examples:\n  quorate vm why web1\n  quorate vm why web1 --at 812")]
    Why { vm: String },
}

// Verbs that take only VMs and do not wait. `vm::run` runs all of them in the same way. This is no doc comment,
// because clap would show it as the description of `quorate vm`.
#[derive(Debug, Subcommand)]
pub(crate) enum VmAction {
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
pub(crate) struct VmNames {
    #[arg(required = true, value_name = "VM")]
    vms: Vec<String>,
}

type ActionRoute = fn(&str) -> Request<WriteResponse>;

impl VmAction {
    /// The VMs, the route, and the text that follows `vm NAME` in the confirmation.
    pub(crate) fn vms_route_and_message(&self) -> (&[String], ActionRoute, &'static str) {
        match self {
            VmAction::Reset(names) => (&names.vms, routes::vms_reset, "is being reset"),
            VmAction::Pause(names) => (&names.vms, routes::vms_pause, "is being paused"),
            VmAction::Resume(names) => (&names.vms, routes::vms_resume, "is being resumed"),
            VmAction::CancelMigration(names) => (&names.vms, routes::vms_cancel_migration, "stays on its host"),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct SshArgs {
    /// The default user is the one in the VM's cloud-init settings
    #[arg(value_name = "[USER@]VM")]
    pub destination: String,
    /// Options for ssh, and a command to run
    #[arg(last = true, value_name = "ARGUMENT")]
    pub arguments: Vec<std::ffi::OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct VmFilters {
    /// Only the VMs on this host
    #[arg(long)]
    host: Option<String>,
    /// Only the VMs of this cluster
    #[arg(long)]
    cluster: Option<String>,
    /// Only the VMs with this tag
    #[arg(long)]
    tag: Option<String>,
    /// Only the VMs with this status, such as up or down
    #[arg(long, alias = "state")]
    status: Option<String>,
    /// Has no effect; `virsh list` needs it to include stopped VMs
    #[arg(long = "all", hide = true)]
    _all: bool,
}

impl VmFilters {
    /// The words of a search that also requires the filters.
    pub(crate) fn apply_to_search(self, search: Vec<String>) -> Vec<String> {
        // The names that `virsh` and `qm` print.
        let status = self.status.map(|status| match status.as_str() {
            "running" => "up".to_owned(),
            "stopped" => "down".to_owned(),
            _ => status,
        });
        let filters = [("host", self.host), ("cluster", self.cluster), ("tag", self.tag), ("status", status)];
        let mut conditions: Vec<String> =
            filters.into_iter().filter_map(|(field, value)| Some(format!("{field}=\"{}\"", value?))).collect();
        if conditions.is_empty() {
            return search;
        }
        conditions.extend((!search.is_empty()).then(|| format!("({})", search.join(" "))));
        vec![conditions.join(" and ")]
    }
}

// Not a doc comment, which clap would use as the help of the commands that include this option.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct ShutdownArgs {
    /// How long the guest gets to shut down before the operation fails, also with --no-wait
    ///
    /// By default, the guest gets `shutdown_ms` of its host, and the command waits for the result. The exit code
    /// is 1 if the shutdown has failed, and 5 if it is still in progress.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub timeout: Option<std::time::Duration>,
}
