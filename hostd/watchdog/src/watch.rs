//! The main loop: once a second, ping the watchdog device unless a guest has overrun its lease.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::device::{Device, TIMEOUT};
use crate::guests::Guests;
use crate::nfs::Aborter;
use crate::suspension::Suspension;
use crate::terms::TermsSwitch;
use crate::{WatchdogStatus, socket};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Arming is retried, because the device may become free later.
const ARM_RETRY_DELAY: Duration = Duration::from_secs(30);

pub struct LeaseMonitor {
    /// `run_dir` from `hostd.toml`.
    pub run_dir: PathBuf,
    /// The device from `hostd.toml`, if one is configured.
    pub device: Option<PathBuf>,
}

#[doc(hidden)]
#[deprecated(note = "use `LeaseMonitor`")]
pub use self::LeaseMonitor as Watch;

impl LeaseMonitor {
    /// Runs until `stop`, and then until every guest with a lease has quiesced or exited. The device is armed only when
    /// hostd first connects or a guest has a lease, so a machine that is not a host is never reset.
    pub async fn run(&self, stop: CancellationToken) -> io::Result<()> {
        let guests = Guests::of(&self.run_dir);
        let (status_tx, arm_status) =
            watch::channel(WatchdogStatus::Unarmed { why: "hostd has not connected yet".to_owned() });
        let (connected_tx, mut connections) = watch::channel(());
        let listener = listen(&self.run_dir)?;
        let suspension = Suspension::new(&self.run_dir);
        if let Err(error) = suspension.announce_support() {
            let path = suspension.marker();
            tracing::error!(path = %path.display(), "cannot create the marker's directory, so `fencing disarm` does not prevent a reset: {error}");
        }
        tokio::spawn(accept_loop(listener, arm_status, connected_tx));

        let mut nfs = Aborter::new(&self.run_dir);
        let mut terms = TermsSwitch::new(&self.run_dir, &guests);
        let mut device: Option<Device> = None;
        let mut arm_at = Instant::now();
        let (mut has_client, mut status) = (false, Status::Healthy);
        let mut ticker = tokio::time::interval(PING_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticker.tick() => {}
                Ok(()) = connections.changed() => has_client = true,
            }
            terms.read_request();
            guests.discover();
            if stop.is_cancelled() && !guests.any_may_run() {
                tracing::info!("no guest with a lease is running; disarming the watchdog");
                return Ok(());
            }
            if device.is_none() && (has_client || guests.any_may_run()) && Instant::now() >= arm_at {
                arm_at = Instant::now() + ARM_RETRY_DELAY;
                device = self.arm(&status_tx);
                if let Some(device) = &mut device {
                    terms.apply(false, &guests, |timeout| device.change_timeout(timeout));
                }
            }
            let Some(device) = &mut device else { continue };
            let mut overdue = guests.overdue_guest_name();
            if !suspension.is_active() {
                overdue = nfs.overdue_guest(overdue).await;
                // That step can take seconds, and a ping on an older check would delay another guest's reset.
                guests.discover();
                overdue = overdue.or_else(|| guests.overdue_guest_name());
            }
            status = ping_or_expire(device, overdue, &suspension, status);
            terms.apply(status == Status::Expiring, &guests, |timeout| device.change_timeout(timeout));
        }
    }

    fn arm(&self, status_tx: &watch::Sender<WatchdogStatus>) -> Option<Device> {
        let (arm_status, device) = match Device::arm(self.device.as_deref()) {
            Ok(device) => {
                tracing::info!(device = %device.path().display(), "the watchdog is armed");
                let timeout_ms = TIMEOUT.as_millis() as u32;
                (WatchdogStatus::Armed { device: device.path().to_owned(), timeout_ms }, Some(device))
            }
            Err(error) => {
                tracing::error!("{error}");
                (WatchdogStatus::Unarmed { why: error.to_string() }, None)
            }
        };
        status_tx.send_replace(arm_status);
        device
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Healthy,
    /// A guest has overrun its lease, and the reset is suspended.
    Tolerating,
    Expiring,
}

/// Pings the device, unless a guest has overrun its lease and the reset is not suspended. Logs a change from `previous`.
fn ping_or_expire(device: &mut Device, overdue: Option<String>, suspension: &Suspension, previous: Status) -> Status {
    let status = match overdue {
        None => Status::Healthy,
        Some(_) if suspension.is_active() => Status::Tolerating,
        Some(_) => Status::Expiring,
    };
    match (overdue.filter(|_| status != previous), status) {
        (Some(guest), Status::Tolerating) => {
            tracing::warn!(
                guest,
                "the guest has not quiesced after its lease expired; not resetting the host, because fencing is \
                 disarmed"
            );
        }
        (Some(guest), _) => {
            tracing::error!(
                guest,
                "the guest's lease has expired; unless the guest quiesces in time, the watchdog resets this host"
            );
        }
        (None, _) => {}
    }
    device.set_armed_on_exit(status == Status::Expiring);
    if status == Status::Expiring {
        return status;
    }
    if let Err(error) = device.feed() {
        tracing::error!(device = %device.path().display(), "cannot ping the watchdog: {error}");
    }
    status
}

/// Only root may connect, because a connection arms the device, which resets this host if this process dies.
fn listen(run_dir: &Path) -> io::Result<UnixListener> {
    let path = socket(run_dir);
    std::fs::create_dir_all(run_dir)?;
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn accept_loop(
    listener: UnixListener,
    arm_status: watch::Receiver<WatchdogStatus>,
    connected_tx: watch::Sender<()>,
) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connected_tx.send_replace(());
                tokio::spawn(send_status(stream, arm_status.clone()));
            }
            Err(error) => {
                tracing::warn!("cannot accept a connection from hostd: {error}");
                tokio::time::sleep(PING_INTERVAL).await;
            }
        }
    }
}

/// Sends the status now and on each change, until the client disconnects.
async fn send_status(mut stream: UnixStream, mut arm_status: watch::Receiver<WatchdogStatus>) {
    let (mut reader, mut writer) = stream.split();
    let mut nothing = [0; 1];
    loop {
        let mut line = serde_json::to_vec(&*arm_status.borrow_and_update()).unwrap_or_default();
        line.push(b'\n');
        if writer.write_all(&line).await.is_err() {
            return;
        }
        tokio::select! {
            changed = arm_status.changed() => if changed.is_err() { return },
            _ = reader.read(&mut nothing) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::*;

    #[test]
    fn an_overdue_guest_stops_the_pings_unless_the_reset_is_suspended() {
        let run_dir = tempfile::tempdir().unwrap();
        let (path, suspension) = (run_dir.path().join("device"), Suspension::new(run_dir.path()));
        suspension.announce_support().unwrap();
        // One iteration of the loop, and then the end of the process: "\n" is a ping, and "V" disarms the device.
        let written = |overdue: Option<&str>| {
            ping_or_expire(&mut Device::mock(&path), overdue.map(str::to_owned), &suspension, Status::Healthy);
            std::fs::read_to_string(&path).unwrap()
        };
        assert_eq!([written(None), written(Some("db"))], ["\nV", ""]);
        suspension.activate().unwrap();
        assert_eq!([written(None), written(Some("db"))], ["\nV", "\nV"]);
        suspension.deactivate().unwrap();
        assert_eq!(written(Some("db")), "");
    }

    #[tokio::test]
    async fn hostd_receives_the_reason_why_no_device_is_armed() {
        let run_dir = tempfile::tempdir().unwrap();
        let device = run_dir.path().join("no-device");
        std::fs::write(&device, "").unwrap();
        let watch = LeaseMonitor { run_dir: run_dir.path().to_owned(), device: Some(device.clone()) };
        let stop = CancellationToken::new();
        let (stopped, path) = (stop.clone(), socket(run_dir.path()));
        let running = tokio::spawn(async move { watch.run(stopped).await });
        let begun = Instant::now();
        let stream = loop {
            match UnixStream::connect(&path).await {
                Ok(stream) => break stream,
                Err(error) => assert!(begun.elapsed() < Duration::from_secs(30), "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let mut lines = BufReader::new(stream).lines();
        let why = loop {
            let line = lines.next_line().await.unwrap().expect("a status line");
            match serde_json::from_str(&line).unwrap() {
                WatchdogStatus::Unarmed { why } if why.contains("no-device") => break why,
                WatchdogStatus::Unarmed { .. } => {}
                armed @ WatchdogStatus::Armed { .. } => panic!("{armed:?}"),
            }
        };
        assert!(why.contains("Inappropriate ioctl"), "{why}");
        assert!(Suspension::new(run_dir.path()).is_supported());
        stop.cancel();
        running.await.unwrap().unwrap();
        assert_eq!(std::fs::read(device).unwrap(), b"V", "it was disarmed");
    }
}
