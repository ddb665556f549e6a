//! Opens a SATA disk.

use std::sync::Arc;

use vmm_control::DiskConfig;

use super::{BlockHandle, DeviceOpener, DeviceWiring, DiskFiles, Frontend, PlugError, StartMode};
use crate::devices::block::sata::Sata;
use crate::pci::SharedFunction;
use crate::pci::intx::Pin;

pub(super) fn open(
    host: &DeviceOpener,
    config: &DiskConfig,
    files: Arc<DiskFiles>,
    start_mode: StartMode,
) -> Result<(Frontend, Arc<BlockHandle>), PlugError> {
    // The controller takes the place of the virtio device. The handle keeps the disk thread running.
    let (_virtio, handle) = (host.open_block_device)(config, files, start_mode)?;
    let (disk, qemu_identity) = (Arc::clone(&handle), config.qemu_identity);
    let build = move |connections: &DeviceWiring, pin: Option<Pin>| -> Result<SharedFunction, PlugError> {
        Ok(Arc::new(Sata::attach(&disk, qemu_identity, connections.memory.clone(), &*connections.msi, pin)?))
    };
    Ok((Frontend::Emulated(Box::new(build)), handle))
}
