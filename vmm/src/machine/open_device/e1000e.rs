//! Opens an e1000e NIC.

use std::sync::Arc;

use super::{
    Connections, FIRST_SLOT_DEVICE, Frontend, Host, KernelTap, NetConfig, NetHandle, PlugError, SharedFunction,
};
use crate::devices::net::e1000e::Unconnected;

pub(super) fn open(host: &Host, config: NetConfig, tap: &KernelTap) -> Result<(Frontend, Arc<NetHandle>), PlugError> {
    let (nic, handle) = Unconnected::open(config, Box::new(tap.try_clone()?), Arc::clone(&host.gate))?;
    let connect = move |connections: &Connections, slot: u8| -> Result<SharedFunction, PlugError> {
        let pin = connections.lines.as_ref().map(|lines| lines.pin(FIRST_SLOT_DEVICE.saturating_add(slot)));
        Ok(nic.connect(connections.memory.clone(), &*connections.msi, pin)?)
    };
    Ok((Frontend::Emulated(Box::new(connect)), handle))
}
