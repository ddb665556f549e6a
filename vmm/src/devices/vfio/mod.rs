//! PCI passthrough with VFIO: physical functions, SR-IOV VFs and mediated devices (docs/design/passthrough.md).
//!
//! [`Passthrough`] and its [`device`]s live as long as the process. Each machine gets a new [`function`] per device,
//! which combines the filtered [`config`] space, the [`bars`] and the [`interrupts`]. [`dma`] has the IOMMU mappings.
//! Only [`kernel`] and [`kvm`] make ioctls; everything else uses the traits in [`backend`].

mod backend;
mod bars;
mod capabilities;
mod config;
mod device;
mod dma;
mod function;
mod interrupts;
mod kernel;
mod kvm;
mod passthrough;

#[cfg(any(test, feature = "fuzzing"))]
pub(super) mod exercise;
#[cfg(any(test, feature = "fuzzing"))]
#[cfg_attr(not(test), allow(dead_code))]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::io;

pub(crate) use kernel::open;
pub(crate) use passthrough::Passthrough;

use crate::machine::MachineError;
use crate::pci::PciError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PassthroughError {
    #[error("cannot open the VFIO container; load the modules vfio-pci and vfio_iommu_type1")]
    Container(#[source] vfio_ioctls::VfioError),
    #[error("PCI device {id}: cannot open {path} ({cause}); {advice}")]
    Open { id: String, path: String, cause: String, advice: &'static str },
    #[error("PCI device {id}: cannot {operation}")]
    Device { id: String, operation: &'static str, source: io::Error },
    #[error("cannot {operation} for PCI passthrough")]
    Host { operation: &'static str, source: io::Error },
    #[error(
        "the host's IOMMU reserves the addresses {start:#x} to {end:#x}, where the guest has RAM; give the VM less \
         memory or use another device"
    )]
    ReservedRange { start: u64, end: u64 },
    #[error(
        "cannot pin and map {bytes} bytes of guest RAM at {base:#x} for DMA; check the host's free memory and the \
         address width of its IOMMU"
    )]
    Map { base: u64, bytes: u64, source: io::Error },
}

impl From<PassthroughError> for MachineError {
    fn from(error: PassthroughError) -> Self {
        PciError::Rejected(crate::error::chain(&error)).into()
    }
}
