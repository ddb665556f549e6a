//! CPUID: the leaves that KVM supports, and each vCPU's position in the guest's topology of sockets, cores and threads.
//!
//! kvmclock and the other paravirtual leaves (0x4000_0000) are passed through from KVM. For Windows, [`hyperv`] inserts
//! its leaves before them.

use std::arch::x86_64::__cpuid_count;

use kvm_bindings::KVM_MAX_CPUID_ENTRIES;
use kvm_ioctls::{Cap, Kvm};
use vmm_control::CpuConfig;

use super::leaves::{EMULATED_FEATURES_PSEUDO_LEAF, Leaf, Leaves, Register};
use super::{amx, hyperv, msr};
use crate::machine::kvm::{KvmError, ioctl_failed};

const LEAF_BRAND_FIRST: u32 = 0x8000_0002;
const LEAF_L1_CACHE: u32 = 0x8000_0005;
const LEVEL_TYPE_SHIFT: u32 = 8;
const BRAND_AND_CLFLUSH_MASK: u32 = 0xffff;
const MAX_LOGICAL_IDS: u32 = 255;
const LOGICAL_IDS_SHIFT: u32 = 16;
const APIC_ID_SHIFT: u32 = 24;
const CACHE_TYPE_MASK: u32 = 0x1f;
const CACHE_LEVEL_SHIFT: u32 = 5;
const CACHE_LEVEL_MASK: u32 = 0b111;
const CACHE_ATTRIBUTES_MASK: u32 = 0x3fff;
const CACHE_SHARING_SHIFT: u32 = 14;
const FIRST_SOCKET_WIDE_CACHE_LEVEL: u32 = 3;
const MAX_CORE_IDS: u32 = 64;
const CORE_IDS_SHIFT: u32 = 26;
const AMD_THREAD_COUNT_AND_ID_SIZE_MASK: u32 = 0xf0ff;
const AMD_MAX_THREADS: u32 = 256;
const AMD_APIC_ID_SIZE_SHIFT: u32 = 12;
const AMD_THREADS_PER_CORE_SHIFT: u32 = 8;

const LEAF_MAX_BASIC: u32 = 0x0;
const LEAF_FEATURES: u32 = 0x1;
const LEAF_CACHES: u32 = 0x4;
const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const LEAF_PMU: u32 = 0xa;
const LEAF_TOPOLOGY: u32 = 0xb;
const LEAF_TOPOLOGY_V2: u32 = 0x1f;
const LEAF_AMD_SIZES: u32 = 0x8000_0008;
const LEAF_AMD_FEATURES: u32 = 0x8000_0001;
const LEAF_AMD_CACHES: u32 = 0x8000_001d;
const LEAF_AMD_TOPOLOGY: u32 = 0x8000_001e;
/// Memory encryption, which guests do not have. If it is advertised, UEFI firmware reads MSRs that KVM does not
/// provide.
const LEAF_AMD_ENCRYPTION: u32 = 0x8000_001f;
/// Describes topology levels that a guest does not have: dies and complexes.
const LEAF_AMD_TOPOLOGY_V2: u32 = 0x8000_0026;

const ECX_TSC_DEADLINE: u32 = 1 << 24;
const ECX_HYPERVISOR: u32 = 1 << 31;
const EDX_HTT: u32 = 1 << 28;
const AMD_ECX_CMP_LEGACY: u32 = 1 << 1;

const LEVEL_THREAD: u32 = 1;
const LEVEL_CORE: u32 = 2;

/// Returns the leaves that this host's KVM can expose to guests. The first call requests the AMX permission, so it must
/// precede the sandbox and the first vCPU.
pub fn supported(kvm: &Kvm) -> Result<Leaves, KvmError> {
    amx::request_permission();
    supported_with_current_permissions(kvm)
}

/// Returns the leaves that KVM can expose with the permissions that this process already has.
pub(super) fn supported_with_current_permissions(kvm: &Kvm) -> Result<Leaves, KvmError> {
    let cpuid =
        kvm.get_supported_cpuid(KVM_MAX_CPUID_ENTRIES).map_err(ioctl_failed("list the supported CPUID leaves"))?;
    let mut leaves = Leaves::from(&cpuid);
    if kvm.check_extension(Cap::TscDeadlineTimer) {
        leaves.entry(LEAF_FEATURES, 0).ecx |= ECX_TSC_DEADLINE;
    }
    leaves.entry(EMULATED_FEATURES_PSEUDO_LEAF, 0).edx =
        leaves.value(LEAF_EXTENDED_FEATURES, 0, Register::Edx) & !host_extended_features_edx();
    copy_brand_and_cache_leaves(&mut leaves, |function| {
        let result = __cpuid_count(function, 0);
        [result.eax, result.ebx, result.ecx, result.edx]
    });
    leaves.0.extend(hyperv::supported(kvm)?);
    Ok(match msr::host_arch_capabilities(kvm)? {
        Some(value) => leaves.with_arch_capabilities(value),
        None => leaves,
    })
}

/// Copies the brand string and the L1 cache description from the host's CPU, because KVM reports them as zeros.
pub(super) fn copy_brand_and_cache_leaves(leaves: &mut Leaves, host_cpuid: impl Fn(u32) -> [u32; 4]) {
    const LEAF_LAST_EXTENDED: u32 = 0x8000_0000;
    let [max_extended_leaf, ..] = host_cpuid(LEAF_LAST_EXTENDED);
    for function in LEAF_BRAND_FIRST..=max_extended_leaf.min(LEAF_L1_CACHE) {
        let leaf = leaves.entry(function, 0);
        [leaf.eax, leaf.ebx, leaf.ecx, leaf.edx] = host_cpuid(function);
    }
}

/// EDX of leaf 7 on the host's CPU. For a leaf that it lacks, a CPU may return the values of another.
fn host_extended_features_edx() -> u32 {
    let has_leaf = __cpuid_count(LEAF_MAX_BASIC, 0).eax >= LEAF_EXTENDED_FEATURES;
    if has_leaf { __cpuid_count(LEAF_EXTENDED_FEATURES, 0).edx } else { 0 }
}

/// The position of one vCPU in the guest's topology.
#[derive(Clone, Copy)]
struct VcpuTopology {
    cpu: CpuConfig,
    apic_id: u32,
    /// Number of APIC ID bits below the core number; `socket_shift` is the number below the socket number.
    core_shift: u32,
    socket_shift: u32,
}

impl VcpuTopology {
    fn new(cpu: CpuConfig, vcpu: u16) -> Self {
        let core_shift = cpu.thread_bits();
        Self { cpu, apic_id: cpu.apic_id(vcpu), core_shift, socket_shift: core_shift + cpu.core_bits() }
    }

    fn threads(self) -> u32 {
        u32::from(self.cpu.threads)
    }

    /// Number of vCPUs per socket.
    fn vcpus_per_socket(self) -> u32 {
        u32::from(self.cpu.cores) * self.threads()
    }

    fn core(self) -> u32 {
        (self.apic_id & ((1 << self.socket_shift) - 1)) >> self.core_shift
    }

    fn socket(self) -> u32 {
        self.apic_id >> self.socket_shift
    }
}

/// Derives the leaves of one vCPU from the guest-wide `leaves`.
pub fn for_vcpu(leaves: &Leaves, cpu: CpuConfig, vcpu: u16) -> Leaves {
    let topology = VcpuTopology::new(cpu, vcpu);
    let mut vcpu_leaves = leaves.clone();
    // KVM lists an arbitrary number of topology levels, or none, so they are rebuilt below.
    vcpu_leaves.0.retain(|leaf| !matches!(leaf.function, LEAF_TOPOLOGY | LEAF_TOPOLOGY_V2));
    for leaf in &mut vcpu_leaves.0 {
        apply_topology(leaf, topology);
    }
    let max_leaf = vcpu_leaves.get(LEAF_MAX_BASIC, 0).map_or(0, |leaf| leaf.eax);
    for function in [LEAF_TOPOLOGY, LEAF_TOPOLOGY_V2].into_iter().filter(|function| *function <= max_leaf) {
        vcpu_leaves.0.extend(topology_leaves(function, topology));
    }
    vcpu_leaves
}

/// The thread level, the core level and the list terminator.
fn topology_leaves(function: u32, topology: VcpuTopology) -> [Leaf; 3] {
    let level = |index, eax, ebx, level: u32| Leaf {
        eax,
        ebx,
        ecx: index | level << LEVEL_TYPE_SHIFT,
        edx: topology.apic_id,
        ..Leaf::zero(function, index)
    };
    [
        level(0, topology.core_shift, topology.threads(), LEVEL_THREAD),
        level(1, topology.socket_shift, topology.vcpus_per_socket(), LEVEL_CORE),
        level(2, 0, 0, 0),
    ]
}

fn apply_topology(leaf: &mut Leaf, topology: VcpuTopology) {
    let apic_id = topology.apic_id;
    match leaf.function {
        LEAF_FEATURES => {
            leaf.ecx |= ECX_HYPERVISOR;
            // Number of APIC IDs reserved per socket, including unused ones.
            leaf.ebx = (leaf.ebx & BRAND_AND_CLFLUSH_MASK)
                | (id_count(topology.socket_shift).min(MAX_LOGICAL_IDS) << LOGICAL_IDS_SHIFT)
                | (apic_id << APIC_ID_SHIFT);
            if topology.vcpus_per_socket() > 1 {
                leaf.edx |= EDX_HTT;
            } else {
                leaf.edx &= !EDX_HTT;
            }
        }
        LEAF_CACHES if leaf.eax & CACHE_TYPE_MASK != 0 => {
            let cores = id_count(topology.socket_shift - topology.core_shift).min(MAX_CORE_IDS);
            leaf.eax = (leaf.eax & CACHE_ATTRIBUTES_MASK)
                | ((cache_sharing_count(leaf.eax, topology) - 1) << CACHE_SHARING_SHIFT)
                | ((cores - 1) << CORE_IDS_SHIFT);
        }
        LEAF_AMD_CACHES if leaf.eax & CACHE_TYPE_MASK != 0 => {
            leaf.eax = (leaf.eax & CACHE_ATTRIBUTES_MASK)
                | ((cache_sharing_count(leaf.eax, topology) - 1) << CACHE_SHARING_SHIFT);
        }
        // Performance counters differ between hosts and do not migrate.
        LEAF_PMU | LEAF_AMD_ENCRYPTION => (leaf.eax, leaf.ebx, leaf.ecx, leaf.edx) = (0, 0, 0, 0),
        LEAF_AMD_FEATURES if topology.vcpus_per_socket() > 1 => leaf.ecx |= AMD_ECX_CMP_LEGACY,
        LEAF_AMD_FEATURES => leaf.ecx &= !AMD_ECX_CMP_LEGACY,
        LEAF_AMD_SIZES => {
            leaf.ecx = (leaf.ecx & !AMD_THREAD_COUNT_AND_ID_SIZE_MASK)
                | (topology.vcpus_per_socket().min(AMD_MAX_THREADS) - 1)
                | (topology.socket_shift << AMD_APIC_ID_SIZE_SHIFT);
        }
        LEAF_AMD_TOPOLOGY => {
            leaf.eax = apic_id;
            leaf.ebx = (topology.core() & 0xff) | ((topology.threads() - 1) & 0xff) << AMD_THREADS_PER_CORE_SHIFT;
            // One node per socket.
            leaf.ecx = topology.socket() & 0xff;
            leaf.edx = 0;
        }
        LEAF_AMD_TOPOLOGY_V2 => (leaf.eax, leaf.ebx, leaf.ecx, leaf.edx) = (0, 0, 0, 0),
        _ => {}
    }
}

/// Number of IDs that fit in `bits` bits.
fn id_count(bits: u32) -> u32 {
    1 << bits
}

/// Number of APIC IDs that share a cache: L3 is per socket, the other levels are per core.
fn cache_sharing_count(eax: u32, topology: VcpuTopology) -> u32 {
    let level = (eax >> CACHE_LEVEL_SHIFT) & CACHE_LEVEL_MASK;
    id_count(if level >= FIRST_SOCKET_WIDE_CACHE_LEVEL { topology.socket_shift } else { topology.core_shift })
}
