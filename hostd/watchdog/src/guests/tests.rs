use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;

use super::*;

const SECOND_NS: u64 = 1_000_000_000;

#[test]
fn a_guest_is_overdue_if_not_quiesced_five_seconds_after_its_lease() {
    let known = LeaseState { deadline_ns: 10 * SECOND_NS, is_quiesced: false, pid: None };
    assert!(!known.is_overdue(15 * SECOND_NS - 1, QUIESCE_TIMEOUT_NS));
    assert!(known.is_overdue(15 * SECOND_NS, QUIESCE_TIMEOUT_NS));
}

#[test]
fn a_quiesced_or_incoming_status_holds_for_one_drain_after_its_request() {
    for status in [r#"{"quiesced":true,"deadline_ns":1}"#, r#"{"quiesced":false,"incoming":{"state":"loaded"}}"#] {
        let mut known = LeaseState { deadline_ns: 0, is_quiesced: false, pid: None };
        known.update(&serde_json::from_str(status).unwrap(), 60 * SECOND_NS);
        assert!(!known.is_overdue(65 * SECOND_NS - 1, QUIESCE_TIMEOUT_NS));
        assert!(known.is_overdue(65 * SECOND_NS, QUIESCE_TIMEOUT_NS), "the guest may have resumed: {status}");
    }
}

#[test]
fn the_target_of_a_canceled_migration_is_not_overdue_while_it_responds() {
    let is_overdue = |status| {
        let mut known = LeaseState { deadline_ns: 0, is_quiesced: true, pid: None };
        known.update(&serde_json::from_str(status).unwrap(), 60 * SECOND_NS);
        known.is_overdue(60 * SECOND_NS, QUIESCE_TIMEOUT_NS)
    };
    assert!(!is_overdue(r#"{"quiesced":false,"starting":true,"deadline_ns":null}"#));
    assert!(is_overdue(r#"{"quiesced":false,"starting":true,"deadline_ns":1}"#), "its disks may be open");
    assert!(is_overdue(r#"{"quiesced":false,"deadline_ns":null}"#), "its guest has run");
}

#[test]
fn an_exiting_vmm_stays_quiesced_only_if_its_last_status_still_holds() {
    let is_overdue = |is_quiesced, exit_s: u64| {
        let mut known = LeaseState { deadline_ns: 60 * SECOND_NS, is_quiesced, pid: None };
        (exit_s..100).for_each(|now_s| _ = known.extend_during_exit(now_s * SECOND_NS, QUIESCE_TIMEOUT_NS));
        known.is_overdue(100 * SECOND_NS, QUIESCE_TIMEOUT_NS)
    };
    assert_eq!([is_overdue(true, 61), is_overdue(true, 65), is_overdue(false, 61)], [false, true, true]);
}

#[tokio::test]
async fn a_killed_process_is_recognized_as_exiting() {
    let mut process = std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
    let pid = i32::try_from(process.id()).ok();
    let before_kill = is_exiting(pid).await;
    process.kill().unwrap();
    let id = WaitId::Pid(Pid::from_child(&process));
    waitid(id, WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
    assert_eq!((before_kill, is_exiting(pid).await), (false, true));
    process.wait().unwrap();
}

/// Creates the run directory of a VMM that listens and never responds.
pub(crate) fn hung_guest(run_dir: &Path, name: &str, first_deadline_ns: Option<u64>) -> UnixListener {
    let directory = run_dir.join("vm").join(name);
    std::fs::create_dir_all(directory.join("vmm")).unwrap();
    let lease = first_deadline_ns.map(|deadline_boottime_ns| vmm_control::LeaseConfig { deadline_boottime_ns });
    let config = serde_json::json!({"name": name, "release": "lease", "lease": lease});
    std::fs::write(directory.join("config.json"), config.to_string()).unwrap();
    UnixListener::bind(directory.join("vmm/control.sock")).unwrap()
}

/// Responds to each request with `status`.
pub(crate) async fn respond(listener: UnixListener, status: impl Fn() -> serde_json::Value) {
    let (mut stream, _) = listener.accept().await.unwrap();
    let (reader, mut writer) = stream.split();
    let mut requests = BufReader::new(reader).lines();
    while let Ok(Some(line)) = requests.next_line().await {
        let id = &serde_json::from_str::<serde_json::Value>(&line).unwrap()["id"];
        let _ = writer.write_all(format!("{}\n", serde_json::json!({"id": id, "result": status()})).as_bytes()).await;
    }
}

#[tokio::test]
async fn a_new_vmm_that_never_responds_keeps_its_first_deadline() {
    let run_dir = tempfile::tempdir().unwrap();
    let guests = GuestRegistry::new(run_dir.path());
    let deadline_of = |name: &str| guests.guests.lock().unwrap()[&OsString::from(name)].lease().deadline_ns;
    guests.discover();
    let (scanned_ns, first_ns) = (guests.earliest_deadline_ns(), now_ns() + SECOND_NS);
    let _listeners = [("started", Some(first_ns)), ("incoming", None)].map(|it| hung_guest(run_dir.path(), it.0, it.1));
    drop(hung_guest(run_dir.path(), "exited", Some(0)));
    guests.discover();
    assert_eq!([deadline_of("started"), deadline_of("incoming")], [first_ns, scanned_ns]);
    assert_eq!(guests.count(|_| true), 2);
}

#[tokio::test]
async fn only_a_guest_that_misses_renewals_is_expiring() {
    let run_dir = tempfile::tempdir().unwrap();
    let late_ns = now_ns() + 8 * SECOND_NS;
    let _renewed = hung_guest(run_dir.path(), "renewed", None);
    let guests = GuestRegistry::new(run_dir.path());
    guests.discover();
    assert!(guests.expiring().is_none());
    let _late = hung_guest(run_dir.path(), "late", Some(late_ns));
    let quiesced = hung_guest(run_dir.path(), "quiesced", None);
    tokio::spawn(respond(quiesced, || serde_json::json!({"quiesced": true, "deadline_ns": 1})));
    guests.discover();
    until("a guest is quiesced", || guests.count(|known| known.is_quiesced) == 1).await;
    let ExpiringGuests { first_name, overdue_at_ns, pids } = guests.expiring().unwrap();
    assert_eq!((first_name.as_str(), overdue_at_ns), ("late", late_ns + QUIESCE_TIMEOUT_NS));
    assert_eq!(pids, [std::process::id() as i32]);
}

#[tokio::test]
async fn a_quiesced_vmm_that_stops_responding_becomes_overdue() {
    let run_dir = tempfile::tempdir().unwrap();
    let responses = guest(run_dir.path(), "db", "lease");
    let guests = GuestRegistry::new(run_dir.path());
    let terms =
        WatchdogTimers { boot_id: String::new(), setting: 1, lease_ms: 5_000, drain_ms: 1_000, timeout_ms: 5_000 };
    guests.set_timers(Some(&terms));
    guests.discover();
    responses.send(r#"{"id":ID,"result":{"quiesced":true,"deadline_ns":1}}"#.to_owned()).unwrap();
    until("the guest has quiesced", || guests.count(|known| known.is_quiesced) == 1).await;
    until("the status is outdated", || guests.overdue_guest_name().is_some()).await;
    assert!(guests.any_may_run());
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
            let request: Reply = serde_json::from_str(&requests.next_line().await.unwrap().unwrap()).unwrap();
            let response = response.replace("ID", &request.id.unwrap().to_string());
            writer.write_all(format!("{{\"notice\":\"resumed\"}}\n{response}\n").as_bytes()).await.unwrap();
        }
        requests.next_line().await.unwrap();
        std::fs::remove_file(path).unwrap();
    });
    sender
}

pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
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
    let guests = GuestRegistry::new(run_dir.path());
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
    let guests = GuestRegistry::new(run_dir.path());
    let terms = WatchdogTimers { boot_id: String::new(), setting: 1, lease_ms: 0, drain_ms: 0, timeout_ms: 5_000 };
    guests.set_timers(Some(&terms));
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
    let guests = GuestRegistry::new(run_dir.path());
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
        format!(r#"{{"id":ID,"result":{{"state":"paused","quiesced":{quiesced},"deadline_ns":{ended_ns}}}}}"#)
    };
    let responses = guest(run_dir.path(), "db", "lease");
    guest(run_dir.path(), "web", "operator");
    let guests = GuestRegistry::new(run_dir.path());
    guests.discover();
    assert_eq!(guests.count(|_| true), 1, "the other one has no lease");
    assert!(guests.any_may_run());
    responses.send(status(false)).unwrap();
    until("the guest runs long after its lease expired", || guests.overdue_guest_name() == Some("db".to_owned())).await;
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
    let guests = GuestRegistry::new(run_dir.path());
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
