//! What the probes found on this host, before any evaluation.

use std::path::PathBuf;

use hostd_node::facts::ClockFacts;
use statemachine::state::HostCapability;
use vmm_control::HostProcessor;
use vmm_control::probe::{DiskProbe, HostProbe};

use super::firmware::FirmwareFacts;
use super::network::NetworkFacts;
use super::qemu_img::QemuImgResult;
use super::services::UnitStates;

pub(crate) struct HostCheckFacts {
    /// The error is that of running the VMM.
    pub vmm: Result<HostProbe, String>,
    pub cpu: Result<HostProcessor, String>,
    pub clock: ClockFacts,
    /// From `hostd.toml`.
    pub trust_clock: bool,
    pub watchdog: WatchdogFacts,
    pub firmware: FirmwareFacts,
    /// Why /dev/net/tun cannot be opened.
    pub tun_error: Option<String>,
    /// The distribution and the kernel release.
    pub system: String,
    pub capabilities: Result<Vec<HostCapability>, String>,
    pub network: NetworkFacts,
    pub units: Result<UnitStates, String>,
    pub qemu_img: QemuImgResult,
    pub storage: Vec<(PathBuf, StorageResult)>,
    /// By the directory of the guest's disk.
    pub guests: Vec<(PathBuf, ProbeGuestResult)>,
}

pub(crate) struct WatchdogFacts {
    /// In the order in which `quorate-watchdog` tries them.
    pub devices: Vec<WatchdogDevice>,
    pub configured: Option<ConfiguredWatchdog>,
    pub can_load_softdog: bool,
}

/// An entry of /sys/class/watchdog.
pub(crate) struct WatchdogDevice {
    pub path: PathBuf,
    /// `None` if the kernel lacks `CONFIG_WATCHDOG_SYSFS`.
    pub identity: Option<String>,
    pub min_timeout_s: Option<u64>,
    /// The device cannot be disarmed once it has been opened.
    pub nowayout: bool,
    pub is_used_by_systemd: bool,
}

/// The device that `hostd.toml` names.
pub(crate) struct ConfiguredWatchdog {
    /// Resolved to the form `/dev/watchdogN`, if the device has such a node.
    pub path: PathBuf,
    pub exists: bool,
}

pub(crate) enum StorageResult {
    Probed(DiskProbe),
    /// The default directory does not exist. For a directory that the user has named, that is a failure.
    NoDefaultDirectory,
    /// The path does not exist, or is not a directory.
    NoDirectory,
    PermissionDenied,
    /// The VMM does not run.
    NoVmm,
    Failed(String),
}

pub(crate) enum ProbeGuestResult {
    Passed,
    /// The missing prerequisite.
    NotRun(&'static str),
    Failed(String),
}
