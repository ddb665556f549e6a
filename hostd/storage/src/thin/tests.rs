//! A simulated guest and clock against the policy that hostd runs, in the order of its loop: query the guest, commit an
//! extension and reload the device, sleep. The guest writes through all of it, and pauses at the end of its device.

use statemachine::storage::extents::{self, EXTENT_BYTES, Extents};
use statemachine::storage::{Allocation, MIB};

use super::*;

const GB: u64 = 1_000_000_000;
const DISK_BYTES: u64 = 200 * GIB;
/// The growth thread starts, or notices a new top, up to this long after the guest has opened it.
const FIRST_POLL_MS: u64 = 500;

struct Simulation {
    volume: StoredVolume,
    /// Bytes per second, by the milliseconds since the start.
    rate: Box<dyn Fn(u64) -> u64>,
    now_ms: u64,
    end: u64,
    paused_ms: u64,
    extensions: u64,
}

impl Simulation {
    /// A top as an upload, copy, move or merge leaves it: just large enough for `used` bytes.
    fn new(used: u64, rate: impl Fn(u64) -> u64 + 'static) -> Simulation {
        let volume = StoredVolume {
            domain: Default::default(),
            disk: Default::default(),
            parent: None,
            allocation: Allocation::Thin,
            bytes: DISK_BYTES,
            extents: Vec::new(),
            wipe: false,
        };
        let mut new = Simulation { volume, rate: Box::new(rate), now_ms: 0, end: used, paused_ms: 0, extensions: 0 };
        new.extend(used.max(new.volume.initial_bytes()));
        new
    }

    fn extend(&mut self, bytes: u64) {
        assert!(bytes > self.size());
        self.volume.extents = vec![Extents { lun: 0, first: 0, count: bytes.div_ceil(EXTENT_BYTES) as u32 }];
    }

    fn size(&self) -> u64 {
        extents::total_bytes(&self.volume.extents)
    }

    fn open(mut self) -> Simulation {
        self.volume.growth_target_before_open(self.end).into_iter().for_each(|bytes| self.extend(bytes));
        self
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            let wanted = (self.end + (self.rate)(self.now_ms) / 100).min(DISK_BYTES);
            self.paused_ms += if wanted > self.size() { 10 } else { 0 };
            (self.end, self.now_ms) = (wanted.min(self.size()), self.now_ms + 10);
        }
    }

    /// `extension_ms` gives the duration of the nth extension.
    fn run(mut self, seconds: u64, extension_ms: impl Fn(u64) -> u64) -> Simulation {
        let start = Instant::now();
        self.advance(FIRST_POLL_MS);
        let mut policy = GrowthPolicy::new(start + Duration::from_millis(self.now_ms), self.end);
        while self.now_ms < seconds * 1000 {
            if let Some(bytes) = policy.sample(start + Duration::from_millis(self.now_ms), self.end, &self.volume) {
                self.advance(extension_ms(self.extensions));
                self.extend(bytes);
                self.extensions += 1;
            }
            self.advance(POLL_INTERVAL.as_millis() as u64);
        }
        self
    }
}

#[test]
fn a_guest_at_1_gb_per_second_never_pauses_if_an_extension_takes_up_to_1900_ms() {
    for used in [0, 500 * MIB, GIB, 10 * GIB - MIB, 10 * GIB + MIB, 199 * GIB] {
        for extension_ms in [10, 100, 500, 1000, 1900] {
            for idle_ms in [0, 390, 500, 510, 690, 30_010] {
                let guest = Simulation::new(used, move |ms| if ms < idle_ms { 0 } else { GB });
                let done = guest.open().run(250, |_| extension_ms);
                assert_eq!((done.paused_ms, done.end), (0, DISK_BYTES), "{used} {extension_ms} {idle_ms}");
            }
        }
    }
}

#[test]
fn without_the_extension_before_the_open_that_guest_pauses() {
    assert!(Simulation::new(10 * GIB - MIB, |_| GB).run(10, |_| 10).paused_ms >= FIRST_POLL_MS);
}

#[test]
fn a_slow_writer_may_burst_at_any_moment() {
    for burst_at in (0..120_000).step_by(970) {
        let guest = Simulation::new(GIB, move |ms| if ms < burst_at { 25_000_000 } else { GB });
        assert_eq!(guest.open().run(140, |_| 1900).paused_ms, 0, "{burst_at}");
    }
}

#[test]
fn a_fast_writer_outlasts_a_commit_that_stalls_for_3700_ms() {
    for stalled in 1..20 {
        let done = Simulation::new(0, |_| GB).open().run(100, |nth| if nth == stalled { 3700 } else { 100 });
        assert_eq!(done.paused_ms, 0, "{stalled}");
    }
}

#[test]
fn the_headroom_follows_faster_guests_and_slower_hosts() {
    assert_eq!(Simulation::new(0, |_| 3 * GB).open().run(60, |_| 200).paused_ms, 0);
    let paused_after = |seconds| Simulation::new(0, |_| GB).open().run(seconds, |_| 6000).paused_ms;
    assert!(paused_after(20) > 0);
    assert_eq!(paused_after(150), paused_after(20));
}

#[test]
fn unused_space_is_bounded() {
    for (rate, most) in [(0, 5 * GIB / 2), (20_000_000, 9 * GIB / 2), (GB, 25 * GIB / 4)] {
        for seconds in [1, 30, 60] {
            let done = Simulation::new(10 * GIB, move |_| rate).open().run(seconds, |_| 100);
            assert!(done.size() - done.end <= most + EXTENT_BYTES, "{rate} {seconds}: {}", done.size() - done.end);
        }
    }
    let full = Simulation::new(190 * GIB, |_| GB).open().run(60, |_| 100);
    assert!(full.size() <= DISK_BYTES + DISK_BYTES / 50);
}
