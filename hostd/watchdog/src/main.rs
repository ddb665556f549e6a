//! `quorate-watchdog`, a service on each host. See [`watchdog`].

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{CommandFactory, Parser};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use watchdog::watch::LeaseMonitor;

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

/// Returns the configuration and what is wrong with the file. An error must not stop this service, because guests with
/// a lease may be running.
fn load_config(path: &Path) -> (Config, Option<String>) {
    let text = match std::fs::read(path) {
        Ok(bytes) => textfile::decode_lossy(&bytes),
        Err(error) => return (Config::default(), Some(format!("cannot read {}: {error}", path.display()))),
    };
    match toml::from_str(&text) {
        Ok(config) => (config, None),
        Err(error) => {
            let text_before_error = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let (line, why) = (text_before_error.matches('\n').count() + 1, error.message().replace('\n', "; "));
            (from_valid_lines(&text), Some(format!("cannot parse {}, line {line}: {why}", path.display())))
        }
    }
}

/// Reads each line of an invalid file separately. With the wrong `run_dir`, no guest would be watched.
fn from_valid_lines(text: &str) -> Config {
    let (mut config, mut section) = (Config::default(), "");
    for line in text.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line;
        } else if let Ok(Config { run_dir, watchdog }) = toml::from_str(&format!("{section}\n{line}")) {
            config.run_dir = config.run_dir.or(run_dir);
            config.watchdog.device = config.watchdog.device.or(watchdog.device);
        }
    }
    config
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
    let lock_flags = rustix::mm::MlockAllFlags::CURRENT | rustix::mm::MlockAllFlags::FUTURE;
    if let Err(error) = rustix::mm::mlockall(lock_flags) {
        tracing::warn!("cannot lock memory, so this process may be swapped out: {error}");
    }
    let (Config { run_dir, watchdog }, error) = load_config(&args.config);
    let monitor = LeaseMonitor { run_dir: run_dir.unwrap_or_else(|| "/run/quorate".into()), device: watchdog.device };
    if let Some(error) = error {
        let device = monitor.device.as_ref().map_or("the first usable device".into(), |path| path.to_string_lossy());
        tracing::error!(
            "{error}; continuing with run_dir {} and {device}; fix the file, and reboot if these are wrong",
            monitor.run_dir.display()
        );
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start")?;
    runtime.block_on(async {
        let stop = CancellationToken::new();
        let mut sigterm = signal(SignalKind::terminate()).context("cannot install the SIGTERM handler")?;
        let stop_on_sigterm = stop.clone();
        tokio::spawn(async move {
            sigterm.recv().await;
            tracing::info!("SIGTERM received; exiting once no guest with a lease is running");
            stop_on_sigterm.cancel();
        });
        monitor.run(stop).await.with_context(|| format!("cannot listen in {}", monitor.run_dir.display()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_keys_are_ignored_and_an_invalid_file_is_reported() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            load_config(file.path())
        };
        let named = || Config {
            run_dir: Some("/run/q".into()),
            watchdog: WatchdogSection { device: Some("/dev/watchdog1".into()) },
        };
        assert_eq!(
            read("name = 'h1'\nrun_dir = '/run/q'\n[watchdog]\ndevice = '/dev/watchdog1'\n[timers]\nx = 1\n"),
            (named(), None)
        );
        assert_eq!(read("\u{feff}run_dir = [").0, Config::default());

        let (salvaged, error) = read("run_dir = '/run/q'\nname = h1\n[watchdog]\ndevice = '/dev/watchdog1'\n");
        assert_eq!(salvaged, named(), "an error in another line does not lose these keys");
        let error = error.unwrap();
        assert!(error.starts_with(&format!("cannot parse {}, line 2: ", file.path().display())), "{error}");
        assert!(load_config(&file.path().join("missing")).1.unwrap().starts_with("cannot read "));
    }
}
