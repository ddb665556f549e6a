//! `hostd.toml`: what an administrator decides about one host.
//!
//! Every key has a default except `name` and `address`. Unknown keys are refused, and each error names the file, the
//! key and what to write instead. Start at [`Config::load`].

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use statemachine::{VmId, names};
use textfile::{Cause, TextError};
use thiserror::Error;

/// Where `hostd` looks when nobody says otherwise.
pub const DEFAULT_PATH: &str = "/etc/quorate/hostd.toml";
/// The one port number: QUIC for Raft on udp, HTTPS on tcp.
pub const DEFAULT_PORT: u16 = 7443;
/// Maximum number of connections of one live migration. More would only compete for the same CPUs.
pub const MAX_CHANNELS: u16 = 16;

#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("cannot read {path}: {source}; write one from the sample hostd.toml, or name another with --config")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("{path} is not a valid hostd.toml:\n{source}")]
    Parse { path: PathBuf, source: Box<toml::de::Error> },
    #[error("{path} does not say yet who this host is; write into it:\n{lines}then run `systemctl restart hostd`")]
    Unset { path: PathBuf, lines: String },
    #[error("{path} is not a valid hostd.toml: {cause}")]
    Written { path: PathBuf, cause: Cause },
    #[error("cannot read {path}: {source}")]
    Text { path: PathBuf, source: TextError },
    #[error("{path}: {key} is not acceptable: {why}")]
    Value { path: PathBuf, key: &'static str, why: String },
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The host's name in the site: a DNS label, dots allowed inside.
    #[serde(default)]
    pub name: String,
    /// Where other hosts and API clients reach this one: IP address and port, the same number on udp and tcp. Without a port: 7443.
    #[serde(default = "nowhere", deserialize_with = "address")]
    pub address: SocketAddr,
    /// Where this host listens, if that is not `address`: behind an address translation, or `0.0.0.0:7443` and `[::]:7443` for all.
    #[serde(default)]
    pub listen: Option<SocketAddr>,
    #[serde(default = "default_data_dir")]
    pub data_dir: PathBuf,
    #[serde(default = "default_run_dir")]
    pub run_dir: PathBuf,
    /// Directories and devices that kernels, initrds and disks of VMs may be under.
    #[serde(default = "default_allowed_paths")]
    pub allowed_paths: Vec<PathBuf>,
    /// The program that runs one guest.
    #[serde(default = "default_vmm")]
    pub vmm: PathBuf,
    /// Memory that guests may not have.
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
    pub watchdog: Option<Watchdog>,
    /// Says that CLOCK_BOOTTIME goes on while this host does not execute, where its clock source suggests otherwise.
    #[serde(default)]
    pub trust_clock: bool,
    /// Reverse proxies whose `X-Forwarded-For` header names the client.
    #[serde(default)]
    pub trusted_proxies: Vec<IpAddr>,
    /// Seconds between two checks of the LDAP accounts that have sessions or tokens. The leader's value applies.
    #[serde(default = "default_ldap_recheck_s")]
    pub ldap_recheck_s: u64,
}

fn default_ldap_recheck_s() -> u64 {
    300
}

/// Everything that waits. All in milliseconds; equal on every host of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Timers {
    /// Raft heartbeat: at least three times the worst round trip between hosts.
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// Between two of a host's heartbeats to the leader, whose answers let its guests go on (docs/design/permits.md,
    /// *Grant*).
    pub host_heartbeat_ms: u64,
    /// How long one grant lasts, from the send time in the host's own record.
    pub lease_ms: u64,
    /// Silence after which the leader suspects a host, and then calls it unreachable.
    pub suspect_ms: u64,
    pub lost_ms: u64,
    /// A guest that ignores its power button this long is powered off.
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
    pub fn host_heartbeat(&self) -> Duration {
        Duration::from_millis(self.host_heartbeat_ms)
    }

    pub fn lease(&self) -> Duration {
        Duration::from_millis(self.lease_ms)
    }

    pub fn suspect(&self) -> Duration {
        Duration::from_millis(self.suspect_ms)
    }

    pub fn lost(&self) -> Duration {
        Duration::from_millis(self.lost_ms)
    }

    pub fn shutdown(&self) -> Duration {
        Duration::from_millis(self.shutdown_ms)
    }

    /// The rules that keep elections possible and leases longer than a failover.
    fn check(&self) -> Result<(), (&'static str, String)> {
        let rules: [(&'static str, bool, &str); 7] = [
            ("timers.heartbeat_ms", (10..=5000).contains(&self.heartbeat_ms), "write 10 to 5000"),
            (
                "timers.election_min_ms",
                self.election_min_ms >= 2 * self.heartbeat_ms,
                "write at least twice heartbeat_ms, or followers elect between two heartbeats",
            ),
            (
                "timers.election_max_ms",
                self.election_max_ms > self.election_min_ms && self.election_max_ms <= 60_000,
                "write more than election_min_ms, at most 60000",
            ),
            (
                "timers.host_heartbeat_ms",
                (50..=10_000).contains(&self.host_heartbeat_ms) && self.host_heartbeat_ms * 3 <= self.lease_ms,
                "write 50 to 10000, and at most a third of lease_ms",
            ),
            (
                "timers.lease_ms",
                // Every vmm refuses a later deadline (vmm_control::MAX_LEASE_NS), and fencing waits no longer.
                (1000..=12_000).contains(&self.lease_ms) && self.lease_ms > 3 * self.election_max_ms,
                "write 1000 to 12000, and more than three times election_max_ms, or a change of leader pauses guests",
            ),
            (
                "timers.suspect_ms",
                self.suspect_ms > 2 * self.host_heartbeat_ms,
                "write more than twice host_heartbeat_ms, or one lost heartbeat raises suspicion",
            ),
            (
                "timers.lost_ms",
                self.lost_ms > self.suspect_ms && self.lost_ms <= 600_000,
                "write more than suspect_ms, at most 600000",
            ),
        ];
        match rules.into_iter().find(|(_, holds, _)| !holds) {
            None => Ok(()),
            Some((key, _, fix)) => Err((key, fix.to_owned())),
        }
    }
}

/// How much of the stream of events is kept; equal on every host of a site, since the leader's word counts.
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
        let keep_for = Duration::from_secs(self.keep_days * 24 * 3600);
        Retention { keep_for, keep_batches: self.keep_batches, ..Retention::default() }
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        match ((1..=36_500).contains(&self.keep_days), self.keep_batches >= 1_000) {
            (false, _) => Err(("events.keep_days", "write 1 to 36500".to_owned())),
            (_, false) => Err(("events.keep_batches", "write at least 1000".to_owned())),
            _ => Ok(()),
        }
    }
}

/// How much of what this host measures it keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Samples {
    pub keep_hours: u64,
    /// Fewer hours where this is reached: a sample of a thousand guests has some 100 kB.
    pub max_mib: u64,
}

impl Default for Samples {
    fn default() -> Self {
        Samples { keep_hours: 27, max_mib: 1024 }
    }
}

impl Samples {
    pub fn keep(&self) -> Keep {
        Keep { hours: self.keep_hours, bytes: self.max_mib << 20 }
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        match ((1..=8784).contains(&self.keep_hours), (1..=1 << 20).contains(&self.max_mib)) {
            (false, _) => Err(("samples.keep_hours", "write 1 to 8784".to_owned())),
            (_, false) => Err(("samples.max_mib", "write 1 to 1048576".to_owned())),
            _ => Ok(()),
        }
    }
}

/// How much log a host keeps. In entries; an entry holds one or more commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raft {
    pub snapshot_every_entries: u64,
    /// Kept behind a snapshot, so that a host that was away briefly needs none.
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

/// How guests leave this host. What they may cost is a matter of the cluster and the VM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Migration {
    /// Over so many a guest goes at once. One keeps one processor at each end busy, so by default they are half of this host's, at most 4.
    pub connections: u16,
}

impl Default for Migration {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Migration { connections: (processors / 2).clamp(1, 4) as u16 }
    }
}

impl Migration {
    fn check(&self) -> Result<(), (&'static str, String)> {
        match (1..=MAX_CHANNELS).contains(&self.connections) {
            true => Ok(()),
            false => Err(("migration.connections", format!("write 1 to {MAX_CHANNELS}"))),
        }
    }
}

/// What becomes of this host's guests when it shuts down or reboots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Shutdown {
    pub guests: GuestsAtShutdown,
    /// Seconds; a guest that has not left by then shuts down.
    pub move_within_s: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GuestsAtShutdown {
    /// To other hosts, while they run; those that cannot be moved shut down.
    Move,
    /// Each gets its power button.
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
            false => Err(("shutdown.move_within_s", "write 0 to 1200".to_owned())),
        }
    }
}

/// How this host is upgraded when `quorate site upgrade` comes to it.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Upgrade {
    /// A line of shell, which root runs.
    pub command: String,
}

impl Default for Upgrade {
    fn default() -> Self {
        // Without a word of its own apt takes a mirror that it cannot reach for one without news.
        let update = "apt-get -qq -o APT::Update::Error-Mode=any update";
        let options = "-o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=600";
        let install = format!("DEBIAN_FRONTEND=noninteractive apt-get -qy {options} install --only-upgrade quorate");
        Upgrade { command: format!("{update} && {install}") }
    }
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    /// `error`, `warn`, `info`, `debug`, `trace`, or filters such as `info,hostd::agent=debug`.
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
    /// Usually `/dev/watchdog`; armed with nowayout, fed while lease guests obey.
    pub device: PathBuf,
}

/// Of a host whose administrator has not said where it is.
fn nowhere() -> SocketAddr {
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

/// Where the package has it, or else beside this program: `cargo install` puts both into one directory.
fn default_vmm() -> PathBuf {
    let packaged = PathBuf::from("/usr/bin/vmm");
    let beside = std::env::current_exe().ok().map(|hostd| hostd.with_file_name("vmm"));
    beside.filter(|beside| !packaged.exists() && beside.exists()).unwrap_or(packaged)
}

fn default_reserved_memory_mib() -> u64 {
    512
}

impl Config {
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        let bytes = std::fs::read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        let failed = |source| ConfigError::Text { path: path.to_owned(), source };
        let text = textfile::decode(&bytes).map_err(failed)?;
        let config = Config::parse(path, text.as_str())?;
        // What could not be read may be in a comment, but in no value.
        let values = toml::from_str::<toml::Table>(text.as_str()).map(|table| table.to_string()).unwrap_or_default();
        match text.unreadable(&values) {
            Some(why) => Err(failed(why.clone())),
            None => Ok(config),
        }
    }

    /// Reads the text of a configuration; `path` is for its errors.
    pub fn parse(path: &Path, text: &str) -> Result<Config, ConfigError> {
        let config: Config = toml::from_str(text).map_err(|source| match textfile::cause(text) {
            Some(cause) => ConfigError::Written { path: path.to_owned(), cause },
            None => ConfigError::Parse { path: path.to_owned(), source: Box::new(source) },
        })?;
        let unset = [
            (config.name.is_empty(), "  name = \"h1\"                    # its name in the site\n"),
            (config.address == nowhere(), "  address = \"192.0.2.10:7443\"   # where the other hosts reach it\n"),
        ];
        let lines: String = unset.into_iter().filter_map(|(is_unset, line)| is_unset.then_some(line)).collect();
        if !lines.is_empty() {
            return Err(ConfigError::Unset { path: path.to_owned(), lines });
        }
        config.check().map_err(|(key, why)| ConfigError::Value { path: path.to_owned(), key, why })?;
        Ok(config)
    }

    /// What is refused later, by `quorate init` or a site. A host of an old site may be called otherwise here, and still starts.
    pub fn check_for_site(&self, path: &Path) -> Result<(), ConfigError> {
        let refused = |why| ConfigError::Value { path: path.to_owned(), key: "name", why };
        names::host(&self.name).map_err(refused)
    }

    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.address.ip().is_unspecified() || self.address.port() == 0 {
            let why = format!("write the address that other hosts dial, for example \"192.0.2.10:{DEFAULT_PORT}\"");
            return Err(("address", why));
        }
        if self.listen.is_some_and(|listen| listen.port() == 0) {
            return Err(("listen", format!("write an address with its port, for example \"0.0.0.0:{DEFAULT_PORT}\"")));
        }
        for (key, path) in [("data_dir", &self.data_dir), ("run_dir", &self.run_dir), ("vmm", &self.vmm)] {
            check_absolute(key, path)?;
        }
        for path in &self.allowed_paths {
            check_absolute("allowed_paths", path)?;
        }
        // A Unix socket's path has 108 bytes; a VM's control socket is the longest that hangs under run_dir.
        const LONGEST_BELOW: usize = "/vm/00000000-0000-0000-0000-000000000000/vmm/control.sock".len();
        if self.run_dir.as_os_str().len() + LONGEST_BELOW > 107 {
            return Err(("run_dir", format!("write a path of at most {} bytes", 107 - LONGEST_BELOW)));
        }
        if !(1..=86_400).contains(&self.ldap_recheck_s) {
            return Err(("ldap_recheck_s", "write 1 to 86400".to_owned()));
        }
        self.raft.check()?;
        self.events.check()?;
        self.samples.check()?;
        self.migration.check()?;
        self.shutdown.check()?;
        self.timers.check()
    }

    pub fn listen(&self) -> SocketAddr {
        self.listen.unwrap_or(self.address)
    }

    /// CA certificate, own certificate and key, and on voters the CA's key.
    pub fn identity_dir(&self) -> PathBuf {
        self.data_dir.join("identity")
    }

    /// Raft log, event segments, snapshots, keys of the transport.
    pub fn raft_dir(&self) -> PathBuf {
        self.data_dir.join("raft")
    }

    /// Markers of started epochs: `marks/<vm>/<epoch>`.
    pub fn marks_dir(&self) -> PathBuf {
        self.data_dir.join("marks")
    }

    /// Guests that are suspended.
    pub fn suspended_dir(&self) -> PathBuf {
        self.data_dir.join("asleep")
    }

    /// What this host measured in the last day.
    pub fn samples_dir(&self) -> PathBuf {
        self.data_dir.join("samples")
    }

    /// What the last upgrade of this host said.
    pub fn upgrade_dir(&self) -> PathBuf {
        self.data_dir.join("upgrade")
    }

    /// The API of root.
    pub fn socket_path(&self) -> PathBuf {
        self.run_dir.join("hostd.sock")
    }

    /// One directory a guest that runs here.
    pub fn vm_run_dir(&self, vm: VmId) -> PathBuf {
        self.vms_run_dir().join(vm.to_string())
    }

    pub fn vms_run_dir(&self) -> PathBuf {
        self.run_dir.join("vm")
    }
}

/// `192.0.2.10:7443`, or without the port.
fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    let text = text.trim();
    let bare = |text: &str| text.parse::<IpAddr>().ok().map(|ip| SocketAddr::new(ip, DEFAULT_PORT));
    text.parse().ok().or_else(|| bare(text.trim_matches(['[', ']']))).ok_or_else(|| {
        let why =
            format!("{text:?} is no IP address with a port; write one as \"192.0.2.10:{DEFAULT_PORT}\", and no name");
        D::Error::custom(why)
    })
}

fn check_absolute(key: &'static str, path: &Path) -> Result<(), (&'static str, String)> {
    match path.is_absolute() {
        true => Ok(()),
        false => Err((key, format!("{} is not an absolute path", path.display()))),
    }
}

/// What is kept of the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Batches younger than this are kept,
    pub keep_for: Duration,
    /// but never more than so many.
    pub keep_batches: u64,
    /// Between two looks of the leader.
    pub look_every: Duration,
}

impl Default for Retention {
    /// 30 days, 10 million batches.
    fn default() -> Retention {
        Retention {
            keep_for: Duration::from_secs(30 * 24 * 3600),
            keep_batches: 10_000_000,
            look_every: Duration::from_secs(600),
        }
    }
}

/// Limits of the sample files; the first limit that is reached applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keep {
    pub hours: u64,
    pub bytes: u64,
}

impl Config {
    #[doc(hidden)]
    #[deprecated(note = "use `suspended_dir`")]
    pub fn asleep_dir(&self) -> PathBuf {
        self.suspended_dir()
    }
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
    fn the_shipped_sample_wants_a_name_and_an_address_and_nothing_else() {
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
    fn an_error_names_the_file_and_the_key() {
        let cases = [
            (format!("{MINIMAL}colour = \"blue\"\n"), "colour"),
            (format!("{MINIMAL}[timers]\nlease = 3\n"), "lease"),
            (format!("{MINIMAL}[timers]\nlease_ms = 900\n"), "timers.host_heartbeat_ms"),
            (format!("{MINIMAL}[timers]\nelection_min_ms = 150\n"), "timers.election_min_ms"),
            (format!("{MINIMAL}[timers]\nlost_ms = 4000\n"), "timers.lost_ms"),
            (format!("{MINIMAL}[raft]\nsnapshot_every_entries = 1\n"), "raft.snapshot_every_entries"),
            (format!("{MINIMAL}[migration]\nconnections = 0\n"), "migration.connections"),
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
    fn a_file_is_read_as_editors_save_it() {
        let utf16: Vec<u8> =
            format!("\u{feff}{MINIMAL}").replace('\n', "\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [MINIMAL.as_bytes(), &utf16, &[MINIMAL.as_bytes(), b"# J\xfcrgen's\n"].concat()] {
            assert_eq!(load(bytes).unwrap().name, "h1", "{bytes:?}");
        }
        let cases: [(&[u8], &str); 3] = [
            ("name = “h1”\n".as_bytes(), "line 1 has the curly quotation mark “"),
            (b"name = \"h1\"\naddress = \"192.0.2.10:7443\"\ndata_dir = \"/srv/J\xfcrgen\"\n", "line 3 is not UTF-8"),
            (b"\x1f\x8b\x08\0", "gunzip"),
        ];
        for (bytes, words) in cases {
            let error = load(bytes).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn an_address_without_a_port_has_ours() {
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
    fn a_name_that_no_site_takes_is_refused_by_a_check_and_starts_as_ever() {
        let called = |name: &str| parse(&MINIMAL.replace("h1", name)).unwrap().check_for_site(Path::new("hostd.toml"));
        assert!(called("HV01").is_ok() && called("h1.example.org").is_ok());
        let error = called("KVM_01").unwrap_err().to_string();
        assert!(error.contains("name") && error.contains("`KVM-01`"), "{error}");
    }
}
