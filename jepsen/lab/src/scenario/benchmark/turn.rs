//! One turn, inside the host: starts a guest under one of the programs, benchmarks it, migrates it and stops it.

use std::fs::File;
use std::io::Read;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::json;

use super::console::{ConsoleInput, ConsoleLog, wait_for_command_end};
use super::devices::{Disk, Tap};
use super::figures::{Measure, Measurements};
use super::guest::{self, PROGRAM_OFFSET_MIB};
use super::migration::migrate_guest;
use super::peer::{self, Hypervisor, LaunchSpec, RAM_MIB};
use super::wire::ControlConnection;
use crate::scenario::memory::{MemoryOverhead, overhead_beyond_ram};

/// In memory, as is all that a turn leaves behind.
pub(crate) const DIRECTORY: &str = "/run/beside";
/// For each pattern of requests, and for the network.
const MEASURE_SECONDS: u64 = 3;
/// The guest counts once a second and is idle by then.
const IDLE_MARKER: &str = " n=15 ";
const RECEIVER_ADDRESS: &str = "10.77.0.1:9000";

#[derive(Debug, clap::Args)]
pub(crate) struct TurnOptions {
    #[arg(long, value_enum)]
    peer: Hypervisor,
    #[arg(long)]
    vcpus: u32,
}

/// A running program. It ends when dropped.
struct HypervisorProcess {
    child: Child,
    started: Instant,
}

impl HypervisorProcess {
    fn start(peer: Hypervisor, launch: &LaunchSpec<'_>) -> Result<HypervisorProcess> {
        std::fs::create_dir_all(launch.directory).context("make the program's directory")?;
        let mut command: Command = peer.command(launch)?;
        let output = File::create(launch.directory.join("output")).context("create the output file")?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let started = Instant::now();
        let child = command.spawn().with_context(|| format!("start {command:?}"))?;
        Ok(HypervisorProcess { child, started })
    }
}

impl Drop for HypervisorProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Takes a turn; its figures as JSON.
pub(crate) fn run_benchmark(options: &TurnOptions) -> Result<String> {
    let directory = Path::new(DIRECTORY);
    let result = measure_hypervisor(options, directory);
    let output = |name: &str| std::fs::read_to_string(directory.join(name).join("output")).unwrap_or_default();
    let measurements =
        result.with_context(|| format!("{:?}: {}{}", options.peer, output("first"), output("second")))?;
    Ok(serde_json::to_string(&measurements)?)
}

fn memory_overhead(pid: u32) -> Result<MemoryOverhead> {
    let path = format!("/proc/{pid}/smaps");
    let smaps = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    overhead_beyond_ram(&smaps, RAM_MIB)
}

fn measure_hypervisor(options: &TurnOptions, directory: &Path) -> Result<Measurements> {
    let TurnOptions { peer, vcpus } = *options;
    let (source_dir, target_dir) = (directory.join("first"), directory.join("second"));
    std::fs::create_dir_all(directory).context("make the turn's directory")?;
    let disk = Disk::create(directory)?;
    let mut measurements = Measurements::new();

    let tap = Tap::create()?;
    let launch_spec = |directory, tap: &Tap, incoming| {
        anyhow::Ok(LaunchSpec { vcpus, directory, disk: &disk.device, tap: tap.inheritable_fd()?, incoming })
    };
    let mut source = HypervisorProcess::start(peer, &launch_spec(&source_dir, &tap, false)?)?;
    drop(tap);
    let mut log = ConsoleLog::in_directory(&source_dir);
    let (booted_at, _) = log.wait_for_text("quorate-guest up", &mut source.child)?;
    measurements.insert(Measure::InitS, (booted_at - source.started).as_secs_f64());

    if peer == Hypervisor::Vmm {
        // Like hostd's periodic request, this makes the VMM release its boot-only memory.
        ControlConnection::connect(&peer::control_socket(&source_dir))?.request(json!({"method": "metrics"}))?;
    }
    log.wait_for_text(IDLE_MARKER, &mut source.child)?;
    let overhead = memory_overhead(source.child.id())?;
    measurements.insert(Measure::PssMib, overhead.pss_mib());
    measurements.insert(Measure::PrivateMib, overhead.private_kib as f64 / 1024.0);

    let mut keyboard = ConsoleInput::connect(peer, &source_dir)?;
    let unpack =
        format!("dd if=/dev/vda bs=1M skip={PROGRAM_OFFSET_MIB} count={} iflag=direct | tar -x -C /", disk.program_mib);
    keyboard.type_line(&unpack)?;
    wait_for_command_end(&mut log, &mut source.child)?;
    keyboard.type_line(&format!("/usr/bin/lab in-guest blocks --device /dev/vda --seconds {MEASURE_SECONDS}"))?;
    measurements.extend(guest::parse_measurements(&wait_for_command_end(&mut log, &mut source.child)?)?);

    let receiver = spawn_receiver()?;
    keyboard.type_line(&format!("/usr/bin/lab in-guest send --to {RECEIVER_ADDRESS} --seconds {MEASURE_SECONDS}"))?;
    let output = wait_for_command_end(&mut log, &mut source.child)?;
    ensure!(output.contains("sent"), "the guest sent nothing: {output}");
    let rate = receiver.join().map_err(|_| anyhow!("the receiver thread panicked"))??;
    measurements.insert(Measure::NetworkMibS, rate);

    let tap = Tap::create()?;
    let mut target = HypervisorProcess::start(peer, &launch_spec(&target_dir, &tap, true)?)?;
    drop(tap);
    let migration = migrate_guest(peer, &source_dir, &target_dir)?;
    measurements.insert(Measure::MigrationS, migration.total.as_secs_f64());
    measurements.insert(Measure::DowntimeMs, migration.downtime.as_secs_f64() * 1000.0);
    // Counter output on the target confirms the migration.
    ConsoleLog::in_directory(&target_dir).wait_for_text("counter boot=", &mut target.child)?;
    Ok(measurements)
}

/// Accepts one connection and returns its throughput in MiB/s.
fn spawn_receiver() -> Result<JoinHandle<Result<f64>>> {
    let listener = TcpListener::bind(RECEIVER_ADDRESS).with_context(|| format!("listen on {RECEIVER_ADDRESS}"))?;
    Ok(std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().context("accept the guest's connection")?;
        let mut buffer = vec![0; 256 << 10];
        let (started, mut bytes) = (Instant::now(), 0);
        loop {
            match stream.read(&mut buffer).context("read from the guest")? {
                0 => return Ok(bytes as f64 / f64::from(1 << 20) / started.elapsed().as_secs_f64()),
                count => bytes += count,
            }
        }
    }))
}
