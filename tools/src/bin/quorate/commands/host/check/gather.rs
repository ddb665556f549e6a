//! Runs the probes, one at a time.

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use hostd_node::config::Config;
use hostd_node::facts::ClockFacts;
use indicatif::ProgressBar;
use tokio::process::Command;

use super::assess::{NEEDS_KVM, usable_kvm_probe};
use super::facts::{HostCheckFacts, ProbeGuestResult, StorageResult};
use super::firmware::FirmwareFacts;
use super::network::NetworkFacts;
use super::probe_guest::{self, TEMPORARY_DIRECTORY};
use super::qemu_img::QemuImgResult;
use super::services::UnitStates;
use super::subprocess::{self, DISK_PATH};
use super::watchdog_facts;

const TUN_DEVICE: &str = "/dev/net/tun";

/// `directories` are those of `--path`.
pub(crate) async fn gather(config: &Config, directories: &[PathBuf], progress: &ProgressBar) -> HostCheckFacts {
    progress.set_message("probing KVM");
    let configured_watchdog = config.watchdog.as_ref().map(|watchdog| watchdog.device.as_path());
    // Opening the device creates no interface.
    let tun = File::options().read(true).write(true).open(TUN_DEVICE).map(drop);
    let mut facts = HostCheckFacts {
        vmm: subprocess::query_vmm(&config.vmm, &["probe-host"], None).await,
        cpu: subprocess::query_vmm(&config.vmm, &["processor"], None).await,
        clock: ClockFacts::read(),
        trust_clock: config.trust_clock,
        watchdog: watchdog_facts::read(Path::new("/"), configured_watchdog, can_load_softdog().await),
        firmware: FirmwareFacts::gather(&config.firmware),
        tun_error: tun.err().map(|error| format!("cannot open {TUN_DEVICE}: {error}")),
        system: describe_system(),
        capabilities: hostd_node::capabilities::probe().await.map_err(|error| error.to_string()),
        network: NetworkFacts::gather(config.address).await,
        units: UnitStates::query().await,
        qemu_img: QemuImgResult::gather().await,
        storage: Vec::new(),
        guests: Vec::new(),
    };

    // `allowed_paths` may also list devices.
    let default_directory = config.allowed_paths.iter().find(|path| !path.starts_with("/dev"));
    let uses_default_directory = directories.is_empty();
    for directory in directories.iter().chain(default_directory.filter(|_| uses_default_directory)) {
        progress.set_message(format!("probing {}", directory.display()));
        let disk = probe_guest::create_disk(directory).await;
        let result = match &disk {
            Err(error) if uses_default_directory && error.kind() == ErrorKind::NotFound => {
                StorageResult::NoDefaultDirectory
            }
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory => StorageResult::NoDirectory,
                ErrorKind::PermissionDenied => StorageResult::PermissionDenied,
                _ => StorageResult::Failed(format!("cannot create a temporary file: {error}")),
            },
            Ok(_) if facts.vmm.is_err() => StorageResult::NoVmm,
            Ok(disk) => subprocess::query_vmm(&config.vmm, &["probe-disk", DISK_PATH], Some(disk))
                .await
                .map_or_else(StorageResult::Failed, StorageResult::Probed),
        };
        facts.storage.push((directory.clone(), result));
        if let Ok(disk) = disk {
            progress.set_message(format!("booting the probe guest from {}", directory.display()));
            let result = run_probe_guest(config, &facts, disk).await;
            facts.guests.push((directory.clone(), result));
        }
    }

    // Without usable storage, the guest still tests KVM, the sandbox and the firmware.
    if facts.guests.is_empty() {
        progress.set_message("booting the probe guest");
        let result = match probe_guest::create_disk(Path::new(TEMPORARY_DIRECTORY)).await {
            Ok(disk) => run_probe_guest(config, &facts, disk).await,
            Err(_) => ProbeGuestResult::NotRun("needs a writable directory"),
        };
        facts.guests.push((TEMPORARY_DIRECTORY.into(), result));
    }
    facts
}

fn describe_system() -> String {
    let name = distro::os_release_value(&distro::os_release(), "PRETTY_NAME");
    let kernel = rustix::system::uname();
    format!("{}, Linux {}", name.as_deref().unwrap_or("unknown distribution"), kernel.release().to_string_lossy())
}

async fn run_probe_guest(config: &Config, facts: &HostCheckFacts, disk: File) -> ProbeGuestResult {
    if usable_kvm_probe(&facts.vmm).is_none() {
        return ProbeGuestResult::NotRun(NEEDS_KVM);
    }
    let Ok(bios) = &facts.firmware.bios else { return ProbeGuestResult::NotRun("needs SeaBIOS") };
    probe_guest::boot(&config.vmm, &bios.code, disk)
        .await
        .map_or_else(ProbeGuestResult::Failed, |()| ProbeGuestResult::Passed)
}

async fn can_load_softdog() -> bool {
    // The path is absolute, because /sbin is only in root's PATH.
    let output = subprocess::run(Command::new("/sbin/modprobe").args(["--dry-run", "softdog"]), None).await;
    output.is_ok_and(|output| output.status.success())
}
