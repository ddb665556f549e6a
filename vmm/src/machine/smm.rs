//! System management mode (SMM), in which UEFI firmware protects its Secure Boot variables. Provides SMRAM, which is
//! visible only in SMM once the firmware closes it, the SMI ports, and the SMM-only MMIO bus.

use std::sync::{Arc, Mutex};

use kvm_ioctls::{Cap, Kvm};
use serde::{Deserialize, Serialize};
use vm_memory::{MmapRegion, VolatileMemory};
use vmm_control::VmmConfig;

use super::build::MachineError;
use super::kvm::{KvmError, KvmVm};
use super::layout::{AddressRange, PORT_PM_BASE};
use super::saved_framebuffer::{COMPRESSION_CHUNK_BYTES, CompressedChunks, SavedChunks};
use crate::bus::{MmioBus, PioBus};
use crate::cpu::vcpu::{VcpuEvent, VcpuEvents};
use crate::devices::legacy::rtc::RealTimeClock;
use crate::error::chain;
use crate::firmware::smi::{self, CommandPorts, EnablePorts, SavedSmi, Smi};
use crate::pci::SmmControl;
use crate::pci::smram::TSEG_BYTES;
use crate::state::Version;
use crate::sync::locked;

const CHUNK_COUNT: usize = TSEG_BYTES as usize / COMPRESSION_CHUNK_BYTES;

/// Limits beyond which the firmware runs out of SMRAM.
const MAX_MEMORY_BYTES: u64 = 1 << 40;
const MAX_VCPUS: u16 = 64;

/// Checks that the guest is within the size limits for SMM.
pub fn check_guest_size(config: &VmmConfig) -> Result<(), KvmError> {
    match config.max_memory_bytes() <= MAX_MEMORY_BYTES && config.vcpus <= MAX_VCPUS {
        true => Ok(()),
        false => Err(KvmError::TooLargeForSmm),
    }
}

/// Checks that this host's KVM supports SMM.
pub fn check_kvm_support(kvm: &Kvm) -> Result<(), KvmError> {
    match kvm.check_extension(Cap::X86Smm) {
        true => Ok(()),
        false => Err(KvmError::NoSmm),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the saved SMRAM is corrupt")]
pub struct InvalidSmramState;

/// SMM state that is saved in addition to the bridges, whose registers hold the open and lock bits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedSmm {
    version: Version<1>,
    smi: SavedSmi,
    memory: SavedChunks,
}

pub struct Smm {
    vm: Arc<KvmVm>,
    events: Arc<dyn VcpuEvents>,
    base: u64,
    /// SMRAM. It is separate from guest RAM, so no device can reach it by DMA.
    memory: Arc<MmapRegion>,
    pub smi: Arc<Mutex<Smi>>,
    /// Devices that a vCPU can reach only in SMM.
    pub mmio: Arc<MmioBus>,
    /// The compressed SMRAM, while a save is in progress.
    compressed: Mutex<CompressedChunks>,
}

impl Smm {
    pub fn add(
        vm: &Arc<KvmVm>,
        tseg: AddressRange,
        pio: &PioBus,
        clock: &Mutex<RealTimeClock>,
        events: Arc<dyn VcpuEvents>,
    ) -> Result<Arc<Self>, MachineError> {
        locked(clock).set_ram_end(tseg.end());
        let memory = MmapRegion::new(tseg.size as usize).map(Arc::new).map_err(MachineError::Smram)?;
        vm.map_smram(tseg.base, &memory, true)?;
        let smi = Arc::new(Mutex::new(Smi::new(Arc::clone(vm) as _)));
        pio.insert(smi::PORT.into(), smi::PORTS, Arc::new(Mutex::new(CommandPorts(Arc::clone(&smi)))))?;
        let enable = Arc::new(Mutex::new(EnablePorts(Arc::clone(&smi))));
        pio.insert((PORT_PM_BASE + smi::ENABLE).into(), smi::ENABLE_PORTS, enable)?;
        let (vm, mmio, compressed) = (Arc::clone(vm), MmioBus::new(), Mutex::default());
        Ok(Arc::new(Self { vm, events, base: tseg.base, memory, smi, mmio, compressed }))
    }

    /// The host address range of SMRAM.
    pub fn memory(&self) -> (u64, u64) {
        let start = self.memory.as_ptr() as u64;
        (start, start + TSEG_BYTES)
    }

    /// Compresses SMRAM ahead of a save, to shorten the pause.
    pub fn prepare_save(&self) {
        let mut compressed = locked(&self.compressed);
        let mut piece = vec![0; COMPRESSION_CHUNK_BYTES];
        for number in 0..CHUNK_COUNT {
            if let Ok(memory) = self.memory.get_slice(number * COMPRESSION_CHUNK_BYTES, COMPRESSION_CHUNK_BYTES) {
                memory.copy_to(&mut piece);
                compressed.update(number, &piece);
            }
        }
    }

    pub fn save(&self) -> SavedSmm {
        self.prepare_save();
        let memory = std::mem::take(&mut *locked(&self.compressed)).into_saved();
        SavedSmm { version: Version, smi: locked(&self.smi).save(), memory }
    }

    pub fn restore(&self, saved: &SavedSmm) -> Result<(), InvalidSmramState> {
        locked(&self.smi).restore(saved.smi);
        for piece in saved.memory.decompressed_chunks(CHUNK_COUNT) {
            let (number, piece) = piece.ok_or(InvalidSmramState)?;
            self.memory
                .get_slice(number * COMPRESSION_CHUNK_BYTES, COMPRESSION_CHUNK_BYTES)
                .map_err(|_| InvalidSmramState)?
                .copy_from(&piece);
        }
        Ok(())
    }
}

impl SmmControl for Smm {
    fn set_smram_open(&self, is_open: bool) {
        if let Err(error) = self.vm.map_smram(self.base, &self.memory, is_open) {
            // Stop the guest, which would otherwise rely on a Secure Boot that is not enforced.
            let message = format!("cannot open or close the firmware's SMRAM: {}", chain(&error));
            self.events.report(VcpuEvent::Fault(message));
        }
    }

    fn set_smi_locked(&self, is_locked: bool) {
        locked(&self.smi).set_locked(is_locked);
    }
}

#[cfg(test)]
mod tests {
    use kvm_bindings::KVM_VCPUEVENT_VALID_SMM;
    use vmm_control::MachineType;

    use super::*;
    use crate::machine::kvm;
    use crate::machine::layout::Layout;
    use crate::memory::{GuestMemory, allocate};

    struct Guest {
        smm: Arc<Smm>,
        vm: Arc<KvmVm>,
        _memory: GuestMemory,
    }

    fn guest() -> Guest {
        let kvm = kvm::open().unwrap();
        check_kvm_support(&kvm).unwrap();
        let layout = Layout::for_machine(MachineType::QUefi1, 64 << 20, 64 << 20).with_smm(true);
        let memory = allocate(&layout, None).unwrap();
        let vm = KvmVm::with_layout(&kvm, &memory, layout.holes(), true).unwrap();
        let clock = Mutex::new(RealTimeClock::default());
        let smm = Smm::add(&vm, layout.tseg().unwrap(), &PioBus::new(), &clock, Arc::new(NoFaults)).unwrap();
        Guest { smm, vm, _memory: memory }
    }

    struct NoFaults;

    impl VcpuEvents for NoFaults {
        fn report(&self, event: VcpuEvent) {
            panic!("{event:?}");
        }
    }

    #[test]
    fn smram_is_saved_and_restored_with_smm() {
        let (old, new) = (guest(), guest());
        let at = TSEG_BYTES as usize - 4;
        old.smm.memory.get_slice(at, 4).unwrap().copy_from(b"db\0x");
        let saved = serde_json::to_string(&old.smm.save()).unwrap();
        new.smm.restore(&serde_json::from_str(&saved).unwrap()).unwrap();
        let mut found = [0; 4];
        new.smm.memory.get_slice(at, 4).unwrap().copy_to(&mut found);
        assert_eq!(&found, b"db\0x");
    }

    #[test]
    fn memory_opens_and_closes_any_number_of_times_with_smm() {
        let guest = guest();
        for is_open in [true, false, false, true, true, false] {
            guest.vm.map_smram(guest.smm.base, &guest.smm.memory, is_open).unwrap();
        }
    }

    #[test]
    fn an_interrupt_reaches_a_vcpu_that_does_not_run_with_smm() {
        let guest = guest();
        let vcpu = guest.vm.create_vcpu(0).unwrap();
        let is_pending = || {
            let events = vcpu.get_vcpu_events().unwrap();
            assert_ne!(events.flags & KVM_VCPUEVENT_VALID_SMM, 0);
            events.smi.pending == 1
        };
        assert!(!is_pending());
        crate::firmware::smi::SmiSink::interrupt(&*guest.vm).unwrap();
        assert!(is_pending());
    }
}
