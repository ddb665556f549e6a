//! Detects sustained high CPU load. A busy host gets no new guest while another host can take it.

use std::collections::VecDeque;

use hostd_api::sample::CpuTimes;

use crate::lease::clock::Boottime;

const SAMPLE_INTERVAL_MS: u64 = 15_000;
const WINDOW_MS: u64 = 300_000;
/// Hysteresis: a host becomes busy above the first threshold and stays busy until it is below the second.
const BUSY_PERCENT: u64 = 80;
const BUSY_CLEAR_PERCENT: u64 = 65;

#[derive(Debug, Default)]
pub struct CpuLoadMonitor {
    samples: VecDeque<(Boottime, CpuTimes)>,
    is_busy: bool,
}

impl CpuLoadMonitor {
    pub fn is_due(&self, now: Boottime) -> bool {
        self.samples.back().is_none_or(|(last, _)| now.ms_since(*last) >= SAMPLE_INTERVAL_MS)
    }

    /// Adds a sample and returns whether the host is busy. `None` until the samples cover a whole window.
    pub fn record_sample(&mut self, now: Boottime, times: CpuTimes) -> Option<bool> {
        self.samples.push_back((now, times));
        // Keep one sample that is at least a whole window old.
        while self.samples.get(1).is_some_and(|(at, _)| now.ms_since(*at) >= WINDOW_MS) {
            self.samples.pop_front();
        }
        let (_, window_start) = self.samples.front().filter(|(at, _)| now.ms_since(*at) >= WINDOW_MS)?;
        let delta = |counter: fn(&CpuTimes) -> u64| counter(&times).saturating_sub(counter(window_start));
        let (busy_ms, total_ms) = (delta(CpuTimes::busy_ms), delta(CpuTimes::total_cpu_ms).max(1));
        let threshold_percent = if self.is_busy { BUSY_CLEAR_PERCENT } else { BUSY_PERCENT };
        self.is_busy = busy_ms * 100 / total_ms >= threshold_percent;
        Some(self.is_busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The busy flag after each minute, for a host with the given CPU load per minute.
    fn busy_flags(percents: &[u64]) -> Vec<Option<bool>> {
        let (mut load, mut times, mut now) = (CpuLoadMonitor::default(), CpuTimes::default(), Boottime::from_ms(1000));
        load.record_sample(now, times);
        let minute = |percent: &u64| {
            let mut last = None;
            for _ in 0..4 {
                now = now.plus_ms(SAMPLE_INTERVAL_MS);
                times.user_ms += percent * 15;
                times.idle_ms += (100 - percent) * 15;
                assert!(load.is_due(now));
                last = load.record_sample(now, times);
            }
            last
        };
        percents.iter().map(minute).collect()
    }

    #[test]
    fn only_sustained_load_counts() {
        let busy = busy_flags(&[95, 95, 95, 95, 95, 95]);
        assert_eq!(busy, [None, None, None, None, Some(true), Some(true)]);
        let peaks = busy_flags(&[100, 100, 100, 40, 40, 100, 100, 100, 40, 40]);
        assert!(peaks[4..].iter().all(|busy| *busy == Some(false)), "{peaks:?}");
    }

    #[test]
    fn the_flag_does_not_flap_near_the_threshold() {
        let near = busy_flags(&[85, 85, 85, 85, 85, 75, 75, 75, 75, 75, 75]);
        assert_eq!(near[4..], [Some(true); 7]);
        let calm = busy_flags(&[85, 85, 85, 85, 85, 30, 30, 30, 30, 30]);
        assert_eq!(calm[9], Some(false));
    }
}
