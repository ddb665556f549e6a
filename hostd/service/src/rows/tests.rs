//! Tests of the row stream, on a site without Raft.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::rows::{LocalRowInputs, RowInputs, Rows, VmRow, notice};
use serde_json::Value;
use statemachine::command::{Actor, Command};
use statemachine::state::ReleaseClass;
use statemachine::{VmId, fencing};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::latest::LatestRows;
use super::stream::RowStream;
use crate::metrics::Metrics;
use crate::stream::outlet::{StreamTimeouts, channel_with_capacity};
use crate::test_site::{Site, spec};

const DEADLINE: Duration = Duration::from_secs(20);

fn scene(site: &Site) -> RowInputs {
    RowInputs { fold: Arc::new(site.current_fold()), local: Arc::new(LocalRowInputs::default()) }
}

/// Event and data of a frame.
fn parse(frame: &Bytes) -> (String, Value) {
    let text = std::str::from_utf8(frame).unwrap();
    let (event, data) = text.strip_suffix("\n\n").unwrap().split_once('\n').unwrap();
    let data = serde_json::from_str(data.strip_prefix("data: ").unwrap()).unwrap();
    (event.strip_prefix("event: ").unwrap().to_owned(), data)
}

fn stream(latest: &watch::Sender<LatestRows>) -> RowStream {
    RowStream {
        latest: latest.subscribe(),
        host_name: "h1".to_owned(),
        roles: None,
        timeouts: StreamTimeouts::default(),
        cancel: CancellationToken::new(),
        metrics: Arc::new(Metrics::new().unwrap()),
        now_ms: Box::new(|| 7),
        check_access: Box::new(|| Ok(())),
    }
}

async fn next(frames: &mut mpsc::Receiver<Bytes>) -> Option<(String, Value)> {
    tokio::time::timeout(DEADLINE, frames.recv()).await.expect("a frame within the deadline").as_ref().map(parse)
}

/// Applies a `rows` frame to a subscriber's VMs.
fn take(page: &mut BTreeMap<VmId, VmRow>, data: Value) {
    let rows: Rows = serde_json::from_value(data).unwrap();
    page.extend(rows.vms.into_iter().map(|row| (row.id, row)));
    rows.gone.vms.iter().for_each(|id| drop(page.remove(id)));
}

#[tokio::test]
async fn a_reader_gets_everything_a_mark_and_then_what_changes() {
    let site = Site::with_hosts(2);
    let web = site.define("web", spec(ReleaseClass::Operator));
    let (latest, _) = watch::channel(LatestRows::new(scene(&site)));
    let (sender, mut frames) = channel_with_capacity(16);
    tokio::spawn(stream(&latest).run(sender));
    let (event, head) = next(&mut frames).await.unwrap();
    assert_eq!(
        (event.as_str(), head["hosts"].as_array().unwrap().len(), &head["site"]["name"]),
        ("rows", 2, &"lab".into())
    );
    let (_, vms) = next(&mut frames).await.unwrap();
    assert_eq!((&vms["vms"][0]["name"], &vms["vms"][0]["status"]), (&"web".into(), &"Down".into()));
    assert!(vms.get("alarms").is_none() && vms.get("gone").is_none(), "{vms}");
    let (event, mark) = next(&mut frames).await.unwrap();
    assert_eq!(
        (event.as_str(), mark["seq"].as_u64(), &mark["host"]),
        ("synced", Some(site.current_fold().head.seq.0), &"h1".into())
    );

    site.start(web, site.hosts[1]);
    assert!(latest.send_if_modified(|latest| latest.update(scene(&site))));
    let (event, change) = next(&mut frames).await.unwrap();
    assert_eq!((event.as_str(), &change["vms"][0]["status"]), ("rows", &"WaitForLaunch".into()));
    assert_eq!(change["hosts"][0]["vms"], 1, "only the host that gained a guest is sent: {change}");
    assert_eq!(change["hosts"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_reader_that_falls_behind_misses_no_row() {
    let site = Site::with_hosts(1);
    let first = scene(&site);
    let (latest, _) = watch::channel(LatestRows::new(first.clone()));
    let (sender, mut frames) = channel_with_capacity(1);
    let mut slow = stream(&latest);
    slow.timeouts.stall_timeout = DEADLINE;
    tokio::spawn(slow.run(sender));
    let begun = next(&mut frames).await.unwrap();
    for round in 0..80 {
        for number in 0..100 {
            site.define(&format!("vm-{round}-{number}"), spec(ReleaseClass::Operator));
        }
        latest.send_if_modified(|latest| latest.update(scene(&site)));
    }
    let gone = site.current_fold().state.vm_by_name("vm-3-3").unwrap().0;
    site.run_as_root(Command::VmDelete { vm: gone });
    latest.send_if_modified(|latest| latest.update(scene(&site)));
    assert_eq!(latest.borrow().frames_since(0, &first).len(), 1, "a backlog beyond the cache is sent as one diff");

    let mut page = BTreeMap::new();
    take(&mut page, begun.1);
    while page.len() < 7_999 {
        let (event, data) = next(&mut frames).await.unwrap();
        if event == "rows" {
            take(&mut page, data);
        }
    }
    assert!(!page.contains_key(&gone));
}

#[tokio::test]
async fn a_stalled_reader_gets_an_overflow_error() {
    let site = Site::with_hosts(1);
    for number in 0..2000 {
        site.define(&format!("vm-{number}"), spec(ReleaseClass::Operator));
    }
    let (latest, _) = watch::channel(LatestRows::new(scene(&site)));
    let (sender, mut frames) = channel_with_capacity(2);
    let mut slow = stream(&latest);
    slow.timeouts.stall_timeout = Duration::from_millis(20);
    let metrics = slow.metrics.clone();
    tokio::time::timeout(DEADLINE, slow.run(sender)).await.unwrap();
    let mut last = None;
    while let Some(frame) = next(&mut frames).await {
        last = Some(frame);
    }
    let (event, problem) = last.unwrap();
    assert_eq!((event.as_str(), &problem["type"]), ("closed", &"urn:quorate:problem:overflow".into()));
    assert!(problem["action"].as_str().unwrap().contains("connect again"), "{problem}");
    assert_eq!(metrics.events_overflows.get(), 1);
}

#[tokio::test]
async fn an_idle_stream_sends_bookmarks_until_access_is_revoked() {
    let site = Site::with_hosts(1);
    let (latest, _) = watch::channel(LatestRows::new(scene(&site)));
    let (sender, mut frames) = channel_with_capacity(16);
    let mut quiet = stream(&latest);
    quiet.timeouts.bookmark_interval = Duration::from_millis(20);
    let checks = std::sync::atomic::AtomicU32::new(0);
    quiet.check_access = Box::new(move || match checks.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
        0..3 => Ok(()),
        _ => Err(Problem::new(Code::Unauthenticated, "it was revoked")),
    });
    tokio::spawn(quiet.run(sender));
    let mut events = Vec::new();
    while let Some((event, data)) = next(&mut frames).await {
        events.push(event);
        if events.last().unwrap() == "bookmark" {
            assert_eq!((data["seq"].as_u64(), data["at"].as_u64()), (Some(site.current_fold().head.seq.0), Some(7)));
        }
    }
    assert_eq!(events, ["rows", "synced", "bookmark", "bookmark", "bookmark", "closed"]);
}

#[test]
fn the_notice_of_a_lost_host_counts_only_its_own_guests() {
    let site = Site::with_hosts(7);
    for (host, guests) in site.hosts.iter().zip([1, 2, 3]) {
        for guest in 0..guests {
            site.start(site.define(&format!("vm-{}-{guest}", host.0), spec(ReleaseClass::Operator)), *host);
        }
    }
    for host in &site.hosts[1..4] {
        site.expect_accepted(Actor::LeaderTask(site.hosts[0]), Command::HostLost { host: *host });
    }
    let state = site.current_fold().state;
    let notices = notice::host_notices(&state);
    assert_eq!(notices.keys().collect::<Vec<_>>(), site.hosts[1..4].iter().collect::<Vec<_>>());
    for ((host, notice), guests) in notices.iter().zip(["2 guests", "3 guests", "no guest"]) {
        assert_eq!(notice.text, fencing::failover_summary(&state, *host));
        assert!(notice.text.contains(guests), "{}", notice.text);
    }
}
