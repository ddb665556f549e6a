//! Saves and restores the KVM state of one vCPU.
//!
//! The state is read on the vCPU's thread while all vCPUs are parked and all devices are quiet, after KVM has completed
//! any pending access. MP_STATE is read first, because reading it may change the local APIC, and events last. State is
//! restored in dependency order.

use std::collections::BTreeMap;

use kvm_bindings::{
    CpuId, KVM_CAP_SREGS2, Xsave, kvm_debugregs, kvm_lapic_state, kvm_mp_state, kvm_msr_entry, kvm_regs, kvm_sregs,
    kvm_vcpu_events, kvm_xcrs, kvm_xsave,
};
use kvm_ioctls::{Cap, Kvm, VcpuFd, VmFd};
use serde::{Deserialize, Serialize};
use zerocopy::{FromBytes, IntoBytes};

use super::cpu_model::{self, CpuCompatibilityError, Leaves};
use crate::cpu::msr::{self, MsrError};
use crate::cpu::sregs::{self, Pdptrs};
use crate::cpu::{hyperv, shadow_stack};
use crate::machine::kvm::{KvmError, ioctl_failed};
use crate::state::Blob;

/// The size of the legacy `kvm_xsave` struct.
const XSAVE_BYTES: usize = size_of::<kvm_xsave>();
/// More than any CPU needs; with AMX the state is below 12 KiB.
const MAX_XSAVE_BYTES: usize = 64 << 10;

const CR4_VMXE: u64 = 1 << 13;
const EFER_SVME: u64 = 1 << 12;

const MSR_TSC_DEADLINE: u32 = 0x6e0;

#[derive(Debug, thiserror::Error)]
pub enum VcpuStateError {
    #[error("vCPU {index}")]
    Kvm {
        index: u32,
        #[source]
        source: KvmError,
    },
    #[error("vCPU {index}")]
    Msr {
        index: u32,
        #[source]
        source: MsrError,
    },
    #[error("vCPU {index}")]
    Cpu {
        index: u32,
        #[source]
        source: CpuCompatibilityError,
    },
    #[error(
        "vCPU {index} has nested virtualization enabled, whose state cannot be saved; unload KVM in the guest \
         (modprobe -r kvm_amd or kvm_intel), or shut the VM down and start it again: only CPU model host-nested \
         exposes it"
    )]
    Nested { index: u32 },
    #[error("vCPU {index}: cannot get or set the shadow stack pointer")]
    ShadowStack {
        index: u32,
        #[source]
        source: std::io::Error,
    },
    #[error("vCPU {index}: cannot get or set the PAE page directory pointers")]
    Pdptrs {
        index: u32,
        #[source]
        source: std::io::Error,
    },
    #[error("vCPU {index}: the saved XSAVE state has {found} bytes and does not fit this host's {supported}")]
    ExtendedState { index: u32, found: usize, supported: usize },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedVcpu {
    /// The CPUID as originally set. KVM's copy reflects the guest's runtime settings, and KVM would treat setting that
    /// as a change.
    cpuid: Leaves,
    mp_state: Blob<kvm_mp_state>,
    regs: Blob<kvm_regs>,
    sregs: Blob<kvm_sregs>,
    /// Present only if the guest uses PAE and KVM reports them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pdptrs: Option<Pdptrs>,
    /// The XSAVE area, in the source CPU's size.
    #[serde(with = "crate::state::bytes")]
    xsave: Vec<u8>,
    xcrs: Blob<kvm_xcrs>,
    debug_registers: Blob<kvm_debugregs>,
    local_apic: Blob<kvm_lapic_state>,
    tsc_khz: u32,
    /// By index.
    msrs: BTreeMap<u32, u64>,
    /// The shadow stack pointer, which no MSR holds. Omitted if zero, so that older VMMs can read the state.
    #[serde(default, skip_serializing_if = "is_zero")]
    shadow_stack: u64,
    events: Blob<kvm_vcpu_events>,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// The host's KVM capabilities for vCPU state, queried once for all vCPUs.
#[derive(Debug, Clone)]
pub struct VcpuCapabilities {
    xsave_bytes: usize,
    msrs: Vec<u32>,
    has_sregs2: bool,
    pub scales_tsc: bool,
}

impl VcpuCapabilities {
    pub fn probe(kvm: &Kvm, vm: &VmFd) -> Result<Self, KvmError> {
        let bytes = usize::try_from(vm.check_extension_int(Cap::Xsave2)).unwrap_or(0);
        Ok(Self {
            xsave_bytes: bytes.clamp(XSAVE_BYTES, MAX_XSAVE_BYTES),
            msrs: msr::indices_to_save(kvm)?,
            has_sregs2: vm.check_extension_raw(KVM_CAP_SREGS2.into()) > 0,
            scales_tsc: scales_tsc(kvm),
        })
    }
}

/// Whether KVM supports TSC scaling.
pub fn scales_tsc(kvm: &Kvm) -> bool {
    kvm.check_extension(Cap::TscControl)
}

/// Saves a vCPU. `given` is the CPUID that it was created with.
pub fn save(
    index: u32,
    vcpu: &VcpuFd,
    cpuid: &CpuId,
    capabilities: &VcpuCapabilities,
) -> Result<SavedVcpu, VcpuStateError> {
    let kvm_error = |source| VcpuStateError::Kvm { index, source };
    let guest_cpuid = Leaves::from(cpuid);
    let mp_state = vcpu.get_mp_state().map_err(ioctl_failed("read the vCPU run state")).map_err(kvm_error)?;
    let regs = vcpu.get_regs().map_err(ioctl_failed("read registers")).map_err(kvm_error)?;
    let special_registers = vcpu.get_sregs().map_err(ioctl_failed("read the control registers")).map_err(kvm_error)?;
    if special_registers.cr4 & CR4_VMXE != 0 || special_registers.efer & EFER_SVME != 0 {
        return Err(VcpuStateError::Nested { index });
    }
    let pdptrs = if capabilities.has_sregs2 {
        sregs::pdptrs(vcpu).map_err(|source| VcpuStateError::Pdptrs { index, source })?
    } else {
        None
    };
    let xsave = read_xsave(vcpu, capabilities.xsave_bytes).map_err(kvm_error)?;
    let xcrs = vcpu.get_xcrs().map_err(ioctl_failed("read the extended control registers")).map_err(kvm_error)?;
    let debug_registers = vcpu.get_debug_regs().map_err(ioctl_failed("read the debug registers")).map_err(kvm_error)?;
    let tsc_khz = vcpu.get_tsc_khz().map_err(ioctl_failed("read the TSC frequency")).map_err(kvm_error)?;
    let exposed_msrs: Vec<u32> =
        capabilities.msrs.iter().copied().filter(|register| msr::is_exposed(*register, &guest_cpuid)).collect();
    let msrs = msr::read(vcpu, &exposed_msrs).map_err(|source| VcpuStateError::Msr { index, source })?;
    // After the MSRs: KVM clears the TSC deadline once its interrupt is in the APIC, so one of the two has the timer.
    let local_apic = vcpu.get_lapic().map_err(ioctl_failed("read the local APIC state")).map_err(kvm_error)?;
    let shadow_stack = match shadow_stack::is_exposed(&guest_cpuid) {
        true => shadow_stack::pointer(vcpu).map_err(|source| VcpuStateError::ShadowStack { index, source })?,
        false => 0,
    };
    let events = vcpu.get_vcpu_events().map_err(ioctl_failed("read pending events")).map_err(kvm_error)?;
    Ok(SavedVcpu {
        cpuid: guest_cpuid,
        mp_state: Blob(mp_state),
        regs: Blob(regs),
        sregs: Blob(special_registers),
        pdptrs,
        xsave,
        xcrs: Blob(xcrs),
        debug_registers: Blob(debug_registers),
        local_apic: Blob(local_apic),
        tsc_khz,
        msrs,
        shadow_stack,
        events: Blob(events),
    })
}

fn read_xsave(vcpu: &VcpuFd, bytes: usize) -> Result<Vec<u8>, KvmError> {
    if bytes <= XSAVE_BYTES {
        let xsave = vcpu.get_xsave().map_err(ioctl_failed("read the extended state"))?;
        return Ok(xsave.as_bytes().to_vec());
    }
    let words = (bytes - XSAVE_BYTES).div_ceil(4);
    let mut xsave = Xsave::new(words).map_err(|_| KvmError::Missing("a buffer for the XSAVE state"))?;
    // SAFETY: the buffer has the size that KVM reported.
    unsafe { vcpu.get_xsave2(&mut xsave) }.map_err(ioctl_failed("read the extended state"))?;
    let header = xsave.as_fam_struct_ref();
    let mut state = header.xsave.as_bytes().to_vec();
    state.extend(xsave.as_slice().iter().flat_map(|word| word.to_ne_bytes()));
    Ok(state)
}

/// Resizes an XSAVE area to this host's size. The guest's components have the same offsets (`cpu_model::check`); any
/// excess belongs to components that it lacks and must be zero. Returns `None` otherwise.
fn fit_xsave(saved: &[u8], bytes: usize) -> Option<Vec<u8>> {
    let has_valid_size = (XSAVE_BYTES..=MAX_XSAVE_BYTES).contains(&saved.len());
    let is_tail_zero = saved.iter().skip(bytes).all(|byte| *byte == 0);
    (has_valid_size && is_tail_zero).then(|| {
        let mut resized = saved.to_vec();
        resized.resize(bytes, 0);
        resized
    })
}

fn write_xsave(vcpu: &VcpuFd, bytes: &[u8]) -> Result<(), KvmError> {
    let region = <[u8; XSAVE_BYTES]>::try_from(&bytes[..XSAVE_BYTES]);
    let Some(region) = region.ok().and_then(|region| kvm_xsave::read_from_bytes(&region).ok()) else {
        return Err(KvmError::Missing("a buffer for the XSAVE state"));
    };
    if bytes.len() == XSAVE_BYTES {
        // SAFETY: KVM reads the size that it reported, and the state was fitted to that size.
        return unsafe { vcpu.set_xsave(&region) }.map_err(ioctl_failed("set the extended state"));
    }
    let words: Vec<u32> = bytes[XSAVE_BYTES..]
        .chunks(4)
        .map(|chunk| {
            let mut word = [0; 4];
            word[..chunk.len()].copy_from_slice(chunk);
            u32::from_ne_bytes(word)
        })
        .collect();
    let mut xsave = Xsave::from_entries(&words).map_err(|_| KvmError::Missing("a buffer for the XSAVE state"))?;
    // SAFETY: the length of the array, the only field that must stay, is not in `xsave`.
    unsafe { xsave.as_mut_fam_struct() }.xsave = region;
    // SAFETY: as above.
    unsafe { vcpu.set_xsave2(&xsave) }.map_err(ioctl_failed("set the extended state"))
}

impl SavedVcpu {
    /// The CPUID to restore.
    pub fn cpuid(&self, index: u32) -> Result<CpuId, VcpuStateError> {
        let count = self.cpuid.0.len();
        let too_many_leaves = CpuCompatibilityError::TooManyLeaves { count };
        self.cpuid.to_kvm().ok_or(VcpuStateError::Cpu { index, source: too_many_leaves })
    }

    /// The guest's CPUID, with IA32_ARCH_CAPABILITIES as a pseudo-leaf.
    pub fn guest_cpuid(&self) -> Leaves {
        match self.msrs.get(&msr::ARCH_CAPABILITIES) {
            Some(value) => self.cpuid.clone().with_arch_capabilities(*value),
            None => self.cpuid.clone(),
        }
    }

    /// Restores the state into a vCPU that has not run. `supported` is what this host's KVM offers.
    pub fn restore(
        &self,
        index: u32,
        vcpu: &VcpuFd,
        supported: &Leaves,
        capabilities: &VcpuCapabilities,
    ) -> Result<(), VcpuStateError> {
        let kvm_error = |source| VcpuStateError::Kvm { index, source };
        cpu_model::check(&self.guest_cpuid(), supported).map_err(|source| VcpuStateError::Cpu { index, source })?;
        let size_error =
            VcpuStateError::ExtendedState { index, found: self.xsave.len(), supported: capabilities.xsave_bytes };
        let xsave = fit_xsave(&self.xsave, capabilities.xsave_bytes).ok_or(size_error)?;
        vcpu.set_cpuid2(&self.cpuid(index)?).map_err(ioctl_failed("set CPUID")).map_err(kvm_error)?;
        hyperv::enable(vcpu, &self.cpuid).map_err(kvm_error)?;
        if capabilities.scales_tsc {
            vcpu.set_tsc_khz(self.tsc_khz).map_err(ioctl_failed("set the TSC frequency")).map_err(kvm_error)?;
        }
        vcpu.set_mp_state(self.mp_state.0).map_err(ioctl_failed("set the vCPU run state")).map_err(kvm_error)?;
        vcpu.set_regs(&self.regs.0).map_err(ioctl_failed("set registers")).map_err(kvm_error)?;
        match self.pdptrs.filter(|_| capabilities.has_sregs2) {
            Some(pdptrs) => sregs::set_with_pdptrs(vcpu, &self.sregs.0, pdptrs)
                .map_err(|source| VcpuStateError::Pdptrs { index, source })?,
            None => {
                vcpu.set_sregs(&self.sregs.0).map_err(ioctl_failed("set the control registers")).map_err(kvm_error)?
            }
        }
        write_xsave(vcpu, &xsave).map_err(kvm_error)?;
        vcpu.set_xcrs(&self.xcrs.0).map_err(ioctl_failed("set the extended control registers")).map_err(kvm_error)?;
        vcpu.set_debug_regs(&self.debug_registers.0)
            .map_err(ioctl_failed("set the debug registers"))
            .map_err(kvm_error)?;
        vcpu.set_lapic(&self.local_apic.0).map_err(ioctl_failed("set the local APIC state")).map_err(kvm_error)?;
        msr::write(vcpu, &self.msr_entries(false)).map_err(|source| VcpuStateError::Msr { index, source })?;
        if self.shadow_stack != 0 {
            let result = shadow_stack::set_pointer(vcpu, self.shadow_stack);
            result.map_err(|source| VcpuStateError::ShadowStack { index, source })?;
        }
        vcpu.set_vcpu_events(&self.events.0).map_err(ioctl_failed("set pending events")).map_err(kvm_error)?;
        Ok(())
    }

    /// Restores the Hyper-V reference TSC page and timers. Call after the guest's clock is set.
    pub fn restore_after_clock(&self, index: u32, vcpu: &VcpuFd) -> Result<(), VcpuStateError> {
        msr::write(vcpu, &self.msr_entries(true)).map_err(|source| VcpuStateError::Msr { index, source })
    }

    /// The MSRs in restore order. The TSC deadline is relative to the guest's TSC, so it comes last.
    fn msr_entries(&self, after_clock: bool) -> Vec<kvm_msr_entry> {
        let entry = |(index, data): (&u32, &u64)| kvm_msr_entry { index: *index, data: *data, ..Default::default() };
        let selected_msrs = self.msrs.iter().filter(|(index, _)| hyperv::depends_on_clock(**index) == after_clock);
        let mut entries: Vec<_> = selected_msrs.map(entry).collect();
        entries.sort_by_key(|entry| (entry.index == MSR_TSC_DEADLINE, hyperv::restore_order(entry.index)));
        entries
    }

    pub fn tsc_khz(&self) -> u32 {
        self.tsc_khz
    }
}

#[cfg(test)]
mod tests {
    use kvm_ioctls::Kvm;
    use serde_json::{Value, json};
    use vmm_control::{CpuConfig, CpuModel};

    use super::*;
    use crate::cpu::cpuid;
    use crate::machine::kvm::{KvmVm, open};
    use crate::machine::layout::Layout;
    use crate::machine::smm;
    use crate::memory::{GuestMemory, allocate};

    const MSR_TSC: u32 = 0x10;

    const CR0_PAGING: u64 = 1 << 31;
    const CR4_PAE: u64 = 1 << 5;

    /// A vCPU that has not run. Fields are dropped in this order.
    struct TestVcpu {
        vcpu: VcpuFd,
        given: CpuId,
        supported: Leaves,
        capabilities: VcpuCapabilities,
        _vm: std::sync::Arc<KvmVm>,
        _memory: GuestMemory,
    }

    fn one(kvm: &Kvm) -> TestVcpu {
        let memory = allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let vm = KvmVm::new(kvm, &memory).unwrap();
        // The first vCPU locks the AMX permission, so request it first, as the VMM does.
        let supported = cpuid::supported(kvm).unwrap();
        let vcpu = vm.create_vcpu(0).unwrap();
        let given = cpuid::for_vcpu(&supported, CpuConfig::single_socket(CpuModel::Host, 1), 0).to_kvm().unwrap();
        vcpu.set_cpuid2(&given).unwrap();
        msr::set_capabilities(&vcpu, &supported).unwrap();
        msr::set_firmware_defaults(&vcpu).unwrap();
        let capabilities = VcpuCapabilities::probe(kvm, vm.fd()).unwrap();
        TestVcpu { vcpu, given, supported, capabilities, _vm: vm, _memory: memory }
    }

    fn two() -> (TestVcpu, TestVcpu) {
        let kvm = open().unwrap();
        (one(&kvm), one(&kvm))
    }

    impl TestVcpu {
        fn save(&self) -> SavedVcpu {
            save(0, &self.vcpu, &self.given, &self.capabilities).unwrap()
        }

        fn restore(&self, saved: &SavedVcpu) -> Result<(), VcpuStateError> {
            saved.restore(0, &self.vcpu, &self.supported, &self.capabilities)
        }
    }

    fn over_the_wire(saved: &SavedVcpu) -> SavedVcpu {
        serde_json::from_str(&serde_json::to_string(saved).unwrap()).unwrap()
    }

    /// Removes the TSC, which keeps running.
    fn without_tsc(mut saved: SavedVcpu) -> SavedVcpu {
        saved.msrs.remove(&MSR_TSC);
        saved
    }

    #[test]
    fn vcpu_state_round_trips_with_kvm() {
        let (old, new) = two();
        let mut regs = old.vcpu.get_regs().unwrap();
        (regs.rax, regs.r15, regs.rip, regs.rflags) = (1, 15, 0x10_0000, 2);
        old.vcpu.set_regs(&regs).unwrap();
        let mut sregs = old.vcpu.get_sregs().unwrap();
        sregs.cs.base = 0x1234_0000;
        old.vcpu.set_sregs(&sregs).unwrap();
        let mut xsave = read_xsave(&old.vcpu, old.capabilities.xsave_bytes).unwrap();
        // Set XMM0 and mark SSE as in use; it is in the 512-byte legacy region of every CPU.
        xsave[160..164].copy_from_slice(&0x5555_aaaau32.to_le_bytes());
        xsave[512] |= 0b10;
        write_xsave(&old.vcpu, &xsave).unwrap();
        let star = kvm_msr_entry { index: 0xc000_0081, data: 0x0023_0010_0000_0000, ..Default::default() };
        msr::write(&old.vcpu, &[star]).unwrap();

        let saved = old.save();
        assert_eq!(saved.msrs[&0xc000_0081], 0x0023_0010_0000_0000);
        assert!(
            saved.msrs.contains_key(&0x2ff),
            "MTRRs are saved although KVM does not list them: {:x?}",
            saved.msrs.keys()
        );
        new.restore(&over_the_wire(&saved)).unwrap();
        let again = new.save();
        assert!(again.msrs[&MSR_TSC] >= saved.msrs[&MSR_TSC], "the TSC never goes back");
        assert_eq!(without_tsc(again), without_tsc(saved));
    }

    /// RDTSCP returns TSC_AUX, in which a guest keeps the number of each vCPU.
    #[test]
    fn tsc_aux_and_vector_registers_round_trip_with_kvm() {
        const TSC_AUX: u32 = 0xc000_0103;
        const XSTATE_BV: usize = 512;
        let (old, new) = two();
        msr::write(&old.vcpu, &[kvm_msr_entry { index: TSC_AUX, data: 0x1007, ..Default::default() }]).unwrap();
        // Fill the AVX and AVX-512 components, as far as this host has them.
        let mut xsave = read_xsave(&old.vcpu, old.capabilities.xsave_bytes).unwrap();
        let mut filled = Vec::new();
        for leaf in [2, 5, 6, 7].into_iter().filter_map(|index| old.supported.get(0xd, index)) {
            let range = leaf.ebx as usize..(leaf.ebx + leaf.eax) as usize;
            xsave[range.clone()].fill(leaf.index as u8);
            xsave[XSTATE_BV] |= u8::from(leaf.eax > 0) << leaf.index;
            filled.push(range);
        }
        write_xsave(&old.vcpu, &xsave).unwrap();

        new.restore(&over_the_wire(&old.save())).unwrap();
        assert_eq!(msr::read(&new.vcpu, &[TSC_AUX]).unwrap()[&TSC_AUX], 0x1007);
        let restored = read_xsave(&new.vcpu, new.capabilities.xsave_bytes).unwrap();
        for range in filled {
            assert_eq!(restored[range.clone()], xsave[range]);
        }
    }

    /// A host with AMX saves every guest through `KVM_GET_XSAVE2`. KVM ignores the excess of a buffer, so any CPU can
    /// run that path.
    #[test]
    fn xsave_state_larger_than_a_page_round_trips_with_kvm() {
        let (old, new) = two();
        let bytes = old.capabilities.xsave_bytes;
        let mut state = read_xsave(&old.vcpu, bytes).unwrap();
        // XMM0, and the SSE bit of XSTATE_BV.
        state[160..176].fill(0x5a);
        state[512] |= 0b10;
        write_xsave(&old.vcpu, &state).unwrap();
        let expected = read_xsave(&old.vcpu, bytes).unwrap();
        let padded = [&expected[..], &[0; 8192]].concat();

        write_xsave(&new.vcpu, &padded).unwrap();
        let restored = read_xsave(&new.vcpu, bytes).unwrap();
        assert_eq!(restored[160..176], [0x5a; 16]);
        assert_eq!(restored, expected);
        // Linux has this ioctl since 5.17.
        if open().unwrap().check_extension(Cap::Xsave2) {
            assert_eq!(read_xsave(&old.vcpu, padded.len()).unwrap(), padded);
        }
    }

    #[test]
    fn smm_state_round_trips_with_smm() {
        let (old, new) = two();
        smm::check_kvm_support(&open().unwrap()).unwrap();
        const SMBASE: u32 = 0x9e;
        msr::write(&old.vcpu, &[kvm_msr_entry { index: SMBASE, data: 0x2f0_0000, ..Default::default() }]).unwrap();
        let mut events = old.vcpu.get_vcpu_events().unwrap();
        (events.smi.smm, events.smi.pending) = (1, 1);
        old.vcpu.set_vcpu_events(&events).unwrap();
        new.restore(&over_the_wire(&old.save())).unwrap();
        let smi = new.vcpu.get_vcpu_events().unwrap().smi;
        assert_eq!((smi.smm, smi.pending, new.save().msrs[&SMBASE]), (1, 1, 0x2f0_0000));
    }

    #[test]
    fn hyperv_msrs_round_trip_with_hyperv() {
        let (mut old, new) = two();
        let guest_cpuid = hyperv::expose(Leaves::from(&old.given), &old.supported);
        assert!(hyperv::is_exposed(&guest_cpuid), "this KVM has no Hyper-V support");
        old.given = guest_cpuid.to_kvm().unwrap();
        old.vcpu.set_cpuid2(&old.given).unwrap();
        hyperv::enable(&old.vcpu, &guest_cpuid).unwrap();
        // The pages are in guest memory. The timer has a distant count, set first, and is periodic and enabled on
        // source 2.
        let set = [
            (0x4000_0000, 0x0001_0a00_0000_3839),
            (0x4000_0001, 0x1000 | 1),
            (0x4000_0021, 0x2000 | 1),
            (0x4000_0073, 0x3000 | 1),
            (0x4000_0080, 1),
            (0x4000_0082, 0x4000 | 1),
            (0x4000_0083, 0x5000 | 1),
            (0x4000_0092, 0x0000_00d2),
            (0x4000_00b1, 10_000_000_000),
            (0x4000_00b0, 2 << 16 | 0b11),
            (0x4000_0100, 0x7e),
        ];
        let entries = set.map(|(index, data)| kvm_msr_entry { index, data, ..Default::default() });
        msr::write(&old.vcpu, &entries).unwrap();

        let saved = over_the_wire(&old.save());
        new.restore(&saved).unwrap();
        saved.restore_after_clock(0, &new.vcpu).unwrap();
        let again = msr::read(&new.vcpu, &set.map(|(index, _)| index)).unwrap();
        for (index, data) in set {
            assert_eq!((saved.msrs.get(&index), again.get(&index)), (Some(&data), Some(&data)), "{index:#x}");
        }
    }

    #[test]
    fn page_directory_pointers_come_back_though_memory_has_others_with_pdptrs() {
        let (old, new) = two();
        let mut sregs = old.vcpu.get_sregs().unwrap();
        (sregs.cr3, sregs.cr4) = (0x8000, CR4_PAE);
        sregs.cr0 |= CR0_PAGING | 1;
        assert!(old.capabilities.has_sregs2, "this KVM has no KVM_CAP_SREGS2");
        old.vcpu.set_sregs(&sregs).unwrap();
        let pointers = [0x9001, 0xa001, 0xb001, 0xc001];
        sregs::set_with_pdptrs(&old.vcpu, &sregs, pointers).unwrap();
        assert_eq!(sregs::pdptrs(&old.vcpu).unwrap(), Some(pointers));
        let saved = old.save();
        assert_eq!(saved.pdptrs, Some(pointers));
        new.restore(&over_the_wire(&saved)).unwrap();
        assert_eq!(new.save().pdptrs, Some(pointers));
    }

    #[test]
    fn unsupported_state_is_rejected_by_name_with_kvm() {
        let (old, new) = two();
        let saved = old.save();
        let restore_error = |change: &dyn Fn(&mut SavedVcpu)| {
            let mut other = saved.clone();
            change(&mut other);
            new.restore(&other).unwrap_err()
        };
        let msr = restore_error(&|s| {
            s.msrs.insert(0x4b56_4d7f, 7);
        });
        let named =
            matches!(msr, VcpuStateError::Msr { source: MsrError::Rejected { index: 0x4b56_4d7f, value: 7 }, .. });
        assert!(named, "{msr}");
        let short = restore_error(&|s| s.xsave.truncate(100));
        assert!(matches!(short, VcpuStateError::ExtendedState { found: 100, .. }), "{short}");
        let feature =
            restore_error(&|s| s.cpuid.0.iter_mut().filter(|l| l.function == 7).for_each(|l| l.ebx = u32::MAX));
        assert!(matches!(feature, VcpuStateError::Cpu { .. }), "{feature}");
        let no_leaves = restore_error(&|s| s.cpuid.0.clear());
        assert!(matches!(no_leaves, VcpuStateError::Cpu { .. }), "{no_leaves}");
        // The failed attempts have left the vCPU usable.
        new.restore(&saved).unwrap();

        let mut text: Value = serde_json::to_value(&saved).unwrap();
        text["regs"] = json!("AAAA");
        assert!(serde_json::from_value::<SavedVcpu>(text).is_err());
    }

    #[test]
    fn arch_capabilities_are_part_of_the_guest_cpuid_with_kvm() {
        let (old, _) = two();
        let mut saved = old.save();
        saved.msrs.insert(msr::ARCH_CAPABILITIES, 1 << 62 | 1);
        assert_eq!(saved.guest_cpuid().arch_capabilities(), 1 << 62 | 1);
        assert_eq!(saved.guest_cpuid().to_kvm(), saved.cpuid.to_kvm(), "pseudo-leaves are not passed to KVM");
    }

    #[test]
    fn xsave_state_is_resized_only_over_zeros() {
        let mut saved = vec![7; XSAVE_BYTES];
        assert_eq!(fit_xsave(&saved, XSAVE_BYTES).as_ref(), Some(&saved));
        let longer = fit_xsave(&saved, XSAVE_BYTES + 8).unwrap();
        assert_eq!(
            (longer.len(), &longer[..XSAVE_BYTES], &longer[XSAVE_BYTES..]),
            (XSAVE_BYTES + 8, &saved[..], &[0; 8][..])
        );
        assert_eq!(fit_xsave(&longer, XSAVE_BYTES).as_ref(), Some(&saved));
        saved.push(1);
        assert_eq!(fit_xsave(&saved, XSAVE_BYTES), None, "non-zero state would be lost");
        assert_eq!(fit_xsave(&saved[..100], XSAVE_BYTES), None);
        assert_eq!(fit_xsave(&vec![0; MAX_XSAVE_BYTES + 1], XSAVE_BYTES), None);
    }

    #[test]
    fn the_deadline_comes_after_the_counter_with_kvm() {
        let (old, _) = two();
        let saved = old.save();
        let order: Vec<u32> = saved.msr_entries(false).iter().map(|entry| entry.index).collect();
        assert_eq!(order.len(), saved.msrs.len());
        if saved.msrs.contains_key(&MSR_TSC_DEADLINE) {
            assert_eq!(order.last(), Some(&MSR_TSC_DEADLINE));
        }
    }
}
