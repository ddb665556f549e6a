//! Opens a SATA disk.

use std::sync::Arc;

use vmm_control::DiskConfig;

use super::{Beginning, BlockError, BlockHandle, DiskFiles, Frontend, Host, PlugError};

pub(super) fn open(
    _host: &Host,
    disk: &DiskConfig,
    _files: Arc<DiskFiles>,
    _beginning: Beginning,
) -> Result<(Frontend, Arc<BlockHandle>), PlugError> {
    let _ = Frontend::Emulated;
    Err(BlockError::Backend { disk: disk.id.clone(), source: std::io::ErrorKind::Unsupported.into() }.into())
}
