//! Examples of the ballooning policy, and a seeded simulation of a host that is overcommitted to 150 %.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::usage::{BalloonReading, BalloonStatistics, UsageEstimator};
use super::*;

fn host(available_mib: u64) -> HostMemory {
    HostMemory { total_mib: 10_000, available_mib }
}

fn guest(size_mib: u64, used_mib: Option<u64>) -> GuestMemory {
    GuestMemory { floor_mib: 1000, ceiling_mib: 4000, target_mib: size_mib, resident_mib: size_mib, used_mib }
}

#[test]
fn idle_memory_is_reclaimed_first_and_in_proportion() {
    let guests = [guest(4000, Some(800)), guest(4000, Some(2400)), guest(4000, Some(3900)), guest(4000, None)];
    assert_eq!(balloon_targets(host(2000), &guests, true), [4000; 4]);
    assert_eq!(balloon_targets(host(1800), &guests, true), [3700, 3900, 4000, 4000]);
    assert_eq!(balloon_targets(host(600), &guests, true), [2800, 3600, 4000, 4000]);
    assert!(!has_memory_shortage(host(600), &guests, true, false));
}

#[test]
fn used_memory_is_reclaimed_only_in_a_shortage_which_lasts_until_the_host_is_safe() {
    let guests = [guest(4000, Some(3900)), guest(2000, None), guest(1000, Some(900))];
    assert_eq!(balloon_targets(host(1000), &guests, true), [4000, 2000, 1000]);
    assert_eq!(balloon_targets(host(800), &guests, true), [3700, 1900, 1000]);
    for (available_mib, was_short, expected) in
        [(1000, false, false), (999, false, true), (1499, true, true), (1500, true, false)]
    {
        assert_eq!(has_memory_shortage(host(available_mib), &guests, true, was_short), expected, "{available_mib}");
    }
}

#[test]
fn reported_idle_memory_that_never_arrives_does_not_hide_a_shortage() {
    let guests = [GuestMemory { target_mib: 1000, ..guest(4000, Some(0)) }, guest(4000, Some(3900))];
    assert_eq!(balloon_targets(host(400), &guests, true), [1000, 3200]);
    assert!(has_memory_shortage(host(400), &guests, true, false));
}

#[test]
fn a_guest_that_lacks_memory_gets_it_from_the_others() {
    let guests = [guest(1600, Some(1600)), guest(4000, Some(800))];
    assert_eq!(balloon_targets(host(1900), &guests, true), [2000, 3700]);
}

#[test]
fn with_ballooning_off_balloons_only_deflate_and_a_manual_target_stays() {
    let guests = [guest(2000, Some(100)), GuestMemory { floor_mib: 500, ceiling_mib: 500, ..guest(500, Some(500)) }];
    assert_eq!(balloon_targets(host(100), &guests, false), [2000, 500]);
    assert_eq!(balloon_targets(host(2300), &guests, false), [2200, 500]);
    assert_eq!(balloon_targets(host(9900), &guests, false), [4000, 500]);
}

#[test]
fn a_target_outside_changed_bounds_is_corrected_at_once() {
    let guests = [guest(998, None), GuestMemory { ceiling_mib: 3000, ..guest(3002, None) }];
    assert_eq!(balloon_targets(host(2100), &guests, true), [1000, 3000]);
}

const TOTAL_MIB: u64 = 32 << 10;
/// The memory that the host uses itself.
const RESERVED_MIB: u64 = 1 << 10;
const ROUND_MS: u64 = 2000;
const SEEDS: Range<u64> = 0..100;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Driver {
    Linux,
    /// Inflates, but reports no statistics.
    WithoutStatistics,
    Missing,
    /// Reports that all its memory is available, and never inflates.
    Faulty,
}

/// A guest whose page cache fills all the memory that its processes leave.
struct SimulatedGuest {
    driver: Driver,
    memory_mib: u64,
    guaranteed_mib: u64,
    target_mib: u64,
    actual_mib: u64,
    resident_mib: u64,
    working_set_mib: u64,
    /// The available memory and the time.
    report: Option<(u64, u64)>,
    usage: UsageEstimator,
}

impl SimulatedGuest {
    fn run(&mut self, rng: &mut StdRng, now_ms: u64, demand_percent: u64) {
        let (demand, step) = (self.memory_mib * demand_percent / 100, rng.random_range(0..=20));
        self.working_set_mib = demand.min(self.working_set_mib + step);
        if matches!(self.driver, Driver::Linux | Driver::WithoutStatistics) {
            self.actual_mib = self.target_mib.max(self.actual_mib.saturating_sub(rng.random_range(50..400)));
        }
        // An idle guest reports its free pages to the host.
        let grown = if demand_percent == 0 { 0 } else { self.resident_mib + rng.random_range(0..100) };
        self.resident_mib = grown.max(self.working_set_mib).min(self.actual_mib);
        let available = match self.driver {
            Driver::Linux => self.actual_mib.saturating_sub(self.working_set_mib),
            Driver::Faulty => self.memory_mib,
            Driver::WithoutStatistics | Driver::Missing => return,
        };
        if self.report.is_none_or(|(_, at_ms)| now_ms >= at_ms + 10_000) {
            self.report = Some((available, now_ms));
        }
    }

    fn poll(&mut self, now_ms: u64) -> GuestMemory {
        let report =
            self.report.map(|(available_mib, at_ms)| BalloonStatistics { available_mib, age_ms: now_ms - at_ms });
        let reading = BalloonReading { memory_mib: self.memory_mib, actual_mib: self.actual_mib, report };
        GuestMemory {
            floor_mib: self.guaranteed_mib,
            ceiling_mib: self.memory_mib,
            target_mib: self.target_mib,
            resident_mib: self.resident_mib,
            used_mib: self.usage.update(now_ms, reading),
        }
    }
}

struct Simulation {
    rng: StdRng,
    guests: Vec<SimulatedGuest>,
    now_ms: u64,
    is_short: bool,
}

/// What happened at least once during a phase.
#[derive(Debug, Default, PartialEq)]
struct Outcome {
    host_out_of_memory: bool,
    alarm: bool,
    linux_guest_swapped: bool,
}

impl Simulation {
    /// Eight guests with 150 % of the host's capacity. The first has a fifth of the host's memory and any driver.
    fn new(seed: u64) -> Simulation {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut weights: Vec<u64> = (0..8).map(|_| rng.random_range(10..=40)).collect();
        weights[0] = weights[1..].iter().sum::<u64>() / 6;
        let unit_mib = (TOTAL_MIB - RESERVED_MIB) * 3 / 2 / weights.iter().sum::<u64>();
        let odd = [Driver::Linux, Driver::WithoutStatistics, Driver::Missing, Driver::Faulty][seed as usize % 4];
        let guests = weights.iter().enumerate().map(|(index, weight)| {
            let memory_mib = weight * unit_mib;
            SimulatedGuest {
                driver: if index == 0 { odd } else { Driver::Linux },
                memory_mib,
                guaranteed_mib: memory_mib * rng.random_range(10..=45) / 100,
                target_mib: memory_mib,
                actual_mib: memory_mib,
                resident_mib: 0,
                working_set_mib: 0,
                report: None,
                usage: UsageEstimator::default(),
            }
        });
        let guests = guests.collect();
        Simulation { rng, guests, now_ms: 100_000, is_short: false }
    }

    /// Runs half an hour in which the processes of each guest grow to `demand_percent` of its memory. The first
    /// guest starts when the others have filled the host.
    fn run(&mut self, demand_percent: u64, is_enabled: bool) -> Outcome {
        let mut outcome = Outcome::default();
        for round in 0..900 {
            self.now_ms += ROUND_MS;
            let restarts_hostd = self.rng.random_ratio(1, 100);
            for (index, guest) in self.guests.iter_mut().enumerate() {
                let is_idle = index == 0 && round < 600;
                guest.run(&mut self.rng, self.now_ms, if is_idle { 0 } else { demand_percent });
                outcome.linux_guest_swapped |=
                    guest.driver == Driver::Linux && guest.actual_mib < guest.working_set_mib;
                if restarts_hostd {
                    guest.usage = UsageEstimator::default();
                }
            }
            let resident_mib = RESERVED_MIB + self.guests.iter().map(|guest| guest.resident_mib).sum::<u64>();
            outcome.host_out_of_memory |= resident_mib > TOTAL_MIB;
            let host = HostMemory { total_mib: TOTAL_MIB, available_mib: TOTAL_MIB.saturating_sub(resident_mib) };
            let polled: Vec<GuestMemory> = self.guests.iter_mut().map(|guest| guest.poll(self.now_ms)).collect();
            self.is_short = has_memory_shortage(host, &polled, is_enabled, self.is_short);
            outcome.alarm |= self.is_short;
            for (guest, target_mib) in self.guests.iter_mut().zip(balloon_targets(host, &polled, is_enabled)) {
                assert!((guest.guaranteed_mib..=guest.memory_mib).contains(&target_mib));
                guest.target_mib = target_mib;
            }
        }
        outcome
    }
}

#[test]
fn an_overcommitted_host_survives_growing_guests_and_returns_their_memory() {
    for seed in SEEDS {
        let mut simulation = Simulation::new(seed);
        assert_eq!(simulation.run(30, true), Outcome::default(), "seed {seed}: the working sets fit");
        let shortage = Outcome { host_out_of_memory: false, alarm: true, linux_guest_swapped: true };
        assert_eq!(simulation.run(95, true), shortage, "seed {seed}: the working sets do not fit");
        simulation.run(0, true);
        let is_deflated = simulation.guests.iter().all(|guest| guest.target_mib == guest.memory_mib);
        assert!(is_deflated && !simulation.is_short, "seed {seed}: the guests are idle");
    }
}

#[test]
fn without_ballooning_the_same_host_runs_out_of_memory() {
    for seed in SEEDS {
        let expected = Outcome { host_out_of_memory: true, alarm: true, linux_guest_swapped: false };
        assert_eq!(Simulation::new(seed).run(30, false), expected, "seed {seed}");
    }
}
