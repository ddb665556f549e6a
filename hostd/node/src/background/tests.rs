//! The clock is paused, so a sleep returns when the task has done all that is due, and times are exact.

use consensus::decider::Leadership;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_secs(10);

/// A task whose passes take `duration` and return `result`.
struct Fixture {
    driver: TaskDriver,
    started: Instant,
    duration: Duration,
    result: Mutex<PassResult>,
    passes_ms: Mutex<Vec<u128>>,
}

impl Fixture {
    fn start(time_scale: u32, duration: Duration, configure: impl FnOnce(Task) -> Task) -> Arc<Fixture> {
        let driver = TaskDriver { time_scale, ..TaskDriver::default() };
        let (started, result) = (Instant::now(), Mutex::new(Ok(Pass::Done)));
        let fixture = Arc::new(Fixture { driver, started, duration, result, passes_ms: Mutex::default() });
        let task = Task::with_reset("test", PERIOD, fixture.clone(), |it| it.pass().boxed(), |it| it.reset());
        fixture.driver.spawn(configure(task));
        fixture
    }

    async fn pass(&self) -> PassResult {
        locked(&self.passes_ms).push(self.started.elapsed().as_millis());
        trigger::pause(self.duration).await;
        locked(&self.result).clone()
    }

    fn reset(&self) {
        locked(&self.passes_ms).clear();
    }

    fn set_result(&self, result: PassResult) {
        *locked(&self.result) = result;
    }

    /// Advances to `ms` after the start, and returns the start times of the passes since the last reset.
    async fn passes_until(&self, ms: u64) -> Vec<u128> {
        tokio::time::sleep_until(self.started + Duration::from_millis(ms)).await;
        locked(&self.passes_ms).clone()
    }

    async fn status_at(&self, ms: u64) -> TaskStatus {
        self.passes_until(ms).await;
        self.driver.statuses().remove(0)
    }
}

fn failure() -> PassResult {
    Err("disk full".to_owned())
}

#[tokio::test(start_paused = true)]
async fn the_options_and_the_result_determine_the_next_pass() {
    let plain = Fixture::start(1, SECOND, |task| task);
    let fixed = Fixture::start(1, SECOND, Task::fixed_rate);
    let waiting = Fixture::start(1, SECOND, |task| task.delay_first_pass().varying_period(|| 9 * SECOND));
    let repeating = Fixture::start(1, SECOND, |task| task);
    repeating.set_result(Ok(Pass::RunAgainAfter(7 * SECOND)));
    assert_eq!(plain.passes_until(23_500).await, [0, 11_000, 22_000]);
    assert_eq!(fixed.passes_until(23_500).await, [0, 10_000, 20_000]);
    assert_eq!(waiting.passes_until(23_500).await, [9_000, 19_000]);
    assert_eq!(repeating.passes_until(23_500).await, [0, 8_000, 16_000]);
}

#[tokio::test(start_paused = true)]
async fn changes_during_a_pass_start_one_more_after_the_gap() {
    let (sender, receiver) = watch::channel(0_u32);
    let fixture = Fixture::start(1, SECOND, |task| task.on_change(receiver).min_gap(SECOND));
    assert!(fixture.status_at(500).await.running_since.is_some());
    sender.send_replace(1);
    sender.send_replace(2);
    assert_eq!(fixture.passes_until(9_000).await, [0, 2_000]);
    drop(sender);
    assert_eq!(fixture.passes_until(20_000).await, [0, 2_000, 14_000], "a closed channel leaves the period");
}

#[tokio::test(start_paused = true)]
async fn a_key_trigger_ignores_other_changes() {
    let (sender, receiver) = watch::channel(0_u32);
    let fixture = Fixture::start(1, Duration::ZERO, |task| task.on_change_of(receiver, |number| *number / 10));
    for number in [1, 10, 11, 2] {
        sleep(SECOND).await;
        sender.send_replace(number);
    }
    assert_eq!(fixture.passes_until(9_000).await, [0, 2_000, 4_000]);
}

#[tokio::test(start_paused = true)]
async fn the_backoff_doubles_rate_limits_triggers_and_ends_with_a_success() {
    let (sender, receiver) = watch::channel(());
    let fixture = Fixture::start(1, Duration::ZERO, |task| task.on_change(receiver).backoff(SECOND, 4 * SECOND));
    fixture.set_result(failure());
    assert_eq!(fixture.passes_until(11_500).await, [0, 1_000, 3_000, 7_000, 11_000]);
    fixture.reset();
    fixture.set_result(Ok(Pass::Done));
    sender.send_replace(());
    assert_eq!(fixture.passes_until(15_000).await, [12_000]);
    fixture.set_result(failure());
    assert_eq!(fixture.passes_until(24_000).await, [12_000, 22_000, 23_000]);
}

#[tokio::test(start_paused = true)]
async fn a_persistent_failure_stands_until_a_pass_succeeds() {
    let fixture = Fixture::start(1, Duration::ZERO, |task| task.with_subject("one"));
    fixture.set_result(failure());
    assert_eq!(fixture.status_at(25_000).await.persistent_error, None, "three failures, but within 20 s");
    assert_eq!(fixture.status_at(35_000).await.persistent_error.as_deref(), Some("disk full"));
    fixture.set_result(Ok(Pass::Skipped));
    assert_eq!(fixture.status_at(45_000).await.persistent_error.as_deref(), Some("disk full"));
    fixture.set_result(Ok(Pass::Done));
    let status = fixture.status_at(55_000).await;
    assert_eq!((status.name.as_str(), status.failures, status.successes), ("test/one", 4, 1));
    assert_eq!(status.persistent_error, None);
}

#[tokio::test(start_paused = true)]
async fn the_state_and_failures_of_a_leader_task_end_with_its_leadership() {
    let (sender, leadership) = watch::channel(Leadership::Leading { session: 1, ready: false });
    let fixture = Fixture::start(1, Duration::ZERO, |task| task.leader_only(leadership));
    fixture.set_result(failure());
    assert_eq!(fixture.status_at(5_000).await.failures, 0);
    sender.send_replace(Leadership::Leading { session: 1, ready: true });
    assert_eq!(fixture.passes_until(25_000).await, [10_000, 20_000]);
    sender.send_replace(Leadership::Leading { session: 2, ready: true });
    assert_eq!(fixture.passes_until(35_000).await, [30_000]);
    assert!(fixture.status_at(65_000).await.persistent_error.is_some());
    sender.send_replace(Leadership::Following { leader: None });
    assert!(fixture.passes_until(75_000).await.is_empty());
    assert_eq!(fixture.status_at(75_000).await.persistent_error, None);
}

#[tokio::test(start_paused = true)]
async fn the_time_scale_has_a_floor_and_spares_real_time_tasks() {
    let fastest = Fixture::start(1000, Duration::ZERO, |task| task);
    let fast = Fixture::start(4, Duration::ZERO, |task| task);
    let real = Fixture::start(4, Duration::ZERO, Task::without_time_scale);
    assert_eq!(fastest.passes_until(600).await, [0, 250, 500]);
    assert_eq!(fast.passes_until(6_000).await, [0, 2_500, 5_000]);
    assert_eq!(real.passes_until(11_000).await, [0, 10_000]);
    assert_eq!(fast.driver.scaled(SECOND / 10), SECOND / 10, "the floor lengthens no delay");
    fast.set_result(failure());
    assert_eq!(fast.status_at(41_000).await.persistent_error, None, "the first failure was at 12.5 s");
    assert!(fast.status_at(43_000).await.persistent_error.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_stopped_task_has_no_passes_and_no_status() {
    let fixture = Fixture::start(1, SECOND, |task| task);
    assert_eq!(fixture.status_at(5_000).await.busy_time, SECOND);
    fixture.driver.shutdown.cancel();
    assert_eq!(fixture.passes_until(60_000).await, [0]);
    assert!(fixture.driver.statuses().is_empty());
}
