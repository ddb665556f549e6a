//! Opens an e1000e NIC.

use std::sync::Arc;

use super::{Frontend, Host, KernelTap, NetConfig, NetError, NetHandle, PlugError};

pub(super) fn open(_host: &Host, config: NetConfig, _tap: &KernelTap) -> Result<(Frontend, Arc<NetHandle>), PlugError> {
    Err(NetError::Thread { nic: config.name, source: std::io::ErrorKind::Unsupported.into() }.into())
}
