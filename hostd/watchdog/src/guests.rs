//! Tracks this host's guests that have a lease. One task per guest stays connected to its VMM and polls the status once
//! the last known deadline comes near.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::codec::{Framed, LinesCodec};
use vmm_control::protocol::MAX_LINE_BYTES;
use vmm_control::{MAX_LEASE_NS, QUIESCE_TIMEOUT_NS, ReleaseClass};

use crate::dma::{DeviceHolder, PciDevice};
use crate::terms::WatchdogTimers;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Polling starts when a lease seems this old, so that missed renewals are known before an iSCSI connection times out,
/// which takes at least 5 s.
const POLL_AGE_NS: u64 = 3_000_000_000;
/// A guest whose deadline has not moved after this much polling is expiring.
const RENEWAL_TIMEOUT_NS: u64 = 1_000_000_000;
/// In the flags of `/proc/PID/stat`.
const PF_EXITING: u32 = 4;
const STAT_FLAGS_INDEX_AFTER_COMM: usize = 6;

/// Nanoseconds of `CLOCK_BOOTTIME`, the clock of leases.
pub fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// The last known lease state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LeaseState {
    /// The lease expires at this time or later. For a quiesced guest this is the time of the last status request,
    /// because the guest may have resumed since, with a lease that was about to end.
    deadline_ns: u64,
    is_quiesced: bool,
    pid: Option<i32>,
}

impl LeaseState {
    fn is_overdue(self, now_ns: u64, drain_ns: u64) -> bool {
        now_ns >= self.deadline_ns + drain_ns
    }

    fn update(&mut self, status: &Status, requested_ns: u64) {
        // After a canceled migration, the VMM is no longer incoming while it frees the guest's memory.
        let has_no_permit = status.starting && status.deadline_ns.is_none();
        self.is_quiesced = status.quiesced || status.incoming.is_some() || has_no_permit;
        self.deadline_ns = status.deadline_ns.unwrap_or(self.deadline_ns);
        if self.is_quiesced {
            self.deadline_ns = self.deadline_ns.max(requested_ns);
        }
    }

    /// Called instead of `update` for a VMM that is exiting. It cannot resume its guest, and a large one does not
    /// respond while the kernel frees its memory. Returns false if the guest may have resumed before.
    fn extend_during_exit(&mut self, now_ns: u64, drain_ns: u64) -> bool {
        let stays_quiesced = self.is_quiesced && !self.is_overdue(now_ns, drain_ns);
        if stays_quiesced {
            self.deadline_ns = self.deadline_ns.max(now_ns);
        }
        stays_quiesced
    }
}

/// The times of the current failover profile.
#[derive(Debug)]
struct Timers {
    lease_ns: AtomicU64,
    /// The time that a guest has to quiesce after its deadline.
    drain_ns: AtomicU64,
}

impl Timers {
    fn lease_ns(&self) -> u64 {
        self.lease_ns.load(Ordering::Relaxed)
    }

    fn drain_ns(&self) -> u64 {
        self.drain_ns.load(Ordering::Relaxed)
    }

    /// How long before the known deadline the polling starts. A busy VMM has at least the default drain to respond.
    fn poll_lead_ns(&self) -> u64 {
        (QUIESCE_TIMEOUT_NS - self.drain_ns()).max(self.lease_ns().saturating_sub(POLL_AGE_NS))
    }
}

/// The relevant part of a VMM configuration of any release.
#[derive(Deserialize)]
struct Config {
    name: String,
    release: ReleaseClass,
    #[serde(default)]
    pci_devices: Vec<PciDevice>,
    /// Absent for an incoming guest.
    lease: Option<FirstLease>,
}

#[derive(Deserialize)]
struct FirstLease {
    deadline_boottime_ns: u64,
}

impl Config {
    /// The deadline to assume until the VMM responds. Its guest had no lease to enforce at `absent_ns`.
    fn first_deadline_ns(&self, last_absent_ns: u64, timers: &Timers) -> u64 {
        let configured_ns = self.lease.as_ref().map_or(0, |lease| lease.deadline_boottime_ns);
        configured_ns.max(last_absent_ns).min(now_ns() + timers.lease_ns())
    }

    fn read(directory: &Path) -> Option<Config> {
        serde_json::from_slice(&std::fs::read(directory.join("config.json")).ok()?).ok()
    }
}

/// The relevant part of a VMM response.
#[derive(Deserialize)]
struct Reply {
    /// The time of the request. A notice has none.
    id: Option<u64>,
    result: Option<Status>,
}

#[derive(Deserialize)]
struct Status {
    quiesced: bool,
    #[serde(default)]
    deadline_ns: Option<u64>,
    /// Set while the VMM is receiving a migration and runs no guest.
    #[serde(default)]
    incoming: Option<serde::de::IgnoredAny>,
    /// The guest has never run in this process.
    #[serde(default)]
    starting: bool,
}

#[derive(Debug)]
struct Guest {
    name: String,
    lease_state: Mutex<LeaseState>,
    timers: Arc<Timers>,
}

impl Guest {
    fn lease(&self) -> MutexGuard<'_, LeaseState> {
        self.lease_state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The guests whose leases are not being renewed, and that have not quiesced.
#[derive(Debug, Clone)]
pub(crate) struct ExpiringGuests {
    /// The guest that is overdue first, at `overdue_at_ns`.
    pub(crate) first_name: String,
    pub(crate) overdue_at_ns: u64,
    pub(crate) pids: Vec<i32>,
}

/// The tracked guests, by the name of their run directory.
#[derive(Debug)]
pub struct GuestRegistry {
    /// `<run_dir>/vm`.
    directory: PathBuf,
    guests: Arc<Mutex<BTreeMap<OsString, Arc<Guest>>>>,
    timers: Arc<Timers>,
    /// When the last scan began. No lease of a guest that it did not find ends earlier. `u64::MAX` if unknown.
    last_scan_ns: AtomicU64,
}

impl GuestRegistry {
    pub fn new(run_dir: &Path) -> GuestRegistry {
        let timers = Arc::new(Timers { lease_ns: MAX_LEASE_NS.into(), drain_ns: QUIESCE_TIMEOUT_NS.into() });
        GuestRegistry { directory: run_dir.join("vm"), guests: Arc::default(), timers, last_scan_ns: u64::MAX.into() }
    }

    /// No lease of this host's guests ends before this time.
    pub(crate) fn earliest_deadline_ns(&self) -> u64 {
        let guests = self.guests.lock().unwrap_or_else(PoisonError::into_inner);
        guests.values().map(|guest| guest.lease().deadline_ns).fold(self.last_scan_ns.load(Ordering::Relaxed), u64::min)
    }

    /// Takes an earlier process's [`earliest_deadline_ns`](Self::earliest_deadline_ns), before the first scan.
    pub(crate) fn inherit_earliest_deadline(&self, deadline_ns: u64) {
        self.last_scan_ns.store(deadline_ns, Ordering::Relaxed);
    }

    /// `None` restores the default timers, which are also the longest.
    pub(crate) fn set_timers(&self, terms: Option<&WatchdogTimers>) {
        let capped_ns = |ms: Option<u32>, max_ns: u64| ms.map_or(max_ns, |ms| max_ns.min(u64::from(ms) * 1_000_000));
        self.timers.lease_ns.store(capped_ns(terms.map(|terms| terms.lease_ms), MAX_LEASE_NS), Ordering::Relaxed);
        self.timers.drain_ns.store(capped_ns(terms.map(|terms| terms.drain_ms), QUIESCE_TIMEOUT_NS), Ordering::Relaxed);
    }

    pub(crate) fn drain_ns(&self) -> u64 {
        self.timers.drain_ns()
    }

    /// Starts tracking new guests. Must be called on a runtime.
    ///
    /// A configuration without a lease is read again at each call: hostd rewrites it when HA is enabled for a running
    /// guest, and relies on a call before each ping of the device (docs/design/permits.md, *Enabling HA for a running
    /// guest*).
    pub fn discover(&self) {
        let last_absent_ns = self.last_scan_ns.swap(now_ns(), Ordering::Relaxed);
        let Ok(entries) = std::fs::read_dir(&self.directory) else { return };
        for entry in entries.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let mut guests = self.guests.lock().unwrap_or_else(PoisonError::into_inner);
            if guests.contains_key(&name) {
                continue;
            }
            let config = Config::read(&path);
            let Some(config) = config.filter(|config| config.release == ReleaseClass::Lease) else { continue };
            // The configuration is there before the VMM listens, and after it has exited.
            let Ok(stream) = connect(&path) else { continue };
            let deadline_ns = config.first_deadline_ns(last_absent_ns, &self.timers);
            let initial_lease = Mutex::new(LeaseState { deadline_ns, is_quiesced: false, pid: peer_pid(&stream) });
            let guest = Arc::new(Guest { name: config.name, lease_state: initial_lease, timers: self.timers.clone() });
            guests.insert(name.clone(), guest.clone());
            let shared_guests = self.guests.clone();
            tokio::spawn(async move {
                monitor_guest(&path, &guest, stream).await;
                shared_guests.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
            });
        }
    }

    fn count(&self, predicate: impl Fn(LeaseState) -> bool) -> usize {
        let guests = self.guests.lock().unwrap_or_else(PoisonError::into_inner);
        guests.values().filter(|guest| predicate(*guest.lease())).count()
    }

    /// Whether any tracked guest is not known to be quiesced.
    pub fn any_may_run(&self) -> bool {
        self.count(|lease| !lease.is_quiesced || lease.is_overdue(now_ns(), self.drain_ns())) > 0
    }

    pub(crate) fn expiring(&self) -> Option<ExpiringGuests> {
        let (now_ns, drain_ns) = (now_ns(), self.drain_ns());
        let renewed_ns = now_ns + self.timers.poll_lead_ns().saturating_sub(RENEWAL_TIMEOUT_NS);
        let registered_guests = self.guests.lock().unwrap_or_else(PoisonError::into_inner);
        let mut guests: Vec<_> = registered_guests.values().map(|guest| (&guest.name, *guest.lease())).collect();
        guests.retain(|(_, it)| it.is_overdue(now_ns, drain_ns) || !it.is_quiesced && it.deadline_ns < renewed_ns);
        let (name, earliest_lease) =
            guests.iter().min_by_key(|(_, registered_guests)| registered_guests.deadline_ns)?;
        let pids = guests.iter().filter_map(|(_, registered_guests)| registered_guests.pid).collect();
        Some(ExpiringGuests {
            first_name: name.to_string(),
            overdue_at_ns: earliest_lease.deadline_ns + drain_ns,
            pids,
        })
    }

    /// The name of a guest that has overrun its lease: it should have quiesced by now and is not known to have.
    pub fn overdue_guest_name(&self) -> Option<String> {
        let (now_ns, drain_ns) = (now_ns(), self.drain_ns());
        let guests = self.guests.lock().unwrap_or_else(PoisonError::into_inner);
        guests.values().find(|guest| guest.lease().is_overdue(now_ns, drain_ns)).map(|guest| guest.name.clone())
    }
}

/// Never waits: a Unix socket connects or fails at once.
fn connect(directory: &Path) -> io::Result<UnixStream> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(directory.join("vmm/control.sock"))?)?;
    UnixStream::from_std(socket.into())
}

fn peer_pid(stream: &UnixStream) -> Option<i32> {
    stream.peer_cred().ok()?.pid()
}

async fn is_exiting(pid: Option<i32>) -> bool {
    let Some(pid) = pid else { return false };
    let stat = tokio::fs::read_to_string(format!("/proc/{pid}/stat")).await.unwrap_or_default();
    let flags = stat
        .rsplit_once(')')
        .and_then(|(_, fields)| fields.split_whitespace().nth(STAT_FLAGS_INDEX_AFTER_COMM)?.parse::<u32>().ok());
    flags.is_some_and(|flags| flags & PF_EXITING != 0)
}

/// Returns when the VMM has exited, which is when its socket has no listener and its PCI devices have stopped. A VMM
/// that does not respond or accept counts as not quiesced.
async fn monitor_guest(directory: &Path, guest: &Guest, mut stream: UnixStream) {
    let (mut holder, mut disconnected_ns): (Option<DeviceHolder>, u64) = (None, 0);
    loop {
        let (pid, lease) = (peer_pid(&stream), *guest.lease());
        if let Some(config) = Config::read(directory) {
            // The VM was started again without a lease. hostd writes the file before the new process listens.
            if config.release != ReleaseClass::Lease {
                return;
            }
            if pid != lease.pid {
                let deadline_ns = config.first_deadline_ns(disconnected_ns, &guest.timers);
                *guest.lease() = LeaseState { deadline_ns, is_quiesced: false, pid };
            }
            if !config.pci_devices.is_empty() {
                match DeviceHolder::open(pid, config.pci_devices) {
                    Ok(opened) => holder = Some(opened),
                    Err(error) => tracing::warn!(guest = guest.name, "cannot monitor the exit of the VMM: {error}"),
                }
            }
        }
        if let Err(error) = poll_status(stream, guest).await {
            tracing::debug!(guest = guest.name, "the connection to the VMM failed: {error}");
        }
        disconnected_ns = now_ns();
        stream = loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(stream) = connect(directory) {
                break stream;
            }
            let Some(holder) = &holder else { return };
            // A quiesced guest's devices have stopped, and a mediated one cannot be checked.
            if guest.lease().extend_during_exit(now_ns(), guest.timers.drain_ns()) || !holder.may_do_dma().await {
                return;
            }
        };
    }
}

async fn poll_status(stream: UnixStream, guest: &Guest) -> Result<(), tokio_util::codec::LinesCodecError> {
    let mut lines = Framed::new(stream, LinesCodec::new_with_max_length(MAX_LINE_BYTES));
    let mut ticker = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The id dates the response, however late that is read.
    let request = || format!(r#"{{"id":{},"method":"status"}}"#, now_ns());
    lines.send(request()).await?;
    loop {
        tokio::select! {
            _ = ticker.tick() => {
                let lease = *guest.lease();
                let is_silent = lease.is_quiesced && now_ns() > lease.deadline_ns + RENEWAL_TIMEOUT_NS;
                if is_silent && is_exiting(lease.pid).await {
                    guest.lease().extend_during_exit(now_ns(), guest.timers.drain_ns());
                } else if lease.is_quiesced || now_ns() + guest.timers.poll_lead_ns() >= lease.deadline_ns {
                    lines.send(request()).await?;
                }
            }
            line = lines.next() => {
                let Some(line) = line.transpose()? else { return Ok(()) };
                match serde_json::from_str(&line) {
                    Ok(Reply { id, result: Some(status) }) => {
                        guest.lease().update(&status, id.unwrap_or(0).min(now_ns()));
                    }
                    // The notice may be that an overdue guest has quiesced, which must be known before the reset.
                    Ok(Reply { id: None, .. }) if now_ns() >= guest.lease().deadline_ns => lines.send(request()).await?,
                    _ => {}
                }
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
