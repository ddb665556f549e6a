//! The ballooning policy: a pure function from the host's memory and the guests' usage to balloon targets (ADR 43).
//!
//! The policy has no state. It computes each reduction from the memory that a guest occupies now, not from its last
//! target, so a slow guest is not asked for more and more, and the share of a guest that ignores its balloon passes to
//! the others. All sizes are in MiB.

// Thresholds of the host's available memory, in percent of its total. The gaps between them prevent oscillation.
/// Above this, all balloons deflate.
pub(super) const PLENTIFUL_PERCENT: u64 = 25;
/// Reclaiming idle memory aims at this.
const RECLAIM_GOAL_PERCENT: u64 = 22;
/// Below this, guests lose their idle memory. oVirt and Proxmox VE use the same threshold.
const LOW_PERCENT: u64 = 20;
/// Above this, guests that lack memory get it back.
const SAFE_PERCENT: u64 = 15;
/// Reclaiming memory that guests use aims at this.
const CRITICAL_GOAL_PERCENT: u64 = 12;
/// Below this, guests also lose memory that they use, down to their guarantees.
const CRITICAL_PERCENT: u64 = 10;
/// Below this, the policy no longer waits for the idle memory that guests report, because they may never release it.
const EMERGENCY_PERCENT: u64 = 5;

/// A guest keeps a quarter more than it uses, and at least [`MIN_HEADROOM_MIB`] more.
const HEADROOM_DIVISOR: u64 = 4;
const MIN_HEADROOM_MIB: u64 = 64;
/// One round returns this fraction of the spare memory, because guests fill what they get only after a delay.
const DEFLATE_DIVISOR: u64 = 4;
/// Smaller changes are not worth an interrupt in the guest.
const MIN_CHANGE_MIB: u64 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostMemory {
    pub total_mib: u64,
    /// `MemAvailable`.
    pub available_mib: u64,
}

impl HostMemory {
    /// How much available memory is missing to reach `percent` of the total.
    pub(super) fn deficit_mib(self, percent: u64) -> u64 {
        (self.total_mib * percent / 100).saturating_sub(self.available_mib)
    }

    /// How much memory is available beyond `percent` of the total.
    pub(super) fn surplus_mib(self, percent: u64) -> u64 {
        self.available_mib.saturating_sub(self.total_mib * percent / 100)
    }

    pub(super) fn is_below(self, percent: u64) -> bool {
        self.deficit_mib(percent) > 0
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GuestMemory {
    /// The lowest target: the guaranteed memory, or the ceiling if that is lower.
    pub floor_mib: u64,
    /// The highest target: that of `quorate vm memory`, or else the guest's memory.
    pub ceiling_mib: u64,
    pub target_mib: u64,
    /// The host memory that the guest occupies.
    pub resident_mib: u64,
    /// The memory that the guest cannot release without swapping. It comes from the guest, and is not trusted.
    pub used_mib: Option<u64>,
}

impl GuestMemory {
    /// The size at which the guest has no idle memory. `None` for a guest without statistics.
    fn desired_mib(&self) -> Option<u64> {
        let used = self.used_mib?;
        let headroom = (used / HEADROOM_DIVISOR).max(MIN_HEADROOM_MIB);
        Some(used.saturating_add(headroom).clamp(self.floor_mib, self.ceiling_mib))
    }

    /// What the balloon withholds from a guest that has used up nearly all its headroom.
    fn shortfall_mib(&self) -> u64 {
        let is_full = self.used_mib.is_some_and(|used| used + MIN_HEADROOM_MIB / 2 > self.target_mib);
        self.desired_mib().filter(|_| is_full).map_or(0, |desired| desired.saturating_sub(self.target_mib))
    }

    fn idle_mib(&self) -> u64 {
        self.desired_mib().map_or(0, |desired| self.resident_mib.saturating_sub(desired))
    }
}

/// The new target of each guest, in the order of `guests`. With ballooning off, balloons only deflate.
pub(super) fn balloon_targets(host: HostMemory, guests: &[GuestMemory], is_enabled: bool) -> Vec<u64> {
    let within_bounds = |guest: &GuestMemory| guest.target_mib.clamp(guest.floor_mib, guest.ceiling_mib);
    let mut planned: Vec<GuestMemory> =
        guests.iter().map(|guest| GuestMemory { target_mib: within_bounds(guest), ..*guest }).collect();
    if is_enabled && host.is_below(LOW_PERCENT) {
        reclaim_idle(&mut planned, host.deficit_mib(RECLAIM_GOAL_PERCENT));
    }
    if is_enabled && host.is_below(CRITICAL_PERCENT) {
        let deficit = host.deficit_mib(CRITICAL_GOAL_PERCENT).saturating_sub(expected_idle_mib(host, guests));
        reclaim_used(&mut planned, deficit);
    }
    deflate(&mut planned, host.surplus_mib(SAFE_PERCENT), |guest| guest.desired_mib().unwrap_or(0));
    let surplus_mib = host.surplus_mib(if is_enabled { PLENTIFUL_PERCENT } else { SAFE_PERCENT });
    deflate(&mut planned, surplus_mib / DEFLATE_DIVISOR, |guest| guest.ceiling_mib);

    let debounced = |(before, after): (&GuestMemory, GuestMemory)| {
        let is_at_bound = [after.floor_mib, after.ceiling_mib].contains(&after.target_mib);
        let is_small = before.target_mib.abs_diff(after.target_mib) < MIN_CHANGE_MIB;
        if is_small && !is_at_bound { within_bounds(before) } else { after.target_mib }
    };
    guests.iter().zip(planned).map(debounced).collect()
}

/// Whether the guests need more memory than the host has. Once true, it stays so until the host is safe again.
pub(super) fn has_memory_shortage(host: HostMemory, guests: &[GuestMemory], is_enabled: bool, was_short: bool) -> bool {
    let reclaimable_mib = if is_enabled { expected_idle_mib(host, guests) } else { 0 };
    let is_host_short = match was_short {
        true => host.is_below(SAFE_PERCENT),
        false => host.is_below(CRITICAL_PERCENT) && host.deficit_mib(CRITICAL_GOAL_PERCENT) > reclaimable_mib,
    };
    // A host can look healthy only because its guests swap behind their balloons.
    is_host_short
        || guests.iter().map(GuestMemory::shortfall_mib).sum::<u64>() > reclaimable_mib + host.surplus_mib(SAFE_PERCENT)
}

fn expected_idle_mib(host: HostMemory, guests: &[GuestMemory]) -> u64 {
    if host.is_below(EMERGENCY_PERCENT) { 0 } else { guests.iter().map(GuestMemory::idle_mib).sum() }
}

/// Also stops guests from growing into memory that they do not need.
fn reclaim_idle(guests: &mut [GuestMemory], deficit_mib: u64) {
    let shares = proportional_shares(deficit_mib, guests, GuestMemory::idle_mib);
    for (guest, share) in guests.iter_mut().zip(shares) {
        if let Some(desired) = guest.desired_mib() {
            guest.target_mib = guest.target_mib.min(desired.max(guest.resident_mib - share));
        }
    }
}

/// Includes guests without statistics: Windows has a balloon driver, but reports them only through a separate service.
fn reclaim_used(guests: &mut [GuestMemory], deficit_mib: u64) {
    if deficit_mib == 0 {
        return;
    }
    let busy_mib = |guest: &GuestMemory| guest.resident_mib - guest.idle_mib();
    let shares = proportional_shares(deficit_mib, guests, |guest| busy_mib(guest).saturating_sub(guest.floor_mib));
    for (guest, share) in guests.iter_mut().zip(shares) {
        guest.target_mib = guest.target_mib.min(guest.floor_mib.max(busy_mib(guest) - share));
    }
}

fn deflate(guests: &mut [GuestMemory], budget_mib: u64, goal_mib: impl Fn(&GuestMemory) -> u64) {
    let shares = proportional_shares(budget_mib, guests, |guest| goal_mib(guest).saturating_sub(guest.target_mib));
    guests.iter_mut().zip(shares).for_each(|(guest, share)| guest.target_mib += share);
}

/// Divides `amount` among the guests in proportion to their limits. No share exceeds its limit.
fn proportional_shares(amount_mib: u64, guests: &[GuestMemory], limit: impl Fn(&GuestMemory) -> u64) -> Vec<u64> {
    let total: u64 = guests.iter().map(&limit).sum();
    guests.iter().map(|guest| (limit(guest) * amount_mib.min(total)).div_ceil(total.max(1))).collect()
}

#[cfg(test)]
#[path = "balloons_tests.rs"]
mod tests;
