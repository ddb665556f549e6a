//! The faults of a run, generated from the seed as a list, so that a failing run can be replayed with fewer faults.

use std::fmt;

use super::hardware::SpontaneousExit;
use super::random::SimRng;

/// A fault and its duration. Hosts are numbered in the order in which they joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    PowerCut {
        host: usize,
        duration_ms: u64,
        seed: u64,
    },
    AllPowerCut {
        duration_ms: u64,
        seed: u64,
    },
    KillHostd {
        host: usize,
        duration_ms: u64,
    },
    /// Guests exit by themselves, and hostd dies shortly afterwards, before or after reporting that.
    GuestsExit {
        host: usize,
        kind: SpontaneousExit,
        guest_selector: u64,
        kill_after_ms: u64,
        duration_ms: u64,
    },
    /// Everything on the machine stops, its clocks do not.
    PauseHost {
        host: usize,
        duration_ms: u64,
    },
    /// Both ways between one host and all others.
    Isolate {
        host: usize,
        duration_ms: u64,
    },
    /// A host can send but not receive while its guests exit: its reports arrive, but it never learns their outcome.
    GuestsExitWithInboundCut {
        host: usize,
        kind: SpontaneousExit,
        guest_selector: u64,
        duration_ms: u64,
    },
    /// One way between two hosts.
    OneWayPartition {
        from: usize,
        to: usize,
        duration_ms: u64,
    },
    /// Each host can reach only its two neighbors.
    RingPartition {
        duration_ms: u64,
    },
    /// A partition into two sides.
    SplitPartition {
        split_index: usize,
        duration_ms: u64,
    },
    NetworkDelay {
        host: usize,
        extra_ms: u64,
        duration_ms: u64,
    },
    PacketLoss {
        one_in: u64,
        duration_ms: u64,
    },
    WallClockJump {
        host: usize,
        offset_ms: i64,
    },
    TransferLeadership {
        to: usize,
    },
    Join,
    Remove {
        host: usize,
    },
    /// The disk fails after this many more changes. hostd must exit, and the machine restarts with a working disk.
    DiskFails {
        host: usize,
        after_changes: u64,
    },
    /// All disk operations block until the fault ends.
    DiskHangs {
        host: usize,
        duration_ms: u64,
    },
    /// The current leader loses power and restarts immediately.
    RestartLeader {
        duration_ms: u64,
    },
    /// Everything that the leader sends is lost, while it still considers itself the leader.
    MuteLeader {
        duration_ms: u64,
    },
    /// A host is away for longer than its guests' leases.
    LongOutage {
        host: usize,
        kind: OutageKind,
        duration_ms: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutageKind {
    CutOff,
    Stopped,
    PoweredOff,
    WithoutHostd,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedFault {
    pub at_ms: u64,
    pub fault: Fault,
}

impl PlannedFault {
    /// The time until which the workload must continue.
    pub fn lasts_until_ms(&self) -> u64 {
        match self.fault {
            Fault::LongOutage { duration_ms, .. } => self.at_ms + duration_ms,
            _ => self.at_ms,
        }
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9.3} {:?}", self.at_ms as f64 / 1000.0, self.fault)
    }
}

/// Plans the faults for `hosts` hosts between `from_ms` and `until_ms`. With `is_gone`, one host is away long enough to
/// be fenced.
pub fn plan(rng: &mut SimRng, hosts: usize, from_ms: u64, until_ms: u64, force_outage: bool) -> Vec<PlannedFault> {
    let mut planned = Vec::new();
    let mut at_ms = from_ms;
    // Quiet seeds and wild ones.
    let interval_ms = rng.range(800..6_000);
    while at_ms < until_ms {
        planned.push(PlannedFault { at_ms, fault: random_fault(rng, hosts) });
        at_ms += rng.range(interval_ms / 4..2 * interval_ms);
    }
    // Fault kinds that were added later use a separate RNG, so that older seeds keep their faults.
    let mut extra_rng = SimRng::new(interval_ms << 32 ^ from_ms);
    let mut at_ms = from_ms + extra_rng.next_below(3 * interval_ms);
    while at_ms < until_ms {
        planned.push(PlannedFault { at_ms, fault: random_disk_or_guest_fault(&mut extra_rng, hosts) });
        at_ms += extra_rng.range(interval_ms..5 * interval_ms);
    }
    // Each new leader restarts the fencing timers, so this fault comes after all others.
    if extra_rng.one_in(6) || force_outage {
        let host = extra_rng.next_below(hosts as u64) as usize;
        let kind = [OutageKind::CutOff, OutageKind::Stopped, OutageKind::PoweredOff, OutageKind::WithoutHostd]
            [extra_rng.next_below(4) as usize];
        let fault = Fault::LongOutage { host, kind, duration_ms: extra_rng.range(32_000..44_000) };
        planned.push(PlannedFault { at_ms: until_ms, fault });
    }
    planned.sort_by_key(|planned| planned.at_ms);
    planned
}

fn random_fault(rng: &mut SimRng, hosts: usize) -> Fault {
    let host = rng.next_below(hosts as u64) as usize;
    let other_host = (host + 1 + rng.next_below(hosts as u64 - 1) as usize) % hosts;
    let short_ms = rng.range(50..3_000);
    // Around the lease of 12 s, its bound, and the time to be declared lost.
    let long_ms = rng.range(3_000..20_000);
    let duration_ms = if rng.one_in(2) { short_ms } else { long_ms };
    let seed = rng.next_below(u64::MAX);
    match rng.next_below(24) {
        0..2 => Fault::PowerCut { host, duration_ms, seed },
        2 => Fault::AllPowerCut { duration_ms: short_ms, seed },
        3..6 => Fault::KillHostd { host, duration_ms },
        6..8 => Fault::PauseHost { host, duration_ms },
        8..10 => Fault::Isolate { host, duration_ms },
        10 => Fault::OneWayPartition { from: host, to: other_host, duration_ms },
        11 => Fault::RingPartition { duration_ms },
        12 => Fault::SplitPartition { split_index: 1 + rng.next_below(hosts as u64 - 1) as usize, duration_ms },
        13..15 => Fault::NetworkDelay { host, extra_ms: rng.range(20..900), duration_ms },
        15 => Fault::PacketLoss { one_in: rng.range(3..30), duration_ms },
        16 => Fault::WallClockJump { host, offset_ms: rng.range(0..7_200_000) as i64 - 3_600_000 },
        17 => Fault::TransferLeadership { to: host },
        18 => Fault::Join,
        19 => Fault::Remove { host },
        20..22 => Fault::RestartLeader { duration_ms: rng.range(10..400) },
        _ => Fault::MuteLeader { duration_ms: rng.range(200..6_000) },
    }
}

fn random_disk_or_guest_fault(rng: &mut SimRng, hosts: usize) -> Fault {
    let host = rng.next_below(hosts as u64) as usize;
    let kind = [SpontaneousExit::PowersOff, SpontaneousExit::Killed, SpontaneousExit::KilledWithoutRecord]
        [rng.next_below(3) as usize];
    let guest_selector = rng.next_below(2);
    match rng.next_below(8) {
        0 => Fault::DiskFails { host, after_changes: rng.next_below(40) },
        // Around the gray leader threshold of two plus two seconds.
        1..3 => Fault::DiskHangs { host, duration_ms: rng.range(50..8_000) },
        3..5 => Fault::GuestsExitWithInboundCut { host, kind, guest_selector, duration_ms: rng.range(500..9_000) },
        _ => {
            // Ranges from before hostd notices the exit until after its report is committed.
            let kill_after_ms = if rng.one_in(3) { 0 } else { rng.next_below(400) };
            Fault::GuestsExit { host, kind, guest_selector, kill_after_ms, duration_ms: rng.range(20..1_500) }
        }
    }
}
