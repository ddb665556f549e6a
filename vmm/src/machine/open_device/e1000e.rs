//! Opens an e1000e NIC.

use std::sync::Arc;

use super::{DeviceOpener, DeviceWiring, Frontend, KernelTap, NetConfig, NetHandle, Pin, PlugError, SharedFunction};
use crate::devices::net::e1000e::UnconnectedE1000e;

pub(super) fn open(
    host: &DeviceOpener,
    config: NetConfig,
    tap: &KernelTap,
    is_version_3: bool,
) -> Result<(Frontend, Arc<NetHandle>), PlugError> {
    let (nic, handle) = UnconnectedE1000e::open(config, Box::new(tap.try_clone()?), Arc::clone(&host.gate))?;
    let connect = move |connections: &DeviceWiring, pin: Option<Pin>| -> Result<SharedFunction, PlugError> {
        Ok(nic.connect(is_version_3, connections.memory.clone(), &*connections.msi, pin)?)
    };
    Ok((Frontend::Emulated(Box::new(connect)), handle))
}
