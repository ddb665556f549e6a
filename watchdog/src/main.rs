//! `quorate-watchdog`, a service on each host. See [`watchdog`].

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{CommandFactory, Parser};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use watchdog::watch::Watch;

/// Ping this host's watchdog device unless a highly available guest has overrun its lease
#[derive(Parser)]
#[command(name = "quorate-watchdog", version, max_term_width = 110)]
struct Args {
    /// Path of hostd's configuration file
    #[arg(long, value_name = "PATH", default_value = "/etc/quorate/hostd.toml")]
    config: PathBuf,
    /// Print the manual page and exit
    #[arg(long, hide = true)]
    manual: bool,
}

/// The keys of `hostd.toml` that this binary reads.
#[derive(Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
struct Config {
    run_dir: Option<PathBuf>,
    watchdog: WatchdogSection,
}

#[derive(Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default)]
struct WatchdogSection {
    device: Option<PathBuf>,
}

/// Uses the defaults if the configuration is unreadable or invalid. hostd reports such errors.
fn config(path: &Path) -> Config {
    let text = std::fs::read(path).ok().and_then(|bytes| textfile::decode(&bytes).ok());
    text.and_then(|text| toml::from_str(text.as_str()).ok()).unwrap_or_default()
}

fn main() -> ExitCode {
    let args = Args::parse();
    if args.manual {
        let written = clap_mangen::Man::new(Args::command()).section("8").render(&mut std::io::stdout());
        return written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    tracing_subscriber::fmt().with_writer(std::io::stderr).without_time().with_target(false).init();
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Args) -> Result<()> {
    // Lock all pages, so that a host that is short of memory is not reset because this process waits for a slow disk.
    let all = rustix::mm::MlockAllFlags::CURRENT | rustix::mm::MlockAllFlags::FUTURE;
    if let Err(error) = rustix::mm::mlockall(all) {
        tracing::warn!("cannot lock memory, so this process may be swapped out: {error}");
    }
    let Config { run_dir, watchdog } = config(&args.config);
    let watch = Watch { run_dir: run_dir.unwrap_or_else(|| "/run/quorate".into()), device: watchdog.device };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start")?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let mut sigterm = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
        let stopped = stop.clone();
        tokio::spawn(async move {
            sigterm.recv().await;
            tracing::info!("SIGTERM received; exiting once no guest with a lease is running");
            stopped.cancel();
        });
        watch.run(stop).await.with_context(|| format!("cannot listen in {}", watch.run_dir.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_configuration_keys_are_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            config(file.path())
        };
        let named = Config {
            run_dir: Some("/run/q".into()),
            watchdog: WatchdogSection { device: Some("/dev/watchdog1".into()) },
        };
        assert_eq!(
            read("name = 'h1'\nrun_dir = '/run/q'\n[watchdog]\ndevice = '/dev/watchdog1'\n[timers]\nx = 1\n"),
            named
        );
        assert_eq!(read("\u{feff}run_dir = ["), Config::default());
    }
}
