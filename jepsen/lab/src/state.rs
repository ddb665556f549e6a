//! A lab's configuration and state in `state.json`: enough to clean up after a daemon crash. While the daemon runs,
//! only it writes the file.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::paths::{LabDir, write_atomically};
use crate::process::ProcessId;

/// Maximum of hosts. Addresses, tap names and the hosts file assume it.
pub(crate) const MAX_HOSTS: u8 = 9;

/// A lab host, 1 to [`MAX_HOSTS`]. Displays as `host2`, and parses from `host2` or `2`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct HostId(pub u8);

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host{}", self.0)
    }
}

impl FromStr for HostId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("host").unwrap_or(text).parse() {
            Ok(number @ 1..=MAX_HOSTS) => Ok(Self(number)),
            _ => Err(format!("invalid host: expected host1 to host{MAX_HOSTS}")),
        }
    }
}

impl HostId {
    pub(crate) fn address(self) -> String {
        format!("10.77.0.{}", self.0)
    }

    pub(crate) fn mac(self) -> String {
        format!("52:54:00:4d:00:{:02x}", self.0)
    }

    pub(crate) fn tap(self) -> String {
        format!("tap{}", self.0)
    }
}

/// The QEMU accelerator of the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Accelerator {
    Tcg,
    Kvm,
}

/// The operating system of the hosts.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum System {
    /// A Debian kernel, busybox and the Quorate binaries; boots in seconds.
    #[default]
    Small,
    /// Like small, plus Debian's QEMU for comparison with the VMM.
    SmallWithQemu,
    /// Like small, plus an IOMMU and devices for passthrough.
    SmallWithDevices,
    /// Like small, but an emulated host's kernel uses no SSSE3 or AVX, which makes WireGuard several times faster.
    SmallWithoutSimd,
    /// Stock Debian with systemd and without Quorate, as users have it.
    Debian,
    /// Like debian, plus NFS, iSCSI and LVM clients and servers, and LUNs.
    DebianWithStorage,
    /// Like debian-with-storage, plus Ceph's clients and GlusterFS.
    DebianWithCeph,
    /// Like debian, plus ifupdown and NetworkManager. The hosts have three NICs, and no address.
    DebianWithNetworkManagers,
    /// Three Debian hosts that resemble Enterprise Linux 9, with two NICs. Further hosts are like debian-with-storage.
    EnterpriseLinux,
}

/// The hosts that [`System::EnterpriseLinux`] converts.
pub(crate) const EL_HOSTS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];

impl System {
    /// Whether the hosts boot systemd from a disk that is built from Debian's packages.
    pub(crate) fn is_debian(self) -> bool {
        !matches!(self, System::Small | System::SmallWithQemu | System::SmallWithDevices | System::SmallWithoutSimd)
    }

    /// The system of one host in a lab of this kind.
    pub(crate) fn for_host(self, host: HostId) -> System {
        if self == System::EnterpriseLinux && !EL_HOSTS.contains(&host) { System::DebianWithStorage } else { self }
    }

    /// The tap and the MAC address of each NIC of a host.
    pub(crate) fn taps_and_macs(self, host: HostId) -> Vec<(String, String)> {
        let spares = match self.for_host(host) {
            System::DebianWithNetworkManagers => 2,
            System::SmallWithDevices | System::EnterpriseLinux => 1,
            _ => 0,
        };
        let spare = |number| (format!("{}-{number}", host.tap()), format!("52:54:00:4d:{number:02x}:{:02x}", host.0));
        [(host.tap(), host.mac())].into_iter().chain((1..=spares).map(spare)).collect()
    }

    /// Additional shared disks and their sizes in GiB. They are plain files that bypass the block server, so they are
    /// fast and never lose a write.
    pub(crate) fn lun_sizes_gib(self) -> &'static [(&'static str, u64)] {
        match self {
            System::DebianWithStorage | System::DebianWithCeph => {
                &[("lun1", 32), ("lun2", 4), ("lun3", 8), ("lun4", 8), ("nas", 32), ("bundle", 1)]
            }
            _ => &[],
        }
    }
}

/// The options given to `lab up`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabConfig {
    pub hosts: u8,
    #[serde(default)]
    pub system: System,
    pub accelerator: Accelerator,
    pub memory_mib: u32,
    pub cpus: u32,
    /// Divides the CPUs and the memory of each host evenly among NUMA nodes. 0: no NUMA topology.
    #[serde(default)]
    pub numa_nodes: u32,
    /// The block server acknowledges FLUSH without effect, to prove that tests detect it.
    pub ignore_flush: bool,
    pub netns: String,
}

impl LabConfig {
    pub(crate) fn host_ids(&self) -> impl Iterator<Item = HostId> + use<> {
        (1..=self.hosts).map(HostId)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Power {
    Off,
    On,
    /// QMP stop: the host's clock is paused too.
    Paused,
    /// SIGSTOP of the emulator: the host's clock keeps running, as on bare metal.
    Stalled,
}

/// The network faults injected for a host.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Link {
    pub cut: bool,
    /// Added once to each round trip of this host.
    pub delay_ms: u32,
    pub loss_percent: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostState {
    pub id: HostId,
    pub power: Power,
    pub qemu: Option<ProcessId>,
    pub link: Link,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LabState {
    pub config: LabConfig,
    pub daemon: Option<ProcessId>,
    pub hosts: Vec<HostState>,
}

impl LabState {
    pub(crate) fn new(config: LabConfig) -> Self {
        let hosts = config
            .host_ids()
            .map(|id| HostState { id, power: Power::Off, qemu: None, link: Link::default() })
            .collect();
        Self { config, daemon: None, hosts }
    }

    /// `None` when no lab was brought up in this directory.
    pub(crate) fn load(dir: &LabDir) -> Result<Option<Self>> {
        let path = dir.state();
        match std::fs::read(&path) {
            Ok(text) => {
                let state = serde_json::from_slice(&text)
                    .with_context(|| format!("{} is corrupt: remove it after `lab down`", path.display()))?;
                Ok(Some(state))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
        }
    }

    pub(crate) fn save(&self, dir: &LabDir) -> Result<()> {
        write_atomically(&dir.state(), &serde_json::to_vec_pretty(self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_named_by_number_or_name() {
        assert_eq!("host3".parse(), Ok(HostId(3)));
        assert_eq!("3".parse(), Ok(HostId(3)));
        for wrong in ["0", "host0", "host10", "300", "web1", ""] {
            assert!(wrong.parse::<HostId>().is_err(), "{wrong} is not a host");
        }
    }
}
