//! Memory balloon: validation of the target size, counters, and the guest's memory statistics.

use serde::{Deserialize, Serialize};

use crate::host::HugePages;

/// Minimum balloon target. Below it, the Linux OOM killer would kill the guest's processes one by one.
pub const MIN_BALLOON_TARGET_BYTES: u64 = 64 << 20;

/// Memory statistics from the guest (virtio 1.2, 5.5.6.4). They are untrusted: use them for display and hints, never
/// for safety. Values that the guest did not report are omitted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GuestMemoryStats {
    /// Unused memory, excluding caches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// Memory visible to the guest kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// Memory available to processes without swapping.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub available_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_caches_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swap_in_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swap_out_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub major_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub minor_faults: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hugetlb_allocations: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hugetlb_failures: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oom_kills: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allocation_stalls: Option<u64>,
}

/// `metrics.balloon`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalloonCounters {
    /// Requested guest memory size.
    pub target_bytes: u64,
    /// Memory size that the guest reports. It converges on the target unless the guest has no driver or no free memory.
    pub actual_bytes: u64,
    /// Cumulative count of 4 KiB pages that the guest put into the balloon.
    pub inflated_pages: u64,
    pub deflated_pages: u64,
    /// Pages rejected because they are outside guest memory or exceed the limit per request.
    pub refused_pages: u64,
    /// Memory reclaimed through free page reporting, until the guest uses it again.
    pub reported_bytes: u64,
    /// Failed attempts to return memory to the host.
    pub discard_failures: u64,
    /// Protocol violations by the driver.
    pub driver_errors: u64,
    /// The guest's latest statistics and their age.
    pub guest: Option<GuestMemoryStats>,
    pub guest_age_ms: Option<u64>,
}

/// An invalid balloon target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BalloonTargetError {
    #[error("balloon target of {requested_bytes} bytes exceeds the guest's memory of {memory_bytes} bytes")]
    TooLarge { requested_bytes: u64, memory_bytes: u64 },
    #[error("balloon target of {requested_bytes} bytes is below the minimum of {min_bytes} bytes")]
    TooSmall { requested_bytes: u64, min_bytes: u64 },
    #[error("cannot inflate the balloon: guest memory is backed by huge pages, which stay reserved for the guest")]
    HugePages,
}

/// Validates a balloon target of `requested` bytes. A guest that is smaller than the minimum keeps all its memory.
pub fn check_target(
    requested: u64,
    memory_bytes: u64,
    huge_pages: Option<HugePages>,
) -> Result<(), BalloonTargetError> {
    let minimum = MIN_BALLOON_TARGET_BYTES.min(memory_bytes);
    if requested > memory_bytes {
        Err(BalloonTargetError::TooLarge { requested_bytes: requested, memory_bytes })
    } else if requested < minimum {
        Err(BalloonTargetError::TooSmall { requested_bytes: requested, min_bytes: minimum })
    } else if requested < memory_bytes && huge_pages.is_some() {
        Err(BalloonTargetError::HugePages)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn target_is_between_minimum_and_memory_size() {
        for (requested, memory, fits) in [
            (256, 256, true),
            (64, 256, true),
            (63, 256, false),
            (257, 256, false),
            (32, 32, true),
            (31, 32, false),
            (64, 32, false),
        ] {
            assert_eq!(check_target(requested * MIB, memory * MIB, None).is_ok(), fits, "{requested} of {memory}");
        }
        let huge = |requested| check_target(requested, 256 * MIB, Some(HugePages::Mib2));
        assert_eq!(huge(256 * MIB), Ok(()));
        assert_eq!(huge(128 * MIB), Err(BalloonTargetError::HugePages));
    }

    #[test]
    fn unreported_statistics_are_omitted() {
        let stats = GuestMemoryStats { free_bytes: Some(5), ..GuestMemoryStats::default() };
        let text = serde_json::to_string(&stats).unwrap();
        assert_eq!(text, r#"{"free_bytes":5}"#);
        assert_eq!(serde_json::from_str::<GuestMemoryStats>(&text).unwrap(), stats);
    }
}
