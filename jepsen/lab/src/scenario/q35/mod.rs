//! `lab show q35`: a differential test of the version 2 machine types against QEMU's `q35`, and checks of the features
//! that these types added.
//!
//! [`launch`] runs a guest inside a host, and the guest (`jepsen/lab/guest-disk/probe`) writes a raw dump of its hardware.
//! [`dump`] loads a dump, [`hardware`] and [`acpi`] turn it into [`facts`], and [`compare`] matches each difference
//! with a reason. [`queues`] is the only part that needs a cluster.

mod acpi;
mod acpica;
pub(super) mod compare;
pub(super) mod dump;
pub(super) mod facts;
mod hardware;
pub(crate) mod launch;
mod queues;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use self::launch::{DISK_COUNT, SCRATCH_DISK, Task};
use super::migrate::field_value;
use super::stage::{ScenarioContext, first_line};
use super::table::ResultTable;
use crate::image::{self, root_disk::Kind};
use crate::nbd::ROOT_DISK;
use crate::paths::LabDir;
use crate::state::HostId;

pub(super) const HOST: HostId = HostId(1);
/// The shared disks that hold the guest's root disk, without and with `pci=nomsi`.
const BOOT_DISK: &str = "shared";
const NO_MSI_BOOT_DISK: &str = ROOT_DISK;
const REASONS_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/q35/reasons");
/// The emulator occasionally hangs a host.
const MAX_ATTEMPTS: u32 = 3;
/// With this many devices, UEFI's timer handler outlasts the lab's usual 100 ms, which crashes the emulator.
const MIN_TIMER_PERIOD_US: u32 = 1_000_000;
/// Each poll takes CPU time from the guest.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A host that does not respond for this long is hung.
const POLL_TIMEOUT_S: u64 = 45;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// Compare `q-bios-2` with QEMU's `q35`, and check its ACPI tables.
    Bios,
    /// A guest with `pci=nomsi` boots, pings, and inflates its balloon.
    NoMsi,
    /// A guest with 64 disks boots from the last one.
    Disks,
    /// Multiqueue, the control queue, hot plug, and the announcement of a VLAN after a migration.
    Queues,
    /// Like `bios`, for `q-uefi-2`. It comes last, because UEFI can crash the emulator.
    Uefi,
}

impl Part {
    /// An empty selection means all parts.
    pub(crate) fn is_selected(self, selected: &[Part]) -> bool {
        selected.is_empty() || selected.contains(&self)
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct CompareOptions {
    /// Compare the dumps of the part `uefi` instead of `bios`.
    #[arg(long)]
    uefi: bool,
    /// The file with the reasons for the differences.
    #[arg(long, default_value = REASONS_FILE)]
    reasons: PathBuf,
}

/// Runs the remaining parts after a failure too, because they are independent and a lab is slow to start.
pub(crate) async fn run(stage: &mut ScenarioContext, parts: &[Part]) -> Result<()> {
    install_disk(stage, BOOT_DISK, true)?;
    if Part::NoMsi.is_selected(parts) || Part::Disks.is_selected(parts) {
        install_disk(stage, NO_MSI_BOOT_DISK, false)?;
    }
    let (mut table, mut failures) = (ResultTable::default(), Vec::new());
    for part in Part::value_variants().iter().filter(|part| part.is_selected(parts)) {
        let result = match part {
            Part::Bios => dump_and_compare(stage, false, &mut table).await,
            Part::Uefi => dump_and_compare(stage, true, &mut table).await,
            Part::NoMsi => check_without_msi(stage, &mut table).await,
            Part::Disks => check_disk_slots(stage, &mut table).await,
            Part::Queues => queues::run(stage, &mut table).await,
        };
        if let Err(error) = result {
            println!("  part {part:?} failed: {error:#}");
            failures.push(format!("part {part:?}: {}", first_line(&error)));
        }
    }
    table.print();
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

fn install_disk(stage: &ScenarioContext, export: &str, msi: bool) -> Result<()> {
    stage.fill_shared_disk(export, &image::root_disk(&stage.dir, Kind::Probe { msi }, &mut |text| println!("{text}"))?)
}

fn results_directory(dir: &LabDir, uefi: bool) -> PathBuf {
    dir.root().join("q35").join(if uefi { "uefi" } else { "bios" })
}

async fn dump_and_compare(stage: &ScenarioContext, uefi: bool, table: &mut ResultTable) -> Result<()> {
    let directory = results_directory(&stage.dir, uefi);
    let firmware = if uefi { " --uefi" } else { "" };
    // Keep either dump even if the other boot fails.
    let mut results = Vec::new();
    for (program, option) in [("vmm", ""), ("qemu", " --qemu")] {
        let booted = boot(stage, Task::Dump, &format!("{option}{firmware}")).await;
        results
            .push(booted.and_then(|_| dump::extract(&stage.dir.shared_disk(SCRATCH_DISK), &directory.join(program))));
    }
    results.into_iter().collect::<Result<()>>()?;
    compare_dumps(&directory, Path::new(REASONS_FILE))?;
    table.row(&format!("{}: unexplained differences, ACPICA errors", if uefi { "UEFI" } else { "BIOS" }), "0", "0");
    Ok(())
}

/// `lab compare-q35`.
pub(crate) fn compare_saved(dir: &LabDir, options: &CompareOptions) -> Result<()> {
    compare_dumps(&results_directory(dir, options.uefi), &options.reasons)
}

fn compare_dumps(directory: &Path, reasons: &Path) -> Result<()> {
    let rules = compare::load_rules(reasons)?;
    let (qemu, vmm) = (directory.join("qemu"), directory.join("vmm"));
    let acpi_result = acpica::check(&vmm.join("acpi"));
    match &acpi_result {
        Ok(()) => println!("iasl and acpiexec accept the VMM's ACPI tables"),
        Err(error) => println!("{error:#}"),
    }
    let differences = compare::differences(&dump::collect_facts(&qemu)?, &dump::collect_facts(&vmm)?);
    let (markdown, path) = (compare::markdown(&differences, &rules), directory.join("differences.md"));
    std::fs::write(&path, &markdown).with_context(|| format!("write {}", path.display()))?;
    println!("\n{markdown}\nsaved as {}", path.display());
    for pattern in compare::unused_patterns(&differences, &rules) {
        println!("unused pattern: {pattern}");
    }
    let unexplained: Vec<_> = differences.iter().filter(|difference| difference.reason(&rules).is_none()).collect();
    unexplained.iter().for_each(|difference| println!("no reason: {difference}"));
    let count = unexplained.len();
    ensure!(count == 0, "{count} differences have no reason: fix the VMM, or add them to {}", reasons.display());
    acpi_result
}

async fn check_without_msi(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    let output = boot(stage, Task::NoMsi, "").await?;
    let line = output.lines().find(|line| line.contains("probe: interrupts ")).unwrap_or_default();
    let intx = field_value(line, "intx").filter(|count| *count != "0" && field_value(line, "msi") == Some("0"));
    let intx = intx.with_context(|| format!("expected only INTx interrupts, but the guest reports {line:?}"))?;
    table.row("pci=nomsi: boot, ping and balloon", format!("{intx} INTx lines, no MSI"), "no MSI");
    Ok(())
}

async fn check_disk_slots(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    let output = boot(stage, Task::Disks, "").await?;
    let mut reported_disks: Vec<&str> =
        output.lines().filter_map(|line| Some(line.split_once("probe: disk ")?.1.trim())).collect();
    reported_disks.sort_unstable();
    let content = |slot| if slot == DISK_COUNT { "partitions".to_owned() } else { launch::disk_content(slot) };
    let expected: Vec<String> =
        (1..=DISK_COUNT).map(|slot| format!("{} {}", launch::disk_id(slot), content(slot))).collect();
    ensure!(
        reported_disks == expected,
        "expected {DISK_COUNT} disks with their own content, but the guest sees {reported_disks:?}"
    );
    table.row("disks with the right serial number and content", reported_disks.len().to_string(), "64");
    Ok(())
}

/// Runs a guest until it has finished its task, and returns its console output.
async fn boot(stage: &ScenarioContext, task: Task, options: &str) -> Result<String> {
    // One online vCPU has too few interrupt vectors for the MSIs of 64 disks and 72 root ports.
    let disk = if task == Task::Dump { BOOT_DISK } else { NO_MSI_BOOT_DISK };
    run_in_host(stage, &format!("q35 --task {} --boot-disk {disk}{options}", task.name()), MIN_TIMER_PERIOD_US).await
}

/// Runs `lab in-host ARGUMENTS`, which boots a guest, and returns its output. Retries if the emulator fails.
pub(super) async fn run_in_host(stage: &ScenarioContext, arguments: &str, min_timer_period_us: u32) -> Result<String> {
    for _ in 0..MAX_ATTEMPTS {
        stage.log_step(&format!("boot a guest: {arguments}"));
        match launch_and_wait(stage, arguments, min_timer_period_us).await {
            Ok((true, output)) => return Ok(output),
            Ok((false, output)) => bail!("the guest ({arguments}) did not finish its task:\n{output}"),
            Err(error) => println!("  {HOST} failed ({}); retrying", first_line(&error)),
        }
        stage.power(HOST, crate::control::PowerAction::Off).await?;
        stage.power(HOST, crate::control::PowerAction::On).await?;
    }
    bail!("{HOST} failed in all {MAX_ATTEMPTS} attempts (docs/development/lab.md, Limits of the emulator)")
}

/// The scheduler needs hosts with two CPUs for a VM with two vCPUs, but the emulator crashes if guests run on both.
pub(super) async fn set_second_cpu_online(stage: &ScenarioContext, is_online: bool) -> Result<()> {
    let file = "/sys/devices/system/cpu/cpu1/online";
    for host in stage.hosts() {
        stage.sh(host, &format!("[ ! -e {file} ] || echo {} >{file}", u8::from(is_online))).await?;
    }
    Ok(())
}

/// Returns whether the guest succeeded, and its output. An error means that the host hung or rebooted.
async fn launch_and_wait(stage: &ScenarioContext, arguments: &str, min_timer_period_us: u32) -> Result<(bool, String)> {
    set_second_cpu_online(stage, false).await?;
    stage.sh(HOST, &format!("echo {min_timer_period_us} >/sys/module/kvm/parameters/min_timer_period_us")).await?;
    let run = format!("/usr/bin/lab in-host {arguments} >/run/q35.log 2>&1; echo $? >/run/q35.code");
    stage.sh(HOST, &format!(": >/run/q35.code; (setsid sh -c '{run}' </dev/null >/dev/null 2>&1 &)")).await?;
    let deadline = Instant::now() + 2 * launch::TIMEOUT;
    while Instant::now() < deadline {
        tokio::time::sleep(POLL_INTERVAL).await;
        let poll = stage.run_with_timeout(HOST, &["/bin/cat", "/run/q35.code"], POLL_TIMEOUT_S).await?;
        ensure!(poll.code == 0, "{HOST} rebooted");
        if !poll.stdout.is_empty() {
            return Ok((poll.stdout.trim() == "0", stage.sh(HOST, "cat /run/q35.log").await?));
        }
    }
    bail!("`lab in-host {arguments}` did not exit")
}
