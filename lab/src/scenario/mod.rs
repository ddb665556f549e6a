//! Whole stories told by a lab: `lab demo`, and `lab show NAME`, which measure what the product promises.
//!
//! A story drives hosts as an operator would (the `quorate` program, through the host's guest agent), disturbs
//! them as the world would (power, network, disks), and believes only witnesses outside the hosts: console lines
//! and disk writes stamped by the lab's clock. Each ends with a table of what was measured and `NAME: ok`, or with
//! the first promise that was broken.
//!
//! [`stage`] is what every story stands on; each other file is a story.

mod agent;
pub mod beside;
mod clocks;
mod demo;
mod domains;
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
mod plug;
mod portal;
mod poweroff;
pub mod probe;
mod readme;
mod reboot;
mod recover;
mod restart;
mod screen;
mod stage;
mod storage;
mod storm;
mod suspend;
mod table;
mod uefi;
mod viewer;

use anyhow::{Context, Result, ensure};

use self::install::Extra;
use crate::machine::AcceleratorChoice;
use crate::paths::LabDir;
use crate::state::{HostId, System};

/// What `lab show` can show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Story {
    /// The main job: three hosts, a guest, the loss of the leader.
    Demo,
    /// The README's first cluster, typed line by line on three Debian hosts with systemd; then an upgrade.
    Install,
    /// The same; then the guest gets disks on NFS and on a LUN, a snapshot, and migrates with them.
    InstallStorage,
    /// As `install`; an installer's ISO image boots, and a host is rebooted under five guests.
    Reboot,
    /// How a host gets in, who is refused and in what words, and that no secret leaks.
    Join,
    /// A Linux guest: console, vCPUs, ACPI shutdown, disk.
    Guest,
    /// A Debian root disk takes name, key and address from a seed at its first boot.
    FirstBoot,
    /// The UEFI half of `first-boot`, on one host.
    UefiBoot,
    /// UEFI variables, whole at every moment, while their guest writes them, moves and loses its host.
    Uefi,
    /// Machines of libvirt, Proxmox VE and VMware are imported and boot, with `--runs 1` one of them; an installer's ISO image boots.
    Import,
    /// A VM with an empty disk boots what its network offers.
    Netboot,
    /// Somebody looks at a guest's screen and types there, while the guest moves.
    Screen,
    /// A guest with QEMU's guest agent: its facts as events, programs, freezing.
    Agent,
    /// A guest on a qcow2 image over a base, and one whose storage is full.
    Storage,
    /// Storage domains of each type on Debian hosts: snapshots, thin growth, the loss of the SPM, imports.
    Domains,
    /// Debian hosts lose the network and their NFS server for a minute, with fencing armed and disarmed.
    Outage,
    /// A guest moves between two hosts while it runs, back and forth.
    Migrate,
    /// Its source, its target or the leader loses its power on the way.
    MigrateFailures,
    /// A disk and a network card come to a guest that runs, move with it, and leave it.
    Plug,
    /// Highly available guests run elsewhere when their host is lost, and no disk has two writers.
    HostLoss,
    /// Three of five hosts fall silent at once; and fencing is disarmed.
    Storm,
    /// A guest becomes a file of its host, which loses its power, and goes on where it was.
    Suspend,
    /// hostd dies or restarts under a guest, and during starts.
    Restart,
    /// The leader loses its power.
    Failover,
    /// A host is cut off: its lease guests pause in time and go on later.
    Lease,
    /// Two of three hosts are cut off for a minute.
    Minority,
    /// All hosts lose their power at once while commands are written.
    Poweroff,
    /// Two of three hosts are lost for good, and the third goes on.
    Recover,
    /// The clocks of all hosts run through 400 days, then hostd is off for two years.
    Clocks,
    /// The vmm and QEMU run the same guest in one host, by turns.
    Beside,
    /// The vmm and QEMU boot the same disk by the same firmware, by turns.
    Firmware,
}

impl Story {
    fn hosts(self) -> u8 {
        match self {
            // The fourth is another cluster.
            Story::Join => 4,
            Story::Storm => 5,
            Story::Beside | Story::Firmware | Story::Import | Story::Netboot | Story::UefiBoot => 1,
            _ => 3,
        }
    }

    fn system(self) -> System {
        match self {
            Story::Beside | Story::Firmware => System::SmallWithQemu,
            Story::Install | Story::Reboot => System::Debian,
            Story::Domains | Story::Outage | Story::InstallStorage => System::DebianWithStorage,
            _ => System::Small,
        }
    }

    /// With two processors the emulator stops hosts that run guests in many runs, with one in hardly any.
    fn cpus(self) -> u32 {
        match self {
            Story::Demo
            | Story::Guest
            | Story::Install
            | Story::InstallStorage
            | Story::Reboot
            | Story::FirstBoot
            | Story::UefiBoot
            | Story::Uefi
            | Story::Screen
            | Story::Import
            | Story::Netboot
            | Story::Firmware
            | Story::Agent
            | Story::Domains
            | Story::Outage
            | Story::Storage => 1,
            Story::Migrate | Story::MigrateFailures | Story::Plug | Story::Suspend | Story::HostLoss | Story::Storm => {
                1
            }
            // Times that were always measured so.
            _ => 2,
        }
    }
}

/// How a story is told.
#[derive(Debug, Clone, clap::Args)]
pub struct StoryOptions {
    #[arg(long, value_enum, default_value = "auto")]
    pub accel: AcceleratorChoice,
    /// Processors of a host; left out, as the story needs them.
    #[arg(long)]
    pub cpus: Option<u32>,
    /// How often a story with repetitions repeats itself.
    #[arg(long)]
    pub runs: Option<u32>,
    /// Slow links between all hosts, one way, in milliseconds (story `failover`).
    #[arg(long, default_value_t = 0)]
    pub delay_ms: u32,
    /// The leader's disk hangs, instead of losing power (story `failover`).
    #[arg(long)]
    pub hang: bool,
    /// Hosts can be switched off by each other (story `host-loss`).
    #[arg(long)]
    pub fence_devices: bool,
    /// Hosts are lost in this way alone (story `host-loss`).
    #[arg(long, value_enum)]
    pub blow: Option<host_loss::Blow>,
    /// These parts alone, separated by commas (story `domains`).
    #[arg(long, value_enum, value_delimiter = ',')]
    pub parts: Vec<domains::Part>,
    /// Disks that lie: FLUSH is answered and nothing becomes durable by it. Stories of power must then break off.
    #[arg(long)]
    pub ignore_flush: bool,
    /// Leave the lab up afterwards, to look around.
    #[arg(long)]
    pub keep: bool,
}

/// Tells stories on a fresh lab, and takes the lab down after them.
pub async fn tell(dir: &LabDir, stories: &[Story], options: &StoryOptions) -> Result<()> {
    let needs = |story: &Story| (story.system(), options.cpus.unwrap_or(story.cpus()));
    let first = stories.first().context("no story")?;
    let (system, cpus) = needs(first);
    ensure!(stories.iter().all(|story| needs(story) == (system, cpus)), "these stories need labs of their own");
    let hosts = match (stories, &options.parts[..]) {
        ([Story::Domains], [domains::Part::Multipath]) => 2,
        _ => stories.iter().map(|story| story.hosts()).max().unwrap_or_default(),
    };
    let mut stage = stage::Stage::set(dir, hosts, cpus, system, options).await?;
    let mut told = Ok(());
    for story in stories {
        if story != first && told.is_ok() {
            told = stage.clear().await;
        }
        if told.is_ok() {
            told = act(&mut stage, *story, options).await;
        }
        if let (Ok(()), Some(name)) = (&told, clap::ValueEnum::to_possible_value(story)) {
            println!("\n{}: ok", name.get_name());
        }
    }
    stage.leave(told, options.keep).await
}

async fn act(stage: &mut stage::Stage, story: Story, options: &StoryOptions) -> Result<()> {
    let runs = |default: u32| options.runs.unwrap_or(default);
    let told = match story {
        Story::Demo => demo::tell(stage).await,
        Story::Install => install::tell(stage, Extra::None).await,
        Story::InstallStorage => install::tell(stage, Extra::SharedStorage).await,
        Story::Reboot => install::tell(stage, Extra::InstallerAndReboot).await,
        Story::Join => join::tell(stage).await,
        Story::Guest => first_guest::tell(stage).await,
        Story::FirstBoot => first_boot::tell(stage, HostId(2), Some(HostId(3))).await,
        Story::UefiBoot => first_boot::tell(stage, HostId(1), None).await,
        Story::Uefi => uefi::tell(stage, runs(200)).await,
        Story::Import => import::tell(stage, options.runs == Some(1)).await,
        Story::Netboot => netboot::tell(stage).await,
        Story::Screen => screen::tell(stage, runs(20)).await,
        Story::Agent => agent::tell(stage).await,
        Story::Migrate => migrate::tell(stage, runs(10)).await,
        Story::MigrateFailures => migrate_failures::tell(stage, runs(12)).await,
        Story::HostLoss => host_loss::tell(stage, runs(20), options.fence_devices, options.blow).await,
        Story::Storm => storm::tell(stage).await,
        Story::Plug => plug::tell(stage).await,
        Story::Suspend => suspend::tell(stage).await,
        Story::Storage => storage::tell(stage).await,
        Story::Domains => domains::tell(stage, &options.parts, runs(50)).await,
        Story::Outage => domains::outage::run(stage).await,
        Story::Restart => restart::tell(stage, runs(50)).await,
        Story::Failover => failover::tell(stage, runs(20), options).await,
        Story::Lease => lease::tell(stage, runs(20)).await,
        Story::Minority => minority::tell(stage).await,
        Story::Recover => recover::tell(stage).await,
        Story::Clocks => clocks::tell(stage).await,
        Story::Beside => beside::tell(stage, runs(5)).await,
        Story::Firmware => firmware::tell(stage, runs(5)).await,
        Story::Poweroff => poweroff::tell(stage, runs(20)).await,
    };
    match told {
        Ok(()) if options.ignore_flush => anyhow::bail!("the disks lied, and nothing was found missing"),
        Ok(()) => stage.vmms_are_light().await,
        told => told,
    }
}
