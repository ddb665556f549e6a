//! Runs the pre-copy policy against a simulated guest and link, in simulated time.

use std::time::Duration;

use super::precopy::{AbortReason, Limits, MAX_THROTTLE_PERCENT, Precopy, RoundDecision, RoundStats, SAMPLE_INTERVAL};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TEN_GBIT: u64 = 1_250_000_000;
const DOWNTIME: Duration = Duration::from_millis(300);
/// Memory is simulated as this many equal pages, whatever its size.
const PAGES: u64 = 4096;

#[derive(Debug, Clone, Copy)]
enum Pattern {
    Sweep,
    Random,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    memory_bytes: u64,
    /// The guest writes to this much of its memory.
    working_set_bytes: u64,
    pattern: Pattern,
    /// The write rate of the unthrottled vCPUs.
    cpu_bytes_per_second: u64,
    /// The write rate of devices, which the throttle does not slow.
    dma_bytes_per_second: u64,
    link_bytes_per_second: u64,
}

const LARGE_GUEST: Scenario = Scenario {
    memory_bytes: 64 * GIB,
    working_set_bytes: 64 * GIB,
    pattern: Pattern::Sweep,
    cpu_bytes_per_second: 2 * GIB,
    dma_bytes_per_second: 0,
    link_bytes_per_second: TEN_GBIT,
};

#[derive(Debug)]
struct Outcome {
    /// The time that the link needs for the final pass.
    pause: Result<Duration, AbortReason>,
    elapsed: Duration,
    throttle_percent: u8,
    /// The round in which throttling began.
    throttled_in_round: Option<u32>,
}

struct Guest {
    scenario: Scenario,
    dirty: Vec<bool>,
    dirty_pages: u64,
    /// Page writes that are due, including a fraction.
    due: f64,
    /// The position of the sweep, or the state of the random generator.
    cursor: u64,
}

impl Guest {
    /// Runs for as long as the link needs for one page.
    fn run(&mut self, throttle_percent: u8) {
        let it = self.scenario;
        let by_cpu = it.cpu_bytes_per_second as f64 * f64::from(100 - throttle_percent) / 100.0;
        self.due += (by_cpu + it.dma_bytes_per_second as f64) / it.link_bytes_per_second as f64;
        while self.due >= 1.0 {
            self.due -= 1.0;
            let page = match it.pattern {
                Pattern::Sweep => {
                    self.cursor += 1;
                    self.cursor
                }
                Pattern::Random => {
                    // Knuth's MMIX generator.
                    self.cursor =
                        self.cursor.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                    self.cursor >> 33
                }
            } % (it.working_set_bytes * PAGES / it.memory_bytes);
            self.dirty_pages += u64::from(!std::mem::replace(&mut self.dirty[page as usize], true));
        }
    }
}

/// Drives the policy as `live::copy` does. The total timeout is a day, so that it hides no other reason to abort.
fn migrate(scenario: Scenario) -> Outcome {
    let page_bytes = scenario.memory_bytes / PAGES;
    let page_time = Duration::from_secs_f64(page_bytes as f64 / scenario.link_bytes_per_second as f64);
    let limits = Limits::new(DOWNTIME, Some(Duration::from_secs(86_400)), scenario.memory_bytes);
    let mut precopy = Precopy::new(limits, scenario.memory_bytes);
    let mut guest = Guest { scenario, dirty: vec![true; PAGES as usize], dirty_pages: PAGES, due: 0.0, cursor: 0 };
    let (mut pages, mut elapsed, mut throttle_percent, mut throttled_in_round) = (PAGES, Duration::ZERO, 0, None);
    for round in 1.. {
        let (mut duration, mut sampled_at) = (Duration::ZERO, Duration::ZERO);
        let to_send: Vec<usize> = (0..PAGES as usize).filter(|page| guest.dirty[*page]).collect();
        for (page, done) in to_send.into_iter().zip(1..) {
            // A page is cleared in the dirty log just before it is sent.
            guest.dirty[page] = false;
            guest.dirty_pages -= 1;
            guest.run(throttle_percent);
            duration += page_time;
            if throttle_percent > 0 {
                throttled_in_round.get_or_insert(round);
            }
            if duration - sampled_at >= SAMPLE_INTERVAL {
                sampled_at = duration;
                throttle_percent =
                    precopy.record_sample(done * page_bytes, (guest.dirty_pages - (pages - done)) * page_bytes);
            }
        }
        elapsed += duration;
        let measured =
            RoundStats { sent_bytes: pages * page_bytes, duration, dirty_bytes: guest.dirty_pages * page_bytes };
        pages = guest.dirty_pages;
        let pause = match precopy.finish_round(measured) {
            RoundDecision::Continue { throttle_percent: next } => {
                throttle_percent = next;
                continue;
            }
            RoundDecision::Final => Ok(page_time * pages as u32),
            RoundDecision::Abort(reason) => Err(reason),
        };
        return Outcome { pause, elapsed, throttle_percent, throttled_in_round };
    }
    unreachable!("the total timeout ends every copy")
}

fn assert_converges(scenario: Scenario) -> Outcome {
    let outcome = migrate(scenario);
    assert!(outcome.pause.is_ok_and(|pause| pause <= DOWNTIME), "{outcome:?} for {scenario:?}");
    outcome
}

#[test]
fn large_guest_that_sweeps_its_memory_converges() {
    let outcome = assert_converges(LARGE_GUEST);
    // The link carries 58 % of the writes, so no throttle below 42 % can succeed. One pass takes 55 s.
    assert!((42..=80).contains(&outcome.throttle_percent), "{outcome:?}");
    // The first round still shrinks, because the guest's first sweep stays ahead of the sender.
    assert!(outcome.throttled_in_round == Some(2) && outcome.elapsed < Duration::from_secs(4 * 55), "{outcome:?}");
    let faster = assert_converges(Scenario { cpu_bytes_per_second: 16 * GIB, ..LARGE_GUEST });
    assert_eq!(faster.throttled_in_round, Some(1), "{faster:?}");
}

#[test]
fn large_guest_that_writes_at_random_converges() {
    let outcome = assert_converges(Scenario { pattern: Pattern::Random, ..LARGE_GUEST });
    assert!(outcome.throttle_percent <= 80 && outcome.elapsed < Duration::from_secs(5 * 55), "{outcome:?}");
}

#[test]
fn guest_converges_whenever_full_throttling_suffices() {
    for pattern in [Pattern::Sweep, Pattern::Random] {
        for (memory_bytes, link_bytes_per_second) in [(4 * GIB, TEN_GBIT), (64 * GIB, TEN_GBIT / 10), (GIB, 4 * MIB)] {
            for (share, speed) in [(1, 1), (1, 20), (8, 3), (8, 50)] {
                assert_converges(Scenario {
                    memory_bytes,
                    working_set_bytes: memory_bytes / share,
                    pattern,
                    cpu_bytes_per_second: speed * link_bytes_per_second,
                    link_bytes_per_second,
                    ..LARGE_GUEST
                });
            }
        }
    }
}

#[test]
fn guest_is_not_throttled_while_rounds_shrink() {
    let slow_writer = assert_converges(Scenario { cpu_bytes_per_second: TEN_GBIT * 3 / 4, ..LARGE_GUEST });
    assert_eq!(slow_writer.throttled_in_round, None);
    // The first round shrinks however fast the guest rewrites a small working set.
    let hot_spot = assert_converges(Scenario { working_set_bytes: 16 * GIB, ..LARGE_GUEST });
    assert!(hot_spot.throttled_in_round > Some(1), "{hot_spot:?}");
}

#[test]
fn guest_that_cannot_converge_is_given_up_at_full_throttle() {
    for pattern in [Pattern::Sweep, Pattern::Random] {
        let outcome = migrate(Scenario { pattern, dma_bytes_per_second: 2 * GIB, ..LARGE_GUEST });
        let at_full_throttle =
            matches!(outcome.pause, Err(AbortReason::NoProgress { throttle_percent: MAX_THROTTLE_PERCENT, .. }));
        assert!(at_full_throttle && outcome.elapsed < Duration::from_secs(1200), "{outcome:?} for {pattern:?}");
    }
}
