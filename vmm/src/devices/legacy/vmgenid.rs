//! The VM generation ID (Microsoft, "Virtual Machine Generation ID", 2012): 16 bytes in guest memory that change
//! whenever the guest is reverted or cloned, so that it does not reuse random numbers.
//!
//! ACPI publishes the address in the `ADDR` object of the VGEN device, and signals a change with the general purpose
//! event [`GPE_VM_GENERATION`](super::pm::GPE_VM_GENERATION). The guest can write the page like any RAM, so the VMM
//! only writes it and never reads it.
//!
//! The VMM receives the ID with the guest's configuration. A restored guest is notified if the ID differs from the
//! saved one, which means that it was reverted or cloned. A migrated guest keeps its ID and is not notified.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use vm_memory::{Bytes, GuestAddress, GuestMemoryError};

use super::pm::{GPE_VM_GENERATION, PowerManagement};
use crate::memory::GuestMemory;
use crate::sync::locked;

/// The ID cannot be written, because its page is not in guest memory.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the VM generation ID to guest memory")]
pub struct VmGenerationError(#[from] GuestMemoryError);

/// The guest's ID when it was saved. A pending change event is saved with the power management registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedVmGeneration {
    pub generation: Uuid,
}

pub struct VmGeneration {
    memory: GuestMemory,
    page: GuestAddress,
    pm: Arc<Mutex<PowerManagement>>,
    generation: Uuid,
}

impl VmGeneration {
    /// Creates the device without writing the ID to guest memory.
    pub fn new(memory: GuestMemory, page: u64, pm: Arc<Mutex<PowerManagement>>, generation: Uuid) -> Self {
        Self { memory, page: GuestAddress(page), pm, generation }
    }

    /// Writes the ID for a starting machine, without notifying the guest.
    pub fn write_to_guest(&self) -> Result<(), VmGenerationError> {
        // Guest memory's methods mark the page dirty for migration. A GUID's first three fields are little-endian in
        // memory.
        Ok(self.memory.write_slice(&self.generation.to_bytes_le(), self.page)?)
    }

    pub fn save(&self) -> SavedVmGeneration {
        SavedVmGeneration { generation: self.generation }
    }

    /// Writes this process's ID and notifies the guest, which must be paused and have its memory and power management
    /// restored. Does nothing and returns false if the ID is unchanged.
    pub fn restore(&self, saved: SavedVmGeneration) -> Result<bool, VmGenerationError> {
        if saved.generation == self.generation {
            return Ok(false);
        }
        tracing::info!(from = %saved.generation, to = %self.generation, "notifying the guest of a new VM generation ID after a revert or clone");
        self.write_to_guest()?;
        // Write before notifying, so that the handler reads the new ID.
        locked(&self.pm).raise_gpe(GPE_VM_GENERATION);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use vm_memory::bitmap::Bitmap;
    use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};

    use super::*;
    use crate::bus::PioDevice;
    use crate::devices::legacy::pm::GPE0;
    use crate::devices::legacy::testing::RecordedRequests;
    use crate::interrupt::fake::FakeLine;
    use crate::machine::layout::{Layout, VM_GENERATION_ID};

    const FIRST: Uuid = Uuid::from_u128(0x00112233_4455_6677_8899_aabbccddeeff);
    const SECOND: Uuid = Uuid::from_u128(1);

    fn machine(generation: Uuid) -> (VmGeneration, Arc<FakeLine>, GuestMemory) {
        let memory = crate::memory::allocate(&Layout::new(16 << 20, 16 << 20), None).unwrap();
        let sci = Arc::new(FakeLine::default());
        let pm = Arc::new(Mutex::new(PowerManagement::new(sci.clone(), RecordedRequests::new())));
        // The guest enables the event, as its ACPI interpreter does for every event that has a method.
        locked(&pm).write(GPE0 + 8, &[1 << GPE_VM_GENERATION]);
        (VmGeneration::new(memory.clone(), VM_GENERATION_ID, pm, generation), sci, memory)
    }

    fn read(memory: &GuestMemory) -> [u8; 16] {
        let mut bytes = [0; 16];
        memory.read_slice(&mut bytes, GuestAddress(VM_GENERATION_ID)).unwrap();
        bytes
    }

    #[test]
    fn a_guest_finds_its_generation_in_the_byte_order_of_a_guid() {
        let (generation, sci, memory) = machine(FIRST);
        generation.write_to_guest().unwrap();
        assert_eq!(
            read(&memory),
            [0x33, 0x22, 0x11, 0, 0x55, 0x44, 0x77, 0x66, 0x88, 0x99, 0xaa, 0xbb, 0xcc, 0xdd, 0xee, 0xff]
        );
        assert!(!sci.asserted());
    }

    #[test]
    fn a_new_generation_is_written_marked_dirty_and_signaled() {
        let (old, ..) = machine(FIRST);
        let saved = serde_json::from_str(&serde_json::to_string(&old.save()).unwrap()).unwrap();
        let (generation, sci, memory) = machine(SECOND);
        assert!(generation.restore(saved).unwrap());
        assert!(sci.asserted());
        assert_eq!(read(&memory), SECOND.to_bytes_le());
        let region = memory.find_region(GuestAddress(0)).unwrap();
        assert!(region.bitmap().dirty_at(VM_GENERATION_ID as usize));
        locked(&generation.pm).write(GPE0, &[1 << GPE_VM_GENERATION]);
        assert!(!sci.asserted(), "the guest has acknowledged the event");
        assert_eq!(generation.save().generation, SECOND, "the next save has the new ID");
    }

    #[test]
    fn migration_leaves_the_page_unchanged_and_raises_no_event() {
        let (old, ..) = machine(FIRST);
        let (generation, sci, memory) = machine(FIRST);
        memory.write_slice(&[0xff; 4096], GuestAddress(VM_GENERATION_ID)).unwrap();
        assert!(!generation.restore(old.save()).unwrap());
        assert!(!sci.asserted());
        assert_eq!(read(&memory), [0xff; 16]);
    }
}
