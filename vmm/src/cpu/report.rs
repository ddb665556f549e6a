//! `vmm processor`: probes the CPU models and features that this host offers to guests, for its report to the cluster.

use std::collections::BTreeMap;

use vmm_control::{CpuModel, HostProcessor, HugePages};

use super::leaves::Leaves;
use super::model::{self, MIN_ADDRESS_BITS};
use crate::machine::kvm::{self, KvmError, ioctl_failed};
use crate::memory::huge_pages;
use crate::saved::cpu_model::{CpuIdentity, fingerprint};
use crate::saved::vcpu::scales_tsc;

/// Queries KVM and the kernel without running a guest.
pub fn run() -> Result<HostProcessor, KvmError> {
    let kvm = kvm::open()?;
    // The AMX permission would change the fingerprint, and guests could then not migrate between this host and an equal
    // one with an earlier release. The fingerprint covers the AMX feature bits either way.
    let supported = super::cpuid::supported_with_current_permissions(&kvm)?;
    let vm = kvm::create_vm(&kvm).map_err(ioctl_failed("create a VM"))?;
    let vcpu = vm.create_vcpu(0).map_err(ioctl_failed("create a vCPU"))?;
    let tsc_khz = vcpu.get_tsc_khz().map_err(ioctl_failed("read the TSC frequency"))?;
    let huge_pages =
        HugePages::ALL.into_iter().filter_map(|pages| Some((pages, huge_pages::free_pages(pages)?))).collect();
    Ok(HostProcessor { tsc_khz, has_tsc_scaling: scales_tsc(&kvm), huge_pages, ..features(&supported) })
}

/// The part of the report that depends only on CPUID.
fn features(supported: &Leaves) -> HostProcessor {
    let processor = CpuIdentity::from_cpuid(supported);
    let mut missing_features = BTreeMap::new();
    let mut models = vec![CpuModel::Host];
    for cpu_model in [CpuModel::HostNested].into_iter().chain(CpuModel::NAMED) {
        // A guest whose memory needs more address bits is rejected when it starts.
        match model::leaves(cpu_model, supported, MIN_ADDRESS_BITS) {
            Ok(_) => models.push(cpu_model),
            Err(error) => drop(missing_features.insert(cpu_model, error.missing)),
        }
    }
    HostProcessor {
        model_name: processor.to_string(),
        vendor: processor.vendor,
        models,
        fingerprint: fingerprint(supported),
        tsc_khz: 0,
        has_tsc_scaling: false,
        missing_features,
        huge_pages: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::model_tests::host;
    use super::*;

    #[test]
    fn report_lists_supported_models_and_missing_features() {
        let mut leaves = host("GenuineIntel");
        let all = features(&leaves);
        assert_eq!((all.models[0], &all.models[1..]), (CpuModel::Host, &CpuModel::NAMED[..]));
        assert_eq!(all.missing_features.keys().collect::<Vec<_>>(), [&CpuModel::HostNested]);
        assert!(all.vendor == "GenuineIntel" && all.fingerprint.len() == 64);
        // Without AVX2 and BMI2.
        leaves.entry(0x7, 0).ebx &= !(1 << 5 | 1 << 8);
        let less = features(&leaves);
        assert_eq!(less.models[1..], CpuModel::NAMED[..4]);
        assert_eq!(less.missing_features[&CpuModel::X86_64V3], ["avx2", "bmi2"]);
        assert_ne!(less.fingerprint, all.fingerprint);
    }
}
