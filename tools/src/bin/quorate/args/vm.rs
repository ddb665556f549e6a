//! `quorate vm ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use hostd_api::spec::{DiskBody, VmSpecBody};
use statemachine::state::{MachineType, Nic};

use super::{
    CpuArgs, DuplicateArgs, FirstBootArgs, FirstBootFiles, InstanceType, MigrationArgs, OriginArgs, Os, Pages, Panic,
    Release, SchedulingArgs, Strategy, Wait, Watchdog, parse_clock_offset, parse_disk, parse_duration,
    parse_memory_mib, parse_nic,
};

#[derive(Debug, Subcommand)]
pub enum VmCommand {
    /// Define a VM
    #[command(after_help = "Examples:
  quorate vm create web1 --image debian-13.qcow2 --size 20GiB
  quorate vm create web2 --template debian-13 --instance-type medium --start
  quorate vm create old1 --disk id=root,path=/srv/vm/old1.qcow2,format=qcow2 --memory 2GiB --start
  quorate vm create web1 --kernel /srv/vm/vmlinuz --initrd /srv/vm/initrd.img --vcpus 2 --memory 1GiB \\
      --disk id=root,path=/srv/vm/web1.raw --cmdline 'console=ttyS0 root=/dev/vda1' --start --wait
  quorate vm create win1 --os windows --clock-offset +09:00 --disk id=root,path=/srv/vm/win1.qcow2,format=qcow2 --memory 4GiB
  quorate vm create db1 --file db1.json        the body of POST /v1/vms, JSON or YAML")]
    Create(Box<CreateArgs>),
    /// Change a VM; a changed machine takes effect at its next start, but disks and network cards come and leave at once
    #[command(after_help = "Example:\n  quorate vm change web1 --memory 2GiB --run-strategy always")]
    Change(Box<ChangeArgs>),
    /// List VMs
    #[command(after_help = "Example:\n  quorate vm list")]
    List,
    /// Everything about a VM
    #[command(after_help = "Example:\n  quorate vm show web1 -o yaml")]
    Show { vm: String },
    /// Start a VM, or resume it; the scheduler chooses the host
    #[command(after_help = "Example:\n  quorate vm start web1 --wait")]
    Start {
        vm: String,
        /// It must run on this host
        #[arg(long)]
        host: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Shut a VM down by its power button, or pull the plug
    #[command(after_help = "Examples:\n  quorate vm stop web1 --wait\n  quorate vm stop web1 --power-off")]
    Stop {
        vm: String,
        /// As pulling the plug: the guest is not asked; of a suspended one, its memory is thrown away
        #[arg(long)]
        power_off: bool,
        #[command(flatten)]
        wait: Wait,
    },
    #[command(flatten)]
    Action(VmAction),
    /// Move a running VM to another host without a restart; it runs while its memory and local disks are copied
    #[command(after_help = "Examples:\n  quorate vm migrate web1 --wait\n  quorate vm migrate web1 --to n2")]
    Migrate {
        vm: String,
        /// It must go to this host
        #[arg(long, alias = "host", value_name = "HOST")]
        to: Option<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Write a running VM down into a file of its host, and end it; `start` has it go on where it was
    #[command(after_help = "Example:\n  quorate vm suspend web1 --wait && quorate vm start web1 --wait")]
    Suspend {
        vm: String,
        #[command(flatten)]
        wait: Wait,
    },
    /// Give a VM disks and network cards more; a running one gets them at once
    #[command(after_help = "Example:\n  quorate vm plug web1 --disk id=data,path=/srv/vm/data.raw --wait")]
    Plug {
        vm: String,
        /// As for `vm create`
        #[arg(long, value_name = "DISK", value_parser = parse_disk, required_unless_present = "nic")]
        disk: Vec<DiskBody>,
        /// As for `vm create`
        #[arg(long, value_name = "NIC", value_parser = parse_nic)]
        nic: Vec<Nic>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Take disks and network cards away from a VM; a running one is asked to give them up. Disks are left alone
    #[command(after_help = "Example:\n  quorate vm unplug web1 data --wait")]
    Unplug {
        vm: String,
        /// Ids of disks and network cards
        #[arg(required = true, value_name = "DEVICE")]
        devices: Vec<String>,
        #[command(flatten)]
        wait: Wait,
    },
    /// Set the balloon target of a running VM: less memory, or again what it was started with
    #[command(after_help = "Example:\n  quorate vm memory web1 512MiB")]
    Memory {
        vm: String,
        #[arg(value_name = "SIZE", value_parser = parse_memory_mib)]
        memory: u64,
    },
    /// Talk to a VM on its serial console; Ctrl-] leaves
    #[command(after_help = "Examples:
  quorate vm console web1
  quorate vm console web1 --for 10s </dev/null | grep login:")]
    Console {
        vm: String,
        /// Leave after this time
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
        for_duration: Option<std::time::Duration>,
    },
    /// See a VM's screen in a VNC viewer, or save a picture of it
    #[command(after_help = "Examples:
  quorate vm screen web1                       opens remote-viewer, where that is installed
  quorate vm screen web1 --picture web1.png")]
    Screen {
        vm: String,
        /// Save what it shows now as PNG, and open nothing
        #[arg(long, value_name = "FILE")]
        picture: Option<PathBuf>,
    },
    /// Make a new VM with copies of the disks of another
    #[command(after_help = "Example:\n  quorate vm clone web1 web1-test --snapshot before-upgrade")]
    Clone(DuplicateArgs),
    /// Write a VM with its definition, own disks, UEFI variables and TPM state into an OVA on this machine, also while it runs
    #[command(after_help = "Example:\n  quorate vm export web1 web1.ova")]
    Export { vm: String, file: PathBuf },
    /// Delete a VM that is down, with its snapshots and the disks that were made with it; other disks, and paths, are left alone
    #[command(after_help = "Example:\n  quorate vm stop web1 --wait && quorate vm delete web1")]
    Delete { vm: String },
}

// Verbs that take only a VM and do not wait. `commands/vm.rs` runs all of them in the same way. This is no doc comment,
// because clap would show it as the description of `quorate vm`.
#[derive(Debug, Subcommand)]
pub enum VmAction {
    /// Reset a VM as its reset button does; it stays on its host
    #[command(after_help = "Example:\n  quorate vm reset web1")]
    Reset { vm: String },
    /// Stop a VM's processors; it keeps its memory and its place
    #[command(after_help = "Example:\n  quorate vm pause web1 && quorate vm resume web1")]
    Pause { vm: String },
    /// Let a paused VM go on; one that an error of a disk holds tries again at once
    #[command(after_help = "Example:\n  quorate vm resume web1")]
    Resume { vm: String },
    /// Let a VM stay that is on its way to another host
    #[command(after_help = "Example:\n  quorate vm cancel-migration web1")]
    CancelMigration { vm: String },
}

impl VmAction {
    /// The VM, the last segment of the API path, and the text that follows `vm NAME` in the confirmation.
    pub fn parts(&self) -> (&str, &'static str, &'static str) {
        match self {
            VmAction::Reset { vm } => (vm, "reset", "is being reset"),
            VmAction::Pause { vm } => (vm, "pause", "is being paused"),
            VmAction::Resume { vm } => (vm, "resume", "is being resumed"),
            VmAction::CancelMigration { vm } => (vm, "cancel-migration", "stays where it is"),
        }
    }
}

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Name, unique in the site: letters, digits, -, _, + and .
    #[arg(required_unless_present = "file")]
    pub name: Option<String>,
    /// Take the definition from a file (JSON or YAML), or - for standard input; options go over it
    #[arg(long, short, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// When it runs [default: manual]
    #[arg(long, value_enum)]
    pub run_strategy: Option<Strategy>,
    /// Name or id of its cluster. Conflicts with --template, whose VMs are created in Default [default: Default]
    #[arg(long)]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub origin: OriginArgs,
    #[command(flatten)]
    pub machine: MachineArgs,
    #[command(flatten)]
    pub scheduling: SchedulingArgs,
    /// Start it at once
    #[arg(long)]
    pub start: bool,
    /// With --start: wait until it runs
    #[command(flatten)]
    pub wait: Wait,
}

#[derive(Debug, Args)]
pub struct ChangeArgs {
    pub vm: String,
    /// A new name
    #[arg(long, value_name = "NAME")]
    pub rename: Option<String>,
    /// When it runs
    #[arg(long, value_enum)]
    pub run_strategy: Option<Strategy>,
    #[command(flatten)]
    pub machine: MachineArgs,
    #[command(flatten)]
    pub scheduling: SchedulingArgs,
    /// Boot without an initial RAM disk
    #[arg(long, conflicts_with = "initrd")]
    pub no_initrd: bool,
    /// Take all disks away
    #[arg(long, conflicts_with = "disk")]
    pub no_disks: bool,
    /// Take all CD-ROM drives away
    #[arg(long, conflicts_with = "cdrom")]
    pub no_cdroms: bool,
    /// Take all network cards away
    #[arg(long, conflicts_with = "nic")]
    pub no_nics: bool,
    /// Tell the guest nothing at its first boot
    #[arg(long, conflicts_with_all = ["host_name", "user", "address", "gateway", "dns", "user_data"])]
    pub no_first_boot: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Firmware {
    /// OVMF: EFI system partitions, as the disks of most systems of today have them
    Uefi,
    /// SeaBIOS: boot sectors, as disks of older guests have them
    Bios,
    /// A kernel file of the hosts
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

/// What a guest is made of; what is left out stays, or has its default.
#[derive(Debug, Clone, Default, PartialEq, Args)]
pub struct MachineArgs {
    /// What boots the disks; none for a kernel of the hosts [default: uefi without --kernel]
    #[arg(long, value_enum)]
    pub firmware: Option<Firmware>,
    /// Where UEFI keeps its variables: a file or device on the hosts, made at the first start [default: beside the first disk]
    #[arg(long, value_name = "PATH")]
    pub uefi_variables: Option<String>,
    /// A CD-ROM drive with this ISO image in it: a path of the hosts, disk:NAME, or `none`; once for each, and all of them
    #[arg(long, value_name = "PATH")]
    pub cdrom: Vec<String>,
    /// The system that it is for: Windows needs more of a hypervisor than others [default: other]
    #[arg(long, value_enum)]
    pub os: Option<Os>,
    /// What its hardware clock is ahead of UTC when it starts, as in +09:00 or -03:30: Windows keeps local time there [default: +00:00]
    #[arg(long, value_name = "OFFSET", value_parser = parse_clock_offset, allow_hyphen_values = true)]
    pub clock_offset: Option<i32>,
    /// Give it a TPM 2.0, in which systems keep the keys of their disks; by UEFI alone
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub tpm: Option<bool>,
    /// Have UEFI start only what is signed
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub secure_boot: Option<bool>,
    /// Have its virtio devices serve drivers from before virtio 1.0 too, as those of Linux before 4.0, and drivers without message-signalled
    /// interrupts
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub virtio_transitional: Option<bool>,
    /// Linux kernel: bzImage, or ELF with a PVH note; a path on the hosts
    #[arg(long, value_name = "PATH")]
    pub kernel: Option<String>,
    /// Initial RAM disk; a path on the hosts
    #[arg(long, value_name = "PATH")]
    pub initrd: Option<String>,
    /// Kernel command line
    #[arg(long, value_name = "TEXT")]
    pub cmdline: Option<String>,
    /// vCPUs and memory by one word, as in oVirt
    #[arg(long, value_enum, value_name = "TYPE", ignore_case = true)]
    pub instance_type: Option<InstanceType>,
    /// Number of virtual CPUs
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,
    /// Memory: 512MiB, 2GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_mib)]
    pub memory: Option<u64>,
    /// A disk: id=NAME,path=PATH[,OPTION...]; once for each, and all of them
    ///
    /// A disk of a storage domain has the path disk:NAME. Options: ro; shareable; format=raw|qcow2 [raw]; backing=PATH:FORMAT, once for each image under a qcow2 one, nearest
    /// first; on-error=stop|report|ignore|enospc [stop]; iops=N and mib-per-second=N, what it may do at most; discard=unmap|ignore
    /// [unmap], for space that the guest frees; block-size=512|4096|device [512]; bus=virtio|scsi [virtio], for a guest that has the
    /// driver virtio_scsi and not virtio_blk; slot=N, where the guest finds it.
    #[arg(long, value_name = "DISK", value_parser = parse_disk)]
    pub disk: Vec<DiskBody>,
    /// A network card: id=NAME,bridge=BRIDGE[,mac=ADDRESS][,slot=N]; once for each, and all of them
    #[arg(long, value_name = "NIC", value_parser = parse_nic)]
    pub nic: Vec<Nic>,
    /// Restart it elsewhere when its host is lost
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    pub ha: Option<bool>,
    /// What may end its right to run without its host's word
    #[arg(long, value_enum)]
    pub release: Option<Release>,
    /// What guest memory is made of
    #[arg(long, value_enum)]
    pub pages: Option<Pages>,
    /// When the guest's watchdog runs out [default: reset]
    #[arg(long, value_enum)]
    pub on_watchdog: Option<Watchdog>,
    /// When the guest's kernel panics [default: report]
    #[arg(long, value_enum)]
    pub on_panic: Option<Panic>,
    #[command(flatten)]
    pub cpu: CpuArgs,
    #[command(flatten)]
    pub first_boot: FirstBootArgs,
    #[command(flatten)]
    pub migration: MigrationArgs,
}

impl MachineArgs {
    /// Puts what was given over `spec`, of a VM of this name. `files`: what those hold that were named.
    pub fn apply(self, vm: &str, files: FirstBootFiles, spec: &mut VmSpecBody) {
        fn over<T>(field: &mut Option<T>, given: Option<T>) {
            if given.is_some() {
                *field = given;
            }
        }
        if let Some(firmware) = self.firmware {
            spec.machine = Some(firmware.into());
            if firmware != Firmware::None {
                // What a VM had before it had firmware.
                (spec.kernel, spec.initrd, spec.cmdline) =
                    (Some(String::new()), Some(String::new()), Some(String::new()));
            }
        }
        over(&mut spec.uefi_variables, self.uefi_variables);
        let image = |path: String| if path == "none" { String::new() } else { path };
        over(&mut spec.cdroms, (!self.cdrom.is_empty()).then(|| self.cdrom.into_iter().map(image).collect()));
        over(&mut spec.os, self.os.map(Into::into));
        over(&mut spec.clock_offset_minutes, self.clock_offset);
        over(&mut spec.tpm, self.tpm);
        over(&mut spec.secure_boot, self.secure_boot);
        over(&mut spec.virtio_transitional, self.virtio_transitional);
        over(&mut spec.kernel, self.kernel);
        over(&mut spec.initrd, self.initrd);
        over(&mut spec.cmdline, self.cmdline);
        let (vcpus, mib) = self.instance_type.map(InstanceType::vcpus_and_mib).unzip();
        over(&mut spec.vcpus, self.vcpus.or(vcpus));
        over(&mut spec.memory_mib, self.memory.or(mib));
        over(&mut spec.disks, (!self.disk.is_empty()).then_some(self.disk));
        over(&mut spec.nics, (!self.nic.is_empty()).then_some(self.nic));
        over(&mut spec.highly_available, self.ha);
        over(&mut spec.release, self.release.map(Into::into));
        over(&mut spec.pages, self.pages.map(Into::into));
        over(&mut spec.on_watchdog, self.on_watchdog.map(Into::into));
        over(&mut spec.on_panic, self.on_panic.map(Into::into));
        self.cpu.apply(&mut spec.cpu);
        self.first_boot.apply(vm, files, &mut spec.first_boot);
        self.migration.apply(&mut spec.migration);
    }
}
