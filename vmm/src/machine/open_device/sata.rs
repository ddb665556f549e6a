//! Opens a SATA disk.

use std::sync::Arc;

use vmm_control::DiskConfig;

use super::{Beginning, BlockHandle, Connections, DiskFiles, Frontend, Host, PlugError};
use crate::devices::block::sata::Sata;
use crate::pci::SharedFunction;
use crate::pci::topology::FIRST_SLOT_DEVICE;

pub(super) fn open(
    host: &Host,
    config: &DiskConfig,
    files: Arc<DiskFiles>,
    beginning: Beginning,
) -> Result<(Frontend, Arc<BlockHandle>), PlugError> {
    // The controller takes the place of the virtio device. The handle keeps the disk thread running.
    let (_virtio, handle) = (host.disks)(config, files, beginning)?;
    let (disk, qemu_identity) = (Arc::clone(&handle), config.qemu_identity);
    let build = move |connections: &Connections, slot: u8| -> Result<SharedFunction, PlugError> {
        let pin = connections.lines.as_ref().map(|lines| lines.pin(FIRST_SLOT_DEVICE.saturating_add(slot)));
        Ok(Arc::new(Sata::attach(&disk, qemu_identity, connections.memory.clone(), &*connections.msi, pin)?))
    };
    Ok((Frontend::Emulated(Box::new(build)), handle))
}
