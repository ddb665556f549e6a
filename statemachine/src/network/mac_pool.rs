//! The ranges from which the new NICs of a cluster get their MAC addresses.

use std::collections::BTreeSet;
use std::ops::Range;
use std::{fmt, iter};

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::reserved_macs::{exclusive_ranges, is_forbidden_mac};
use crate::state::{State, VmSpec};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MacRange {
    #[schema(value_type = String, example = "56:6f:00:00:00:00")]
    pub first: MacAddr,
    #[schema(value_type = String, example = "56:6f:00:00:ff:ff")]
    pub last: MacAddr,
}

impl fmt::Display for MacRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MacPool {
    /// Sorted, disjoint and not empty.
    pub ranges: Vec<MacRange>,
    pub(crate) last_assigned: Option<MacAddr>,
}

impl MacPool {
    pub(crate) const MAX_RANGES: usize = 64;

    pub fn size(&self) -> u64 {
        self.ranges.iter().map(|range| to_number(range.last) - to_number(range.first) + 1).sum()
    }

    pub(crate) fn contains(&self, mac: MacAddr) -> bool {
        self.ranges.iter().any(|range| (range.first..=range.last).contains(&mac))
    }

    /// The addresses of the pool that VMs have. Those of snapshots count, because a restore needs them.
    pub fn used_macs(&self, state: &State) -> BTreeSet<MacAddr> {
        let vm_specs = state.vms.iter().flat_map(|(id, vm)| state.specs_of(id, vm));
        let specs = vm_specs.chain(state.snapshots.values().map(|snapshot| -> &VmSpec { &snapshot.spec }));
        specs.flat_map(|spec| &spec.nics).filter_map(|nic| nic.mac).filter(|mac| self.contains(*mac)).collect()
    }

    /// All addresses, starting after the last assignment, so that a released one is reused as late as possible. A pool
    /// of an earlier release may have forbidden addresses. They come last, because only NICs on bridges can use them.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = MacAddr> {
        let next = self.last_assigned.map_or(0, |mac| to_number(mac) + 1);
        let bounds = || self.ranges.iter().map(|range| (to_number(range.first), to_number(range.last) + 1));
        let after_last_assigned = bounds().map(|(start, end)| start.max(next)..end);
        let ranges: Vec<Range<u64>> =
            after_last_assigned.chain(bounds().map(|(start, end)| start..end.min(next))).collect();
        let allowed = ranges.clone().into_iter().flat_map(without_forbidden).map(from_number);
        allowed.chain(ranges.into_iter().flatten().map(from_number).filter(|mac| is_forbidden_mac(*mac)))
    }
}

/// Skips each forbidden range in one step, because it can have billions of addresses.
fn without_forbidden(Range { start, end }: Range<u64>) -> impl Iterator<Item = u64> {
    let first_allowed = |from: u64| {
        let forbidden = exclusive_ranges().map(|range| to_number(range.first)..to_number(range.last) + 1);
        forbidden.fold(from, |number, range| if range.contains(&number) { range.end } else { number })
    };
    iter::successors(Some(first_allowed(start)), move |number| Some(first_allowed(*number + 1)))
        .take_while(move |number| *number < end)
}

fn to_number(MacAddr(a, b, c, d, e, f): MacAddr) -> u64 {
    u64::from_be_bytes([0, 0, a, b, c, d, e, f])
}

fn from_number(number: u64) -> MacAddr {
    let [_, _, a, b, c, d, e, f] = number.to_be_bytes();
    MacAddr(a, b, c, d, e, f)
}
