//! `lab`: a data center of emulated hosts on one machine.
//!
//! Each host is a QEMU process with a working /dev/kvm (emulated AMD SVM if the machine has no hardware
//! virtualization), a disk that loses unflushed writes on power loss, and a tap in the lab's network namespace. Witness
//! files outside the hosts record all writes to shared disks and all guest console output, timestamped by a clock that
//! no injected fault affects.
//!
//! `main` parses a command, `control` sends it to the daemon, and `daemon::hosts` executes it through `machine` (QEMU),
//! `qmp`, `agent` (qemu-guest-agent), `net` and `nbd`. `lifecycle` brings a lab up and down, and `image` builds the
//! boot images.

mod agent;
mod clock;
mod console;
mod control;
mod daemon;
mod host_devices;
mod image;
mod in_host;
mod lifecycle;
mod machine;
mod nbd;
mod net;
mod paths;
mod process;
mod qmp;
mod report;
mod scenario;
mod secrets;
mod state;
mod witness;

use std::io::{Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::{Parser, Subcommand};

use control::{LinkChange, PowerAction, Request};
use machine::AcceleratorChoice;
use paths::LabDir;
use state::{HostId, LabConfig, LabState, MAX_HOSTS, System};

/// The exit code of a skipped suite in `.ci/suites.toml`.
const EXIT_SKIPPED: u8 = 77;

/// A data center of emulated hosts with real KVM, on this machine.
#[derive(Parser)]
#[command(name = "lab", version)]
struct Cli {
    /// The lab's directory [default: .lab in the repository].
    #[arg(long, env = "QUORATE_LAB_DIR", global = true)]
    dir: Option<PathBuf>,
    #[command(subcommand)]
    command: LabCommand,
}

#[derive(Subcommand)]
enum LabCommand {
    /// Build the host and guest images; a host boots the new image at its next power-on.
    Image {
        /// Directory with hostd, quorate and vmm [default: $QUORATE_PROGRAMS, or the directory of this binary].
        #[arg(long)]
        binaries: Option<PathBuf>,
    },
    /// Download the kernels and packages of the images, and build the guests' images. This needs no other binary.
    Fetch,
    /// Start a lab and wait until all hosts respond.
    Up {
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_HOSTS)))]
        hosts: u8,
        /// Operating system of the hosts.
        #[arg(long, value_enum, default_value = "small")]
        system: System,
        #[arg(long, value_enum, default_value = "auto")]
        accel: AcceleratorChoice,
        /// Memory per host, in MiB.
        #[arg(long, default_value_t = 2048)]
        memory: u32,
        /// CPUs per host.
        #[arg(long, default_value_t = 2)]
        cpus: u32,
        /// Make disks acknowledge FLUSH without making anything durable.
        #[arg(long)]
        ignore_flush: bool,
        /// Seconds to wait for each host to respond.
        #[arg(long, default_value_t = 120)]
        timeout: u64,
        #[arg(long)]
        binaries: Option<PathBuf>,
    },
    /// Show the power, network and disk state of each host.
    Status {
        #[arg(long)]
        json: bool,
    },
    /// Run a command on a host, and return its output and exit code.
    Exec {
        host: HostId,
        /// Seconds to wait for the command to exit.
        #[arg(long, default_value_t = 60)]
        timeout: u64,
        /// Forward standard input (read to EOF first).
        #[arg(long)]
        stdin: bool,
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Attach to a host's serial console.
    Console { host: HostId },
    /// Change a host's power state.
    Power {
        host: HostId,
        action: PowerAction,
        /// With on and reset: wait up to this many seconds for the host to respond.
        #[arg(long, num_args = 0..=1, default_missing_value = "120", value_name = "SECONDS")]
        wait: Option<u64>,
    },
    /// Inject or clear network faults on a host.
    Net {
        host: HostId,
        #[command(subcommand)]
        change: NetCommand,
    },
    /// Make a host's disk hang, or recover it.
    Disk {
        host: HostId,
        action: DiskAction,
        /// `disk` (the host's local disk), `shared`, `shared1` to `shared4`, or `root`.
        export: String,
    },
    /// Print a host's serial log: kernel, init and services.
    Logs { host: HostId },
    /// Copy a file to a host, preserving its mode.
    Push { host: HostId, file: PathBuf, destination: String },
    /// Run a local command inside the lab's network, as 10.77.0.254.
    Run {
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Print the lab's clock in nanoseconds, as used in all witness files.
    Clock,
    /// Stop the lab and remove its disks and network.
    Down {
        #[arg(long)]
        keep_disks: bool,
    },
    /// Run the main scenario on a fresh lab: form a cluster, start a guest, and fail the leader.
    Demo {
        #[command(flatten)]
        options: scenario::ScenarioOptions,
    },
    /// Run scenarios on a fresh lab, one after the other.
    Show {
        #[arg(value_enum, required = true)]
        scenarios: Vec<scenario::Scenario>,
        #[command(flatten)]
        options: scenario::ScenarioOptions,
    },
    /// Compare the dumps that `lab show q35` saved again, without booting anything.
    CompareQ35(scenario::q35::CompareOptions),
    /// Compare the results that `lab show outside-guests` saved again, without booting anything.
    CompareOutsideGuests(scenario::outside_guests::CompareOptions),
    /// Write continuously through every host, and print when each commit was acknowledged.
    #[command(hide = true)]
    Probe(scenario::probe::ProbeOptions),
    /// Run the daemon; `lab up` starts it.
    #[command(hide = true)]
    Serve,
    /// Helper tasks that run inside a guest of the `beside` scenario.
    #[command(hide = true)]
    InGuest {
        #[command(subcommand)]
        task: scenario::benchmark::guest::InGuestTask,
    },
    /// Helper tasks that run inside a host.
    #[command(hide = true)]
    InHost {
        #[command(subcommand)]
        task: InHostTask,
    },
}

#[derive(Subcommand)]
enum NetCommand {
    /// Drop all traffic in both directions.
    Cut,
    /// Clear the cut, delay and loss.
    Heal,
    /// Add this many milliseconds to each round trip.
    Delay { ms: u32 },
    /// Drop this percentage of packets in each direction.
    Loss {
        #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
        percent: u8,
    },
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum DiskAction {
    Hang,
    Unhang,
}

#[derive(Subcommand)]
enum InHostTask {
    /// Print this host's CLOCK_BOOTTIME in nanoseconds.
    Clock,
    /// Print the status of a guest's VMM as JSON.
    VmmStatus {
        /// ID of the VM.
        #[arg(long)]
        vm: String,
    },
    /// Print the peak number of concurrent VMM processes, sampled until the file `enough` appears.
    MostVmm {
        #[arg(long)]
        enough: PathBuf,
    },
    /// Search directories for leaked secrets.
    Secrets(secrets::SecretsOptions),
    /// Call another host's API with the certificate from an identity directory.
    Knock {
        #[arg(long)]
        server: String,
        #[arg(long, default_value = "/var/lib/quorate/identity")]
        identity: PathBuf,
    },
    /// Run one round of the `beside` scenario: measure a guest under one of the compared VMMs, and print JSON.
    Beside(scenario::benchmark::turn::TurnOptions),
    /// Run one guest of the `outside-guests` scenario under the VMM and under QEMU, and print JSON.
    OutsideGuest { name: String },
    /// Run one guest of the `q35` scenario until it has finished its task, and print its console output.
    Q35(scenario::q35::launch::LaunchOptions),
    /// Forward guest console lines to the lab.
    Consoles {
        #[arg(long)]
        root: PathBuf,
        #[arg(long)]
        port: PathBuf,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    match run(cli) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("lab: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: Cli) -> Result<ExitCode> {
    if let LabCommand::InHost { task } = &cli.command {
        match task {
            InHostTask::Consoles { root, port } => in_host::follow_consoles(root, port)?,
            InHostTask::Secrets(options) => return secrets::search(options),
            InHostTask::Knock { server, identity } => println!("{}", in_host::probe_api(server, identity)?),
            InHostTask::Clock => println!("{}", in_host::boottime_ns()),
            InHostTask::MostVmm { enough: stop_file } => println!("{}", in_host::peak_vmm_count(stop_file)?),
            InHostTask::OutsideGuest { name } => println!("{}", scenario::outside_guests::launch::run(name)?),
            InHostTask::Beside(options) => println!("{}", scenario::benchmark::turn::run_benchmark(options)?),
            InHostTask::Q35(options) => scenario::q35::launch::run(options)?,
            InHostTask::VmmStatus { vm } => println!("{}", in_host::vmm_status(vm)?),
        }
        return Ok(ExitCode::SUCCESS);
    }
    if let LabCommand::InGuest { task } = &cli.command {
        println!("{}", scenario::benchmark::guest::run_task(task)?);
        return Ok(ExitCode::SUCCESS);
    }
    if let LabCommand::Clock = cli.command {
        println!("{}", clock::now_ns());
        return Ok(ExitCode::SUCCESS);
    }
    let dir = LabDir::find(cli.dir.as_deref())?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("start the runtime")?;
    let code = runtime.block_on(run_command(dir, cli.command));
    // A read of standard input may block forever.
    runtime.shutdown_background();
    code
}

async fn run_command(dir: LabDir, lab_command: LabCommand) -> Result<ExitCode> {
    let send_request = async |request: Request| {
        control::request(&dir.control_socket(), &request, &mut |line| println!("{line}")).await
    };
    match lab_command {
        LabCommand::Image { binaries } => {
            let binaries = binaries.map_or_else(lifecycle::binaries_directory, Ok)?;
            image::build(&dir, &binaries, System::Small, &mut |line| println!("{line}"))?;
        }
        LabCommand::Fetch => image::fetch(&dir, &mut |line| println!("lab: {line}"))?,
        LabCommand::Up { hosts, system, accel, memory, cpus, ignore_flush, timeout, binaries } => {
            let config = LabConfig {
                hosts,
                system,
                accelerator: accel.resolve()?,
                memory_mib: memory,
                cpus,
                numa_nodes: 0,
                ignore_flush,
                netns: format!("quorate-lab-{}", dir.path_hash()),
            };
            let binaries = binaries.map_or_else(lifecycle::binaries_directory, Ok)?;
            lifecycle::up(&dir, config, &binaries, timeout).await?;
        }
        LabCommand::Status { json } => {
            let status = send_request(Request::Status).await?;
            println!("{}", if json { serde_json::to_string_pretty(&status)? } else { report::status_table(&status) });
        }
        LabCommand::Exec { host, timeout, stdin, command } => {
            let mut input = Vec::new();
            if stdin {
                std::io::stdin().read_to_end(&mut input).context("read standard input")?;
            }
            let request = Request::Exec { host, argv: command, input: BASE64.encode(input), timeout_s: timeout };
            return report::print_exec_result(&send_request(request).await?);
        }
        LabCommand::Console { host } => console::attach(&dir, host).await?,
        LabCommand::Power { host, action, wait } => {
            let response = send_request(Request::Power { host, action, wait_s: wait }).await?;
            if let Some(lost) = response["unflushed_bytes_lost"].as_u64() {
                println!("{host} is powered off; {lost} unflushed bytes were lost");
            }
        }
        LabCommand::Net { host, change } => {
            let change = match change {
                NetCommand::Cut => LinkChange::Cut,
                NetCommand::Heal => LinkChange::Heal,
                NetCommand::Delay { ms } => LinkChange::Delay { ms },
                NetCommand::Loss { percent } => LinkChange::Loss { percent },
            };
            send_request(Request::Net { host, change }).await?;
        }
        LabCommand::Disk { host, action, export } => {
            send_request(Request::Disk { host, export, hang: matches!(action, DiskAction::Hang) }).await?;
        }
        LabCommand::Logs { host } => {
            let path = dir.serial_log(host);
            let log =
                std::fs::read(&path).with_context(|| format!("cannot read the log of {host} at {}", path.display()))?;
            std::io::stdout().write_all(&log)?;
        }
        LabCommand::Push { host, file, destination } => {
            let source = std::path::absolute(&file)?.display().to_string();
            send_request(Request::Push { host, source, destination }).await?;
        }
        LabCommand::Run { command } => {
            let Some(state) = LabState::load(&dir)? else { bail!("no lab is running here: run `lab up`") };
            let (program, arguments) = command.split_first().context("no command to run")?;
            let error = net::command_in_netns(&state.config.netns, program).args(arguments).exec();
            return Err(error).context("run ip netns exec");
        }
        LabCommand::Down { keep_disks } => lifecycle::down(&dir, keep_disks)?,
        LabCommand::Demo { options } => scenario::run(&dir, &[scenario::Scenario::Demo], &options).await?,
        LabCommand::Show { scenarios, options } => {
            if let Some(reason) = options.skip_reason(&scenarios) {
                println!("{reason}");
                return Ok(ExitCode::from(EXIT_SKIPPED));
            }
            scenario::run(&dir, &scenarios, &options).await?;
        }
        LabCommand::CompareOutsideGuests(options) => scenario::outside_guests::compare_saved(&dir, &options)?,
        LabCommand::CompareQ35(options) => scenario::q35::compare_saved(&dir, &options)?,
        LabCommand::Probe(options) => scenario::probe::run(options).await?,
        LabCommand::Serve => {
            tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
            daemon::serve(dir).await?;
        }
        LabCommand::Clock | LabCommand::InHost { .. } | LabCommand::InGuest { .. } => {
            unreachable!("handled before the runtime started")
        }
    }
    Ok(ExitCode::SUCCESS)
}
