//! The `vmm` binary. `vmm run` runs one guest for hostd, `vmm check` tests this host's KVM, and `vmm processor` reports
//! its CPU capabilities.

use std::os::fd::RawFd;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use clap::{CommandFactory, Parser, Subcommand};
use vmm::cpu::report;
use vmm::devices::net::TapFd;
use vmm::process::{self, RunOptions};
use vmm::sandbox::UserId;
use vmm::{check, error, probe};

const EXIT_FLAT_GUESTS_ONLY: u8 = 1;
const EXIT_NO_GUESTS: u8 = 2;

/// Run one Quorate guest on KVM
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the guest described by a configuration file until it stops
    Run {
        /// Configuration file (JSON)
        #[arg(long)]
        config: PathBuf,
        /// Path of the control socket that hostd connects to
        #[arg(long)]
        control: PathBuf,
        /// Inherited file descriptor that holds the VM's lock; by default the run directory is locked
        #[arg(long)]
        lock_fd: Option<RawFd>,
        /// Inherited file descriptor of a NIC's tap; required for each configured NIC. Repeat it for each queue of a
        /// multiqueue tap
        #[arg(long = "tap-fd", value_name = "ID=FD")]
        tap_fds: Vec<TapFd>,
        /// Restrict the process: drop all capabilities, the network, and most system calls and file access. Hot-plugged
        /// disks must then be passed as file descriptors
        #[arg(long)]
        sandbox: bool,
        /// Run the sandbox with this user and group ID, which must own the run directory and the start marker directory
        #[arg(long, value_name = "ID", requires = "sandbox")]
        user: Option<UserId>,
        /// Receive a migrated or saved guest over the control socket instead of booting
        #[arg(long)]
        incoming: bool,
    },
    /// Run tiny test guests and report which guests this host's KVM can run
    Check,
    /// Print this host's CPU models, TSC properties and huge pages as JSON
    Processor,
    /// Print the state of KVM and io_uring as JSON, for `quorate host check`
    #[command(hide = true)]
    ProbeHost,
    /// Print the O_DIRECT alignment and discard support of a raw disk as JSON, for `quorate host check`
    #[command(hide = true)]
    ProbeDisk { path: PathBuf },
    /// Print the manual page
    #[command(hide = true)]
    Manual,
}

fn main() -> ExitCode {
    let process_start = Instant::now();
    match Arguments::parse().command {
        Command::Run { config, control, lock_fd, tap_fds, sandbox, user, incoming } => {
            // Block signals before starting any thread, so that all inherit the mask.
            if let Err(error) = vmm::control::server::block_signals() {
                eprintln!("vmm: cannot block signals: {error}");
                return ExitCode::FAILURE;
            }
            let options = RunOptions { config, control, lock_fd, tap_fds, incoming, sandbox, user };
            ExitCode::from(process::run(&options, process_start))
        }
        Command::Check => {
            let report = check::run();
            println!("{report}");
            // 0: any guest; 1: small guests only; 2: none.
            ExitCode::from(if report.can_run_linux() {
                0
            } else if report.can_run_flat_guests() {
                EXIT_FLAT_GUESTS_ONLY
            } else {
                EXIT_NO_GUESTS
            })
        }
        Command::Manual => {
            let result = clap_mangen::Man::new(Arguments::command()).section("8").render(&mut std::io::stdout());
            result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        Command::Processor => report::run().map_or_else(print_error, print_json),
        Command::ProbeHost => print_json(probe::host()),
        Command::ProbeDisk { path } => probe::disk(path).map_or_else(print_error, print_json),
    }
}

fn print_json(value: impl serde::Serialize) -> ExitCode {
    println!("{}", serde_json::json!(value));
    ExitCode::SUCCESS
}

fn print_error(error: impl std::error::Error + 'static) -> ExitCode {
    eprintln!("vmm: {}", error::chain(&error));
    ExitCode::FAILURE
}
