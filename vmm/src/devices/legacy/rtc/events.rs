//! The clock's events: periodic tick, update (each second) and alarm. Pure: the caller passes in the time.
//!
//! ```text
//! register A  bits 6:4 are 010 while the clock runs    bits 3:0 tick rate: 8192 Hz (3) to 2 Hz (15), off (0)
//! register B  enabled interrupts: bit 6 tick, bit 5 alarm, bit 4 update
//! register C  events since the last read: the same bits, and bit 7 if one of them is enabled
//! ```
//!
//! After an interrupt, no other is raised until the guest reads register C. Missed ticks are then delivered one by one,
//! because an OS without another clock, such as Windows without a paravirtual clock, keeps time by counting them.

use std::time::Duration;

use super::calendar::SECONDS_PER_DAY;

pub(crate) const PERIODIC_FLAG: u8 = 1 << 6;
pub(crate) const ALARM_FLAG: u8 = 1 << 5;
pub(crate) const UPDATE_FLAG: u8 = 1 << 4;
/// All events.
pub(crate) const EVENT_FLAGS: u8 = PERIODIC_FLAG | ALARM_FLAG | UPDATE_FLAG;
/// Register C: an enabled event is pending.
const IRQ_FLAG: u8 = 1 << 7;

/// The crystal frequency. All times here are in its cycles, and tick periods are powers of two of them.
pub(crate) const CRYSTAL_HZ: i64 = 32_768;
/// Missed ticks are delivered for at most this many cycles. A guest that was paused for longer must reread the time
/// anyway.
const MAX_CATCH_UP_CYCLES: i64 = CRYSTAL_HZ;
/// After this many ticks back to back, the guest gets one period without any. Otherwise a guest whose handler is slower
/// than the tick rate would run nothing else.
const MAX_BURST_TICKS: u8 = 16;

const DIVIDER_MASK: u8 = 0b111 << 4;
const DIVIDER_RUNNING: u8 = 0b010 << 4;
const RATE_MASK: u8 = 0b1111;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RtcInstant {
    /// Crystal cycles since 1970, by the host's clock.
    pub cycle: i64,
    /// Seconds since 1970, by the guest's clock.
    pub second: i64,
}

/// The guest's event settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EventSettings {
    pub status_a: u8,
    /// The interrupts enabled in register B.
    pub enabled_interrupts: u8,
    /// Hour, minute and second; `None` matches any.
    pub alarm: [Option<u8>; 3],
}

impl EventSettings {
    fn is_running(&self) -> bool {
        self.status_a & DIVIDER_MASK == DIVIDER_RUNNING
    }

    /// The tick period in crystal cycles.
    fn period(&self) -> Option<i64> {
        let rate = self.status_a & RATE_MASK;
        // Rates 1 and 2 are the same as 8 and 9.
        let shift = if rate <= 2 { rate + 6 } else { rate - 1 };
        (self.is_running() && rate != 0).then_some(1 << shift)
    }

    fn is_alarm_at(&self, second: i64) -> bool {
        let second_of_day = second.rem_euclid(SECONDS_PER_DAY);
        let time = [second_of_day / 3600, second_of_day / 60 % 60, second_of_day % 60];
        time.into_iter()
            .zip(self.alarm)
            .all(|(actual, alarm_value)| alarm_value.is_none_or(|alarm_value| i64::from(alarm_value) == actual))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Events {
    /// The unread events.
    pending_flags: u8,
    /// The times up to which ticks and seconds have been processed.
    last_tick_cycle: i64,
    second: i64,
    burst_ticks: u8,
    /// The end of the pause after a burst.
    paused_until: i64,
}

impl Events {
    /// `pending_flags` holds the unread events.
    pub(crate) fn new(now: RtcInstant, pending_flags: u8) -> Self {
        Self {
            pending_flags: pending_flags & EVENT_FLAGS,
            last_tick_cycle: now.cycle,
            second: now.second,
            burst_ticks: 0,
            paused_until: now.cycle,
        }
    }

    pub(crate) fn pending_flags(&self) -> u8 {
        self.pending_flags
    }

    /// Whether the interrupt line is asserted.
    pub(crate) fn is_interrupting(&self, settings: &EventSettings) -> bool {
        self.pending_flags & settings.enabled_interrupts & EVENT_FLAGS != 0
    }

    /// The guest reads register C.
    pub(crate) fn take(&mut self, settings: &EventSettings) -> u8 {
        let irq_flag = if self.is_interrupting(settings) { IRQ_FLAG } else { 0 };
        std::mem::take(&mut self.pending_flags) | irq_flag
    }

    /// Restarts counting at `now`, because a new time or alarm setting does not apply to the past.
    pub(crate) fn resume_from(&mut self, now: RtcInstant) {
        (self.last_tick_cycle, self.second) = (now.cycle, now.second);
    }

    /// Records the events up to `now`.
    pub(crate) fn advance(&mut self, now: RtcInstant, settings: &EventSettings) {
        self.tick(now.cycle, settings);
        let elapsed_seconds = now.second - self.second;
        self.second = now.second;
        // No second has passed if the host's clock was set back or the guest has stopped its own.
        if elapsed_seconds > 0 && settings.is_running() {
            self.pending_flags |= UPDATE_FLAG;
            // An alarm time recurs daily, so checking one day is enough.
            if (0..elapsed_seconds.min(SECONDS_PER_DAY))
                .any(|seconds_ago| settings.is_alarm_at(now.second - seconds_ago))
            {
                self.pending_flags |= ALARM_FLAG;
            }
        }
    }

    fn tick(&mut self, cycle: i64, settings: &EventSettings) {
        let Some(period) = settings.period() else {
            self.last_tick_cycle = cycle;
            return;
        };
        // Clamp to now, in case the host's clock was set back.
        self.last_tick_cycle = self.last_tick_cycle.min(cycle);
        self.paused_until = self.paused_until.min(cycle + period);
        let due = next_multiple(self.last_tick_cycle, period);
        let should_catch_up = settings.enabled_interrupts & PERIODIC_FLAG != 0 && cycle - due <= MAX_CATCH_UP_CYCLES;
        // A tick that the guest counts waits until the previous one was read.
        if should_catch_up && (self.pending_flags & PERIODIC_FLAG != 0 || cycle < self.paused_until) {
            return;
        }
        if due > cycle {
            self.burst_ticks = 0;
        } else if should_catch_up && self.burst_ticks == MAX_BURST_TICKS {
            (self.burst_ticks, self.paused_until) = (0, cycle + period);
        } else {
            self.burst_ticks += u8::from(should_catch_up);
            self.pending_flags |= PERIODIC_FLAG;
            self.last_tick_cycle = if should_catch_up { due } else { cycle };
        }
    }

    /// The time until the next interrupt. `None` if there is none, or if the guest must read register C first.
    pub(crate) fn next_delay(&self, now: RtcInstant, settings: &EventSettings) -> Option<Duration> {
        if self.is_interrupting(settings) || !settings.is_running() {
            return None;
        }
        let is_enabled = |events: u8| settings.enabled_interrupts & events != 0;
        let next_tick = settings
            .period()
            .filter(|_| is_enabled(PERIODIC_FLAG))
            .map(|period| next_multiple(self.last_tick_cycle, period));
        let next_tick = next_tick.map(|due| due.max(self.paused_until));
        // The alarm is checked once a second.
        let next_second = is_enabled(UPDATE_FLAG | ALARM_FLAG).then(|| next_multiple(now.cycle, CRYSTAL_HZ));
        let next = next_tick.into_iter().chain(next_second).min()?;
        let cycles = u64::try_from(next - now.cycle).unwrap_or(0);
        Some(Duration::from_nanos((cycles * 1_000_000_000).div_ceil(CRYSTAL_HZ as u64)))
    }
}

/// The first multiple of `period` after `cycle`.
fn next_multiple(cycle: i64, period: i64) -> i64 {
    (cycle.div_euclid(period) + 1) * period
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn settings(rate: u8, enabled_interrupts: u8) -> EventSettings {
        EventSettings { status_a: DIVIDER_RUNNING | rate, enabled_interrupts, alarm: [Some(7), Some(30), Some(0)] }
    }

    fn at(cycle: i64) -> RtcInstant {
        RtcInstant { cycle, second: cycle.div_euclid(CRYSTAL_HZ) }
    }

    /// Simulates a guest that reads register C on each interrupt, advancing the clock every `step` cycles. Returns the
    /// interrupt counts of ticks, alarms and seconds.
    fn interrupts(settings: &EventSettings, from: i64, cycles: i64, step: i64) -> [i64; 3] {
        interrupts_at(settings, from, (from..=from + cycles).step_by(step as usize))
    }

    fn interrupts_at(settings: &EventSettings, from: i64, wakeups: impl Iterator<Item = i64>) -> [i64; 3] {
        let mut events = Events::new(at(from), 0);
        let mut counts = [0; 3];
        for cycle in wakeups {
            events.advance(at(cycle), settings);
            while events.is_interrupting(settings) {
                let read = events.take(settings);
                assert_ne!(read & IRQ_FLAG, 0);
                for (count, event) in counts.iter_mut().zip([PERIODIC_FLAG, ALARM_FLAG, UPDATE_FLAG]) {
                    *count += i64::from(read & settings.enabled_interrupts & event != 0);
                }
                events.advance(at(cycle), settings);
            }
        }
        counts
    }

    #[test]
    fn each_rate_matches_the_data_sheet() {
        let hertz = [0, 256, 128, 8192, 4096, 2048, 1024, 512, 256, 128, 64, 32, 16, 8, 4, 2];
        for (rate, hertz) in (0..).zip(hertz) {
            assert_eq!(
                interrupts(&settings(rate, PERIODIC_FLAG), 0, 10 * CRYSTAL_HZ, 1),
                [10 * hertz, 0, 0],
                "rate {rate}"
            );
        }
    }

    #[test]
    fn an_alarm_rings_at_its_time_and_every_second_where_it_names_none() {
        let day = SECONDS_PER_DAY * CRYSTAL_HZ;
        let daily = settings(0, ALARM_FLAG);
        assert_eq!(interrupts(&daily, 0, 3 * day, CRYSTAL_HZ), [0, 3, 0]);
        let hourly = EventSettings { alarm: [None, Some(30), Some(0)], ..daily };
        assert_eq!(interrupts(&hourly, 0, day, CRYSTAL_HZ), [0, 24, 0]);
        let always = EventSettings { alarm: [None; 3], ..daily };
        assert_eq!(interrupts(&always, 0, 60 * CRYSTAL_HZ, 128), [0, 60, 0]);
        let never = EventSettings { alarm: [Some(25), None, None], ..daily };
        assert_eq!(interrupts(&never, 0, day, CRYSTAL_HZ), [0; 3]);
        // The clock was not advanced for a week.
        let mut events = Events::new(at(0), 0);
        events.advance(at(7 * day), &daily);
        assert_eq!(events.take(&daily), IRQ_FLAG | ALARM_FLAG | UPDATE_FLAG);
    }

    #[test]
    fn events_are_reported_once_and_interrupt_only_if_enabled() {
        let silent = settings(6, 0);
        let mut events = Events::new(at(0), 0);
        events.advance(at(CRYSTAL_HZ), &silent);
        assert_eq!((events.is_interrupting(&silent), events.next_delay(at(CRYSTAL_HZ), &silent)), (false, None));
        assert_eq!((events.take(&silent), events.take(&silent)), (PERIODIC_FLAG | UPDATE_FLAG, 0));
        // Missed ticks are not delivered while their interrupt is disabled.
        events.advance(at(CRYSTAL_HZ), &silent);
        assert_eq!(events.take(&silent), 0);
    }

    #[test]
    fn no_further_interrupt_until_register_c_is_read() {
        let ticks = settings(6, PERIODIC_FLAG | UPDATE_FLAG);
        let mut events = Events::new(at(0), 0);
        assert_eq!(events.next_delay(at(0), &ticks), Some(Duration::from_nanos(976_563)));
        events.advance(at(32), &ticks);
        assert_eq!((events.is_interrupting(&ticks), events.next_delay(at(40), &ticks)), (true, None));
        events.take(&ticks);
        assert_eq!(events.next_delay(at(40), &ticks), Some(Duration::from_nanos(732_422)));
        // An overdue tick is delivered immediately.
        assert_eq!(events.next_delay(at(70), &ticks), Some(Duration::ZERO));
    }

    #[test]
    fn a_guest_paused_for_an_hour_does_not_get_an_hour_of_ticks() {
        let ticks = settings(6, PERIODIC_FLAG);
        let mut events = Events::new(at(0), 0);
        let mut late = 0;
        events.advance(at(3600 * CRYSTAL_HZ), &ticks);
        while events.take(&ticks) & PERIODIC_FLAG != 0 {
            late += 1;
            events.advance(at(3600 * CRYSTAL_HZ), &ticks);
        }
        assert_eq!(late, 1);
    }

    #[test]
    fn a_guest_whose_handler_is_slower_than_the_ticks_still_runs_other_code() {
        let ticks = settings(6, PERIODIC_FLAG);
        let mut events = Events::new(at(0), 0);
        let (mut cycle, mut handled, mut free_cycles) = (0, 0, 0);
        while cycle < CRYSTAL_HZ {
            events.advance(at(cycle), &ticks);
            if events.is_interrupting(&ticks) {
                (cycle, handled) = (cycle + 40, handled + 1);
                events.take(&ticks);
            } else {
                assert_ne!(events.next_delay(at(cycle), &ticks), Some(Duration::ZERO), "the timer thread would spin");
                (cycle, free_cycles) = (cycle + 1, free_cycles + 1);
            }
        }
        assert!(handled > 750 && free_cycles > CRYSTAL_HZ / 25, "{handled} ticks, {free_cycles} free cycles");
    }

    #[test]
    fn a_host_whose_clock_is_set_back_stops_nothing() {
        let ticks = settings(6, PERIODIC_FLAG | UPDATE_FLAG);
        let mut events = Events::new(at(100 * CRYSTAL_HZ), 0);
        events.advance(at(CRYSTAL_HZ), &ticks);
        assert_eq!(events.take(&ticks), 0);
        events.advance(at(2 * CRYSTAL_HZ), &ticks);
        assert_eq!(events.take(&ticks), IRQ_FLAG | PERIODIC_FLAG | UPDATE_FLAG);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Holds for any delay of the timer thread, up to the catch-up limit.
        #[test]
        fn as_many_ticks_come_as_time_has_passed(rate in 3u8..16, from in 0i64..1 << 40, delay in 1i64..MAX_CATCH_UP_CYCLES) {
            let ticks = settings(rate, PERIODIC_FLAG);
            let (period, end) = (ticks.period().unwrap(), from + delay + delay / 8);
            let expected = end.div_euclid(period) - from.div_euclid(period);
            prop_assert_eq!(interrupts_at(&ticks, from, from + delay..=end)[0], expected);
        }

        /// For any register values, a wait lasts at most a second and ends with an interrupt or with a second less
        /// until the alarm.
        #[test]
        fn every_wait_ends_with_an_interrupt(status_a: u8, interrupting: u8, cycle in 0i64..1 << 50, late in 0i64..1 << 20) {
            let settings = EventSettings { status_a, enabled_interrupts: interrupting, alarm: [None; 3] };
            let mut events = Events::new(at(cycle), 0);
            if let Some(wait) = events.next_delay(at(cycle), &settings) {
                prop_assert!(wait <= Duration::from_secs(1));
                let cycles = wait.as_nanos() as i64 * CRYSTAL_HZ / 1_000_000_000;
                events.advance(at(cycle + cycles + late), &settings);
                prop_assert!(events.is_interrupting(&settings));
            }
        }
    }
}
