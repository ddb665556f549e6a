//! End-to-end scenarios (`lab demo` and `lab show NAME`) that measure the product's guarantees.
//!
//! A scenario drives hosts through the `quorate` CLI, injects power, network and disk faults, and trusts only evidence
//! from outside the hosts: console lines and disk writes timestamped by the lab. It ends with a table of measurements
//! and `NAME: ok`, or with the first violated guarantee.
//!
//! [`stage`] is the shared harness.

mod agent;
mod agent_access;
pub(crate) mod benchmark;
mod clipboard;
mod clocks;
mod demo;
mod domains;
mod emulated_devices;
mod enterprise_linux;
mod failover;
mod fence_device;
mod firmware;
mod first_boot;
mod first_guest;
mod guest;
mod host_loss;
mod import;
mod install;
mod installer;
mod join;
mod lease;
mod memory;
mod migrate;
mod migrate_failures;
mod minority;
mod netboot;
mod network;
mod numa;
pub(crate) mod outside_guests;
mod overcommit;
mod passthrough;
mod plug;
mod portal;
mod poweroff;
pub(crate) mod probe;
pub(crate) mod q35;
mod readme;
mod reboot;
mod recover;
mod resize;
mod restart;
mod screen;
mod stage;
mod storage;
mod storm;
mod suspend;
mod table;
mod uefi;
mod viewer;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use clap::builder::PossibleValuesParser;
use futures::future::try_join_all;

use self::install::ExtraChecks;
use crate::machine::AcceleratorChoice;
use crate::paths::LabDir;
use crate::state::{HostId, System};

/// The scenarios of `lab show`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
    /// Three hosts, a guest, and the loss of the leader.
    Demo,
    /// Run the README's first cluster on three Debian hosts with systemd, then upgrade it.
    Install,
    /// Like `install`, plus disks on NFS and a LUN, a snapshot and a migration.
    InstallStorage,
    /// Like `install`, plus an installer ISO and a host reboot under five guests.
    Reboot,
    /// Hosts that resemble Enterprise Linux: `host add`, firewalld, a bond, HA, UEFI, and a site mixed with Debian.
    EnterpriseLinux,
    /// Host joins, rejected tokens, and a search for leaked secrets.
    Join,
    /// A Linux guest: console, vCPUs, ACPI shutdown, disk.
    Guest,
    /// cloud-init sets the hostname, SSH key and address of a Debian disk.
    FirstBoot,
    /// The UEFI half of `first-boot`, on one host.
    UefiBoot,
    /// UEFI variables stay consistent during writes, migration and host loss.
    Uefi,
    /// Check the host, import and boot libvirt, Proxmox VE and VMware VMs (one with `--runs 1`), and run an ISO once.
    Import,
    /// A VM with an empty disk boots from the network.
    Netboot,
    /// The network `default`: DHCP, DNS, NAT, isolation, encryption, and TCP connections across migrations.
    Network,
    /// Like `network`, on the README's first cluster of Debian hosts.
    NetworkDebian,
    /// A cloud image on the README's cluster: `vm ssh`, and an HTTP download across migrations.
    CloudImage,
    /// Physical networks: VLANs on three kinds of uplink, link state, and `network check` behind a faulty switch.
    Vlan,
    /// Security groups, rate limits, a mirror port and a capture, across migrations.
    SecurityGroups,
    /// Connections through port forwards and a floating address, across a migration and the loss of the former host.
    Inbound,
    /// On encrypted overlays: a router VM, routed networks, a keepalived pair, a PXE installation, and a removed host.
    Topology,
    /// Measure TCP on an encrypted overlay beside VXLAN in WireGuard that is configured by hand.
    WireguardThroughput,
    /// A VNC session survives migrations.
    Screen,
    /// TigerVNC and the portal exchange Korean text with a guest's clipboard, also after a migration and a reset.
    Clipboard,
    /// The QEMU guest agent: guest information, commands, accounts and trim; the serial log and a memory dump.
    Agent,
    /// A guest on a qcow2 image over a base, and one whose storage is full.
    Storage,
    /// Storage domains of each type on Debian hosts: snapshots, thin growth, the loss of the SPM, imports.
    Domains,
    /// Debian hosts lose the network together with their NFS server or iSCSI target.
    Outage,
    /// Live-migrate a guest back and forth between two hosts.
    Migrate,
    /// The source, the target or the leader loses power during a migration.
    MigrateFailures,
    /// A guest without virtio drivers boots from SATA with an e1000e NIC, and migrates under fio and iperf3.
    EmulatedDevices,
    /// Hot-plug a disk and a NIC, migrate, and unplug them.
    Plug,
    /// Guests with 150 % of a host's memory grow: with ballooning, without it, and with KSM.
    Overcommit,
    /// A guest with dedicated CPUs and two NUMA nodes starts, migrates and resets beside a shared guest.
    Numa,
    /// A running guest gets a vCPU and memory, and keeps them across migrations, a suspend and a reset.
    Resize,
    /// PCI passthrough, an SR-IOV VF, a mediated device and a USB stick; DMA after lease expiry; an HA restart.
    Passthrough,
    /// HA guests restart elsewhere after a host loss, and no disk has two writers.
    HostLoss,
    /// Three of five hosts become unreachable at once; then fencing is disarmed.
    Storm,
    /// Suspend a guest to disk, power-cycle its host, and resume it.
    Suspend,
    /// hostd dies or restarts under a guest, and during starts.
    Restart,
    /// The leader loses power.
    Failover,
    /// A host is partitioned: its lease guests pause in time and resume later.
    Lease,
    /// Two of three hosts are partitioned for a minute.
    Minority,
    /// All hosts lose power at once during writes.
    Poweroff,
    /// Recover the cluster after the permanent loss of two of three hosts.
    Recover,
    /// Advance all clocks by 400 days, then stop hostd for two years.
    Clocks,
    /// Benchmark the VMM against QEMU with the same guest on one host.
    Beside,
    /// Compare the firmware boot times of the VMM and QEMU.
    Firmware,
    /// Run the test suites and operating systems in `--guests` under the VMM and under QEMU, and compare the results.
    OutsideGuests,
    /// Compare what a guest sees under the VMM and under QEMU's `q35`, and check the features of the version 2 machines.
    Q35,
}

/// Twice the defaults, which is the least that idle emulated hosts sustain.
const SHORT_TIMERS: [(&str, u32); 3] = [("heartbeat_ms", 200), ("election_min_ms", 600), ("election_max_ms", 1200)];

impl Scenario {
    /// Whether the duration of an election is part of a result.
    fn needs_short_timers(self) -> bool {
        matches!(self, Scenario::Failover | Scenario::HostLoss)
    }

    fn host_count(self) -> u8 {
        match self {
            // The fourth host forms a second cluster.
            Scenario::Join => 4,
            // The fourth host runs Debian.
            Scenario::EnterpriseLinux => 4,
            Scenario::Storm => 5,
            Scenario::Clipboard | Scenario::WireguardThroughput => 2,
            // A third host would take CPU time from a guest that needs all of it.
            Scenario::EmulatedDevices | Scenario::Numa | Scenario::Q35 | Scenario::Resize => 2,
            Scenario::Beside
            | Scenario::Firmware
            | Scenario::Import
            | Scenario::Netboot
            | Scenario::OutsideGuests
            | Scenario::Overcommit
            | Scenario::UefiBoot => 1,
            _ => 3,
        }
    }

    fn system(self) -> System {
        match self {
            Scenario::Beside | Scenario::Firmware | Scenario::OutsideGuests | Scenario::Q35 => System::SmallWithQemu,
            Scenario::Install | Scenario::Reboot | Scenario::NetworkDebian => System::Debian,
            Scenario::Domains | Scenario::Outage | Scenario::InstallStorage | Scenario::CloudImage => {
                System::DebianWithStorage
            }
            Scenario::EnterpriseLinux => System::EnterpriseLinux,
            Scenario::Passthrough => System::SmallWithDevices,
            Scenario::Topology | Scenario::WireguardThroughput => System::SmallWithoutSimd,
            _ => System::Small,
        }
    }

    /// With two CPUs the emulator often hangs hosts that run guests; with one it rarely does.
    fn cpus(self) -> u32 {
        match self {
            Scenario::Demo
            | Scenario::Guest
            | Scenario::Install
            | Scenario::InstallStorage
            | Scenario::Reboot
            | Scenario::EnterpriseLinux
            | Scenario::FirstBoot
            | Scenario::UefiBoot
            | Scenario::Uefi
            | Scenario::Screen
            | Scenario::Clipboard
            | Scenario::Import
            | Scenario::Netboot
            | Scenario::Network
            | Scenario::NetworkDebian
            | Scenario::CloudImage
            | Scenario::Vlan
            | Scenario::SecurityGroups
            | Scenario::Inbound
            | Scenario::Topology
            | Scenario::WireguardThroughput
            | Scenario::Firmware
            | Scenario::Q35
            | Scenario::Agent
            | Scenario::Domains
            | Scenario::Outage
            | Scenario::OutsideGuests
            | Scenario::Storage => 1,
            Scenario::Migrate
            | Scenario::MigrateFailures
            | Scenario::EmulatedDevices
            | Scenario::Plug
            | Scenario::Overcommit
            | Scenario::Passthrough
            | Scenario::Suspend
            | Scenario::HostLoss
            | Scenario::Storm => 1,
            Scenario::Numa => numa::HOST_CPUS,
            // For the scheduler. The scenario takes the second CPU offline.
            Scenario::Resize => 2,
            // Keeps the timings comparable with earlier measurements.
            _ => 2,
        }
    }
}

/// Scenario options.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ScenarioOptions {
    #[arg(long, value_enum, default_value = "auto")]
    pub accel: AcceleratorChoice,
    /// CPUs per host [default: depends on the scenario].
    #[arg(long)]
    pub cpus: Option<u32>,
    /// Number of repetitions, for scenarios that repeat.
    #[arg(long)]
    pub runs: Option<u32>,
    /// One-way delay between all hosts, in milliseconds (scenario `failover`).
    #[arg(long, default_value_t = 0)]
    pub delay_ms: u32,
    /// Hang the leader's disk instead of powering it off (scenario `failover`).
    #[arg(long)]
    pub hang: bool,
    /// Give each host a fence device (scenario `host-loss`).
    #[arg(long)]
    pub fence_devices: bool,
    /// Inject only this fault (scenario `host-loss`).
    #[arg(long, value_enum)]
    pub blow: Option<host_loss::Fault>,
    /// Run only these comma-separated parts (scenarios `domains`, `enterprise-linux`, `outage`, `passthrough`,
    /// `q35` and `topology`).
    #[arg(long, value_parser = part_names(), value_delimiter = ',')]
    pub parts: Vec<String>,
    /// Make disks acknowledge FLUSH without persisting data. Power-loss scenarios must then fail.
    #[arg(long)]
    pub ignore_flush: bool,
    /// A qcow2 image of up to 1 GiB with cloud-init and curl (scenario `cloud-image`) [default: built by jepsen/lab/cloud-image]
    #[arg(long, value_name = "FILE")]
    pub image: Option<PathBuf>,
    /// A directory of guest images (scenario `outside-guests`, which is skipped without it).
    #[arg(long, env = "QUORATE_OUTSIDE_GUESTS", value_name = "DIR")]
    pub guests: Option<PathBuf>,
    /// Linux's sample module `mtty.ko`, built for the hosts' kernel (scenario `passthrough`).
    #[arg(long, value_name = "FILE")]
    pub mdev_module: Option<PathBuf>,
    /// Leave the lab running afterwards.
    #[arg(long)]
    pub keep: bool,
    /// Use the site that an earlier run with --keep has left running (scenario `enterprise-linux`).
    #[arg(long)]
    pub reuse: bool,
}

impl ScenarioOptions {
    /// Why none of the scenarios can run, if they lack an optional input.
    pub(crate) fn skip_reason(&self, scenarios: &[Scenario]) -> Option<&'static str> {
        (scenarios == [Scenario::OutsideGuests] && self.guests.is_none()).then_some(outside_guests::SKIP_REASON)
    }

    /// The selected parts, which must all belong to the scenario with the parts `T`.
    fn parts<T: ValueEnum>(&self) -> Result<Vec<T>> {
        let parse = |name: &String| {
            T::from_str(name, false)
                .ok()
                .with_context(|| format!("--parts {name} belongs to another scenario: see `lab show --help`"))
        };
        self.parts.iter().map(parse).collect()
    }
}

fn part_names() -> PossibleValuesParser {
    let domains = domains::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let passthrough = passthrough::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let q35 = q35::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let enterprise_linux = enterprise_linux::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let topology = network::topology::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    let outage = domains::outage::Part::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    PossibleValuesParser::new(
        domains.chain(enterprise_linux).chain(outage).chain(passthrough).chain(q35).chain(topology),
    )
}

/// Runs scenarios on a fresh lab, then shuts it down.
pub(crate) async fn run(dir: &LabDir, scenarios: &[Scenario], options: &ScenarioOptions) -> Result<()> {
    let requirements = |scenario: &Scenario| (scenario.system(), options.cpus.unwrap_or(scenario.cpus()));
    let first_scenario = scenarios.first().context("no scenario given")?;
    let (system, cpus) = requirements(first_scenario);
    ensure!(
        scenarios.iter().all(|scenario| requirements(scenario) == (system, cpus)),
        "these scenarios need different lab configurations"
    );
    ensure!(!options.reuse || scenarios == [Scenario::EnterpriseLinux], "only `enterprise-linux` supports --reuse");
    let has_ceph = scenarios == [Scenario::Domains] && options.parts::<domains::Part>()?.contains(&domains::Part::Ceph);
    let system = if has_ceph { System::DebianWithCeph } else { system };
    let hosts = match scenarios {
        [Scenario::Domains] if options.parts::<domains::Part>()? == [domains::Part::Multipath] => 2,
        [Scenario::EnterpriseLinux] if !enterprise_linux::needs_debian_host(&options.parts()?) => 3,
        [Scenario::Passthrough] => passthrough::required_host_count(&options.parts()?),
        [Scenario::Q35] if !q35::Part::Queues.is_selected(&options.parts()?) => 1,
        _ => scenarios.iter().map(|scenario| scenario.host_count()).max().unwrap_or_default(),
    };
    // The scheduler places a VM with two vCPUs only on a host with two CPUs.
    let has_two_vcpus = scenarios.contains(&Scenario::Q35) && q35::Part::Queues.is_selected(&options.parts()?);
    let cpus = if has_two_vcpus { cpus.max(2) } else { cpus };
    let memory_mib = match scenarios {
        [Scenario::Overcommit] => overcommit::HOST_MEMORY_MIB,
        [Scenario::Resize] => 3072,
        // The README's hosts have a guest each, and one an installer too.
        _ if system.is_debian() => 3072,
        _ => 2048,
    };
    let numa_nodes = if scenarios.contains(&Scenario::Numa) { numa::NODES } else { 0 };
    let mut stage = stage::ScenarioContext::start(dir, hosts, cpus, memory_mib, numa_nodes, system, options).await?;
    let mut result = Ok(());
    for scenario in scenarios {
        if scenario != first_scenario && result.is_ok() {
            result = stage.delete_all_vms().await;
        }
        if result.is_ok() {
            result = run_one(&mut stage, *scenario, options).await;
        }
        if let (Ok(()), Some(name)) = (&result, scenario.to_possible_value()) {
            println!("\n{}: ok", name.get_name());
        }
    }
    stage.finish(result, options.keep).await
}

async fn run_one(stage: &mut stage::ScenarioContext, scenario: Scenario, options: &ScenarioOptions) -> Result<()> {
    let runs = |default: u32| options.runs.unwrap_or(default);
    if scenario.needs_short_timers() {
        try_join_all(stage.hosts().map(|host| stage.set_timers(host, SHORT_TIMERS))).await?;
    }
    let result = match scenario {
        Scenario::Demo => demo::run(stage).await,
        Scenario::Install => install::run(stage, ExtraChecks::None).await,
        Scenario::InstallStorage => install::run(stage, ExtraChecks::SharedStorage).await,
        Scenario::Reboot => install::run(stage, ExtraChecks::InstallerAndReboot).await,
        Scenario::EnterpriseLinux => enterprise_linux::run(stage, &options.parts()?, options.reuse).await,
        Scenario::Join => join::run(stage).await,
        Scenario::Guest => first_guest::run(stage).await,
        Scenario::FirstBoot => first_boot::run(stage, HostId(2), Some(HostId(3))).await,
        Scenario::UefiBoot => first_boot::run(stage, HostId(1), None).await,
        Scenario::Uefi => uefi::run(stage, runs(200)).await,
        Scenario::Import => import::run(stage, options.runs == Some(1)).await,
        Scenario::Netboot => netboot::run(stage).await,
        Scenario::SecurityGroups => network::groups::run(stage).await,
        Scenario::Inbound => network::inbound::run(stage).await,
        Scenario::Topology => network::topology::run(stage, &options.parts()?).await,
        Scenario::WireguardThroughput => network::throughput::run(stage, runs(21)).await,
        Scenario::Vlan => network::vlan::run(stage).await,
        Scenario::Network | Scenario::NetworkDebian => network::run(stage, scenario.system(), runs(20)).await,
        Scenario::CloudImage => network::cloud_image::run(stage, options.image.as_deref(), runs(20)).await,
        Scenario::Screen => screen::run(stage, runs(20)).await,
        Scenario::Clipboard => clipboard::run(stage).await,
        Scenario::Agent => agent::run(stage).await,
        Scenario::Migrate => migrate::run(stage, runs(10)).await,
        Scenario::MigrateFailures => migrate_failures::run(stage, runs(12)).await,
        Scenario::EmulatedDevices => emulated_devices::run(stage, runs(20)).await,
        Scenario::HostLoss => host_loss::run(stage, runs(20), options.fence_devices, options.blow).await,
        Scenario::Storm => storm::run(stage).await,
        Scenario::Plug => plug::run(stage).await,
        Scenario::Passthrough => passthrough::run(stage, &options.parts()?, options.mdev_module.as_deref()).await,
        Scenario::Numa => numa::run(stage).await,
        Scenario::Resize => resize::run(stage, runs(10)).await,
        Scenario::Overcommit => overcommit::run(stage).await,
        Scenario::Suspend => suspend::run(stage).await,
        Scenario::Storage => storage::run(stage).await,
        Scenario::Domains => domains::run(stage, &options.parts()?, options.runs).await,
        Scenario::Q35 => q35::run(stage, &options.parts()?).await,
        Scenario::Outage => domains::outage::run(stage, &options.parts()?).await,
        Scenario::OutsideGuests => outside_guests::run(stage, options.guests.as_deref()).await,
        Scenario::Restart => restart::run(stage, runs(50)).await,
        Scenario::Failover => failover::run(stage, runs(20), options).await,
        Scenario::Lease => lease::run(stage, runs(20)).await,
        Scenario::Minority => minority::run(stage).await,
        Scenario::Recover => recover::run(stage).await,
        Scenario::Clocks => clocks::run(stage).await,
        Scenario::Beside => benchmark::run(stage, runs(5)).await,
        Scenario::Firmware => firmware::run(stage, runs(5)).await,
        Scenario::Poweroff => poweroff::run(stage, runs(20)).await,
    };
    match result {
        Ok(()) if options.ignore_flush => anyhow::bail!("the disks ignored FLUSH, but no data loss was detected"),
        Ok(()) => stage.check_vmm_overhead().await,
        result => result,
    }
}
