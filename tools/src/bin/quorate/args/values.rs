//! Parsers for argument values: durations, sizes and enums.

use std::collections::BTreeMap;

use clap::ValueEnum;
use hostd_api::event::StartFrom;
use hostd_api::read::At;
use hostd_client::duration::parse_timestamp;
use statemachine::Seq;
use statemachine::state::{
    CpuPolicy, MemoryPages, OnPanic, OnWatchdog, OsKind, ReleaseClass, RunStrategy, TokenPurpose,
};

/// Below `u64::MAX`, so that the conversion does not saturate.
const SIZE_LIMIT_BYTES: f64 = 1e19;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[value(alias = "wide")]
    Table,
    Json,
    Yaml,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Purpose {
    /// Join one host; single use
    Join,
    /// API: full administrator access
    Admin,
    /// API: start, stop and migrate VMs, and use their serial and graphical consoles
    Operator,
    /// API: read-only access
    Viewer,
}

impl From<Purpose> for TokenPurpose {
    fn from(purpose: Purpose) -> TokenPurpose {
        match purpose {
            Purpose::Join => TokenPurpose::Join,
            Purpose::Admin => TokenPurpose::Admin,
            Purpose::Operator => TokenPurpose::Operator,
            Purpose::Viewer => TokenPurpose::Viewer,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PinningPolicy {
    /// The vCPUs run on any host CPU that is not dedicated to a VM
    Shared,
    /// Each vCPU is pinned to a host CPU thread, on cores that no other VM uses
    Dedicated,
    /// Like dedicated, with a whole host core for each virtual core
    IsolateThreads,
}

impl From<PinningPolicy> for CpuPolicy {
    fn from(policy: PinningPolicy) -> CpuPolicy {
        match policy {
            PinningPolicy::Shared => CpuPolicy::Shared,
            PinningPolicy::Dedicated => CpuPolicy::Dedicated,
            PinningPolicy::IsolateThreads => CpuPolicy::IsolateThreads,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pages {
    /// Any page size that the kernel provides
    Any,
    /// 2 MiB huge pages reserved on the host
    #[value(name = "2MiB")]
    Mib2,
    /// 1 GiB huge pages reserved on the host
    #[value(name = "1GiB")]
    Gib1,
}

impl From<Pages> for MemoryPages {
    fn from(pages: Pages) -> MemoryPages {
        match pages {
            Pages::Any => MemoryPages::Any,
            Pages::Mib2 => MemoryPages::Mib2,
            Pages::Gib1 => MemoryPages::Gib1,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Os {
    /// Enable the hypervisor features that Windows expects
    Windows,
    Other,
}

impl From<Os> for OsKind {
    fn from(os: Os) -> OsKind {
        match os {
            Os::Windows => OsKind::Windows,
            Os::Other => OsKind::Other,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Watchdog {
    Reset,
    PowerOff,
    /// Pause the guest for inspection
    Pause,
    /// A non-maskable interrupt, on which a kernel can panic and dump
    InjectNmi,
    None,
}

impl From<Watchdog> for OnWatchdog {
    fn from(action: Watchdog) -> OnWatchdog {
        match action {
            Watchdog::Reset => OnWatchdog::Reset,
            Watchdog::PowerOff => OnWatchdog::PowerOff,
            Watchdog::Pause => OnWatchdog::Pause,
            Watchdog::InjectNmi => OnWatchdog::InjectNmi,
            Watchdog::None => OnWatchdog::None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Panic {
    /// Report the panic and take no action
    Report,
    Reset,
    PowerOff,
    /// Pause the guest for inspection
    Pause,
}

impl From<Panic> for OnPanic {
    fn from(action: Panic) -> OnPanic {
        match action {
            Panic::Report => OnPanic::Report,
            Panic::Reset => OnPanic::Reset,
            Panic::PowerOff => OnPanic::PowerOff,
            Panic::Pause => OnPanic::Pause,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Strategy {
    /// Run whenever a host is available, and restart after any exit
    Always,
    /// Start and stop on request
    Manual,
    /// Never run
    Halted,
}

impl From<Strategy> for RunStrategy {
    fn from(strategy: Strategy) -> RunStrategy {
        match strategy {
            Strategy::Always => RunStrategy::Always,
            Strategy::Manual => RunStrategy::Manual,
            Strategy::Halted => RunStrategy::Halted,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Release {
    /// The host's lease has expired (highly available VMs; the guest pauses when the host is isolated)
    Lease,
    /// A verified fence device has powered the host off
    Power,
    /// The host was evicted from block domains with reservations (stops the guest's writes, not its network)
    Storage,
    /// An operator confirms that the host is off (other VMs; the guest keeps running when the host is isolated)
    Operator,
}

impl From<Release> for ReleaseClass {
    fn from(release: Release) -> ReleaseClass {
        match release {
            Release::Lease => ReleaseClass::Lease,
            Release::Power => ReleaseClass::Power,
            Release::Storage => ReleaseClass::Storage,
            Release::Operator => ReleaseClass::Operator,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StreamStart {
    /// The oldest retained event
    Oldest,
    /// New events only
    Now,
    /// The current state, then new events
    State,
}

impl From<StreamStart> for StartFrom {
    fn from(begin: StreamStart) -> StartFrom {
        match begin {
            StreamStart::Oldest => StartFrom::Oldest,
            StreamStart::Now => StartFrom::Now,
            StreamStart::State => StartFrom::State,
        }
    }
}

pub(crate) use hostd_client::duration::parse_duration;

/// Parses a seq, a duration ago, or a time. The time zone defaults to the local one and the date to today.
pub(crate) fn parse_seq_or_time(text: &str) -> Result<At, String> {
    if let Ok(seq) = text.trim().parse() {
        return Ok(At::Seq(Seq(seq)));
    }
    parse_timestamp(text).map(At::Time).map_err(|error| format!("{error}; or a seq like 812"))
}

/// A size as for disks, which must be a whole number of MiB.
pub(crate) fn parse_memory_mib(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text).ok().filter(|bytes| bytes.is_multiple_of(1 << 20));
    bytes.map(|bytes| bytes >> 20).ok_or_else(|| format!("invalid memory size {text:?}; write 512MiB or 2GiB"))
}

/// Parses `+09:00`, `-3:30` or `+9` into minutes.
pub(crate) fn parse_clock_offset(text: &str) -> Result<i32, String> {
    let invalid = || format!("invalid UTC offset {text:?}; write +09:00 or -03:30");
    let (sign, time) = match text.strip_prefix('-') {
        Some(time) => (-1, time),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let (hours, minutes) = time.split_once(':').unwrap_or((time, "0"));
    let parse_bounded = |text: &str, max: i32| text.parse::<u8>().ok().map(i32::from).filter(|value| *value <= max);
    let hours = parse_bounded(hours, 24).ok_or_else(invalid)?;
    Ok(sign * (hours * 60 + parse_bounded(minutes, 59).ok_or_else(invalid)?))
}

/// The new value of an optional setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClearableValue<T> {
    /// Clears the setting.
    None,
    Some(T),
}

impl<T> ClearableValue<T> {
    pub(crate) fn value(self) -> Option<T> {
        match self {
            ClearableValue::None => None,
            ClearableValue::Some(value) => Some(value),
        }
    }

    /// Returns `given` if it was specified, else `present`.
    pub(crate) fn merge(setting: Option<ClearableValue<T>>, current: Option<T>) -> Option<T> {
        setting.map_or(current, ClearableValue::value)
    }
}

/// `KEY=VALUE`.
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let (key, value) = pair.ok_or_else(|| format!("expected KEY=VALUE, got {text:?}"))?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

/// The values of a repeated `KEY=VALUE` option. Collecting them would silently keep only the last value of a key.
pub(crate) fn unique_pairs(option: &str, pairs: Vec<(String, String)>) -> Result<BTreeMap<String, String>, String> {
    let mut map = BTreeMap::new();
    for (key, value) in pairs {
        if map.insert(key.clone(), value).is_some() {
            return Err(format!("{option} {key} is given twice; give it once"));
        }
    }
    Ok(map)
}

/// A whole number, or `none`.
pub(crate) fn parse_count(text: &str) -> Result<ClearableValue<u32>, String> {
    match text {
        "none" => Ok(ClearableValue::None),
        _ => text
            .parse()
            .map(ClearableValue::Some)
            .map_err(|_| format!("expected a whole number or `none`, got {text:?}")),
    }
}

/// Parses `20GiB`, `1.5T` or `512 M`. All units are powers of 1024, including `GB`, as in oVirt and QEMU.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let invalid = || format!("invalid size {text:?}; write 512MiB, 20GiB or 1.5TiB");
    let (number, unit) = text.trim().split_at(text.trim().find(char::is_alphabetic).ok_or_else(invalid)?);
    let shift = match unit.to_ascii_lowercase().as_str() {
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        "t" | "tb" | "ti" | "tib" => 40,
        _ => return Err(invalid()),
    };
    let bytes = number.trim().parse::<f64>().map_err(|_| invalid())? * (1u64 << shift) as f64;
    (0.0..SIZE_LIMIT_BYTES).contains(&bytes).then_some(bytes.ceil() as u64).ok_or_else(invalid)
}

/// Returns kbit/s, and 0 for no limit. The unit is required, because other products default to different ones.
pub(crate) fn parse_rate_kbps(text: &str) -> Result<u32, String> {
    let text = text.trim();
    if ["none", "0"].contains(&text) {
        return Ok(0);
    }
    let parse = || {
        let (number, unit) = text.split_at(text.find(|it: char| it.is_ascii_alphabetic())?);
        let (prefix, base_unit) = unit.split_at_checked(1)?;
        let (_, exponent) =
            [("k", 0), ("m", 1), ("g", 2)].into_iter().find(|(it, _)| prefix.eq_ignore_ascii_case(it))?;
        let bits_per_unit = match base_unit {
            "B/s" | "Bps" => 8.0,
            "iB/s" => 8.0 * 1.024_f64.powi(exponent + 1),
            "b/s" | "bps" => 1.0,
            _ if ["bit", "bit/s"].contains(&base_unit.to_lowercase().as_str()) => 1.0,
            _ => return None,
        };
        let kbps = (number.trim().parse::<f64>().ok()? * 1e3_f64.powi(exponent) * bits_per_unit).round();
        (1.0..=f64::from(u32::MAX)).contains(&kbps).then_some(kbps as u32)
    };
    parse().ok_or_else(|| {
        "expected a rate with its unit, such as 500kbit, 100Mbit, 1Gbit or 12.5MB/s, or `none`".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_its_unit() {
        let rates = ["100Mbit", "100 mbit/s", "100Mbps", "12.5MB/s", "0.1Gbit", "100000kbit"];
        assert_eq!(rates.map(parse_rate_kbps), [const { Ok(100_000) }; 6]);
        for invalid in ["100", "100M", "100MB", "1,5Gbit", "-1Mbit", "0.1kbit", "9000Gbit", "Mbit", "", "1é"] {
            assert!(parse_rate_kbps(invalid).is_err(), "{invalid}");
        }
    }
}
