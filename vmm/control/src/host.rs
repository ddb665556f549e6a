//! Host capabilities, as printed by `vmm processor`. The state machine decides what they mean for the cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::cpu::CpuModel;

/// Largest TSC frequency difference that a guest tolerates without TSC scaling. NTP can correct this much.
pub const TSC_TOLERANCE_PPM: u64 = 250;

/// Huge page sizes. Huge pages stay allocated to a guest for as long as it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HugePages {
    Mib2,
    Gib1,
}

impl HugePages {
    pub const ALL: [Self; 2] = [Self::Mib2, Self::Gib1];

    pub fn bytes(self) -> u64 {
        match self {
            Self::Mib2 => 2 << 20,
            Self::Gib1 => 1 << 30,
        }
    }
}

/// A host's CPU. A guest keeps its CPU vendor, so with any model it can migrate only between hosts of the same vendor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostProcessor {
    /// CPUID vendor string: `GenuineIntel`, `AuthenticAMD`.
    pub vendor: String,
    /// For display.
    pub model_name: String,
    /// Supported CPU models: `host` first, then the named models in ascending order.
    pub models: Vec<CpuModel>,
    /// Hexadecimal hash of everything that a guest with model `host` depends on. Hosts with equal fingerprints have
    /// compatible features. Otherwise the destination VMM compares the features and may still accept the guest.
    pub fingerprint: String,
    /// The frequency of the time stamp counter, as KVM measured it at boot.
    pub tsc_khz: u32,
    /// Whether KVM supports TSC scaling.
    #[serde(rename = "scales_tsc")]
    pub has_tsc_scaling: bool,
    /// For each model that is not in `models`, the names of the features that this KVM lacks.
    #[serde(rename = "missing")]
    pub missing_features: BTreeMap<CpuModel, Vec<String>>,
    /// Free huge pages, for each size that the kernel supports.
    pub huge_pages: BTreeMap<HugePages, u64>,
}

/// Whether a guest with TSC frequency `guest_khz` can run on a host with `here_khz`.
pub fn is_tsc_compatible(guest_khz: u32, host_khz: u32, has_tsc_scaling: bool) -> bool {
    let difference = u64::from(guest_khz.abs_diff(host_khz));
    has_tsc_scaling || difference * 1_000_000 <= u64::from(host_khz) * TSC_TOLERANCE_PPM
}

#[cfg(test)]
mod tests {
    use super::*;
    use CpuModel::*;

    fn host(models: &[CpuModel]) -> HostProcessor {
        HostProcessor {
            vendor: "GenuineIntel".into(),
            model_name: "Processor".into(),
            models: models.to_vec(),
            fingerprint: "aa".into(),
            tsc_khz: 2_000_000,
            has_tsc_scaling: false,
            missing_features: BTreeMap::from([(X86_64V3, vec!["avx2".into()])]),
            huge_pages: BTreeMap::from([(HugePages::Mib2, 7)]),
        }
    }

    #[test]
    fn tsc_must_be_within_tolerance_or_scalable() {
        for (here_khz, scales, fits) in
            [(2_000_500, false, true), (2_000_600, false, false), (2_000_600, true, true), (0, false, false)]
        {
            assert_eq!(is_tsc_compatible(2_000_000, here_khz, scales), fits, "{here_khz}");
        }
    }

    #[test]
    fn report_round_trips_as_json() {
        let report = host(&[Host, X86_64V2]);
        let text = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str::<HostProcessor>(&text).unwrap(), report);
        for part in [r#""models":["host","x86-64-v2"]"#, r#"{"x86-64-v3":["avx2"]}"#, r#""huge_pages":{"mib2":7}"#] {
            assert!(text.contains(part), "{text}");
        }
    }
}
