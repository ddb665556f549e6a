//! All host devices of a guest: attaches them to each machine, and stops their DMA.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::PassthroughError;
use super::backend::GuestVm;
use super::bars::{HostBar, subtract};
use super::device::HostDevice;
use super::dma::DmaSpace;
use super::function::VfioFunction;
use super::kvm::KvmGuest;
use crate::interrupt::MsiSink;
use crate::machine::MachineError;
use crate::machine::kvm::KvmVm;
use crate::machine::layout::{AddressRange, Layout};
use crate::memory::GuestMemory;
use crate::pci::{Topology, intx};
use crate::sync::locked;

pub(crate) struct Passthrough {
    devices: Vec<Arc<HostDevice>>,
    dma: Arc<DmaSpace>,
    groups: Vec<OwnedFd>,
    /// The functions of the current machine.
    functions: Mutex<Vec<Arc<VfioFunction>>>,
}

impl Passthrough {
    pub(super) fn new(devices: Vec<HostDevice>, dma: DmaSpace, groups: Vec<OwnedFd>) -> Arc<Self> {
        let devices = devices.into_iter().map(Arc::new).collect();
        Arc::new(Self { devices, dma: Arc::new(dma), groups, functions: Mutex::default() })
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &str> {
        self.devices.iter().map(|device| &*device.id)
    }

    /// The address space above 4 GiB that the devices' root ports need.
    pub(crate) fn high_bar_bytes(&self) -> u64 {
        let window_bytes = |device: &Arc<HostDevice>| {
            device.bars.iter().filter(|bar| bar.can_be_above_4g()).map(|bar| bar.size).sum::<u64>()
        };
        self.devices.iter().map(window_bytes).filter(|bytes| *bytes > 0).map(u64::next_power_of_two).sum()
    }

    /// Resets the devices, maps a new machine's RAM for them, and puts them into their slots.
    pub(crate) fn attach(
        &self,
        topology: &mut Topology,
        vm: &Arc<KvmVm>,
        sink: &Arc<dyn MsiSink>,
        (memory, layout): (&GuestMemory, &Layout),
    ) -> Result<(), MachineError> {
        let vm = KvmGuest::new(vm, &self.groups);
        let vm =
            vm.map_err(|source| PassthroughError::Host { operation: "register the IOMMU groups with KVM", source })?;
        self.attach_to(topology, Arc::new(vm), sink, (memory, layout))
    }

    pub(super) fn attach_to(
        &self,
        topology: &mut Topology,
        vm: Arc<dyn GuestVm>,
        sink: &Arc<dyn MsiSink>,
        (memory, layout): (&GuestMemory, &Layout),
    ) -> Result<(), MachineError> {
        for device in &self.devices {
            let reset_error =
                |source| PassthroughError::Device { id: device.id.clone(), operation: "reset it", source };
            device.reset().map_err(reset_error)?;
            let gsi = intx::gsi_of(topology.profile().port_address(device.slot).device());
            let (dma, vm, sink) = (Arc::clone(&self.dma), Arc::clone(&vm), Arc::clone(sink));
            let function = Arc::new(VfioFunction::new(Arc::clone(device), dma, vm, sink, gsi));
            if device.bars.iter().any(HostBar::is_io) {
                topology.forward_io_ports_to(device.slot);
            }
            topology.add_root_port_device(device.slot, Arc::clone(&function) as _)?;
            locked(&self.functions).push(function);
        }
        self.dma.mark_idle();
        let to_range = |window: AddressRange| window.base..window.end();
        let ram = layout.ram().into_iter().map(to_range).collect();
        for part in layout.holes().into_iter().map(to_range).fold(ram, subtract) {
            self.dma.map_ram(memory, part)?;
        }
        Ok(())
    }

    /// Stops the devices and unpins the machine's RAM. Call it after the vCPUs have ended.
    pub(crate) fn detach(&self) {
        let stop_result = self.stop_dma();
        std::mem::take(&mut *locked(&self.functions)).iter().for_each(|function| function.disconnect());
        if let Err(error) = stop_result.and(self.dma.unmap_all()) {
            // The devices may still write to this memory, so it must not be freed and reused.
            eprintln!("vmm: cannot unmap guest memory from the IOMMU: {error}");
            std::process::abort();
        }
    }

    /// After a success, no device reaches guest memory again in this machine. Call it once more after the vCPUs have
    /// stopped, because some devices mirror their command register in a BAR.
    pub(crate) fn stop_dma(&self) -> io::Result<()> {
        if !self.dma.mark_stopped() {
            return Ok(());
        }
        let mut is_verified = true;
        for device in &self.devices {
            let is_cleared = device.ok_or_log("clear bus mastering", device.clear_bus_master()).is_some();
            is_verified &= is_cleared && !device.is_mediated;
        }
        // Unpinning a large guest takes seconds, which count against the host's watchdog.
        if is_verified { Ok(()) } else { self.dma.unmap_all() }
    }

    /// Whether transfers may have been lost, so that the guest must not continue.
    pub(crate) fn is_dma_stopped(&self) -> bool {
        self.dma.is_stopped()
    }

    /// The counters of each device, by its ID.
    pub(crate) fn metrics(&self) -> Value {
        self.devices.iter().map(|device| (device.id.clone(), json!(device.metrics))).collect()
    }
}
