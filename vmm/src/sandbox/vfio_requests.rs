//! The VFIO ioctl numbers that the VMM uses inside the sandbox (linux/vfio.h). vfio-ioctls does not export them.

use vfio_bindings::bindings::vfio::{VFIO_BASE, VFIO_TYPE};

const fn request(number: u32) -> u32 {
    libc::_IO(VFIO_TYPE as u32, VFIO_BASE + number) as u32
}

pub(crate) const VFIO_DEVICE_SET_IRQS: u32 = request(10);
pub(crate) const VFIO_DEVICE_RESET: u32 = request(11);
pub(super) const VFIO_IOMMU_MAP_DMA: u32 = request(13);
pub(super) const VFIO_IOMMU_UNMAP_DMA: u32 = request(14);
