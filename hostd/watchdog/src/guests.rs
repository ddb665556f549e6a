//! Tracks this host's guests that have a lease. One task per guest stays connected to its VMM and polls the status once
//! the last known deadline has passed.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::codec::{Framed, LinesCodec};
use vmm_control::protocol::MAX_LINE_BYTES;
use vmm_control::{MAX_LEASE_NS, QUIESCE_TIMEOUT_NS, ReleaseClass};

use crate::dma::{DeviceHolder, PciDevice};
use crate::terms::WatchdogTerms;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS: &str = r#"{"id":1,"method":"status"}"#;

/// Nanoseconds of `CLOCK_BOOTTIME`, the clock of leases.
pub fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// The last known lease state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LeaseState {
    /// The lease expires at this time or later. Until the VMM responds, this assumes a lease that started when the
    /// guest was found.
    deadline_ns: u64,
    is_quiesced: bool,
}

impl LeaseState {
    fn is_overdue(self, now_ns: u64, drain_ns: u64) -> bool {
        !self.is_quiesced && now_ns >= self.deadline_ns + drain_ns
    }
}

/// The relevant part of a VMM configuration of any release.
#[derive(Deserialize)]
struct Config {
    name: String,
    release: ReleaseClass,
    #[serde(default)]
    pci_devices: Vec<PciDevice>,
}

impl Config {
    fn read(directory: &Path) -> Option<Config> {
        serde_json::from_slice(&std::fs::read(directory.join("config.json")).ok()?).ok()
    }
}

/// The relevant part of a VMM response.
#[derive(Deserialize)]
struct Reply {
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
}

#[derive(Debug)]
struct Guest {
    name: String,
    known: Mutex<LeaseState>,
    drain_ns: Arc<AtomicU64>,
}

impl Guest {
    fn known(&self) -> LeaseState {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, status: &Status) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.is_quiesced = status.quiesced || status.incoming.is_some();
        known.deadline_ns = status.deadline_ns.unwrap_or(known.deadline_ns);
    }
}

/// The tracked guests, by the name of their run directory.
#[derive(Debug)]
pub struct Guests {
    /// `<run_dir>/vm`.
    directory: PathBuf,
    known: Arc<Mutex<BTreeMap<OsString, Arc<Guest>>>>,
    /// The lease that is assumed for a new guest.
    lease_ns: AtomicU64,
    /// The time that a guest has to quiesce after its deadline.
    drain_ns: Arc<AtomicU64>,
}

impl Guests {
    pub fn of(run_dir: &Path) -> Guests {
        let (lease_ns, drain_ns) = (MAX_LEASE_NS.into(), Arc::new(QUIESCE_TIMEOUT_NS.into()));
        Guests { directory: run_dir.join("vm"), known: Arc::default(), lease_ns, drain_ns }
    }

    /// `None` restores the default timers, which are also the longest.
    pub(crate) fn set_terms(&self, terms: Option<&WatchdogTerms>) {
        let at_most = |ms: Option<u32>, max_ns: u64| ms.map_or(max_ns, |ms| max_ns.min(u64::from(ms) * 1_000_000));
        self.lease_ns.store(at_most(terms.map(|terms| terms.lease_ms), MAX_LEASE_NS), Ordering::Relaxed);
        self.drain_ns.store(at_most(terms.map(|terms| terms.drain_ms), QUIESCE_TIMEOUT_NS), Ordering::Relaxed);
    }

    pub(crate) fn drain_ns(&self) -> u64 {
        self.drain_ns.load(Ordering::Relaxed)
    }

    /// Starts tracking new guests. Must be called on a runtime.
    ///
    /// A configuration without a lease is read again at each call: hostd rewrites it when HA is enabled for a running
    /// guest, and relies on a call before each ping of the device (docs/design/permits.md, *Enabling HA for a running
    /// guest*).
    pub fn discover(&self) {
        let Ok(entries) = std::fs::read_dir(&self.directory) else { return };
        for entry in entries.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            if known.contains_key(&name) {
                continue;
            }
            let config = Config::read(&path);
            let Some(config) = config.filter(|config| config.release == ReleaseClass::Lease) else { continue };
            let deadline_ns = now_ns() + self.lease_ns.load(Ordering::Relaxed);
            let initial = Mutex::new(LeaseState { deadline_ns, is_quiesced: false });
            let guest = Arc::new(Guest { name: config.name, known: initial, drain_ns: self.drain_ns.clone() });
            known.insert(name.clone(), guest.clone());
            let all = self.known.clone();
            tokio::spawn(async move {
                follow(&path, &guest).await;
                all.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
            });
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "use `discover`")]
    pub fn look(&self) {
        self.discover()
    }

    fn count(&self, predicate: impl Fn(LeaseState) -> bool) -> usize {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().filter(|guest| predicate(guest.known())).count()
    }

    /// Whether any tracked guest is not known to be quiesced.
    pub fn any_may_run(&self) -> bool {
        self.count(|known| !known.is_quiesced) > 0
    }

    /// The name of a guest that has overrun its lease: it should have quiesced by now and is not known to have.
    pub fn overdue_guest_name(&self) -> Option<String> {
        let (now_ns, drain_ns) = (now_ns(), self.drain_ns());
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().find(|guest| guest.known().is_overdue(now_ns, drain_ns)).map(|guest| guest.name.clone())
    }

    #[doc(hidden)]
    #[deprecated(note = "use `overdue_guest_name`")]
    pub fn disobedient(&self) -> Option<String> {
        self.overdue_guest_name()
    }
}

/// Returns when the VMM has exited, which is when its socket has no listener and its PCI devices have stopped. A VMM
/// that does not respond or accept counts as not quiesced.
async fn follow(directory: &Path, guest: &Guest) {
    let mut holder: Option<DeviceHolder> = None;
    loop {
        let Ok(stream) = UnixStream::connect(directory.join("vmm/control.sock")).await else {
            let Some(holder) = &holder else { return };
            if !holder.may_do_dma().await {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        match Config::read(directory) {
            // The VM was started again without a lease. hostd writes the file before the new process listens.
            Some(config) if config.release != ReleaseClass::Lease => return,
            Some(config) if !config.pci_devices.is_empty() => {
                match stream.peer_cred().and_then(|peer| DeviceHolder::open(peer.pid(), config.pci_devices)) {
                    Ok(opened) => holder = Some(opened),
                    Err(error) => tracing::warn!(guest = guest.name, "cannot monitor the exit of the VMM: {error}"),
                }
            }
            _ => {}
        }
        if let Err(error) = poll_status(stream, guest).await {
            tracing::debug!(guest = guest.name, "the connection to the VMM failed: {error}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn poll_status(stream: UnixStream, guest: &Guest) -> Result<(), tokio_util::codec::LinesCodecError> {
    let mut lines = Framed::new(stream, LinesCodec::new_with_max_length(MAX_LINE_BYTES));
    let mut ticker = tokio::time::interval_at(Instant::now() + POLL_INTERVAL, POLL_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    lines.send(STATUS).await?;
    loop {
        tokio::select! {
            _ = ticker.tick() => {
                let known = guest.known();
                // hostd extends a lease every second, but that matters only once the last known deadline has passed.
                // With a shorter drain the polling starts earlier, so that a busy VMM has as long to respond.
                let lead_ns = QUIESCE_TIMEOUT_NS - guest.drain_ns.load(Ordering::Relaxed);
                if known.is_quiesced || now_ns() + lead_ns >= known.deadline_ns {
                    lines.send(STATUS).await?;
                }
            }
            line = lines.next() => {
                let Some(line) = line.transpose()? else { return Ok(()) };
                // Everything else is a notice.
                if let Ok(Reply { result: Some(status) }) = serde_json::from_str(&line) {
                    guest.update(&status);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::UnixListener;

    use super::*;

    #[test]
    fn a_guest_is_overdue_if_not_quiesced_five_seconds_after_its_lease() {
        let known = |is_quiesced| LeaseState { deadline_ns: 10_000_000_000, is_quiesced };
        assert!(!known(false).is_overdue(14_999_999_999, QUIESCE_TIMEOUT_NS));
        assert!(known(false).is_overdue(15_000_000_000, QUIESCE_TIMEOUT_NS));
        assert!(!known(true).is_overdue(60_000_000_000, QUIESCE_TIMEOUT_NS));
    }

    /// Creates the run directory of a fake VMM that sends the responses from the returned channel, and exits when
    /// the channel is closed.
    fn guest(run_dir: &Path, name: &str, release: &str) -> tokio::sync::mpsc::UnboundedSender<String> {
        let directory = run_dir.join("vm").join(name);
        std::fs::create_dir_all(directory.join("vmm")).unwrap();
        let config = format!(r#"{{"name":"{name}","release":"{release}","of_a_later_release":1}}"#);
        std::fs::write(directory.join("config.json"), config).unwrap();
        let path = directory.join("vmm/control.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let (sender, mut responses) = tokio::sync::mpsc::unbounded_channel::<String>();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (reader, mut writer) = stream.split();
            let mut requests = BufReader::new(reader).lines();
            while let Some(response) = responses.recv().await {
                requests.next_line().await.unwrap();
                writer.write_all(format!("{{\"notice\":\"resumed\"}}\n{response}\n").as_bytes()).await.unwrap();
            }
            requests.next_line().await.unwrap();
            std::fs::remove_file(path).unwrap();
        });
        sender
    }

    async fn until(what: &str, condition: impl Fn() -> bool) {
        let begun = std::time::Instant::now();
        while !condition() {
            assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn a_running_guest_is_followed_once_its_configuration_has_a_lease() {
        let run_dir = tempfile::tempdir().unwrap();
        guest(run_dir.path(), "web", "operator");
        let guests = Guests::of(run_dir.path());
        guests.discover();
        assert!(!guests.any_may_run());
        std::fs::write(run_dir.path().join("vm/web/config.json"), r#"{"name":"web","release":"lease"}"#).unwrap();
        guests.discover();
        assert!(guests.any_may_run());
    }

    #[tokio::test]
    async fn shorter_terms_apply_to_a_guest_that_never_responds() {
        let run_dir = tempfile::tempdir().unwrap();
        let _responses = guest(run_dir.path(), "db", "lease");
        let guests = Guests::of(run_dir.path());
        let terms = WatchdogTerms { boot: String::new(), setting: 1, lease_ms: 0, drain_ms: 0, timeout_ms: 5_000 };
        guests.set_terms(Some(&terms));
        guests.discover();
        assert_eq!(guests.overdue_guest_name().as_deref(), Some("db"));
    }

    #[tokio::test]
    async fn a_guest_that_restarts_without_a_lease_is_no_longer_followed() {
        let run_dir = tempfile::tempdir().unwrap();
        let directory = run_dir.path().join("vm/db");
        std::fs::create_dir_all(directory.join("vmm")).unwrap();
        std::fs::write(directory.join("config.json"), r#"{"name":"db","release":"lease"}"#).unwrap();
        let listener = UnixListener::bind(directory.join("vmm/control.sock")).unwrap();
        let guests = Guests::of(run_dir.path());
        guests.discover();
        let (mut stream, _) = listener.accept().await.unwrap();
        BufReader::new(&mut stream).lines().next_line().await.unwrap().unwrap();
        assert!(guests.any_may_run());

        // The listener stays, as if the new process had bound the socket before the watchdog reconnects.
        std::fs::write(directory.join("config.json"), r#"{"name":"db","release":"operator"}"#).unwrap();
        drop(stream);
        until("the old deadline is dropped", || !guests.any_may_run()).await;
    }

    #[tokio::test]
    async fn guests_with_a_lease_are_polled_until_they_exit() {
        let run_dir = tempfile::tempdir().unwrap();
        let status = |quiesced: bool| {
            let ended_ns = now_ns().saturating_sub(QUIESCE_TIMEOUT_NS);
            format!(r#"{{"id":1,"result":{{"state":"paused","quiesced":{quiesced},"deadline_ns":{ended_ns}}}}}"#)
        };
        let responses = guest(run_dir.path(), "db", "lease");
        guest(run_dir.path(), "web", "operator");
        let guests = Guests::of(run_dir.path());
        guests.discover();
        assert_eq!(guests.count(|_| true), 1, "the other one has no lease");
        assert!(guests.any_may_run());
        responses.send(status(false)).unwrap();
        until("the guest runs long after its lease expired", || guests.overdue_guest_name() == Some("db".to_owned()))
            .await;
        responses.send(status(true)).unwrap();
        until("the guest has quiesced", || guests.overdue_guest_name().is_none()).await;
        drop(responses);
        until("the VMM has exited", || guests.count(|_| true) == 0).await;
    }

    #[tokio::test]
    async fn a_killed_vmm_is_followed_until_its_device_stops_dma() {
        let (run_dir, device) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let set_command = |bits: u8| std::fs::write(device.path().join("config"), [0xff, 0xff, 0xff, 0xff, bits, 0]);
        set_command(0b110).unwrap();
        let directory = run_dir.path().join("vm/db");
        std::fs::create_dir_all(directory.join("vmm")).unwrap();
        let card = vmm_control::PciDeviceConfig { id: "hba".to_owned(), slot: 1, sysfs_path: device.path().to_owned() };
        let config = serde_json::json!({"name": "db", "release": "lease", "pci_devices": [card]});
        std::fs::write(directory.join("config.json"), config.to_string()).unwrap();
        let listener = UnixListener::bind(directory.join("vmm/control.sock")).unwrap();
        let guests = Guests::of(run_dir.path());
        guests.discover();
        let (mut stream, _) = listener.accept().await.unwrap();
        BufReader::new(&mut stream).lines().next_line().await.unwrap().unwrap();

        // The guest becomes overdue only after the first failed reconnect. This process stands in for the hung VMM.
        let deadline_ns = (now_ns() + 2 * POLL_INTERVAL.as_nanos() as u64).saturating_sub(QUIESCE_TIMEOUT_NS);
        let status = serde_json::json!({"result": {"quiesced": false, "deadline_ns": deadline_ns}});
        stream.write_all(format!("{status}\n").as_bytes()).await.unwrap();
        drop((stream, listener));
        until("the device has overrun the lease", || guests.overdue_guest_name().is_some()).await;
        set_command(0b010).unwrap();
        until("the device has stopped", || !guests.any_may_run()).await;
    }
}
