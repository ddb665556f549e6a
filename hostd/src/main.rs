//! `hostd`: the daemon of a host. Everything is in the library; this reads the command line and starts it.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use hostd_node::config::{Config, DEFAULT_PATH};
use hostd_node::journal;

const EXIT_INVALID_CONFIG: u8 = 2;

/// A commit makes a few hundred allocations across HTTP, TLS, QUIC and the log. With glibc's allocator they took a
/// third of the CPU time.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Without its background thread, jemalloc keeps the free pages of threads that have become idle after a burst.
// SAFETY: jemalloc declares this symbol as a weak `const char *`, and a reference to a byte has that layout.
#[cfg(feature = "jemalloc")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &u8 = &c"background_thread:true,max_background_threads:1".to_bytes_with_nul()[0];

const QUICK_START_HELP: &str = "\
A first site:
  1. on the first host:   quorate init
  2. on the first host:   quorate host add USER@HOST...
Both set `name` and `address` in /etc/quorate/hostd.toml, and start hostd.
Without SSH, run `quorate token create` in the site, and `quorate join TOKEN` on the new host.

One port number, 7443: QUIC on udp between hosts, HTTPS on tcp for hosts and API clients.
State is under /var/lib/quorate, sockets under /run/quorate. Root's API is /run/quorate/hostd.sock.
Stopping or restarting hostd leaves its guests running; it finds them again at its next start.";

/// The daemon of a Quorate host: runs its guests and takes part in the cluster.
#[derive(Parser)]
#[command(name = "hostd", version, after_help = QUICK_START_HELP)]
struct Arguments {
    /// Configuration of this host.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH, env = "QUORATE_HOSTD_CONFIG")]
    config: PathBuf,
    /// Validate the configuration and exit.
    #[arg(long)]
    check: bool,
    /// Print the manual page and exit.
    #[arg(long, hide = true)]
    manual: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Change this host's own network without the daemon.
    #[command(subcommand)]
    Network(NetworkCommand),
}

/// The hidden ones are the programs of the units `quorate-network-*`.
#[derive(Subcommand)]
enum NetworkCommand {
    /// Give all interfaces back to their former network manager, without checks. For the console of a host that is cut
    /// off.
    Release {
        /// Do it; otherwise, only show what it removes.
        #[arg(long)]
        yes: bool,
    },
    #[command(hide = true)]
    Trial,
    #[command(hide = true)]
    RollBack,
    #[command(hide = true)]
    Boot,
    #[command(hide = true)]
    Guard,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.manual {
        let written = clap_mangen::Man::new(Arguments::command()).section("8").render(&mut std::io::stdout());
        return written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Some(Command::Network(command)) = arguments.command {
        return run_network_command(command);
    }
    let mut config = match Config::load(&arguments.config) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("hostd: {error}");
            return ExitCode::from(EXIT_INVALID_CONFIG);
        }
    };
    if arguments.check {
        for warning in config.limits.warnings() {
            eprintln!("hostd: {}: warning: {warning}", arguments.config.display());
        }
        return check_config(&arguments.config, &config);
    }
    // Earlier releases started with a misspelled level, so it must not prevent a start after an upgrade.
    let log_level_problem = log_level_error(&arguments.config, &config);
    if log_level_problem.is_some() {
        config.log.level.insert_str(0, "info,");
    }
    if let Err(error) = journal::start(&config.log) {
        eprintln!("hostd: {}: log.level is invalid: {error}", arguments.config.display());
        return ExitCode::from(EXIT_INVALID_CONFIG);
    }
    if let Some(why) = log_level_problem {
        tracing::error!("{why}; the default level is info until then");
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("hostd: cannot start its threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(hostd::daemon::run(config));
    // Blocking work that hangs on a disk must not delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("hostd failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run_network_command(command: NetworkCommand) -> ExitCode {
    let result = match command {
        NetworkCommand::Release { yes } => hostnet::units::release(yes),
        NetworkCommand::Trial => hostnet::units::run_trial_unit(),
        NetworkCommand::RollBack => hostnet::units::roll_back(),
        NetworkCommand::Boot => hostnet::units::recover_at_boot(),
        NetworkCommand::Guard => hostnet::units::fall_back_if_unreachable(),
    };
    result.inspect_err(|error| eprintln!("hostd: {error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn log_level_error(path: &Path, config: &Config) -> Option<String> {
    let why = journal::check_level(&config.log.level).err()?;
    Some(format!(
        "{}: log.level is invalid: {why}; use error, warn, info, debug, trace or MODULE=LEVEL",
        path.display()
    ))
}

/// Runs every check that could reject the configuration later.
fn check_config(path: &Path, config: &Config) -> ExitCode {
    let invalid = match (config.check_for_site(path), journal::build_filter(&config.log)) {
        (Err(error), _) => Some(error.to_string()),
        (_, Err(error)) => Some(format!("{}: log.level is invalid: {error}", path.display())),
        _ => log_level_error(path, config),
    };
    if let Some(why) = invalid {
        eprintln!("hostd: {why}");
        return ExitCode::from(EXIT_INVALID_CONFIG);
    }
    println!("{} is valid", path.display());
    if config.address.ip().is_loopback() {
        eprintln!("hostd: {} is reachable only from this machine: no other host can join its site", config.address);
    }
    ExitCode::SUCCESS
}
