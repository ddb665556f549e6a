//! The facts that this host reports about itself: its boot id, its resources, and whether its clock and watchdog can
//! serve as fencing evidence (docs/design/permits.md, *Release*).

use std::path::{Path, PathBuf};

use common::causes::error_chain;
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::BootId;
use statemachine::command::HostFacts;
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::Capacity;
use thiserror::Error;

use crate::config::Config;

const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";
const MEMINFO_PATH: &str = "/proc/meminfo";
const CPUINFO_PATH: &str = "/proc/cpuinfo";
const CLOCKSOURCE_PATH: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

#[derive(Debug, Error)]
pub enum FactsError {
    #[error("cannot read {path}; is /proc mounted?")]
    Read { path: &'static str, source: std::io::Error },
    #[error("{path} contains no {expected}")]
    Unreadable { path: &'static str, expected: &'static str },
}

/// Collects the facts about this host that the log records.
pub fn collect(config: &Config, watchdog_timeout_ms: Option<u32>) -> Result<HostFacts, FactsError> {
    let memory_mib = total_memory_mib(&read(MEMINFO_PATH)?)?;
    let cpu_threads = std::thread::available_parallelism().map_or(1, |threads| threads.get() as u32);
    let capacity = match witness_file(config).exists() {
        true => Capacity::WITNESS,
        false => Capacity { cpu_threads, memory_mib: memory_mib.saturating_sub(config.reserved_memory_mib) },
    };
    Ok(HostFacts {
        boot: boot_id()?,
        capacity,
        feature_level: FEATURE_LEVEL,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        clock_runs_while_stopped: config.trust_clock || ClockFacts::read().runs_while_stopped(),
        watchdog_timeout_ms,
    })
}

/// Exists on a witness. It is part of the identity, so `quorate leave` and `quorate site recover` end that role.
pub fn witness_file(config: &Config) -> PathBuf {
    config.identity_dir().join("witness")
}

/// The id of the current boot.
pub fn boot_id() -> Result<BootId, FactsError> {
    let unreadable = FactsError::Unreadable { path: BOOT_ID_PATH, expected: "UUID" };
    read(BOOT_ID_PATH)?.trim().parse().map_err(|_| unreadable)
}

fn read(path: &'static str) -> Result<String, FactsError> {
    std::fs::read_to_string(Path::new(path)).map_err(|source| FactsError::Read { path, source })
}

fn total_memory_mib(meminfo: &str) -> Result<u64, FactsError> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = line.and_then(|rest| rest.trim().strip_suffix("kB")).and_then(|kib| kib.trim().parse::<u64>().ok());
    kib.map(|kib| kib / 1024).ok_or(FactsError::Unreadable { path: MEMINFO_PATH, expected: "MemTotal in kB" })
}

/// The properties of this host's clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClockFacts {
    /// The kernel's current clock source, such as `tsc`.
    pub source: Option<String>,
    /// False on a host that is itself a VM, and if the CPU flags cannot be read.
    pub is_bare_metal: bool,
    /// Whether the TSC has the same rate at all CPU frequencies and in all idle states.
    pub has_invariant_tsc: bool,
}

impl ClockFacts {
    pub fn read() -> ClockFacts {
        ClockFacts::parse(read(CLOCKSOURCE_PATH).ok().as_deref(), read(CPUINFO_PATH).ok().as_deref())
    }

    fn parse(source: Option<&str>, cpuinfo: Option<&str>) -> ClockFacts {
        let flags = cpuinfo.and_then(|cpuinfo| cpuinfo.lines().find_map(|line| line.strip_prefix("flags")));
        let has_flag = |name: &str| flags.is_some_and(|flags| flags.split_whitespace().any(|flag| flag == name));
        ClockFacts {
            source: source.map(|source| source.trim().to_owned()),
            is_bare_metal: cpuinfo.is_some() && !has_flag("hypervisor"),
            has_invariant_tsc: has_flag("constant_tsc") && has_flag("nonstop_tsc"),
        }
    }

    /// True on bare metal with the TSC clock source. On a host that is itself a VM, or that uses hpet or acpi_pm, the
    /// clock may stop while the host is not executing (docs/design/hazards.md, *stopped clock*). `trust_clock`
    /// overrides this.
    pub fn runs_while_stopped(&self) -> bool {
        self.is_bare_metal && self.source.as_deref() == Some("tsc")
    }
}

impl From<FactsError> for Problem {
    fn from(error: FactsError) -> Problem {
        Problem::new(Code::Internal, error_chain(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_in_mebibytes() {
        assert_eq!(total_memory_mib("MemTotal:        2048000 kB\nMemFree: 1 kB\n").unwrap(), 2000);
        assert!(total_memory_mib("MemTotal: lots\n").is_err());
        assert!(total_memory_mib("").is_err());
    }

    #[test]
    fn only_the_tsc_of_a_physical_machine_runs_while_stopped() {
        // The clock source, the CPU flags, whether the clock runs while stopped, and whether the TSC is invariant.
        for (source, flags, runs, is_invariant) in [
            (Some("tsc\n"), Some("fpu constant_tsc nonstop_tsc vmx"), true, true),
            (Some("tsc\n"), Some("fpu constant_tsc hypervisor"), false, false),
            (Some("hpet\n"), Some("fpu nonstop_tsc"), false, false),
            (Some("tsc\n"), None, false, false),
            (None, Some("fpu"), false, false),
        ] {
            let cpuinfo = flags.map(|flags| format!("processor : 0\nflags\t\t: {flags}\n"));
            let clock = ClockFacts::parse(source, cpuinfo.as_deref());
            assert_eq!((clock.runs_while_stopped(), clock.has_invariant_tsc), (runs, is_invariant), "{clock:?}");
        }
    }
}
