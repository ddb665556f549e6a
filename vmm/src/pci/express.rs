//! The PCI Express capability (ID 0x10, version 2) for endpoints, root complex integrated endpoints and root ports.

use super::config_space::{ConfigError, ConfigSpace};

const ROOT_CONTROL_WRITABLE: u16 = 0x000f;
const SUPPORTS_2_5_GT_PER_SECOND: u32 = 1 << 1;
const TARGET_2_5_GT_PER_SECOND: u16 = 1;

pub const CAPABILITY_ID: u8 = 0x10;
/// Bytes after (id, next).
const BODY_BYTES: usize = 0x3a;

pub mod offset {
    //! Register offsets from the start of the capability.
    pub const CAPABILITIES: u16 = 0x02;
    pub const DEVICE_CAPABILITIES: u16 = 0x04;
    pub const DEVICE_CONTROL: u16 = 0x08;
    pub const DEVICE_STATUS: u16 = 0x0a;
    pub const LINK_CAPABILITIES: u16 = 0x0c;
    pub const LINK_CONTROL: u16 = 0x10;
    pub const LINK_STATUS: u16 = 0x12;
    pub const SLOT_CAPABILITIES: u16 = 0x14;
    pub const SLOT_CONTROL: u16 = 0x18;
    pub const SLOT_STATUS: u16 = 0x1a;
    pub const ROOT_CONTROL: u16 = 0x1c;
    pub const LINK_CAPABILITIES_2: u16 = 0x2c;
    pub const LINK_CONTROL_2: u16 = 0x30;
}

/// Device control bit that initiates a function level reset.
pub const INITIATE_FUNCTION_RESET: u16 = 1 << 15;
/// Transactions Pending, in the low byte of the device status: the function may still access memory.
pub(crate) const TRANSACTIONS_PENDING: u8 = 1 << 5;
/// The link of a virtual device: 2.5 GT/s, one lane. Nothing depends on it, and it never changes.
pub const LINK_SPEED_AND_WIDTH: u16 = 0x0011;

const VERSION: u16 = 2;
const TYPE_ENDPOINT: u16 = 0x0 << 4;
const TYPE_ROOT_PORT: u16 = 0x4 << 4;
const TYPE_INTEGRATED_ENDPOINT: u16 = 0x9 << 4;
const SLOT_IMPLEMENTED: u16 = 1 << 8;
const ROLE_BASED_ERRORS: u32 = 1 << 15;
const FUNCTION_RESET_CAPABLE: u32 = 1 << 28;
/// Error reporting enables, relaxed ordering, payload and read request sizes, no snoop.
const DEVICE_CONTROL_WRITABLE: u16 = 0x78ff;
const DEVICE_STATUS_CLEARABLE: u16 = 0x000f;
const LINK_ACTIVE_REPORTING: u32 = 1 << 20;
/// Common clock, extended synch.
const LINK_CONTROL_WRITABLE: u16 = 0x00c0;

/// Adds the capability of an endpoint with function level reset. Returns its offset.
pub fn add_endpoint(space: &mut ConfigSpace) -> Result<u16, ConfigError> {
    let capability = add_function(space, TYPE_ENDPOINT)?;
    space.init_u32(capability + offset::LINK_CAPABILITIES, u32::from(LINK_SPEED_AND_WIDTH));
    space.init_u16(capability + offset::LINK_STATUS, LINK_SPEED_AND_WIDTH);
    add_link(space, capability);
    Ok(capability)
}

/// Adds the capability of an integrated endpoint with function level reset. Such a function has no link, so the link
/// registers stay zero (PCI Express Base 7.5.3). Returns its offset.
pub fn add_integrated_endpoint(space: &mut ConfigSpace) -> Result<u16, ConfigError> {
    add_function(space, TYPE_INTEGRATED_ENDPOINT)
}

fn add_function(space: &mut ConfigSpace, kind: u16) -> Result<u16, ConfigError> {
    let capability = space.add_capability(CAPABILITY_ID, &[0; BODY_BYTES])?;
    space.init_u16(capability + offset::CAPABILITIES, VERSION | kind);
    space.init_u32(capability + offset::DEVICE_CAPABILITIES, ROLE_BASED_ERRORS | FUNCTION_RESET_CAPABLE);
    add_device_control(space, capability);
    Ok(capability)
}

/// Adds the capability of a root port with a slot. The caller sets up the slot registers. Returns its offset.
pub fn add_root_port(space: &mut ConfigSpace, port_number: u8) -> Result<u16, ConfigError> {
    let capability = space.add_capability(CAPABILITY_ID, &[0; BODY_BYTES])?;
    space.init_u16(capability + offset::CAPABILITIES, VERSION | TYPE_ROOT_PORT | SLOT_IMPLEMENTED);
    space.init_u32(capability + offset::DEVICE_CAPABILITIES, ROLE_BASED_ERRORS);
    space.init_u32(
        capability + offset::LINK_CAPABILITIES,
        u32::from(LINK_SPEED_AND_WIDTH) | LINK_ACTIVE_REPORTING | u32::from(port_number) << 24,
    );
    // System error enables and the PME interrupt: writable, but without effect.
    space.set_writable_u16(capability + offset::ROOT_CONTROL, ROOT_CONTROL_WRITABLE);
    add_device_control(space, capability);
    add_link(space, capability);
    Ok(capability)
}

fn add_device_control(space: &mut ConfigSpace, capability: u16) {
    space.set_writable_u16(capability + offset::DEVICE_CONTROL, DEVICE_CONTROL_WRITABLE);
    space.clear_on_one_u16(capability + offset::DEVICE_STATUS, DEVICE_STATUS_CLEARABLE);
}

fn add_link(space: &mut ConfigSpace, capability: u16) {
    space.set_writable_u16(capability + offset::LINK_CONTROL, LINK_CONTROL_WRITABLE);
    // Supported speeds: 2.5 GT/s. Target speed: the same.
    space.init_u32(capability + offset::LINK_CAPABILITIES_2, SUPPORTS_2_5_GT_PER_SECOND);
    space.init_u16(capability + offset::LINK_CONTROL_2, TARGET_2_5_GT_PER_SECOND);
}
