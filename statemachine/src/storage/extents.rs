//! Space allocation on block domains. The log allocates extents, so no host has an allocation table that it could write
//! back late.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Allocation, BlockLayout, DomainId, GIB, MIB, Space, StoredVolume};
use crate::state::State;

const QCOW2_OVERHEAD_DIVISOR: u64 = 64;

/// The same as in oVirt, so that its logical volumes can be imported in place.
pub const EXTENT_BYTES: u64 = 128 * MIB;
/// The initial size of a thin volume.
const INITIAL_THIN_BYTES: u64 = GIB;
/// The free space of a top when a guest opens it, and what each extension adds to the headroom.
const GROWTH_BYTES: u64 = 5 * GIB / 2;
/// The least headroom: an idle guest that starts to write at 1 GB/s needs 2.1 s for it. With 512 MiB, oVirt's guests
/// paused from 100 MiB/s on.
pub const HEADROOM_BYTES: u64 = 2 * GIB;

/// A range of consecutive extents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct Extents {
    /// The index of the LUN in the domain.
    pub lun: u16,
    pub first: u32,
    pub count: u32,
}

impl Extents {
    fn end(&self) -> u32 {
        self.first.saturating_add(self.count)
    }
}

pub fn total_bytes(extents: &[Extents]) -> u64 {
    extents.iter().map(|run| u64::from(run.count) * EXTENT_BYTES).sum()
}

impl StoredVolume {
    /// The space that the volume needs before anything is written.
    pub fn initial_bytes(&self) -> u64 {
        match self.allocation {
            Allocation::Thin => INITIAL_THIN_BYTES.min(self.full_image_bytes()),
            Allocation::Preallocated | Allocation::Sparse => self.bytes,
        }
    }

    /// qcow2 metadata takes less than 1 %. Only clusters leaked by a crash make an image larger.
    fn full_image_bytes(&self) -> u64 {
        self.bytes + self.bytes / QCOW2_OVERHEAD_DIVISOR + MIB
    }

    /// The size that a thin top with `used` bytes of data needs before a guest opens it, if it is smaller now.
    pub fn growth_target_before_open(&self, used_bytes: u64) -> Option<u64> {
        let target_bytes = self.full_image_bytes().min(used_bytes + GROWTH_BYTES);
        self.growth_target(used_bytes).is_some().then_some(target_bytes)
    }

    /// [`StoredVolume::growth_target_with_headroom`] for the least headroom.
    pub fn growth_target(&self, used_bytes: u64) -> Option<u64> {
        self.growth_target_with_headroom(used_bytes, HEADROOM_BYTES)
    }

    /// The size to extend it to when a guest has written up to `end`, if less than `headroom` is left.
    pub fn growth_target_with_headroom(&self, end: u64, headroom_bytes: u64) -> Option<u64> {
        let (allocated_bytes, full_bytes) = (total_bytes(&self.extents), self.full_image_bytes());
        let max_bytes = if end > allocated_bytes {
            (allocated_bytes + EXTENT_BYTES).clamp(full_bytes, 2 * full_bytes)
        } else {
            full_bytes
        };
        let is_low = allocated_bytes.saturating_sub(end) < headroom_bytes;
        let is_thin = self.allocation == Allocation::Thin && allocated_bytes > 0;
        (is_thin && is_low && allocated_bytes < max_bytes)
            .then(|| max_bytes.min(end.min(allocated_bytes) + headroom_bytes + GROWTH_BYTES))
    }
}

fn allocated_extents(state: &State, domain: DomainId, layout: &BlockLayout) -> Vec<Extents> {
    let volumes = state.volumes.values().filter(|volume| volume.domain == domain);
    let mut taken: Vec<Extents> = volumes.flat_map(|volume| &volume.extents).chain(&layout.reserved).copied().collect();
    taken.sort_unstable();
    taken
}

fn free_extents(state: &State, domain: DomainId, layout: &BlockLayout) -> Vec<Extents> {
    let taken = allocated_extents(state, domain, layout);
    let mut free = Vec::new();
    for (lun, lun_layout) in (0..).zip(&layout.luns) {
        let (mut first, end) = (0, Extents { lun, first: lun_layout.extents, count: 0 });
        for run in taken.iter().filter(|run| run.lun == lun).chain([&end]) {
            free.extend((run.first > first).then(|| Extents { lun, first, count: run.first - first }));
            first = first.max(run.end());
        }
    }
    free
}

pub fn block_domain_space(state: &State, domain: DomainId, layout: &BlockLayout) -> Space {
    let lun_bytes: u64 = layout.luns.iter().map(|lun| u64::from(lun.extents) * EXTENT_BYTES).sum();
    Space {
        total_bytes: lun_bytes.saturating_sub(total_bytes(&layout.reserved)),
        free_bytes: total_bytes(&free_extents(state, domain, layout)),
    }
}

/// Allocates extents until the volume has `wanted` bytes. Returns false if the domain is full, after allocating what
/// was free. A no-op on file domains.
pub fn try_allocate(state: &State, volume: &mut StoredVolume, target_bytes: u64) -> bool {
    let Some(domain) = state.domains.get(&volume.domain).filter(|domain| domain.location.is_block()) else {
        return true;
    };
    let mut missing_extents = target_bytes.saturating_sub(total_bytes(&volume.extents)).div_ceil(EXTENT_BYTES);
    for run in free_extents(state, volume.domain, &domain.layout) {
        let count = run.count.min(u32::try_from(missing_extents).unwrap_or(u32::MAX));
        missing_extents -= u64::from(count);
        match volume.extents.last_mut() {
            _ if count == 0 => break,
            Some(last) if (last.lun, last.end()) == (run.lun, run.first) => last.count += count,
            _ => volume.extents.push(Extents { count, ..run }),
        }
    }
    missing_extents == 0
}

/// Each extent is on a LUN, and has one owner (S2).
pub fn is_allocation_valid(state: &State, domain: DomainId, layout: &BlockLayout) -> bool {
    let taken = allocated_extents(state, domain, layout);
    let is_inside = |run: &Extents| layout.luns.get(usize::from(run.lun)).is_some_and(|lun| run.end() <= lun.extents);
    taken.iter().all(is_inside)
        && taken.windows(2).all(|pair| pair[0].lun != pair[1].lun || pair[0].end() <= pair[1].first)
}
