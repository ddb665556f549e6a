//! The main loop: once a second, ping the watchdog device unless a guest has overrun its lease.

use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::device::{Device, TIMEOUT};
use crate::guests::{GuestRegistry, now_ns};
use crate::nfs::NfsAborter;
use crate::restart::{LastPing, SYSRQ_TRIGGER};
use crate::san::SanMonitor;
use crate::suspension::Suspension;
use crate::terms::TimerSwitch;
use crate::{WatchdogStatus, socket_path};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// While a reset is due, a guest that quiesces must be noticed soon: some devices reset 2.4 s after the last ping.
const RECHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The time that the VMMs get to respond after a restart, before the first check.
const FIRST_STATUS_DELAY: Duration = Duration::from_millis(250);
/// Arming is retried, because the device may become free later.
const ARM_RETRY_DELAY: Duration = Duration::from_secs(30);

pub struct LeaseMonitor {
    /// `run_dir` from `hostd.toml`.
    pub run_dir: PathBuf,
    /// The device from `hostd.toml`, if one is configured.
    pub device: Option<PathBuf>,
}

impl LeaseMonitor {
    /// Runs until `stop`, and then until every guest with a lease has quiesced or exited. The device is armed only when
    /// hostd first connects or a guest has a lease, so a machine that is not a host is never reset.
    pub async fn run(&self, stop: CancellationToken) -> io::Result<()> {
        let root = if cfg!(test) { self.run_dir.as_path() } else { self.system_root() };
        let guests = Arc::new(GuestRegistry::new(&self.run_dir));
        let (status_tx, arm_status) =
            watch::channel(WatchdogStatus::Unarmed { why: "hostd has not connected yet".to_owned() });
        let (connected_tx, mut connections) = watch::channel(());
        let listener = listen(&self.run_dir)?;
        let suspension = Suspension::new(&self.run_dir);
        if let Err(error) = suspension.announce_support() {
            let path = suspension.marker();
            tracing::error!(path = %path.display(), "cannot create the marker's directory, so `site fencing disarm` does not prevent a reset: {error}");
        }
        tokio::spawn(accept_loop(listener, arm_status, connected_tx));

        let mut nfs = NfsAborter::new(&self.run_dir);
        let mut timer_switch = TimerSwitch::new(&self.run_dir, &guests);
        let mut ping_file = LastPing::state_file(&self.run_dir);
        let mut inherited_ping: Option<LastPing> = ping_file.load().filter(LastPing::is_current);
        if let Some(last_ping) = inherited_ping {
            guests.inherit_earliest_deadline(last_ping.earliest_deadline_ns);
            guests.discover();
            tokio::time::sleep(FIRST_STATUS_DELAY).await;
        }
        let (mut device, mut san, mut inherited_reset) = (None::<Device>, None, None);
        let mut arm_at = Instant::now();
        // The device of an earlier process is still counting down.
        let (mut must_arm, mut status) = (inherited_ping.is_some(), Status::Healthy);
        let mut ticker = tokio::time::interval(PING_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticker.tick() => {}
                Ok(()) = connections.changed() => must_arm = true,
            }
            // On a healthy host, nothing waits between here and the cancellation below.
            if let Some(last_ping) = inherited_ping.take() {
                inherited_reset = Some(last_ping.schedule_reset(root.join(SYSRQ_TRIGGER)));
            }
            timer_switch.read_request();
            guests.discover();
            let is_unarmed = device.is_none() && inherited_reset.is_none();
            if is_unarmed && (must_arm || guests.any_may_run()) && Instant::now() >= arm_at {
                arm_at = Instant::now() + ARM_RETRY_DELAY;
                device = self.arm(&status_tx);
                if let Some(device) = &mut device {
                    timer_switch.apply(false, &guests, |timeout| device.change_timeout(timeout));
                    nfs.probe_in_background();
                }
                ping_file.store(device.as_ref().map(|device| last_ping(device, &guests)));
            }
            if device.is_some() || inherited_reset.is_some() {
                let san = san.get_or_insert_with(|| SanMonitor::start(root, &self.run_dir, guests.clone()));
                let mut tainted_guest = None;
                if !suspension.is_active() {
                    tainted_guest = nfs.abort_for(guests.overdue_guest_name()).await;
                    // That step can take seconds, and a ping on an older check would delay another guest's reset.
                    guests.discover();
                }
                let overdue_guest = guests.overdue_guest_name().or(tainted_guest).or_else(|| san.tainted_guest());
                status = next_status(overdue_guest, &suspension, status);
            }
            if let Some(device) = &mut device {
                ping_unless_expiring(device, status);
                timer_switch.apply(status == Status::Expiring, &guests, |timeout| device.change_timeout(timeout));
                if status != Status::Expiring {
                    ping_file.store(Some(last_ping(device, &guests)));
                }
            }
            if status == Status::Expiring {
                ticker.reset_after(RECHECK_INTERVAL);
            } else if inherited_reset.take().is_some() {
                ticker.reset_immediately();
            } else if stop.is_cancelled() && !guests.any_may_run() && san.as_ref().is_none_or(SanMonitor::is_idle) {
                tracing::info!("no guest with a lease is running; disarming the watchdog");
                ping_file.store(None::<LastPing>);
                return Ok(());
            }
        }
    }

    /// The directory that contains `proc` and `sys`. A process with a mock device must never reset the machine that it
    /// runs on, or abort its requests.
    fn system_root(&self) -> &Path {
        let is_device = |path: &PathBuf| path.metadata().is_ok_and(|it| it.file_type().is_char_device());
        if self.device.as_ref().is_none_or(is_device) { Path::new("/") } else { &self.run_dir }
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
    ResetSuspended,
    Expiring,
}

fn last_ping(device: &Device, guests: &GuestRegistry) -> LastPing {
    let reset_ns = now_ns() + device.timeout().as_nanos() as u64;
    LastPing { reset_ns, earliest_deadline_ns: guests.earliest_deadline_ns() }
}

/// Logs a change from `previous`.
fn next_status(overdue_guest: Option<String>, suspension: &Suspension, previous: Status) -> Status {
    let status = match overdue_guest {
        None => Status::Healthy,
        Some(_) if suspension.is_active() => Status::ResetSuspended,
        Some(_) => Status::Expiring,
    };
    match (overdue_guest.filter(|_| status != previous), status) {
        (Some(guest), Status::ResetSuspended) => {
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
        (None, Status::Healthy) if previous == Status::Expiring => tracing::info!("the reset is canceled"),
        (None, _) => {}
    }
    status
}

fn ping_unless_expiring(device: &mut Device, status: Status) {
    device.set_armed_on_exit(status == Status::Expiring);
    if status != Status::Expiring
        && let Err(error) = device.ping()
    {
        tracing::error!(device = %device.path().display(), "cannot ping the watchdog: {error}");
    }
}

/// Only root may connect, because a connection arms the device, which resets this host if this process dies.
fn listen(run_dir: &Path) -> io::Result<UnixListener> {
    let path = socket_path(run_dir);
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
    let mut eof_probe = [0; 1];
    loop {
        let mut line = serde_json::to_vec(&*arm_status.borrow_and_update()).unwrap_or_default();
        line.push(b'\n');
        if writer.write_all(&line).await.is_err() {
            return;
        }
        tokio::select! {
            changed = arm_status.changed() => if changed.is_err() { return },
            _ = reader.read(&mut eof_probe) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, BufReader};

    use super::*;
    use crate::guests::tests::{hung_guest, respond, until};

    #[test]
    fn an_overdue_guest_stops_the_pings_unless_the_reset_is_suspended() {
        let run_dir = tempfile::tempdir().unwrap();
        let (path, suspension) = (run_dir.path().join("device"), Suspension::new(run_dir.path()));
        suspension.announce_support().unwrap();
        // One iteration of the loop, and then the end of the process: "\n" is a ping, and "V" disarms the device.
        let written = |overdue: Option<&str>| {
            let status = next_status(overdue.map(str::to_owned), &suspension, Status::Healthy);
            ping_unless_expiring(&mut Device::mock(&path), status);
            std::fs::read_to_string(&path).unwrap()
        };
        assert_eq!([written(None), written(Some("db"))], ["\nV", ""]);
        suspension.activate().unwrap();
        assert_eq!([written(None), written(Some("db"))], ["\nV", "\nV"]);
        suspension.deactivate().unwrap();
        assert_eq!(written(Some("db")), "");
    }

    /// Runs a process whose predecessor's last ping has run out, and returns what it first writes to the device or to
    /// the SysRq trigger. A regular file is not a device, so it is disarmed with "V" as soon as it has been opened.
    async fn restart(run_dir: &Path) -> [String; 2] {
        restart_after(run_dir, LastPing { reset_ns: now_ns(), earliest_deadline_ns: 0 }).await
    }

    async fn restart_after(run_dir: &Path, last_ping: LastPing) -> [String; 2] {
        let (device, trigger) = (run_dir.join("device"), run_dir.join(SYSRQ_TRIGGER));
        assert!(trigger.starts_with(run_dir));
        std::fs::create_dir(run_dir.join("proc")).unwrap();
        std::fs::write(&device, "").unwrap();
        Suspension::new(run_dir).announce_support().unwrap();
        LastPing::state_file(run_dir).store(Some(last_ping));
        let written = || [&device, &trigger].map(|path| std::fs::read_to_string(path).unwrap_or_default());
        let monitor = LeaseMonitor { run_dir: run_dir.to_owned(), device: Some(device.clone()) };
        tokio::select! {
            result = monitor.run(CancellationToken::new()) => panic!("{result:?}"),
            () = until("a file is written", || written() != ["", ""]) => written(),
        }
    }

    #[test]
    fn a_mock_device_confines_the_process_to_its_run_directory() {
        let run_dir = tempfile::tempdir().unwrap();
        std::fs::write(run_dir.path().join("file"), "").unwrap();
        let root = |device| LeaseMonitor { run_dir: run_dir.path().to_owned(), device }.system_root().to_owned();
        for mock in ["file", "missing"] {
            assert_eq!(root(Some(run_dir.path().join(mock))), run_dir.path());
        }
        assert_eq!([root(None), root(Some("/dev/null".into()))], [Path::new("/"); 2]);
    }

    #[tokio::test]
    async fn a_restart_does_not_postpone_a_reset() {
        let run_dir = tempfile::tempdir().unwrap();
        let _listener = hung_guest(run_dir.path(), "db", Some(1));
        assert_eq!(restart(run_dir.path()).await, ["", "b"], "opening the device would ping it");
    }

    #[tokio::test]
    async fn the_last_ping_of_a_device_that_was_disarmed_since_is_ignored() {
        let run_dir = tempfile::tempdir().unwrap();
        let _listener = hung_guest(run_dir.path(), "db", Some(1));
        let stale = LastPing { reset_ns: 0, earliest_deadline_ns: 0 };
        assert_eq!(restart_after(run_dir.path(), stale).await, ["V", ""]);
    }

    #[tokio::test]
    async fn a_restart_on_a_healthy_host_takes_the_device_over() {
        let run_dir = tempfile::tempdir().unwrap();
        let status = || serde_json::json!({"quiesced": true, "deadline_ns": 1});
        tokio::spawn(respond(hung_guest(run_dir.path(), "db", Some(1)), status));
        assert_eq!(restart(run_dir.path()).await, ["V", ""]);
    }

    #[tokio::test]
    async fn hostd_receives_the_reason_why_no_device_is_armed() {
        let run_dir = tempfile::tempdir().unwrap();
        let device = run_dir.path().join("no-device");
        std::fs::write(&device, "").unwrap();
        let watch = LeaseMonitor { run_dir: run_dir.path().to_owned(), device: Some(device.clone()) };
        let stop = CancellationToken::new();
        let (stopped, path) = (stop.clone(), socket_path(run_dir.path()));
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
