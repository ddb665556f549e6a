//! The CPU capabilities of hosts, and the CPU models that the guests of a cluster get.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::CpuModel;
use crate::reasons;

/// The CPU capabilities that a host can provide to guests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostProcessor {
    pub vendor: String,
    pub model_name: String,
    /// The supported CPU models, excluding those that every host supports.
    pub models: Vec<CpuModel>,
    /// A fingerprint of everything that a guest of model `host` depends on. Such a guest migrates only between hosts
    /// with equal fingerprints.
    pub fingerprint: String,
    /// The TSC frequency; `scales_tsc` is whether the host can scale it for a guest.
    pub tsc_khz: u32,
    pub scales_tsc: bool,
}

impl HostProcessor {
    pub const MAX_TEXT_BYTES: usize = 128;
    /// The feature level from which hosts report their CPU.
    pub const FEATURE_LEVEL: u32 = 3;

    /// The largest difference in TSC frequency that a guest tolerates without scaling, in ppm. NTP can correct this
    /// much.
    const TSC_TOLERANCE_PPM: u64 = 250;

    /// Whether a guest with this model can migrate here from `first`. It keeps its CPU vendor and TSC frequency.
    /// Advisory: the target VMM makes the final check against the guest's state.
    pub fn check_migration_from(&self, model: CpuModel, source: &HostProcessor) -> Result<(), &'static str> {
        let difference = u64::from(self.tsc_khz.abs_diff(source.tsc_khz)) * 1_000_000;
        match model {
            CpuModel::Cluster | CpuModel::Host | CpuModel::HostNested if self.fingerprint != source.fingerprint => {
                Err(reasons::PASSTHROUGH_CPU_DIFFERS)
            }
            _ if self.vendor != source.vendor => Err(reasons::CPU_VENDOR_DIFFERS),
            _ if !self.scales_tsc && difference > u64::from(self.tsc_khz) * Self::TSC_TOLERANCE_PPM => {
                Err(reasons::TSC_FREQUENCY_DIFFERS)
            }
            _ => Ok(()),
        }
    }

    pub fn supports_model(&self, model: CpuModel) -> bool {
        match model {
            CpuModel::Cluster | CpuModel::Host => true,
            reported => self.models.contains(&reported),
        }
    }

    pub fn feature_level(&self) -> u32 {
        self.models.iter().map(|model| model.feature_level()).fold(Self::FEATURE_LEVEL, u32::max)
    }
}

/// The best common model: `host` if all CPUs are identical, because named models lack newer features, or else the
/// highest named model that all support. `None` if there are no CPUs, or no common model.
pub fn common_model<'a>(cpus: impl Iterator<Item = &'a HostProcessor> + Clone) -> Option<CpuModel> {
    let first = cpus.clone().next()?;
    if cpus.clone().all(|cpu| cpu.fingerprint == first.fingerprint) {
        return Some(CpuModel::Host);
    }
    CpuModel::CLUSTER_CANDIDATES.into_iter().find(|model| cpus.clone().all(|cpu| cpu.supports_model(*model)))
}

/// Resolves `model` for a guest that starts now on hosts with these CPUs. Without any CPU, the model is unchanged.
pub fn resolve_model<'a>(model: CpuModel, cpus: impl Iterator<Item = &'a HostProcessor> + Clone) -> CpuModel {
    if cpus.clone().next().is_none() {
        return model;
    }
    if model == CpuModel::Cluster {
        return common_model(cpus).unwrap_or(CpuModel::Host);
    }
    // A host without AVX-512 is no migration target for any version of level 4, so it must not lower the version.
    // Levels 2 and 3 count every host, because stored events are replayed with that rule.
    let targets = cpus.filter(|cpu| model != CpuModel::V4 || cpu.supports_model(model));
    let has_targets = targets.clone().next().is_some();
    let all_run = |version: &&CpuModel| has_targets && targets.clone().all(|cpu| cpu.supports_model(**version));
    model.versions().iter().find(all_run).copied().unwrap_or(model)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(models: &[CpuModel]) -> HostProcessor {
        HostProcessor {
            vendor: "AuthenticAMD".to_owned(),
            model_name: "a processor".to_owned(),
            models: models.to_vec(),
            fingerprint: "1".to_owned(),
            tsc_khz: 2_000_000,
            scales_tsc: false,
        }
    }

    #[test]
    fn later_models_are_used_only_on_request() {
        use CpuModel::*;
        let host = |name: &str, newer: &[CpuModel]| HostProcessor {
            fingerprint: name.to_owned(),
            ..cpu(&[newer, &[V3R3, V3R2, V3]].concat())
        };
        let skylake = host("skylake", &[V3R5, V4]);
        let cascade_lake = host("cascade lake", &[V3R4, V3R5, V3R6, V4, V4R6]);
        let ice_lake = host("ice lake", &[V3R4, V3R5, V3R6, V3R7, V4, V4R6, V4R7]);
        for (other, expected) in [(&skylake, [V3R3, V3R3, V3R5, V4]), (&cascade_lake, [V3R4, V3R4, V3R5, V4R6])] {
            let resolved = [Cluster, V3, V3R5, V4].map(|model| resolve_model(model, [&ice_lake, other].into_iter()));
            assert_eq!(resolved, expected, "{}", other.fingerprint);
        }
        let broadwell = host("broadwell", &[V3R5]);
        assert_eq!(resolve_model(V4, [&ice_lake, &broadwell].into_iter()), V4R7);
        assert_eq!(resolve_model(V4, [&broadwell].into_iter()), V4);
        assert_eq!(ice_lake.feature_level(), 12);
    }

    #[test]
    fn migration_requires_a_compatible_cpu_and_tsc() {
        let first = cpu(&[CpuModel::V3]);
        let with = |change: fn(&mut HostProcessor)| {
            let mut other = first.clone();
            change(&mut other);
            let takes = |model| other.check_migration_from(model, &first).is_ok();
            (takes(CpuModel::Host), takes(CpuModel::V3))
        };
        assert_eq!(with(|_| {}), (true, true));
        assert_eq!(with(|it| it.fingerprint = "2".to_owned()), (false, true));
        assert_eq!(with(|it| it.vendor = "GenuineIntel".to_owned()), (false, false));
        assert_eq!(with(|it| it.tsc_khz = 2_000_500), (true, true));
        assert_eq!(with(|it| it.tsc_khz = 2_000_501), (false, false));
        assert_eq!(with(|it| (it.tsc_khz, it.scales_tsc) = (3_000_000, true)), (true, true));
    }

    #[test]
    fn a_cluster_has_the_model_that_its_weakest_host_can_run() {
        let other = |models: &[CpuModel], print: &str| HostProcessor { fingerprint: print.to_owned(), ..cpu(models) };
        let (new, newer) = (other(&[CpuModel::V2, CpuModel::V3], "a"), other(&[CpuModel::V2, CpuModel::V3], "b"));
        let (old, ancient) = (other(&[CpuModel::V2], "c"), other(&[], "d"));
        let common = |hosts: &[&HostProcessor]| common_model(hosts.iter().copied());
        assert_eq!(common(&[&new, &new]), Some(CpuModel::Host), "identical CPUs keep all features");
        assert_eq!(common(&[&new, &newer]), Some(CpuModel::V3));
        assert_eq!(common(&[&new, &old]), Some(CpuModel::V2));
        assert_eq!(common(&[&new, &old, &ancient]), None);
        assert_eq!(common(&[]), None);
    }

    #[test]
    fn a_level_is_its_newest_version_that_all_hosts_run() {
        use CpuModel::*;
        let (new, old) = (cpu(&[V3R4, V3R3, V3R2, V3, V2R2, V2]), cpu(&[V3R2, V3, V2R2, V2]));
        let settled = |model: CpuModel, hosts: &[&HostProcessor]| super::resolve_model(model, hosts.iter().copied());
        assert_eq!((settled(V3, &[&new]), settled(V3, &[&new, &old])), (V3R4, V3R2));
        assert_eq!((settled(V2, &[&new, &old]), settled(V3, &[])), (V2R2, V3));
        assert_eq!(settled(V3, &[&new, &cpu(&[V2])]), V3, "a host that cannot run it is left out later");
        assert_eq!(
            (settled(V3R2, &[&new]), settled(HostNested, &[&new])),
            (V3R2, HostNested),
            "an explicitly requested model is unchanged"
        );
        for model in CpuModel::ALL {
            assert!(model.can_resolve_to(settled(model, &[&new, &old])) && Cluster.can_resolve_to(model));
        }
        assert!(
            !V2.can_resolve_to(V3)
                && !V3R2.can_resolve_to(V3R4)
                && !V3.can_resolve_to(V2R2)
                && !Host.can_resolve_to(V3)
        );
    }
}
