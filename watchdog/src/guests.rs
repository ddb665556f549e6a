//! The guests of this host that live on leases. A task for each holds a connection to its process, and asks from the end of its lease on.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{SinkExt, StreamExt};
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::codec::{Framed, LinesCodec};
use vmm_control::protocol::MAX_LINE_BYTES;
use vmm_control::{MAX_LEASE_NS, QUIET_WITHIN_NS, ReleaseClass};

const ASK_EVERY: Duration = Duration::from_millis(500);
const STATUS: &str = r#"{"id":1,"method":"status"}"#;

/// Nanoseconds of `CLOCK_BOOTTIME`, the clock of leases.
pub fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// What is known of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Known {
    /// Its lease ends then, or later: of one that has not answered yet, the end of one that began just now.
    deadline_ns: u64,
    is_quiet: bool,
}

impl Known {
    fn disobeys(self, now_ns: u64) -> bool {
        !self.is_quiet && now_ns >= self.deadline_ns + QUIET_WITHIN_NS
    }
}

/// Of the configuration of a guest's process, of any release of ours.
#[derive(Deserialize)]
struct Config {
    name: String,
    release: ReleaseClass,
}

impl Config {
    fn read(directory: &Path) -> Option<Config> {
        serde_json::from_slice(&std::fs::read(directory.join("config.json")).ok()?).ok()
    }
}

/// Of its answers.
#[derive(Deserialize)]
struct Reply {
    result: Option<Status>,
}

#[derive(Deserialize)]
struct Status {
    quiesced: bool,
    #[serde(default)]
    deadline_ns: Option<u64>,
    /// It waits for a guest that comes from another host, and runs nothing.
    #[serde(default)]
    incoming: Option<serde::de::IgnoredAny>,
}

#[derive(Debug)]
struct Guest {
    name: String,
    known: Mutex<Known>,
}

impl Guest {
    fn known(&self) -> Known {
        *self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self, status: &Status) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.is_quiet = status.quiesced || status.incoming.is_some();
        known.deadline_ns = status.deadline_ns.unwrap_or(known.deadline_ns);
    }
}

/// Those that are known, by the name of their directory.
#[derive(Debug)]
pub struct Guests {
    /// `<run_dir>/vm`.
    directory: PathBuf,
    known: Arc<Mutex<BTreeMap<OsString, Arc<Guest>>>>,
}

impl Guests {
    pub fn of(run_dir: &Path) -> Guests {
        Guests { directory: run_dir.join("vm"), known: Arc::default() }
    }

    /// Takes in those that are new. Must be called on a runtime.
    ///
    /// A configuration without a lease is read again at each call: hostd rewrites it when HA is enabled for a running guest,
    /// and relies on a call before each ping of the device (docs/design/permits.md, *Enabling HA for a running guest*).
    pub fn look(&self) {
        let Ok(entries) = std::fs::read_dir(&self.directory) else { return };
        for entry in entries.flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            if known.contains_key(&name) {
                continue;
            }
            let config = Config::read(&path);
            let Some(config) = config.filter(|config| config.release == ReleaseClass::Lease) else { continue };
            let begins = Known { deadline_ns: now_ns() + MAX_LEASE_NS, is_quiet: false };
            let guest = Arc::new(Guest { name: config.name, known: Mutex::new(begins) });
            known.insert(name.clone(), guest.clone());
            let all = self.known.clone();
            tokio::spawn(async move {
                follow(&path, &guest).await;
                all.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
            });
        }
    }

    fn count(&self, is_one: impl Fn(Known) -> bool) -> usize {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().filter(|guest| is_one(guest.known())).count()
    }

    /// Could any of them run on, if nobody watched?
    pub fn any_may_run(&self) -> bool {
        self.count(|known| !known.is_quiet) > 0
    }

    /// The name of one that should be quiet by now, and is not known to be.
    pub fn disobedient(&self) -> Option<String> {
        let now_ns = now_ns();
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.values().find(|guest| guest.known().disobeys(now_ns)).map(|guest| guest.name.clone())
    }
}

/// Returns when its process is gone: nobody listens any more. One that does not answer, or lets nobody in, is not known to obey.
async fn follow(directory: &Path, guest: &Guest) {
    while let Ok(stream) = UnixStream::connect(directory.join("vmm/control.sock")).await {
        // The VM may have been started again without a lease. hostd writes the file before the new process listens.
        if Config::read(directory).is_some_and(|config| config.release != ReleaseClass::Lease) {
            return;
        }
        if let Err(error) = converse(stream, guest).await {
            tracing::debug!(guest = guest.name, "the guest's process ends the conversation: {error}");
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

async fn converse(stream: UnixStream, guest: &Guest) -> Result<(), tokio_util::codec::LinesCodecError> {
    let mut lines = Framed::new(stream, LinesCodec::new_with_max_length(MAX_LINE_BYTES));
    let mut ask = tokio::time::interval_at(Instant::now() + ASK_EVERY, ASK_EVERY);
    ask.set_missed_tick_behavior(MissedTickBehavior::Delay);
    lines.send(STATUS).await?;
    loop {
        tokio::select! {
            _ = ask.tick() => {
                let known = guest.known();
                // hostd extends a lease each second, which is news to nobody before the last one that is known of is over.
                if known.is_quiet || now_ns() >= known.deadline_ns {
                    lines.send(STATUS).await?;
                }
            }
            line = lines.next() => {
                let Some(line) = line.transpose()? else { return Ok(()) };
                // Everything else is a notice.
                if let Ok(Reply { result: Some(status) }) = serde_json::from_str(&line) {
                    guest.hear(&status);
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
    fn a_guest_that_is_not_quiet_five_seconds_after_its_lease_disobeys() {
        let known = |is_quiet| Known { deadline_ns: 10_000_000_000, is_quiet };
        assert!(!known(false).disobeys(14_999_999_999));
        assert!(known(false).disobeys(15_000_000_000));
        assert!(!known(true).disobeys(60_000_000_000));
    }

    /// The run directory of a guest whose process answers each question with the next of these, and then is gone.
    fn guest(run_dir: &Path, name: &str, release: &str, answers: Vec<String>) {
        let directory = run_dir.join("vm").join(name);
        std::fs::create_dir_all(directory.join("vmm")).unwrap();
        let config = format!(r#"{{"name":"{name}","release":"{release}","of_a_later_release":1}}"#);
        std::fs::write(directory.join("config.json"), config).unwrap();
        let path = directory.join("vmm/control.sock");
        let listener = UnixListener::bind(&path).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (reader, mut writer) = stream.split();
            let mut questions = BufReader::new(reader).lines();
            for answer in answers {
                questions.next_line().await.unwrap();
                writer.write_all(format!("{{\"notice\":\"resumed\"}}\n{answer}\n").as_bytes()).await.unwrap();
            }
            questions.next_line().await.unwrap();
            std::fs::remove_file(path).unwrap();
        });
    }

    async fn until(what: &str, is_so: impl Fn() -> bool) {
        let begun = std::time::Instant::now();
        while !is_so() {
            assert!(begun.elapsed() < Duration::from_secs(30), "{what}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn a_running_guest_is_followed_once_its_configuration_has_a_lease() {
        let run_dir = tempfile::tempdir().unwrap();
        guest(run_dir.path(), "web", "operator", Vec::new());
        let guests = Guests::of(run_dir.path());
        guests.look();
        assert!(!guests.any_may_run());
        std::fs::write(run_dir.path().join("vm/web/config.json"), r#"{"name":"web","release":"lease"}"#).unwrap();
        guests.look();
        assert!(guests.any_may_run());
    }

    #[tokio::test]
    async fn a_guest_that_restarts_without_a_lease_is_no_longer_followed() {
        let run_dir = tempfile::tempdir().unwrap();
        let directory = run_dir.path().join("vm/db");
        std::fs::create_dir_all(directory.join("vmm")).unwrap();
        std::fs::write(directory.join("config.json"), r#"{"name":"db","release":"lease"}"#).unwrap();
        let listener = UnixListener::bind(directory.join("vmm/control.sock")).unwrap();
        let guests = Guests::of(run_dir.path());
        guests.look();
        let (mut stream, _) = listener.accept().await.unwrap();
        BufReader::new(&mut stream).lines().next_line().await.unwrap().unwrap();
        assert!(guests.any_may_run());

        // The listener stays, as if the new process had bound the socket before the watchdog reconnects.
        std::fs::write(directory.join("config.json"), r#"{"name":"db","release":"operator"}"#).unwrap();
        drop(stream);
        until("the old deadline is dropped", || !guests.any_may_run()).await;
    }

    #[tokio::test]
    async fn guests_with_a_lease_are_asked_until_they_are_gone() {
        let run_dir = tempfile::tempdir().unwrap();
        let status = |quiesced: bool| {
            let ended_ns = now_ns().saturating_sub(QUIET_WITHIN_NS);
            format!(r#"{{"id":1,"result":{{"state":"paused","quiesced":{quiesced},"deadline_ns":{ended_ns}}}}}"#)
        };
        guest(run_dir.path(), "db", "lease", vec![status(false), status(true)]);
        guest(run_dir.path(), "web", "operator", Vec::new());
        let guests = Guests::of(run_dir.path());
        guests.look();
        assert_eq!(guests.count(|_| true), 1, "the other one has no lease");
        assert!(guests.any_may_run());
        until("its lease ended long ago, and it runs", || guests.disobedient() == Some("db".to_owned())).await;
        until("it is quiet now", || guests.disobedient().is_none()).await;
        until("its process is gone", || guests.count(|_| true) == 0).await;
    }
}
