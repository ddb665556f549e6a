//! The files with which hostd requests the timers of a failover profile, and the watchdog acknowledges them
//! (docs/design/permits.md, *Failover profiles*).
//!
//! The request outlives a restart of either process. A watchdog of an older release never acknowledges it.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::device::TIMEOUT;
use crate::files::{read_json, replace_json};
use crate::guests::GuestRegistry;

const REQUEST_FILE: &str = "terms.json";
const ACKNOWLEDGEMENT_FILE: &str = "terms-applied.json";
/// Locked by the process that wrote the acknowledgement, which is void without it: an older release may have replaced it.
const LOCK_FILE: &str = "terms.lock";

/// Timers that are shorter than the default ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchdogTimers {
    /// With `setting`, this keeps an old acknowledgement from matching a new request, even if `run_dir` is no tmpfs.
    #[serde(rename = "boot")]
    pub boot_id: String,
    pub setting: u64,
    /// The lease that is assumed for a guest until it reports its deadline.
    pub lease_ms: u32,
    pub drain_ms: u32,
    pub timeout_ms: u32,
}

#[derive(Serialize, Deserialize)]
struct Acknowledgement {
    terms: WatchdogTimers,
    /// The longest time from a ping to the reset, which is more than requested on some devices.
    timeout_ms: u32,
}

#[derive(Debug, Clone)]
pub struct TimerFiles {
    directory: PathBuf,
}

impl TimerFiles {
    /// `run_dir` comes from `hostd.toml`.
    pub fn new(run_dir: &Path) -> TimerFiles {
        TimerFiles { directory: run_dir.join("watchdog") }
    }

    pub fn request_path(&self) -> PathBuf {
        self.directory.join(REQUEST_FILE)
    }

    /// `None` requests the default timers. Does nothing until the watchdog has created its directory.
    pub fn request(&self, terms: Option<&WatchdogTimers>) -> io::Result<()> {
        match self.read::<WatchdogTimers>(REQUEST_FILE) {
            Ok(current) if current.as_ref() == terms => Ok(()),
            _ => self.replace(REQUEST_FILE, terms),
        }
    }

    /// The longest time from a ping to the reset, if the watchdog enforces exactly these terms.
    pub fn acknowledged_timeout_ms(&self, terms: &WatchdogTimers) -> Option<u32> {
        let acknowledgement: Acknowledgement = self.read(ACKNOWLEDGEMENT_FILE).ok()??;
        let lock = File::open(self.directory.join(LOCK_FILE)).ok()?;
        let is_alive = matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        (is_alive && acknowledgement.terms == *terms).then_some(acknowledgement.timeout_ms)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        read_json(&self.directory.join(name))
    }

    fn replace(&self, name: &str, content: Option<&impl Serialize>) -> io::Result<()> {
        replace_json(&self.directory.join(name), content)
    }
}

/// The watchdog's side of the files.
pub(crate) struct TimerSwitch {
    files: TimerFiles,
    requested: Option<WatchdogTimers>,
    /// Whether the device, the guests and the acknowledgement match `requested`.
    is_applied: bool,
    lock: Option<File>,
}

impl TimerSwitch {
    /// Gives `guests` the requested timers at once, because the log may already rely on them.
    pub(crate) fn new(run_dir: &Path, guests: &GuestRegistry) -> TimerSwitch {
        let mut switch =
            TimerSwitch { files: TimerFiles::new(run_dir), requested: None, is_applied: false, lock: None };
        switch.read_request();
        guests.set_timers(switch.requested.as_ref());
        switch
    }

    /// An unreadable request changes nothing, so that an error never lengthens a timer.
    pub(crate) fn read_request(&mut self) {
        if let Ok(requested) = self.files.read(REQUEST_FILE)
            && requested != self.requested
        {
            (self.requested, self.is_applied) = (requested, false);
        }
    }

    /// Switches to the request that was read last. Does nothing while a reset is due, because setting the timeout of a
    /// device also pings it.
    pub(crate) fn apply(
        &mut self,
        is_reset_due: bool,
        guests: &GuestRegistry,
        set_timeout: impl FnOnce(Duration) -> io::Result<Duration>,
    ) {
        if self.is_applied || is_reset_due {
            return;
        }
        self.is_applied = true;
        guests.set_timers(self.requested.as_ref());
        let requested_timeout =
            self.requested.as_ref().map_or(TIMEOUT, |terms| Duration::from_millis(terms.timeout_ms.into()));
        let timeout = set_timeout(requested_timeout).inspect_err(|error| {
            tracing::error!(
                "cannot change the timeout of the watchdog, so its failover profile is not confirmed: {error}"
            );
        });
        let acknowledgement = self.requested.clone().zip(timeout.ok()).map(|(terms, timeout)| {
            tracing::info!(drain_ms = terms.drain_ms, ?timeout, "switched to the timers of the failover profile");
            Acknowledgement { terms, timeout_ms: timeout.as_millis() as u32 }
        });
        let written = self.files.replace(ACKNOWLEDGEMENT_FILE, acknowledgement.as_ref());
        if let Err(error) = written.and_then(|()| if acknowledgement.is_some() { self.hold_lock() } else { Ok(()) }) {
            tracing::error!(directory = %self.files.directory.display(), "cannot acknowledge the failover profile: {error}");
            self.is_applied = false;
        }
    }

    /// Never waits, because that would delay a ping.
    fn hold_lock(&mut self) -> io::Result<()> {
        if self.lock.is_none() {
            let lock = File::create(self.files.directory.join(LOCK_FILE))?;
            lock.try_lock()?;
            self.lock = Some(lock);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suspension::Suspension;

    fn terms(setting: u64) -> WatchdogTimers {
        WatchdogTimers { boot_id: "a".to_owned(), setting, lease_ms: 5_000, drain_ms: 2_000, timeout_ms: 5_000 }
    }

    /// One iteration of the main loop, on a device that adds a second. Returns the timeout that was set, if any.
    fn iterate(switch: &mut TimerSwitch, guests: &GuestRegistry, is_reset_due: bool) -> Option<u64> {
        let mut set = None;
        switch.read_request();
        switch.apply(is_reset_due, guests, |wanted| {
            set = Some(wanted.as_secs());
            Ok(wanted + Duration::from_secs(1))
        });
        set
    }

    #[test]
    fn a_request_is_acknowledged_with_the_timeout_of_the_device_unless_a_reset_is_due() {
        let run_dir = tempfile::tempdir().unwrap();
        let (files, guests) = (TimerFiles::new(run_dir.path()), GuestRegistry::new(run_dir.path()));
        files.request(Some(&terms(7))).unwrap();
        assert!(!Suspension::new(run_dir.path()).is_supported(), "only the watchdog creates its directory");
        Suspension::new(run_dir.path()).announce_support().unwrap();
        let mut switch = TimerSwitch::new(run_dir.path(), &guests);

        files.request(Some(&terms(7))).unwrap();
        assert_eq!(iterate(&mut switch, &guests, true), None, "that would postpone the reset");
        assert_eq!((files.acknowledged_timeout_ms(&terms(7)), guests.drain_ns()), (None, 5_000_000_000));
        assert_eq!(iterate(&mut switch, &guests, false), Some(5));
        assert_eq!((files.acknowledged_timeout_ms(&terms(7)), guests.drain_ns()), (Some(6_000), 2_000_000_000));
        assert_eq!(files.acknowledged_timeout_ms(&terms(8)), None);
        assert_eq!(files.acknowledged_timeout_ms(&WatchdogTimers { boot_id: "b".to_owned(), ..terms(7) }), None);

        std::fs::write(files.request_path(), "{").unwrap();
        assert_eq!(iterate(&mut switch, &guests, false), None, "an invalid request");
        files.request(None).unwrap();
        assert_eq!(iterate(&mut switch, &guests, false), Some(10));
        assert_eq!((files.acknowledged_timeout_ms(&terms(7)), guests.drain_ns()), (None, 5_000_000_000));
    }

    #[test]
    fn a_restarted_watchdog_keeps_the_terms_or_removes_its_acknowledgement() {
        let run_dir = tempfile::tempdir().unwrap();
        Suspension::new(run_dir.path()).announce_support().unwrap();
        let (files, guests) = (TimerFiles::new(run_dir.path()), GuestRegistry::new(run_dir.path()));
        files.request(Some(&terms(7))).unwrap();
        let mut switch = TimerSwitch::new(run_dir.path(), &guests);
        assert_eq!(guests.drain_ns(), 2_000_000_000, "before the device is armed");
        assert_eq!(iterate(&mut switch, &guests, false), Some(5));
        assert_eq!(files.acknowledged_timeout_ms(&terms(7)), Some(6_000));
        drop(switch);
        assert_eq!(files.acknowledged_timeout_ms(&terms(7)), None, "its successor may be of an older release");

        TimerSwitch::new(run_dir.path(), &guests).apply(false, &guests, |_| Err(io::Error::other("no such device")));
        assert_eq!(files.acknowledged_timeout_ms(&terms(7)), None);
    }
}
