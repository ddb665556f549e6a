use statemachine::batch::Head;
use statemachine::command::Actor;
use statemachine::ids::MigrationId;
use statemachine::state::{AbortReason, GuestStatus, HostUpgrade, PowerOperation, ReleaseClass, UpgradeStep};
use statemachine::{Batch, BootId, Epoch, Event, Stamp, event};

use super::*;

const VM: VmId = VmId(uuid::Uuid::nil());
const FIRST: HostId = HostId(1);
const SECOND: HostId = HostId(2);

/// One batch for each event, from seq 1, one second apart.
fn log_of(events: Vec<Event>) -> TaskLog {
    let mut log = TaskLog::default();
    for event in events {
        let seq = log.head();
        log.push(&Batch {
            previous: Head { seq, ..Head::default() },
            stamp: Stamp::default().advance(1000 * (seq.0 + 1)),
            actor: Actor::Root(HostId(seq.0 + 1)),
            origin: FIRST,
            idempotency: None,
            created: None,
            events: vec![event],
        });
    }
    log
}

fn summary(state: &State, log: &TaskLog) -> Vec<String> {
    let line = |task: TaskView| {
        assert_eq!(TaskView::of(state, log, task.id).as_ref(), Some(&task), "the list and the single view agree");
        format!("{} {}", task.id, task.state.name())
    };
    TaskView::all(state, log).into_iter().map(line).collect()
}

fn results(events: Vec<Event>) -> Vec<String> {
    summary(&State::default(), &log_of(events))
}

fn power(action: PowerAction) -> Event {
    event::HostPowerOrdered { host: FIRST, action, by: SECOND, asked: true }.into()
}

fn upgrade(hosts: &[HostId]) -> Event {
    event::SiteUpgradeOrdered { hosts: hosts.iter().copied().collect(), reboot: false }.into()
}

fn upgraded(host: HostId, order: u64, failure: Option<&str>) -> Event {
    event::HostUpgradeEnded { host, order: Seq(order), failure: failure.map(str::to_owned) }.into()
}

fn committed(seq: u64) -> Event {
    let (migration, boot, release) = (MigrationId(seq), BootId::default(), ReleaseClass::Lease);
    event::MigrationCommitted { vm: VM, migration, from: FIRST, to: SECOND, boot, release, counter: 0 }.into()
}

fn resumed() -> Event {
    event::VmObservedStatus { vm: VM, epoch: Epoch(1), host: SECOND, counter: 0, status: GuestStatus::Up }.into()
}

#[test]
fn an_id_is_the_json_name_of_the_kind_and_a_seq() {
    for kind in TaskKind::ALL {
        let text = format!("{}-7", serde_json::to_value(kind).unwrap().as_str().unwrap());
        assert_eq!(text.parse::<TaskId>(), Ok(TaskId { seq: Seq(7), kind }));
    }
    for text in ["", "7", "job", "job-", "job--7", "cat-7"] {
        assert!(text.parse::<TaskId>().is_err(), "{text}");
    }
}

#[test]
fn a_later_migration_does_not_change_the_result_of_an_aborted_one() {
    let aborted = |seq: u64, reason: AbortReason| {
        let (migration, detail) = (MigrationId(seq), String::new());
        Event::from(event::MigrationAborted { vm: VM, migration, from: FIRST, to: SECOND, reason, detail })
    };
    let events = vec![aborted(1, AbortReason::TargetLost), aborted(2, AbortReason::Cancelled), committed(3), resumed()];
    assert_eq!(results(events), ["migration-3 completed", "migration-2 canceled", "migration-1 failed"]);
}

#[test]
fn a_committed_migration_is_not_complete_until_the_guest_runs_on_the_target() {
    assert_eq!(results(vec![resumed(), committed(1)]), ["migration-1 unknown"]);
}

#[test]
fn a_heartbeat_completes_only_a_power_on_that_was_not_superseded() {
    let recovered = || Event::from(event::HostRecovered { host: FIRST });
    let events =
        vec![power(PowerAction::On), power(PowerAction::Off), recovered(), power(PowerAction::On), recovered()];
    assert_eq!(results(events), ["power-4 completed", "power-2 unknown", "power-1 unknown"]);
}

#[test]
fn an_active_task_keeps_its_id_when_its_start_expires() {
    let (mut state, action) = (State::default(), PowerAction::Off);
    let order = PowerOperation {
        at: Seq(2),
        action,
        proxy_host: SECOND,
        is_requested: true,
        previous_failures: 0,
        outcome: None,
    };
    state.power_orders.insert(FIRST, order);
    let mut log = log_of(vec![power(action), power(action)]);
    assert_eq!(summary(&state, &log), ["power-2 running", "power-1 unknown"]);
    let task = TaskView::all(&state, &log).remove(0);
    assert_eq!((task.actor.as_deref(), task.started), (Some("root@host/2"), Some(crate::time::of_ms(2000))));
    log.trim_through(Seq(2));
    assert_eq!(summary(&state, &log), ["power-2 running"]);
}

#[test]
fn a_rolling_upgrade_completes_only_if_every_host_does() {
    let ending_with =
        |last: Event| results(vec![upgrade(&[FIRST, SECOND]), upgraded(FIRST, 2, None), last]).pop().unwrap();
    assert_eq!(ending_with(upgraded(SECOND, 3, None)), "site_upgrade-1 completed");
    assert_eq!(ending_with(upgraded(SECOND, 3, Some("no space"))), "site_upgrade-1 failed");
    assert_eq!(ending_with(upgrade(&[])), "site_upgrade-1 canceled");
    assert_eq!(ending_with(event::HostRemoved { host: SECOND }.into()), "site_upgrade-1 unknown");

    let mut state = State::default();
    state.upgrades.insert(FIRST, HostUpgrade { reboot: false, step: UpgradeStep::Done });
    state.upgrades.insert(SECOND, HostUpgrade { reboot: false, step: UpgradeStep::Queued });
    let task = TaskView::all(&state, &log_of(vec![upgrade(&[FIRST, SECOND]), upgraded(FIRST, 2, None)])).remove(0);
    assert_eq!((task.kind, task.percent, task.is_cancelable), (TaskKind::SiteUpgrade, Some(50), true));
}
