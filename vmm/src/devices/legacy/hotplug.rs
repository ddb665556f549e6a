//! The registers from which the guest's AML (`acpi::hotplug`) reads the hot-plugged vCPUs and DIMMs. They are read-only,
//! so they have no state to save. Each has 32 bits: the number of added vCPUs, the number of DIMMs, and then the end of
//! each DIMM in the hot plug area, in units of `DIMM_GRANULE_BYTES`.

use vmm_control::config::{DIMM_GRANULE_BYTES, DIMM_SLOTS};

use crate::bus::PioDevice;
use crate::machine::size::Hotplugged;

pub(crate) const PORT: u16 = 0xa00;
pub(crate) const PORT_COUNT: u8 = 4 * (2 + DIMM_SLOTS);
/// The general purpose events, as on QEMU's machines.
pub(crate) const GPE_VCPUS: u8 = 2;
pub(crate) const GPE_MEMORY: u8 = 3;

pub(crate) struct HotplugRegisters<F>(pub F);

impl<F: Fn() -> Hotplugged + Send> PioDevice for HotplugRegisters<F> {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        let hotplugged = (self.0)();
        let dimm_ends = hotplugged.dimm_ranges().map(|range| (range.end / DIMM_GRANULE_BYTES) as u32);
        let registers = [u32::from(hotplugged.vcpus), hotplugged.dimms.len() as u32].into_iter().chain(dimm_ends);
        let mut bytes = registers.flat_map(u32::to_le_bytes).skip(usize::from(port_offset));
        data.fill_with(|| bytes.next().unwrap_or(0));
    }

    fn write(&mut self, _: u16, _: &[u8]) {}
}
