//! Intel AMX, whose XSAVE state is so large that a process must request it for its guests.
//!
//! Without that permission KVM still lists the AMX instructions. Before Linux 6.4 it also lists the XSAVE component
//! TILECFG without TILEDATA. A guest enables every listed component, and XSETBV faults on only one of the two.

use std::io;
use std::sync::Once;

use super::leaves::Register::{self, Eax, Edx};
use super::leaves::{Leaf, Leaves};

const LEAF_EXTENDED_FEATURES: u32 = 0x7;
const FIRST_COMPONENT_SUBLEAF: u32 = 2;
const AMX_BF16: u32 = 1 << 22;
const AMX_TILE: u32 = 1 << 24;
const AMX_INT8: u32 = 1 << 25;
const AMX_FP16: u32 = 1 << 21;
const AMX_COMPLEX: u32 = 1 << 8;

/// From Linux's `asm/prctl.h`.
const ARCH_REQ_XCOMP_GUEST_PERM: libc::c_ulong = 0x1025;

const LEAF_EXTENDED_STATE: u32 = 0xd;
const TILECFG: u32 = 17;
const TILEDATA: u32 = 18;
const AMX_COMPONENTS: u32 = 1 << TILECFG | 1 << TILEDATA;
/// The leaves that describe the tile palettes and the multiplier.
const TILE_LEAVES: [u32; 2] = [0x1d, 0x1e];
/// Subleaf, register and mask in leaf 7: AMX-BF16, AMX-TILE and AMX-INT8; AMX-FP16; AMX-COMPLEX.
const AMX_FEATURE_MASKS: [(u32, Register, u32); 3] =
    [(0, Edx, AMX_BF16 | AMX_TILE | AMX_INT8), (1, Eax, AMX_FP16), (1, Edx, AMX_COMPLEX)];

/// Requests AMX for this process's guests. Only the first call has an effect. It must precede the first vCPU, which
/// locks the permissions, and the sandbox, which denies `arch_prctl`.
pub(super) fn request_permission() {
    static REQUESTED: Once = Once::new();
    REQUESTED.call_once(|| {
        // SAFETY: this request takes a component number and accesses no memory.
        let result =
            unsafe { libc::syscall(libc::SYS_arch_prctl, ARCH_REQ_XCOMP_GUEST_PERM, libc::c_ulong::from(TILEDATA)) };
        let error = io::Error::last_os_error();
        // EOPNOTSUPP: the CPU has no AMX. EINVAL: the kernel is older than 5.17, and its KVM has no AMX.
        if result != 0 && !matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EINVAL)) {
            tracing::warn!(%error, "cannot request the AMX permission from the kernel; the guest will not have AMX");
        }
    });
}

/// Removes AMX from a guest's CPUID unless both of its XSAVE components are available.
pub(super) fn hide_if_incomplete(guest_cpuid: &mut Leaves) {
    let available = guest_cpuid.value(LEAF_EXTENDED_STATE, 0, Eax) & AMX_COMPONENTS;
    if available == AMX_COMPONENTS {
        return;
    }
    guest_cpuid.0.retain(|leaf| !(leaf.function == LEAF_EXTENDED_STATE && matches!(leaf.index, TILECFG | TILEDATA)));
    for leaf in &mut guest_cpuid.0 {
        for (index, register, mask) in AMX_FEATURE_MASKS {
            if (leaf.function, leaf.index) == (LEAF_EXTENDED_FEATURES, index) {
                *register.get_mut(leaf) &= !mask;
            }
        }
        if TILE_LEAVES.contains(&leaf.function) {
            (leaf.eax, leaf.ebx, leaf.ecx, leaf.edx) = (0, 0, 0, 0);
        }
    }
    if available != 0 {
        // A component's leaf holds its size and offset. KVM keeps the sizes in EBX of subleaves 0 and 1 current.
        let is_component = |leaf: &&Leaf| leaf.function == LEAF_EXTENDED_STATE && leaf.index >= FIRST_COMPONENT_SUBLEAF;
        let xsave_end = guest_cpuid.0.iter().filter(is_component).map(|leaf| leaf.ebx.saturating_add(leaf.eax)).max();
        let state = guest_cpuid.entry(LEAF_EXTENDED_STATE, 0);
        state.eax &= !AMX_COMPONENTS;
        state.ecx = xsave_end.unwrap_or(state.ecx);
    }
}
