//! Brings a lab up and down. This runs outside the daemon, so it also works after the daemon has crashed.

use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::control::{self, Request};
use crate::machine::EMULATOR;
use crate::nbd::ROOT_DISK;
use crate::paths::LabDir;
use crate::process::ProcessId;
use crate::state::{LabConfig, LabState, System};
use crate::{host_devices, image, net};

const DAEMON_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The directory of the product's binaries: `$QUORATE_PROGRAMS`, or else that of this binary, where cargo puts them.
pub(crate) fn binaries_directory() -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("QUORATE_PROGRAMS").filter(|it| !it.is_empty()) {
        return std::path::absolute(directory).context("resolve QUORATE_PROGRAMS");
    }
    let lab_binary = std::env::current_exe().context("find the lab binary")?;
    Ok(lab_binary.parent().context("the lab binary has no parent directory")?.to_owned())
}

/// Builds the images, creates the network, and starts the daemon, which starts the hosts.
pub(crate) async fn up(dir: &LabDir, config: LabConfig, binaries: &Path, timeout_s: u64) -> Result<()> {
    if let Some(state) = LabState::load(dir)? {
        if state.daemon.is_some_and(|daemon| daemon.is_alive()) {
            bail!("a lab is already running in {}: see `lab status`, or run `lab down` first", dir.root().display());
        }
        down(dir, true)?;
    }
    for directory in [dir.root().to_owned(), dir.logs(), dir.sockets(), dir.disks()] {
        std::fs::create_dir_all(&directory).with_context(|| format!("create {}", directory.display()))?;
    }
    remove_previous_logs(dir)?;
    let start = Instant::now();
    let mut log_progress = |line: &str| println!("[{:5.1} s] {line}", start.elapsed().as_secs_f64());
    let images = image::build(dir, binaries, config.system, &mut log_progress)?;
    image::install_disk(&images.root_disk, &dir.shared_disk(ROOT_DISK))?;
    for host in config.host_ids() {
        if let Some(installed) = images.distribution_image(config.system.for_host(host)) {
            image::install_disk(&installed.disk, &dir.local_disk(host))?;
        }
    }
    for (lun, gib) in config.system.lun_sizes_gib().iter().filter(|(lun, _)| !dir.shared_disk(lun).exists()) {
        std::fs::File::create(dir.shared_disk(lun)).and_then(|file| file.set_len(gib << 30)).context("create a LUN")?;
    }
    if config.system == System::SmallWithDevices {
        config.host_ids().try_for_each(|host| host_devices::create_disks(dir, host))?;
    }
    let state = LabState::new(config.clone());
    state.save(dir)?;
    net::create(&config)?;
    start_daemon(dir).await?;
    log_progress(&format!("starting {} hosts, accelerator {:?}", config.hosts, config.accelerator).to_lowercase());
    control::request(&dir.control_socket(), &Request::Up { timeout_s }, &mut log_progress).await?;
    log_progress("lab is up");
    Ok(())
}

async fn start_daemon(dir: &LabDir) -> Result<()> {
    let path = dir.daemon_log();
    let log = OpenOptions::new().create(true).append(true).open(&path).context("open the daemon's log")?;
    let mut command = Command::new(std::env::current_exe().context("find the lab binary")?);
    command.arg("--dir").arg(dir.root()).arg("serve");
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // Use a separate process group, so that Ctrl-C stops `lab up` but not the lab.
    command.process_group(0);
    let mut child = command.spawn().context("start the lab's daemon")?;
    let deadline = Instant::now() + DAEMON_START_TIMEOUT;
    while let Err(error) = control::request(&dir.control_socket(), &Request::Hello, &mut |_| {}).await {
        if let Some(status) = child.try_wait()? {
            bail!("the lab's daemon exited with {status}: see {}", path.display());
        }
        if Instant::now() > deadline {
            return Err(error.context(format!("the lab's daemon does not respond: see {}", path.display())));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Stops all of the lab's processes and removes its network. Keeps images, downloads and logs, and with `keep_disks`
/// the disks.
pub(crate) fn down(dir: &LabDir, keep_disks: bool) -> Result<()> {
    let Some(state) = LabState::load(dir)? else { return Ok(()) };
    if let Some(daemon) = state.daemon {
        daemon.kill_and_wait().context("stop the lab's daemon")?;
    }
    // Reload the state, which the daemon may have changed before it exited.
    let state = LabState::load(dir)?.unwrap_or(state);
    for host in &state.hosts {
        if let Some(qemu) = host.qemu {
            qemu.kill_and_wait().with_context(|| format!("stop the emulator of {}", host.id))?;
        }
    }
    for stray in emulators_in(&state.config.netns)? {
        stray.kill_and_wait()?;
    }
    net::remove(&state.config.netns)?;
    remove_if_exists(&dir.sockets())?;
    if !keep_disks {
        remove_if_exists(&dir.disks())?;
    }
    std::fs::remove_file(dir.state()).context("remove state.json")
}

/// Emulators in the lab's namespace that are missing from state.json, because the daemon crashed between starting and
/// recording one.
fn emulators_in(netns: &str) -> Result<Vec<ProcessId>> {
    let output = Command::new("ip").args(["netns", "pids", netns]).output().context("run ip netns pids")?;
    let pids = String::from_utf8_lossy(&output.stdout);
    let is_emulator = |pid: &u32| {
        let command = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.split(|byte| *byte == 0).next().is_some_and(|program| program.ends_with(EMULATOR.as_bytes()))
    };
    Ok(pids
        .split_whitespace()
        .filter_map(|pid| pid.parse().ok())
        .filter(is_emulator)
        .filter_map(|pid| ProcessId::from_pid(pid).ok())
        .collect())
}

fn remove_if_exists(directory: &Path) -> Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("remove {}", directory.display()))
        }
        _ => Ok(()),
    }
}

/// Removes the witness files and logs of the previous lab run.
fn remove_previous_logs(dir: &LabDir) -> Result<()> {
    for entry in std::fs::read_dir(dir.root())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_event_log = name.ends_with(".jsonl") && (name.starts_with("witness-") || name.starts_with("console-"));
        if is_event_log {
            std::fs::remove_file(entry.path()).with_context(|| format!("remove {name}"))?;
        }
    }
    for entry in std::fs::read_dir(dir.logs())? {
        std::fs::remove_file(entry?.path()).context("remove the previous lab's logs")?;
    }
    Ok(())
}
