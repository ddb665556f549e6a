//! The limits for vCPU and memory hot plug.

use guest::VmSpec;

/// Replaces the source's values in `spec` with valid ones, and reports what the guest loses.
pub(super) fn fit_limits(spec: &mut VmSpec, notices: &mut Vec<String>) {
    let (wanted_vcpus, wanted_mib) = (spec.max_vcpus, spec.max_memory_mib);
    // Sources often allow terabytes, with which a small guest would not start on a host with 39 address bits.
    let is_portable = spec.memory_mib <= VmSpec::PORTABLE_MAX_MEMORY_MIB;
    let limit_mib = if is_portable { VmSpec::PORTABLE_MAX_MEMORY_MIB } else { VmSpec::MAX_MEMORY_MIB };
    spec.max_vcpus = if wanted_vcpus >= spec.vcpus { wanted_vcpus.min(spec.machine.max_vcpus()) } else { 0 };
    spec.max_memory_mib = if wanted_mib >= spec.memory_mib { wanted_mib.min(limit_mib) } else { 0 };
    let (vcpus, mib) = (spec.effective_max_vcpus(), spec.effective_max_memory_mib());
    if wanted_vcpus > vcpus {
        notices.push(format!("vCPU hot plug up to {wanted_vcpus}: its limit is {vcpus}"));
    }
    if wanted_mib >= mib + VmSpec::DIMM_GRANULE_MIB {
        notices.push(format!("memory hot plug up to {wanted_mib} MiB: its limit is {mib} MiB"));
    }
}
