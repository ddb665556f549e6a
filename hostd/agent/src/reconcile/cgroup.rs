//! The cgroup of a guest, which contains all of its processes and nothing else. An exit is reported only when it is
//! empty (docs/design/hazards.md, *second vmm*).
//!
//! Under systemd, each guest is a scope in `quorate.slice`. Otherwise it is the directory `quorate/<vm>` of the cgroup
//! v2 tree. Without cgroup v2, only the lock shows whether a guest is alive.
//!
//! The cgroup also limits a guest's threads, its memory and, through [`CpuShares`], its CPU time.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use statemachine::ids::VmId;
use thiserror::Error;
use vmm_control::config::{MAX_NIC_QUEUE_PAIRS, MAX_NICS};

const MAX_CPU_WEIGHT: u16 = 10_000;

/// Limit on the VMM's non-vCPU threads and its kernel I/O threads: far more than it needs, and far fewer than a host
/// can handle.
const OTHER_TASKS_MAX: u32 = 1024;
/// The period of `cpu.max` in microseconds. This is the kernel's default.
const CPU_PERIOD_US: u64 = 100_000;

/// Fixed overhead beyond guest RAM, for the VMM and its kernel memory. Page cache counts too, and is reclaimed near the
/// limit.
const MEMORY_OVERHEAD_MIB: u64 = 512;
/// Divisor for the overhead that grows with guest RAM. KVM's page tables take up to 2% of it with nested
/// virtualization, and the host's 0.4%.
const MEMORY_OVERHEAD_DIVISOR: u64 = 32;

/// The controllers that enforce a guest's limits. A kernel may lack some.
const CONTROLLERS: [&str; 3] = ["+cpu", "+pids", "+memory"];

/// A guest's CPU weight and cap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CpuShares {
    weight: u16,
    cap_percent: Option<u32>,
}

#[derive(Debug, Error, PartialEq, Eq)]
pub enum CpuSharesError {
    #[error("CPU weight {0} is not between 1 and 10000; the default is 100")]
    Weight(u16),
    #[error("a CPU cap of 0 percent would stop the guest; omit it for no cap, or use 100 for one CPU")]
    Cap,
}

impl CpuShares {
    /// The default weight.
    pub const EQUAL_WEIGHT: u16 = 100;

    /// `weight`, 1 to 10000, is relative to other guests under CPU contention. `cap_percent` is a hard limit in percent
    /// of one CPU.
    pub fn new(weight: u16, cap_percent: Option<u32>) -> Result<CpuShares, CpuSharesError> {
        if !(1..=MAX_CPU_WEIGHT).contains(&weight) {
            return Err(CpuSharesError::Weight(weight));
        }
        if cap_percent == Some(0) {
            return Err(CpuSharesError::Cap);
        }
        Ok(CpuShares { weight, cap_percent })
    }

    /// The value for `cpu.max`: quota and period in microseconds.
    fn cpu_max(self) -> String {
        match self.cap_percent {
            Some(percent) => format!("{} {CPU_PERIOD_US}", u64::from(percent) * CPU_PERIOD_US / 100),
            None => format!("max {CPU_PERIOD_US}"),
        }
    }
}

/// A guest's resource limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceLimits {
    pub vcpus: u32,
    pub memory_mib: u64,
    pub cpu: CpuShares,
}

impl ResourceLimits {
    fn tasks_max(self) -> u32 {
        // Each NIC, including those that are hot-plugged later, has a further thread per queue pair after the first.
        let pair_threads = MAX_NICS as u32 * (self.vcpus.clamp(1, MAX_NIC_QUEUE_PAIRS.into()) - 1);
        self.vcpus.saturating_add(pair_threads + OTHER_TASKS_MAX)
    }

    /// Always includes guest RAM. Most kernels do not charge huge pages to the cgroup, but some do.
    fn memory_max_bytes(self) -> u64 {
        let overhead = MEMORY_OVERHEAD_MIB + self.memory_mib / MEMORY_OVERHEAD_DIVISOR;
        self.memory_mib.saturating_add(overhead).saturating_mul(1 << 20)
    }
}

/// The component that creates a guest's cgroup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CgroupManager {
    /// `systemd-run --scope`.
    Systemd,
    /// hostd, which creates the cgroup directory itself.
    Hostd,
}

/// The location of the guests' cgroups on this host.
#[derive(Debug, Clone)]
pub struct Cgroups {
    /// Mount point of cgroup v2.
    root: Option<PathBuf>,
    manager: CgroupManager,
}

impl Cgroups {
    pub fn detect() -> Cgroups {
        let has_systemd = Path::new("/run/systemd/system").is_dir();
        let root = hostd_node::capabilities::cgroup2_mount(Path::new("/"));
        Cgroups { root, manager: if has_systemd { CgroupManager::Systemd } else { CgroupManager::Hostd } }
    }

    pub fn for_vm(&self, vm: VmId) -> Cgroup {
        let unit = format!("quorate-vm-{vm}.scope");
        let dir = self.root.as_ref().map(|root| match self.manager {
            CgroupManager::Systemd => root.join("quorate.slice").join(&unit),
            CgroupManager::Hostd => root.join("quorate").join(vm.to_string()),
        });
        Cgroup { dir, manager: self.manager, unit }
    }
}

#[derive(Debug, Clone)]
pub struct Cgroup {
    dir: Option<PathBuf>,
    manager: CgroupManager,
    unit: String,
}

impl Cgroup {
    /// The arguments that precede the VMM's command line. `name` appears in the systemd unit's description.
    pub fn launch_prefix(&self, name: &str, limits: ResourceLimits) -> Vec<String> {
        match self.manager {
            CgroupManager::Hostd => Vec::new(),
            CgroupManager::Systemd => {
                let unit = format!("--unit={}", self.unit);
                let base_args = ["systemd-run", "--scope", "--collect", "--quiet", "--slice=quorate.slice"];
                let mut prefix: Vec<String> = base_args.iter().map(|arg| (*arg).to_owned()).collect();
                prefix.push(unit);
                // At host shutdown, the guest must keep running until the host has been drained.
                prefix.push("--property=Before=quorate-guests.service".to_owned());
                prefix.push(format!("--description=Quorate guest {name}"));
                prefix.push(format!("--property=TasksMax={}", limits.tasks_max()));
                prefix.push(format!("--property=MemoryMax={}", limits.memory_max_bytes()));
                prefix.push(format!("--property=CPUWeight={}", limits.cpu.weight));
                prefix.extend(limits.cpu.cap_percent.map(|percent| format!("--property=CPUQuota={percent}%")));
                prefix.push("--".to_owned());
                prefix
            }
        }
    }

    /// Creates the cgroup if hostd manages it, and returns the `cgroup.procs` file that the new process writes itself
    /// into. If a controller is unavailable, logs a warning and the guest runs without that limit.
    pub fn prepare(&self, limits: ResourceLimits) -> io::Result<Option<PathBuf>> {
        let (Some(dir), CgroupManager::Hostd) = (&self.dir, self.manager) else { return Ok(None) };
        fs::create_dir_all(dir)?;
        let write_results = [
            self.enable_controllers(dir),
            write_cgroup_file(dir, "pids.max", &limits.tasks_max().to_string()),
            write_cgroup_file(dir, "memory.max", &limits.memory_max_bytes().to_string()),
            self.set_cpu_shares(limits.cpu),
        ];
        for error in write_results.into_iter().filter_map(Result::err) {
            tracing::warn!(group = %dir.display(), "cannot apply a cgroup limit; the guest starts without it: {error}");
        }
        Ok(Some(dir.join("cgroup.procs")))
    }

    /// Applies the thread and memory limits to a running guest. Blocking.
    pub(super) fn resize(&self, limits: ResourceLimits) -> io::Result<()> {
        let (tasks, memory) = (limits.tasks_max().to_string(), limits.memory_max_bytes().to_string());
        if self.manager == CgroupManager::Systemd {
            // systemd would revert a direct write at its next reload. Its D-Bus calls have a timeout.
            let properties = [format!("TasksMax={tasks}"), format!("MemoryMax={memory}")];
            let output =
                Command::new("systemctl").args(["set-property", "--runtime", &self.unit]).args(properties).output()?;
            return match output.status.success() {
                true => Ok(()),
                false => {
                    Err(io::Error::other(format!("systemctl: {}", String::from_utf8_lossy(&output.stderr).trim())))
                }
            };
        }
        let Some(dir) = &self.dir else { return Ok(()) };
        [("pids.max", tasks), ("memory.max", memory)].iter().try_for_each(|(file, value)| {
            match write_cgroup_file(dir, file, value) {
                // Without the controller there is no limit to raise.
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                result => result,
            }
        })
    }

    /// Enables the controllers from the cgroup root down to the parent of all guests.
    fn enable_controllers(&self, dir: &Path) -> io::Result<()> {
        let ancestors: Vec<&Path> = dir.ancestors().skip(1).take(2).collect();
        let enable = |controller: &str| {
            ancestors.iter().rev().try_for_each(|dir| write_cgroup_file(dir, "cgroup.subtree_control", controller))
        };
        CONTROLLERS.map(enable).into_iter().collect()
    }

    fn set_cpu_shares(&self, shares: CpuShares) -> io::Result<()> {
        let (Some(dir), CgroupManager::Hostd) = (&self.dir, self.manager) else { return Ok(()) };
        write_cgroup_file(dir, "cpu.weight", &shares.weight.to_string())?;
        write_cgroup_file(dir, "cpu.max", &shares.cpu_max())
    }

    /// Whether the cgroup has no processes. A missing cgroup is empty.
    pub fn is_empty(&self) -> io::Result<bool> {
        let Some(dir) = &self.dir else { return Ok(true) };
        match fs::read_to_string(dir.join("cgroup.events")) {
            Ok(text) => Ok(!text.lines().any(|line| line == "populated 1")),
            // ENODEV: it was removed between open and read.
            Err(error) if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ENODEV) => {
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Kills every process in the cgroup. Returns false if there is no cgroup or no `cgroup.kill`.
    pub fn kill(&self) -> io::Result<bool> {
        let Some(dir) = &self.dir else { return Ok(false) };
        match fs::write(dir.join("cgroup.kill"), "1") {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes an empty cgroup that hostd created.
    pub fn remove(&self) {
        if let (Some(dir), CgroupManager::Hostd) = (&self.dir, self.manager) {
            // Errors are ignored: the cgroup may not exist, and one that is not empty cannot be removed.
            let _ = fs::remove_dir(dir);
        }
    }
}

fn write_cgroup_file(dir: &Path, file: &str, value: &str) -> io::Result<()> {
    // Never create the file. If it is missing, the kernel lacks that controller.
    let written =
        fs::OpenOptions::new().write(true).open(dir.join(file)).and_then(|mut file| file.write_all(value.as_bytes()));
    written.map_err(|error| io::Error::new(error.kind(), format!("{file}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A directory with the files that the kernel creates in a cgroup.
    fn group(files: &[&str]) -> (tempfile::TempDir, Cgroup) {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("quorate").join("vm");
        fs::create_dir_all(&dir).unwrap();
        for above in [root.path(), &root.path().join("quorate")] {
            fs::write(above.join("cgroup.subtree_control"), "").unwrap();
        }
        for file in files {
            fs::write(dir.join(file), "").unwrap();
        }
        (root, Cgroup { dir: Some(dir), manager: CgroupManager::Hostd, unit: "quorate-vm.scope".to_owned() })
    }

    fn bounds(weight: u16, cap_percent: Option<u32>) -> ResourceLimits {
        ResourceLimits { vcpus: 4, memory_mib: 4096, cpu: CpuShares::new(weight, cap_percent).unwrap() }
    }

    #[test]
    fn limits_are_applied_and_can_change() {
        let (root, group) = group(&["pids.max", "memory.max", "cpu.weight", "cpu.max"]);
        let dir = root.path().join("quorate").join("vm");
        let read = |file: &str| fs::read_to_string(dir.join(file)).unwrap();
        assert_eq!(group.prepare(bounds(100, None)).unwrap(), Some(dir.join("cgroup.procs")));
        assert_eq!(
            (read("pids.max"), read("cpu.weight"), read("cpu.max")),
            ("1052".into(), "100".into(), "max 100000".into())
        );
        assert_eq!(read("memory.max"), ((4096u64 + 128 + 512) << 20).to_string());
        for above in [root.path(), dir.parent().unwrap()] {
            // The kernel would accumulate the controllers. This plain file is overwritten from the start, so the
            // longest value remains.
            assert_eq!(fs::read_to_string(above.join("cgroup.subtree_control")).unwrap(), "+memory");
        }
        fs::write(dir.join("cpu.weight"), "").unwrap();
        fs::write(dir.join("cpu.max"), "").unwrap();
        group.set_cpu_shares(CpuShares::new(9999, Some(150)).unwrap()).unwrap();
        assert_eq!((read("cpu.weight"), read("cpu.max")), ("9999".into(), "150000 100000".into()));
        group.resize(ResourceLimits { vcpus: 5, memory_mib: 8192, ..bounds(100, None) }).unwrap();
        assert_eq!((read("pids.max"), read("memory.max")), ("1061".into(), ((8192u64 + 256 + 512) << 20).to_string()));
    }

    #[test]
    fn a_kernel_without_the_controllers_still_has_a_group() {
        let (root, group) = group(&[]);
        assert!(group.prepare(bounds(100, None)).unwrap().is_some());
        group.resize(bounds(100, None)).unwrap();
        let error = group.set_cpu_shares(CpuShares::new(100, None).unwrap()).unwrap_err();
        assert!(error.to_string().contains("cpu.weight"), "{error}");
        assert!(!root.path().join("quorate").join("vm").join("cpu.weight").exists());
    }

    #[test]
    fn systemd_gets_the_same_limits() {
        let group = Cgroup { dir: None, manager: CgroupManager::Systemd, unit: "quorate-vm.scope".to_owned() };
        let prefix = group.launch_prefix("web1", bounds(7, Some(50)));
        let memory = format!("--property=MemoryMax={}", (4096u64 + 128 + 512) << 20);
        let expected = ["--property=TasksMax=1052", "--property=CPUWeight=7", "--property=CPUQuota=50%", &memory];
        for arg in expected.into_iter().chain(["--description=Quorate guest web1"]) {
            assert!(prefix.iter().any(|actual| actual == arg), "{prefix:?}");
        }
        assert_eq!(prefix.last().map(String::as_str), Some("--"));
        assert!(!group.launch_prefix("web1", bounds(7, None)).iter().any(|actual| actual.contains("CPUQuota")));
    }

    #[test]
    fn invalid_cpu_shares_are_rejected() {
        assert_eq!(CpuShares::new(0, None), Err(CpuSharesError::Weight(0)));
        assert_eq!(CpuShares::new(10_001, None), Err(CpuSharesError::Weight(10_001)));
        assert_eq!(CpuShares::new(1, Some(0)), Err(CpuSharesError::Cap));
        CpuShares::new(10_000, Some(1)).unwrap();
    }
}
