//! The PCI hierarchy of a small machine, with [`MockVirtioDevice`] devices in slots 0 and 1 and at a fixed address.
//! Slots 2 and 23 are empty.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use vm_memory::GuestAddress;
use vmm::bus::{MmioBus, PioBus};
use vmm::interrupt::DoorbellAccess;
use vmm::interrupt::fake::{FakeIoEvents, FakeMsi};
use vmm::memory::GuestMemory;
use vmm::pci::topology::RNG_DEVICE;
use vmm::pci::{PciBus, PciError, PciMap, SharedFunction, SlotEvents, Topology};
use vmm::virtio::{PciAttachment, VirtioPci};

use crate::recorder::MockVirtioDevice;

const VENDOR_INTEL: u16 = 0x8086;
const VENDOR_RED_HAT: u16 = 0x1b36;
const VENDOR_VIRTIO: u16 = 0x1af4;

pub const SLOTS: [u8; 4] = [0, 1, 2, 23];
pub const ECAM: u64 = 0xb000_0000;
const MEMORY_BYTES: usize = 1 << 18;

/// Slots whose device the guest has ejected.
#[derive(Default)]
struct EjectedSlots(Mutex<Vec<u8>>);

impl SlotEvents for EjectedSlots {
    fn ejected(&self, slot: u8, device: SharedFunction) {
        assert!(device.decoded_bars().is_empty(), "a removed device is reset");
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(slot);
    }
    fn removal_declined(&self, _slot: u8) {}
}

pub struct Machine {
    pub bus: Arc<PciBus>,
    pub pio: Arc<PioBus>,
    pub mmio: Arc<MmioBus>,
    /// Indexed by slot; the last device is at the fixed address.
    pub devices: BTreeMap<u8, Arc<MockVirtioDevice>>,
    pub functions: BTreeMap<u8, Arc<VirtioPci>>,
    map: PciMap,
    msi: Arc<FakeMsi>,
    io_events: Arc<FakeIoEvents>,
    memory: GuestMemory,
    ejected: Arc<EjectedSlots>,
}

pub const FIXED_SLOT: u8 = 255;

impl Machine {
    /// With devices in these slots.
    pub fn new(occupied: &[u8]) -> Self {
        let map = PciMap {
            ecam_base: ECAM,
            ecam_buses: 64,
            mmio32: 0xc000_0000..0xfc00_0000,
            mmio64: 0x40_0000_0000..0x50_0000_0000,
        };
        let memory = GuestMemory::from_ranges(&[(GuestAddress(0), MEMORY_BYTES)]).expect("a small memory");
        let (msi, io_events, ejected) = (FakeMsi::new(), FakeIoEvents::new(), Arc::<EjectedSlots>::default());
        let mut topology = Topology::new(map.clone(), msi.clone()).expect("the map is one");
        let events: Arc<EjectedSlots> = Arc::clone(&ejected);
        topology.set_slot_events(events);
        let (mut devices, mut functions) = (BTreeMap::new(), BTreeMap::new());
        for slot in SLOTS {
            if !occupied.contains(&slot) {
                topology.add_root_port(slot).expect("the slot is free");
                continue;
            }
            let device = Arc::new(MockVirtioDevice::default());
            let function = VirtioPci::new(device.clone(), memory.clone(), &*msi, io_events.clone());
            let function = function.expect("a small device");
            topology.add_root_port_device(slot, function.clone()).expect("the slot is free");
            devices.insert(slot, device);
            functions.insert(slot, function);
        }
        let device = Arc::new(MockVirtioDevice::default());
        let attachment = PciAttachment { is_integrated: true, pin: None };
        let function = VirtioPci::with_attachment(attachment, device.clone(), memory.clone(), &*msi, io_events.clone());
        let function = function.expect("a small device");
        topology.add_fixed(RNG_DEVICE, function.clone()).expect("the place is free");
        devices.insert(FIXED_SLOT, device);
        functions.insert(FIXED_SLOT, function);
        let bus = topology.build();
        bus.program().expect("the windows are large enough");
        let (pio, mmio) = (PioBus::new(), MmioBus::new());
        bus.insert_into(&pio, &mmio).expect("the buses are empty");
        Self { bus, pio, mmio, devices, functions, map, msi, io_events, memory, ejected }
    }

    pub fn insert(&mut self, slot: u8) {
        let device = Arc::new(MockVirtioDevice::default());
        let function = VirtioPci::new(device.clone(), self.memory.clone(), &*self.msi, self.io_events.clone());
        let function = function.expect("a small device");
        let is_taken = self.bus.is_occupied(slot);
        assert_eq!(self.bus.insert(slot, function.clone()).is_err(), is_taken);
        if !is_taken {
            self.devices.insert(slot, device);
            self.functions.insert(slot, function);
        }
    }

    pub fn remove_device(&mut self, slot: u8) {
        if self.bus.force_remove(slot).is_ok() {
            self.untrack_device(slot);
        }
    }

    fn untrack_device(&mut self, slot: u8) {
        let device = self.devices.remove(&slot).expect("it was in its slot");
        self.functions.remove(&slot);
        assert!(!device.is_active(), "a removed device is reset");
    }

    /// Processes ejections and checks the invariants that hold for any guest behavior.
    pub fn check(&mut self) {
        let ejected = std::mem::take(&mut *self.ejected.0.lock().unwrap_or_else(PoisonError::into_inner));
        for slot in ejected {
            self.untrack_device(slot);
        }
        for slot in SLOTS {
            assert_eq!(self.bus.is_occupied(slot), self.functions.contains_key(&slot), "slot {slot}");
        }
        for (address, function) in self.bus.root_functions() {
            let mut vendor = [0; 2];
            function.config_read(0, &mut vendor);
            assert!(matches!(u16::from_le_bytes(vendor), VENDOR_INTEL | VENDOR_RED_HAT | VENDOR_VIRTIO), "{address}");
        }
        let address = |(doorbell, _)| match doorbell {
            DoorbellAccess::Memory(address) => address,
            DoorbellAccess::Port(port, _) => panic!("port {port} is a doorbell, but no device here is transitional"),
        };
        let mut addresses: Vec<u64> = self.io_events.doorbells().into_iter().map(address).collect();
        addresses.sort_unstable();
        let doorbell_count = addresses.len();
        addresses.dedup();
        assert_eq!(addresses.len(), doorbell_count, "doorbell addresses are unique");
        let windows = [&self.map.mmio32, &self.map.mmio64];
        assert!(addresses.iter().all(|address| windows.iter().any(|window| window.contains(address))));
    }

    /// The occupied slots.
    pub fn occupied(&self) -> Vec<u8> {
        SLOTS.into_iter().filter(|slot| self.functions.contains_key(slot)).collect()
    }

    pub fn save(&self) -> BTreeMap<String, serde_json::Value> {
        self.bus.save().expect("recorder devices can be saved")
    }

    /// Restores `saved` into a new machine with the same devices.
    pub fn restore_copy(&self, saved: BTreeMap<String, serde_json::Value>) -> Result<Machine, PciError> {
        let machine = Machine::new(&self.occupied());
        machine.bus.restore(saved)?;
        Ok(machine)
    }
}
