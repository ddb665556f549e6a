//! The PCI power management capability, which PCI Express requires of every endpoint. Power states have no effect.

use super::config_space::{ConfigError, ConfigSpace};

const CAPABILITY_ID: u8 = 0x01;
/// Register offsets from the start of the capability.
const CAPABILITIES: u16 = 2;
const CONTROL: u16 = 4;
const BODY_BYTES: usize = 6;

const VERSION_1_2: u16 = 3;
const POWER_STATE: u16 = 0b11;
/// The function keeps its state from D3hot to D0.
const NO_SOFT_RESET: u16 = 1 << 3;

pub(crate) fn add_capability(space: &mut ConfigSpace) -> Result<(), ConfigError> {
    let capability = space.add_capability(CAPABILITY_ID, &[0; BODY_BYTES])?;
    space.init_u16(capability + CAPABILITIES, VERSION_1_2);
    space.init_u16(capability + CONTROL, NO_SOFT_RESET);
    space.set_writable_u16(capability + CONTROL, POWER_STATE);
    Ok(())
}
