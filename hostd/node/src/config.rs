//! `hostd.toml`: the configuration of one host.
//!
//! Every key has a default except `name` and `address`. Unknown keys are rejected, and each error names the file, the
//! key and the valid values. Start at [`Config::load`].

mod limits;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use statemachine::names;
use textfile::TextError;
use thiserror::Error;
use vmm_control::channel::Compression;
use vmm_control::firmware::FirmwareOverrides;

const LEASE_MAX_MS: u64 = 12_000;
const HOURS_PER_LEAP_YEAR: u64 = 8784;

pub use self::limits::Limits;

const SOCKET_PATH_MAX_BYTES: usize = 107;

/// The default path of the configuration file.
pub const DEFAULT_PATH: &str = "/etc/quorate/hostd.toml";
/// One port number serves both Raft (QUIC over UDP) and HTTPS (TCP).
pub const DEFAULT_PORT: u16 = 7443;
/// Maximum number of connections of one live migration. More would only compete for the same CPUs.
pub const MAX_CHANNELS: u16 = vmm_control::channel::MAX_CHANNELS;

#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("cannot read {path}: {source}; {}", read_error_advice(.source))]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{path} is not a valid hostd.toml:\n{source}")]
    Parse { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{path} lacks required settings; add:\n{lines}then run `systemctl restart hostd`")]
    Unset { path: PathBuf, lines: String },
    #[error("cannot read {path}: {source}")]
    Text { path: PathBuf, source: TextError },
    #[error("{path}: {key} is invalid: {reason}")]
    Value { path: PathBuf, key: &'static str, reason: String },
}

fn read_error_advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::PermissionDenied => "run the command as root",
        _ => "create it from the sample hostd.toml, or specify another file with --config",
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The host's name in the site: a DNS label, dots allowed inside.
    #[serde(default)]
    pub name: String,
    /// The IP address and port at which other hosts and API clients reach this host, over UDP and TCP. The default port
    /// is 7443.
    #[serde(default = "unset_address", deserialize_with = "address")]
    pub address: SocketAddr,
    /// The listen address, if it differs from `address`: behind NAT, or `0.0.0.0:7443` or `[::]:7443` for all
    /// interfaces.
    #[serde(default)]
    pub listen: Option<SocketAddr>,
    #[serde(default = "default_data_dir")]
    pub data_dir: PathBuf,
    #[serde(default = "default_run_dir")]
    pub run_dir: PathBuf,
    /// Directories and devices from which VMs may use kernels, initrds and disks.
    #[serde(default = "default_allowed_paths")]
    pub allowed_paths: Vec<PathBuf>,
    /// Path of the VMM binary.
    #[serde(default = "default_vmm")]
    pub vmm: PathBuf,
    /// Memory reserved for the host and unavailable to guests.
    #[serde(default = "default_reserved_memory_mib")]
    pub reserved_memory_mib: u64,
    #[serde(default)]
    pub timers: Timers,
    #[serde(default)]
    pub raft: Raft,
    #[serde(default)]
    pub events: Events,
    #[serde(default)]
    pub samples: Samples,
    #[serde(default)]
    pub migration: Migration,
    #[serde(default)]
    pub shutdown: Shutdown,
    #[serde(default)]
    pub upgrade: Upgrade,
    #[serde(default)]
    pub log: Log,
    #[serde(default)]
    pub limits: Limits,
    #[serde(default)]
    pub firmware: FirmwareOverrides,
    #[serde(default)]
    pub watchdog: Option<Watchdog>,
    /// Declares that CLOCK_BOOTTIME keeps running while this host is not executing, even if its clock source suggests
    /// otherwise.
    #[serde(default)]
    pub trust_clock: bool,
    /// Reverse proxies whose `X-Forwarded-For` header names the client.
    #[serde(default)]
    pub trusted_proxies: Vec<IpAddr>,
    /// Seconds between two checks of the LDAP accounts that have sessions or tokens. The leader's value applies.
    #[serde(default = "default_ldap_recheck_s")]
    pub ldap_recheck_s: u64,
    /// Without it, the host does not serve oVirt's REST API.
    #[serde(default)]
    pub ovirt: Option<Ovirt>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ovirt {
    /// The address need not be on this host yet, so it can be the site's floating address.
    pub listen: SocketAddr,
    /// The port on the same address that accepts console tickets. VNC is not encrypted, so there is no default.
    pub vnc_port: Option<std::num::NonZeroU16>,
}

fn default_ldap_recheck_s() -> u64 {
    300
}

/// Intervals and timeouts in milliseconds. They must be equal on every host of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timers {
    /// Raft heartbeat: at least three times the worst round trip between hosts.
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// Interval of a host's heartbeats to the leader, whose responses renew its leases (docs/design/permits.md,
    /// *Grant*).
    pub host_heartbeat_ms: u64,
    /// Duration of a lease, counted from the heartbeat's send time as the host recorded it.
    pub lease_ms: u64,
    /// Time without a heartbeat after which the leader suspects a host. After `lost_ms` it declares the host
    /// unreachable.
    pub suspect_ms: u64,
    pub lost_ms: u64,
    /// The default timeout of a guest shutdown. The guest is then powered off only if its host is shutting down.
    pub shutdown_ms: u64,
}

impl Default for Timers {
    fn default() -> Self {
        Timers {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 600,
            host_heartbeat_ms: 1000,
            lease_ms: 12_000,
            suspect_ms: 5000,
            lost_ms: 10_000,
            shutdown_ms: 60_000,
        }
    }
}

impl Timers {
    pub fn host_heartbeat_interval(&self) -> Duration {
        Duration::from_millis(self.host_heartbeat_ms)
    }

    pub fn lease_duration(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    pub fn suspect_timeout(&self) -> Duration {
        Duration::from_millis(self.suspect_ms)
    }

    pub fn lost_timeout(&self) -> Duration {
        Duration::from_millis(self.lost_ms)
    }

    pub fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_ms)
    }

    /// The rules that keep elections possible and leases longer than a failover.
    fn check(&self) -> Result<(), (&'static str, String)> {
        let rules: [(&'static str, bool, &str); 7] = [
            ("timers.heartbeat_ms", (10..=5000).contains(&self.heartbeat_ms), "write 10 to 5000"),
            (
                "timers.election_min_ms",
                self.election_min_ms >= 2 * self.heartbeat_ms,
                "use at least twice heartbeat_ms, or followers start elections between two heartbeats",
            ),
            (
                "timers.election_max_ms",
                self.election_max_ms > self.election_min_ms && self.election_max_ms <= 60_000,
                "use more than election_min_ms and at most 60000",
            ),
            (
                "timers.host_heartbeat_ms",
                (50..=10_000).contains(&self.host_heartbeat_ms) && self.host_heartbeat_ms * 3 <= self.lease_ms,
                "use 50 to 10000, and at most a third of lease_ms",
            ),
            (
                "timers.lease_ms",
                // The VMM rejects a later deadline (vmm_control::MAX_LEASE_NS), and fencing waits no longer.
                (1000..=LEASE_MAX_MS).contains(&self.lease_ms) && self.lease_ms > 3 * self.election_max_ms,
                "use 1000 to 12000, and more than three times election_max_ms, or a leader change pauses guests",
            ),
            (
                "timers.suspect_ms",
                self.suspect_ms > 2 * self.host_heartbeat_ms,
                "use more than twice host_heartbeat_ms, or one lost heartbeat makes a host suspected",
            ),
            (
                "timers.lost_ms",
                self.lost_ms > self.suspect_ms && self.lost_ms <= 600_000,
                "use more than suspect_ms and at most 600000",
            ),
        ];
        match rules.into_iter().find(|(_, is_valid, _)| !is_valid) {
            None => Ok(()),
            Some((key, _, fix)) => Err((key, fix.to_owned())),
        }
    }
}

/// Event retention. It should be equal on every host of a site, because the current leader's values apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Events {
    pub keep_days: u64,
    /// A batch holds the events of one command.
    pub keep_batches: u64,
}

impl Default for Events {
    fn default() -> Self {
        Events { keep_days: 30, keep_batches: 10_000_000 }
    }
}

impl Events {
    pub fn retention(&self) -> Retention {
        let max_age = Duration::from_secs(self.keep_days * 24 * 3600);
        Retention { max_age, max_batches: self.keep_batches, ..Retention::default() }
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        match ((1..=36_500).contains(&self.keep_days), self.keep_batches >= 1_000) {
            (false, _) => Err(("events.keep_days", "write 1 to 36500".to_owned())),
            (_, false) => Err(("events.keep_batches", "use at least 1000".to_owned())),
            _ => Ok(()),
        }
    }
}

/// Retention of this host's usage samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Samples {
    pub keep_hours: u64,
    /// Size limit, which takes precedence over `keep_hours`. A sample of a thousand guests is about 100 kB.
    pub max_mib: u64,
}

impl Default for Samples {
    fn default() -> Self {
        Samples { keep_hours: 27, max_mib: 1024 }
    }
}

impl Samples {
    pub fn retention(&self) -> SampleRetention {
        SampleRetention { max_hours: self.keep_hours, max_bytes: self.max_mib << 20 }
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        match ((1..=HOURS_PER_LEAP_YEAR).contains(&self.keep_hours), (1..=1 << 20).contains(&self.max_mib)) {
            (false, _) => Err(("samples.keep_hours", "write 1 to 8784".to_owned())),
            (_, false) => Err(("samples.max_mib", "write 1 to 1048576".to_owned())),
            _ => Ok(()),
        }
    }
}

/// Raft log retention, in entries. An entry holds one or more commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    pub snapshot_every_entries: u64,
    /// Entries kept behind a snapshot, so that a host that was briefly down can catch up without one.
    pub keep_behind_snapshot_entries: u64,
}

impl Default for Raft {
    fn default() -> Self {
        Raft { snapshot_every_entries: 20_000, keep_behind_snapshot_entries: 5_000 }
    }
}

impl Raft {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (10..=10_000_000).contains(&self.snapshot_every_entries) {
            true => Ok(()),
            false => Err(("raft.snapshot_every_entries", "write 10 to 10000000".to_owned())),
        }
    }
}

/// Settings for outgoing live migrations. Their limits are set per cluster and per VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Migration {
    /// Parallel connections per migration. Each keeps one CPU busy at both ends, so the default is half of this host's
    /// CPUs, at most 4.
    pub connections: u16,
    /// Applies only if both VMMs support direct channels.
    pub compression: Compression,
}

impl Default for Migration {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Migration { connections: (cpus / 2).clamp(1, 4) as u16, compression: Compression::None }
    }
}

impl Migration {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (1..=MAX_CHANNELS).contains(&self.connections) {
            true => Ok(()),
            false => Err(("migration.connections", format!("use 1 to {MAX_CHANNELS}"))),
        }
    }
}

/// Handling of guests when this host shuts down or reboots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Shutdown {
    pub guests: GuestsAtShutdown,
    /// Migration timeout in seconds. A guest that is still on this host after it is shut down.
    #[serde(rename = "migration_timeout_s", alias = "move_within_s")]
    pub move_within_s: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GuestsAtShutdown {
    /// Live-migrate guests to other hosts, and shut down those that cannot be migrated.
    #[serde(rename = "migrate", alias = "move")]
    Move,
    /// Shut down each guest with its power button.
    Stop,
}

impl Default for Shutdown {
    fn default() -> Self {
        Shutdown { guests: GuestsAtShutdown::Move, move_within_s: 300 }
    }
}

impl Shutdown {
    fn check(&self) -> Result<(), (&'static str, String)> {
        // `quorate-guests.service` waits for half an hour.
        match self.move_within_s <= 1200 {
            true => Ok(()),
            false => Err(("shutdown.migration_timeout_s", "write 0 to 1200".to_owned())),
        }
    }
}

/// How `quorate site upgrade` upgrades this host.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Upgrade {
    /// A shell command, run as root.
    pub command: String,
}

impl Default for Upgrade {
    fn default() -> Self {
        Upgrade { command: include_str!("upgrade/default-command.sh").to_owned() }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// `error`, `warn`, `info`, `debug`, `trace`, or filters such as `info,hostd::reconcile=debug`.
    pub level: String,
    pub format: LogFormat,
}

impl Default for Log {
    fn default() -> Self {
        Log { level: "info".to_owned(), format: LogFormat::Text }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Text,
    Json,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Watchdog {
    /// Usually `/dev/watchdog`. It is armed with nowayout and pinged as long as no guest overruns its lease.
    pub device: PathBuf,
}

/// Placeholder for a missing `address`.
fn unset_address() -> SocketAddr {
    SocketAddr::from(([0, 0, 0, 0], 0))
}

fn default_data_dir() -> PathBuf {
    PathBuf::from("/var/lib/quorate")
}

fn default_run_dir() -> PathBuf {
    PathBuf::from("/run/quorate")
}

fn default_allowed_paths() -> Vec<PathBuf> {
    vec![PathBuf::from("/var/lib/quorate/images")]
}

/// The packaged path, or else next to this binary, because `cargo install` puts both into one directory.
fn default_vmm() -> PathBuf {
    let packaged = PathBuf::from("/usr/bin/vmm");
    let sibling = std::env::current_exe().ok().map(|hostd| hostd.with_file_name("vmm"));
    sibling.filter(|sibling| !packaged.exists() && sibling.exists()).unwrap_or(packaged)
}

fn default_reserved_memory_mib() -> u64 {
    512
}

impl Config {
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        Config::load_with(path, Config::parse)
    }

    /// Loads the settings of a host that is not set up yet: `name` and `address` may be missing, and no value is
    /// validated.
    pub fn load_unchecked(path: &Path) -> Result<Config, ConfigError> {
        Config::load_with(path, Config::parse_unchecked)
    }

    fn load_with<T>(path: &Path, parse: fn(&Path, &str) -> Result<T, ConfigError>) -> Result<T, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let error = match textfile::decode(&bytes) {
            Ok(text) => return parse(path, &text),
            Err(error) => error,
        };
        if matches!(error, TextError::InvalidUtf8 { .. }) {
            // A comment in a legacy code page must not stop hostd, but such a value would be misread.
            let text = textfile::decode_lossy(&bytes);
            let values = toml::from_str::<toml::Table>(&text).map(|table| table.to_string()).unwrap_or_default();
            if !values.contains(char::REPLACEMENT_CHARACTER) {
                return parse(path, &text);
            }
        }
        Err(ConfigError::Text { path: path.to_owned(), source: error })
    }

    /// Parses a configuration as [`Config::load_unchecked`] does. `path` is used only in errors.
    pub fn parse_unchecked(path: &Path, text: &str) -> Result<Config, ConfigError> {
        toml::from_str(text).map_err(|source| ConfigError::Parse { path: path.to_owned(), source: Box::new(source) })
    }

    /// Parses a configuration. `path` is used only in errors.
    pub fn parse(path: &Path, text: &str) -> Result<Config, ConfigError> {
        let config = Config::parse_unchecked(path, text)?;
        let unset_settings = [
            (config.name.is_empty(), "  name = \"h1\"                    # this host's name in the site\n"),
            (config.address == unset_address(), "  address = \"192.0.2.10:7443\"   # where the other hosts reach it\n"),
        ];
        let lines: String =
            unset_settings.into_iter().filter_map(|(is_unset, line)| is_unset.then_some(line)).collect();
        if !lines.is_empty() {
            return Err(ConfigError::Unset { path: path.to_owned(), lines });
        }
        config.check().map_err(|(key, reason)| ConfigError::Value { path: path.to_owned(), key, reason })?;
        Ok(config)
    }

    /// Checks the name as `quorate init` or a join would. This is separate from parsing so that a host of an older site
    /// still starts with a name that is now invalid.
    pub fn check_for_site(&self, path: &Path) -> Result<(), ConfigError> {
        let invalid = |reason| ConfigError::Value { path: path.to_owned(), key: "name", reason };
        names::check_host(&self.name).map_err(invalid)
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.address.ip().is_unspecified() || self.address.port() == 0 {
            let why = format!("use the address that other hosts connect to, for example \"192.0.2.10:{DEFAULT_PORT}\"");
            return Err(("address", why));
        }
        if self.listen.is_some_and(|listen| listen.port() == 0) {
            return Err(("listen", format!("use an address with a port, for example \"0.0.0.0:{DEFAULT_PORT}\"")));
        }
        for (key, path) in [("data_dir", &self.data_dir), ("run_dir", &self.run_dir), ("vmm", &self.vmm)] {
            check_absolute(key, path)?;
        }
        for path in &self.allowed_paths {
            check_absolute("allowed_paths", path)?;
        }
        // A Unix socket path is limited to 108 bytes, and a VM's control socket has the longest path under run_dir.
        const LONGEST_SUBPATH_BYTES: usize = "/vm/00000000-0000-0000-0000-000000000000/vmm/control.sock".len();
        if self.run_dir.as_os_str().len() + LONGEST_SUBPATH_BYTES > SOCKET_PATH_MAX_BYTES {
            return Err((
                "run_dir",
                format!("use a path of at most {} bytes", SOCKET_PATH_MAX_BYTES - LONGEST_SUBPATH_BYTES),
            ));
        }
        if let Some(Ovirt { listen, vnc_port }) = self.ovirt {
            if [0, self.listen().port()].contains(&listen.port()) {
                return Err(("ovirt.listen", "use a port that hostd does not use otherwise, usually 443".to_owned()));
            }
            if vnc_port.is_some_and(|port| [listen.port(), self.listen().port()].contains(&port.get())) {
                return Err((
                    "ovirt.vnc_port",
                    "use a port that hostd does not use otherwise, usually 5900".to_owned(),
                ));
            }
        }
        if !(1..=86_400).contains(&self.ldap_recheck_s) {
            return Err(("ldap_recheck_s", "write 1 to 86400".to_owned()));
        }
        self.raft.check()?;
        self.events.check()?;
        self.samples.check()?;
        self.migration.check()?;
        self.shutdown.check()?;
        self.timers.check()?;
        self.limits.check()?;
        self.firmware.check()
    }

    pub fn listen(&self) -> SocketAddr {
        self.listen.unwrap_or(self.address)
    }

    /// Holds the CA certificate, this host's certificate and key, and on voters the CA key.
    pub fn identity_dir(&self) -> PathBuf {
        self.data_dir.join("identity")
    }

    /// Holds the Raft log, event segments, snapshots and transport keys.
    pub fn raft_dir(&self) -> PathBuf {
        self.data_dir.join("raft")
    }

    /// Markers of started epochs: `marks/<vm>/<epoch>`.
    pub fn start_markers_dir(&self) -> PathBuf {
        self.data_dir.join("marks")
    }

    /// Holds the saved state of suspended guests.
    pub fn suspended_dir(&self) -> PathBuf {
        self.data_dir.join("asleep")
    }

    /// Holds this host's usage samples of the last day.
    pub fn samples_dir(&self) -> PathBuf {
        self.data_dir.join("samples")
    }

    /// Holds the output of this host's last upgrade.
    pub fn upgrade_dir(&self) -> PathBuf {
        self.data_dir.join("upgrade")
    }

    /// The API socket for root.
    pub fn socket_path(&self) -> PathBuf {
        self.run_dir.join("hostd.sock")
    }

    pub fn vms_run_dir(&self) -> PathBuf {
        self.run_dir.join("vm")
    }
}

/// Parses `192.0.2.10:7443`. The port is optional.
fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    parse_address(&String::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Parses a value of `address`: an IP address with an optional port.
pub fn parse_address(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    let with_default_port = |text: &str| text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, DEFAULT_PORT));
    text.parse().ok().or_else(|| with_default_port(text.trim_matches(['[', ']']))).ok_or_else(|| {
        format!("{text:?} is not an IP address and port; use the form \"192.0.2.10:{DEFAULT_PORT}\", not a hostname")
    })
}

fn check_absolute(key: &'static str, path: &Path) -> Result<(), (&'static str, String)> {
    match path.is_absolute() {
        true => Ok(()),
        false => Err((key, format!("{} is not an absolute path", path.display()))),
    }
}

/// Retention limits of the event stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Batches younger than this are kept.
    pub max_age: Duration,
    /// Maximum number of batches, regardless of age.
    pub max_batches: u64,
    /// Interval of the leader's retention checks.
    pub check_interval: Duration,
}

impl Default for Retention {
    /// 30 days, 10 million batches.
    fn default() -> Retention {
        Retention {
            max_age: Duration::from_secs(30 * 24 * 3600),
            max_batches: 10_000_000,
            check_interval: Duration::from_secs(600),
        }
    }
}

/// Limits of the sample files; the first limit that is reached applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SampleRetention {
    pub max_hours: u64,
    pub max_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINIMAL: &str = "name = \"h1\"\naddress = \"192.0.2.10:7443\"\n";

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse(Path::new("hostd.toml"), text)
    }

    #[test]
    fn a_name_and_an_address_are_enough() {
        let config = parse(MINIMAL).unwrap();
        assert_eq!(config.timers, Timers::default());
        assert_eq!(config.socket_path(), Path::new("/run/quorate/hostd.sock"));
        assert_eq!(config.identity_dir(), Path::new("/var/lib/quorate/identity"));
    }

    #[test]
    fn the_shipped_sample_needs_only_a_name_and_an_address() {
        let sample = include_str!("../../packaging/hostd.toml");
        let error = parse(sample).unwrap_err().to_string();
        assert!(error.contains("name = ") && error.contains("address = "), "{error}");
        let named = sample.replace("#name =", "name =");
        let error = parse(&named).unwrap_err().to_string();
        assert!(!error.contains("name = ") && error.contains("address = "), "{error}");
        let config = parse(&named.replace("#address =", "address =")).unwrap();
        assert_eq!(config.name, "h1");
    }

    #[test]
    fn firmware_overrides_are_parsed_and_checked() {
        let text = |line: &str| format!("{MINIMAL}[firmware]\n{line}\n");
        let valid = text("uefi = { code = '/code', variables = '/variables' }");
        assert_ne!(parse(&valid).unwrap().firmware, FirmwareOverrides::default());
        for (line, part) in [
            ("bios = 'bios.bin'", "firmware.bios is invalid: bios.bin is not an absolute path"),
            ("secure_boot = { code = '/code' }", "add `variables`"),
            ("uefi = '/code'", "a table with `code` and `variables`"),
            ("ovmf = '/code'", "unknown field"),
        ] {
            let error = parse(&text(line)).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn an_unknown_table_is_reported_with_all_valid_ones() {
        let error = |rest: &str| parse(&format!("{MINIMAL}{rest}")).unwrap_err().to_string();
        let top_level = error("[firmwre]\n");
        assert!(["line 3", "`raft`", "`firmware`", "`limits`"].iter().all(|it| top_level.contains(it)), "{top_level}");
        assert!(!error("[timers]\nlease = 1\n").contains("`firmware`"));
    }

    #[test]
    fn limits_are_parsed() {
        let (path, text) = (Path::new("hostd.toml"), format!("{MINIMAL}[limits]\nstreams = 7\n"));
        assert_eq!(parse(&text).unwrap().limits, Limits { streams: 7, ..Limits::default() });
        assert!(load(text.as_bytes()).is_ok() && Config::parse_unchecked(path, &text).is_ok());
        for (rest, position) in [("unknown = 1\n", "line 5"), ("[raft]\nunknown = 1\n", "line 6")] {
            let error = parse(&format!("{text}{rest}")).unwrap_err().to_string();
            assert!(error.contains(position), "{error}");
        }
    }

    #[test]
    fn an_error_names_the_file_and_the_key() {
        let cases = [
            (format!("{MINIMAL}colour = \"blue\"\n"), "colour"),
            (format!("{MINIMAL}[timers]\nlease = 3\n"), "lease"),
            (format!("{MINIMAL}[timers]\nlease_ms = 900\n"), "timers.host_heartbeat_ms"),
            (format!("{MINIMAL}[timers]\nelection_min_ms = 150\n"), "timers.election_min_ms"),
            (format!("{MINIMAL}[timers]\nlost_ms = 4000\n"), "timers.lost_ms"),
            (format!("{MINIMAL}[raft]\nsnapshot_every_entries = 1\n"), "raft.snapshot_every_entries"),
            (format!("{MINIMAL}[limits]\nstreams = 0\n"), "limits.streams"),
            (format!("{MINIMAL}[migration]\nconnections = 0\n"), "migration.connections"),
            (format!("{MINIMAL}[migration]\ncompression = \"gzip\"\n"), "zstd"),
            (format!("{MINIMAL}data_dir = \"state\"\n"), "data_dir"),
            (format!("{MINIMAL}run_dir = \"/{}\"\n", "r".repeat(80)), "run_dir"),
            ("name = \"h1\"\naddress = \"0.0.0.0:7443\"\n".to_owned(), "address"),
            ("name = \"h1\"\naddress = \"h1.example.org:7443\"\n".to_owned(), "192.0.2.10:7443"),
            ("address = \"192.0.2.10:7443\"\n".to_owned(), "name"),
        ];
        for (text, key) in cases {
            let error = parse(&text).unwrap_err().to_string();
            assert!(error.contains("hostd.toml") && error.contains(key), "{key}: {error}");
        }
    }

    fn load(bytes: &[u8]) -> Result<Config, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        Config::load(file.path())
    }

    #[test]
    fn common_editor_encodings_are_accepted() {
        let utf16: Vec<u8> =
            format!("\u{feff}{MINIMAL}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [MINIMAL.as_bytes(), &utf16, &[MINIMAL.as_bytes(), b"# J\xfcrgen's\n"].concat()] {
            assert_eq!(load(bytes).unwrap().name, "h1", "{bytes:?}");
        }
        let cases: [(&[u8], &str); 3] = [
            ("name = “h1”\n".as_bytes(), "error at line 1"),
            (b"name = \"h1\"\naddress = \"192.0.2.10:7443\"\ndata_dir = \"/srv/J\xfcrgen\"\n", "line 3 is not UTF-8"),
            (b"\x1f\x8b\x08\0", "line 1 has a NUL byte"),
        ];
        for (bytes, expected) in cases {
            let error = load(bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_address_without_a_port_gets_the_default() {
        for (text, address) in [
            ("192.0.2.10", "192.0.2.10:7443"),
            ("2001:db8::1", "[2001:db8::1]:7443"),
            ("[2001:db8::1]", "[2001:db8::1]:7443"),
        ] {
            assert_eq!(
                parse(&format!("name = \"h1\"\naddress = \"{text}\"\n")).unwrap().address,
                address.parse().unwrap()
            );
        }
    }

    #[test]
    fn an_invalid_name_parses_but_fails_the_site_check() {
        let called = |name: &str| parse(&MINIMAL.replace("h1", name)).unwrap().check_for_site(Path::new("hostd.toml"));
        assert!(called("HV01").is_ok() && called("h1.example.org").is_ok());
        let error = called("KVM_01").unwrap_err().to_string();
        assert!(error.contains("name") && error.contains("`KVM-01`"), "{error}");
    }
}
