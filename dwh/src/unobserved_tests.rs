//! Uptime reports against a script of what happened to one host and its guest, while the log recorded nothing.

use hostd_api::sample::{HostSample, VcpuSample};
use statemachine::BootId;
use uuid::Uuid;

use super::*;
use crate::rows::{HostRow, LeaderRow, Rows, StatusRow, VmRow};

const START_MS: i64 = 1_700_000_010_000;
const VM: VmId = VmId(Uuid::from_u128(7));

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Healthy,
    /// The site has no majority, and elects a leader at the end of the phase.
    GuestFrozen,
    /// The vCPUs do not run, and the log has no sign of a cause.
    GuestHalted,
    /// The vCPUs run for 1 ms in 10 s.
    GuestNearlyIdle,
    /// hostd marks the samples, and the log has no sign of a cause.
    LeaseExpired,
    GuestGone,
    HostOff,
}

/// The samples that the host takes during phases of so many seconds.
fn samples(script: &[(Phase, i64)]) -> Vec<Sample> {
    let seconds = script.iter().flat_map(|(phase, seconds)| (0..*seconds).map(move |_| *phase));
    let (mut samples, mut run_ms) = (Vec::new(), 0);
    for (second, phase) in (0_i64..).zip(seconds) {
        run_ms += u64::from(phase == Phase::Healthy || phase == Phase::GuestNearlyIdle && second % 10 == 0);
        if second % 15 != 0 || phase == Phase::HostOff {
            continue;
        }
        let vcpus = if phase == Phase::LeaseExpired { Vec::new() } else { vec![VcpuSample { run_ms, wait_ms: 0 }] };
        let guest = VmSample { vcpus, memory_resident_bytes: 1, ..VmSample::default() };
        samples.push(Sample {
            id: second.unsigned_abs(),
            at: jiff::Timestamp::from_millisecond(START_MS + second * 1000).unwrap(),
            boot: BootId::default(),
            uptime_ms: second.unsigned_abs() * 1000,
            host: HostSample::default(),
            nics: BTreeMap::new(),
            storage: BTreeMap::new(),
            vms: if phase == Phase::GuestGone { BTreeMap::new() } else { BTreeMap::from([(VM, guest)]) },
        });
    }
    samples
}

/// The reported unknown seconds of the host and of the guest. The last sample confirms the end of the period.
async fn reported(script: &[(Phase, i64)], highly_available: bool) -> [f64; 2] {
    let home = tempfile::tempdir().unwrap();
    let database = Database::open(&format!("sqlite:{}/dwh.db", home.path().display()), true).await.unwrap();
    let up = |entity: String, host| StatusRow { entity, seq: 1, at_ms: START_MS, status: "Up".to_owned(), host };
    let (mut leaders, mut at_ms) = (Vec::new(), START_MS);
    for (phase, seconds) in script {
        at_ms += seconds * 1000;
        if *phase == Phase::GuestFrozen {
            leaders.push(LeaderRow { seq: 2, at_ms, host: 1 });
        }
    }
    let rows = Rows {
        leaders,
        hosts: vec![HostRow { host: 1, name: "h1".to_owned(), ..HostRow::default() }],
        vms: vec![VmRow {
            vm: VM.to_string(),
            name: "web".to_owned(),
            highly_available: highly_available.into(),
            ..VmRow::default()
        }],
        statuses: vec![up("host/1".to_owned(), None), up(format!("vm/{VM}"), Some(1))],
        ..Rows::default()
    };
    database.write(&rows).await.unwrap();
    let samples = samples(script);
    // dwhd restarts after every three samples, and reads the last ones again.
    for first in (0..samples.len()).step_by(3) {
        let page = &samples[first..samples.len().min(first + 5)];
        let mut detector = SampleGapDetector::default();
        let findings: Vec<SamplingEvent> = page.iter().flat_map(|sample| detector.add_sample(sample)).collect();
        database.write_sampling_events(1, &findings, page.last().unwrap().at.as_millisecond()).await.unwrap();
    }
    let total_s: i64 = script.iter().map(|(_, seconds)| seconds).sum();
    let period = Period { from_ms: START_MS, to_ms: START_MS + total_s * 1000 };
    let mut unknown = [0.0; 2];
    for (unknown_s, of_hosts) in unknown.iter_mut().zip([true, false]) {
        let report = database.report_uptime(of_hosts, period).await.unwrap().json();
        *unknown_s = report[0]["unknown_s"].as_f64().unwrap();
        let expected_percent = 100.0 * (total_s as f64 - *unknown_s) / total_s as f64;
        assert!((report[0]["up_percent"].as_f64().unwrap() - expected_percent).abs() < 0.001, "{report}");
    }
    unknown
}

#[tokio::test]
async fn an_idle_site_has_no_unknown_time() {
    assert_eq!(reported(&[(Phase::Healthy, 901)], true).await, [0.0, 0.0]);
}

#[tokio::test]
async fn a_guest_without_a_lease_whose_vcpus_do_not_run_is_idle() {
    assert_eq!(reported(&[(Phase::Healthy, 100), (Phase::GuestFrozen, 201)], false).await, [0.0, 0.0]);
}

#[tokio::test]
async fn a_highly_available_guest_whose_vcpus_do_not_run_in_a_healthy_site_is_idle() {
    let script = [(Phase::GuestNearlyIdle, 100), (Phase::GuestHalted, 200), (Phase::GuestNearlyIdle, 61)];
    assert_eq!(reported(&script, true).await, [0.0, 0.0]);
}

#[tokio::test]
async fn an_idle_guest_whose_lease_expired_is_unknown_without_a_sign_in_the_log() {
    let script = [(Phase::GuestNearlyIdle, 100), (Phase::LeaseExpired, 60), (Phase::GuestNearlyIdle, 81)];
    assert_eq!(reported(&script, true).await, [0.0, 60.0]);
}

/// A network outage can end with the same leader, and without any event.
#[tokio::test]
async fn a_busy_guest_that_freezes_is_unknown_without_a_sign_in_the_log() {
    let script = [(Phase::Healthy, 85), (Phase::GuestHalted, 60), (Phase::Healthy, 96)];
    assert_eq!(reported(&script, true).await, [0.0, 60.0]);
}

#[tokio::test]
async fn outages_that_the_log_missed_are_unknown_to_within_one_sample() {
    use Phase::{GuestFrozen, GuestGone, Healthy, HostOff};
    let scripts: [&[(Phase, i64)]; 5] = [
        &[(Healthy, 100), (GuestFrozen, 62), (Healthy, 139)],
        &[(Healthy, 100), (HostOff, 70), (Healthy, 131)],
        &[(Healthy, 100), (GuestGone, 50), (Healthy, 151)],
        // The power returns, but no majority: the log still has the guest as running.
        &[(Healthy, 100), (HostOff, 70), (GuestGone, 131)],
        // The outage has not ended.
        &[(Healthy, 100), (HostOff, 201)],
    ];
    for script in scripts {
        let seconds = |is_counted: fn(Phase) -> bool| -> i64 {
            script.iter().filter(|(phase, _)| is_counted(*phase)).map(|(_, seconds)| seconds).sum()
        };
        let truth = [seconds(|phase| phase == HostOff), seconds(|phase| phase != Healthy)];
        let reported = reported(script, true).await;
        let is_close = reported.iter().zip(truth).all(|(reported, truth)| (reported - truth as f64).abs() <= 15.0);
        assert!(is_close, "reported {reported:?} s, scripted {truth:?} s");
    }
}

#[test]
fn a_step_of_the_wall_clock_is_not_an_outage() {
    let mut samples = samples(&[(Phase::Healthy, 16)]);
    samples[1].at = jiff::Timestamp::from_millisecond(START_MS + 3_600_000).unwrap();
    let mut detector = SampleGapDetector::default();
    let findings: Vec<SamplingEvent> = samples.iter().flat_map(|sample| detector.add_sample(sample)).collect();
    assert!(matches!(findings[..], [SamplingEvent::GuestRunning { .. }]), "{findings:?}");
}

#[test]
fn a_stop_and_a_start_that_the_log_recorded_keep_their_exact_times() {
    let stopped = Period { from_ms: 97_500, to_ms: 202_500 };
    let unobserved =
        UnobservedPeriods { event_gaps: Vec::new(), sample_gaps: [((1, "web".to_owned()), vec![stopped])].into() };
    let within = |from_ms, to_ms| unobserved.within(Some(1), "web", Period { from_ms, to_ms });
    assert!(within(0, 104_000).is_empty() && within(196_000, i64::MAX).is_empty());
    assert_eq!(within(0, i64::MAX), [stopped]);
}
