//! The interfaces to VFIO and KVM, which tests replace with fakes.

use std::io;
use std::ops::Range;

use vfio_bindings::bindings::vfio as sys;
use vm_memory::MmapRegion;
use vmm_sys_util::eventfd::EventFd;

/// Regions 0 to 5 are the BARs.
pub(super) const ROM_REGION: u8 = sys::VFIO_PCI_ROM_REGION_INDEX as u8;
pub(super) const CONFIG_REGION: u8 = sys::VFIO_PCI_CONFIG_REGION_INDEX as u8;

/// A device uses one kind at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum IrqKind {
    Intx = sys::VFIO_PCI_INTX_IRQ_INDEX,
    Msi = sys::VFIO_PCI_MSI_IRQ_INDEX,
    Msix = sys::VFIO_PCI_MSIX_IRQ_INDEX,
}

/// An open VFIO device.
pub(super) trait DeviceBackend: Send + Sync {
    /// 0 if the device has no such region.
    fn region_size(&self, region: u8) -> u64;
    fn mappable_areas(&self, region: u8) -> Vec<Range<u64>>;
    fn mmap(&self, region: u8, area: Range<u64>) -> io::Result<MmapRegion>;
    fn read(&self, region: u8, offset: u64, data: &mut [u8]) -> io::Result<()>;
    fn write(&self, region: u8, offset: u64, data: &[u8]) -> io::Result<()>;
    /// Fails with [`io::ErrorKind::Unsupported`] if the device has no reset method.
    fn reset(&self) -> io::Result<()>;

    fn has_intx(&self) -> bool;
    /// The first call enables `kind` and fixes the number of vectors. A vector without an eventfd stays masked.
    fn set_triggers(&self, kind: IrqKind, first: usize, triggers: &[Option<&EventFd>]) -> io::Result<()>;
    /// VFIO masks INTx when it fires, until this eventfd is signaled.
    fn set_intx_unmask(&self, unmask: &EventFd) -> io::Result<()>;
    fn disable_interrupts(&self, kind: IrqKind) -> io::Result<()>;
}

/// The I/O address space that all devices of a guest share.
pub(super) trait Iommu: Send + Sync {
    /// # Safety
    ///
    /// The host range must hold only guest RAM or a BAR until it is unmapped.
    unsafe fn map(&self, iova: u64, bytes: u64, host: *mut u8) -> io::Result<()>;
    fn unmap(&self, iova: u64, bytes: u64) -> io::Result<()>;
}

/// The KVM VM of the current machine.
pub(super) trait GuestVm: Send + Sync {
    /// # Safety
    ///
    /// `area` must stay mapped in this process until it is unmapped from the guest.
    unsafe fn map_bar(&self, base: u64, area: &MmapRegion) -> io::Result<()>;
    fn unmap_bar(&self, base: u64) -> io::Result<()>;
    /// `trigger` asserts the line. The guest's EOI deasserts it and signals `resample`.
    fn connect_intx(&self, gsi: u32, trigger: &EventFd, resample: &EventFd) -> io::Result<()>;
    fn disconnect_intx(&self, gsi: u32, trigger: &EventFd) -> io::Result<()>;
}
