//! The registers of a TPM with a Command Response Buffer (TCG PC Client Platform TPM Profile, 6.5). Only locality 0,
//! and no interrupts: drivers poll for the response. Pure: the owner executes the commands.

use serde::{Deserialize, Serialize};

use crate::bus::read_registers;

const INTERFACE_TYPE_CRB: u64 = 1;
const INTERFACE_VERSION_CRB: u64 = 1 << 4;
const TRANSFERS_64_BYTES: u64 = 0b11 << 11;
const SUPPORTS_CRB: u64 = 1 << 14;
const CRB_SELECTED: u64 = 1 << 17;
const SELECTOR_LOCKED: u64 = 1 << 19;
const VENDOR_IBM: u64 = 0x1014 << 32;
const DEVICE_ID: u64 = 1 << 48;

/// The standard TPM address on a PC.
pub const BASE: u64 = 0xfed4_0000;
pub const MMIO_BYTES: u64 = 0x1000;
/// The address that ACPI publishes to drivers.
pub const CONTROL_AREA: u64 = BASE + CTRL_REQ as u64;

const LOC_STATE: usize = 0x00;
const LOC_CTRL: usize = 0x08;
const LOC_STS: usize = 0x0c;
const INTF_ID: usize = 0x30;
const CTRL_REQ: usize = 0x40;
const CTRL_STS: usize = 0x44;
const CTRL_START: usize = 0x4c;
const CTRL_CMD_SIZE: usize = 0x58;
const CTRL_CMD_ADDR: usize = 0x5c;
const CTRL_RSP_SIZE: usize = 0x64;
const CTRL_RSP_ADDR: usize = 0x68;
const BUFFER_OFFSET: usize = 0x80;
/// The size of the command and response buffer.
pub const BUFFER_BYTES: usize = MMIO_BYTES as usize - BUFFER_OFFSET;

/// LOC_STATE: no measured launch has occurred; the locality is assigned; the register is valid.
const NOT_ESTABLISHED: u32 = 1;
const ASSIGNED: u32 = 1 << 1;
const VALID: u32 = 1 << 7;
/// LOC_CTRL.
const REQUEST_ACCESS: u32 = 1;
const RELINQUISH: u32 = 1 << 1;
/// LOC_STS.
const GRANTED: u32 = 1;
/// CTRL_REQ.
const COMMAND_READY: u32 = 1;
const GO_IDLE: u32 = 1 << 1;
/// CTRL_STS.
const IDLE: u32 = 1 << 1;
/// CTRL_START.
const START: u32 = 1;

/// CRB version 1 as the only, locked interface, with 64-byte transfers. The vendor is IBM, as swtpm reports.
const INTERFACE_ID: u64 = INTERFACE_TYPE_CRB
    | INTERFACE_VERSION_CRB
    | TRANSFERS_64_BYTES
    | SUPPORTS_CRB
    | CRB_SELECTED
    | SELECTOR_LOCKED
    | VENDOR_IBM
    | DEVICE_ID;

/// Tag, length and code.
pub const HEADER_BYTES: usize = 10;
const TPM_ST_NO_SESSIONS: u16 = 0x8001;

/// Error codes that the VMM returns in place of swtpm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum TpmErrorCode {
    /// The TPM has failed.
    Failure = 0x101,
    /// The command's length field is invalid.
    CommandSize = 0x142,
}

impl TpmErrorCode {
    pub fn to_response(self) -> Vec<u8> {
        let header = [(HEADER_BYTES as u32).to_be_bytes(), (self as u32).to_be_bytes()].concat();
        [&TPM_ST_NO_SESSIONS.to_be_bytes()[..], &header].concat()
    }
}

/// Returns the length field of a command or response, if it is valid.
pub fn message_length(header: &[u8]) -> Option<usize> {
    let length = header.get(2..6)?.try_into().map(u32::from_be_bytes).ok()?;
    usize::try_from(length).ok().filter(|length| (HEADER_BYTES..=BUFFER_BYTES).contains(length))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Registers {
    #[serde(rename = "is_granted")]
    has_locality: bool,
    is_idle: bool,
    /// Set from the start of a command until its response is in the buffer.
    is_running: bool,
    #[serde(with = "crate::state::bytes")]
    buffer: Vec<u8>,
}

impl Default for Registers {
    fn default() -> Self {
        Self { has_locality: false, is_idle: true, is_running: false, buffer: vec![0; BUFFER_BYTES] }
    }
}

impl Registers {
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    pub fn read(&self, offset: u64, data: &mut [u8]) {
        if offset >= BUFFER_OFFSET as u64 {
            return read_registers(&self.buffer, offset - BUFFER_OFFSET as u64, data);
        }
        let flag = |is_set: bool, flag: u32| if is_set { flag } else { 0 };
        let mut bytes = [0; BUFFER_OFFSET];
        let mut put = |position: usize, value: &[u8]| bytes[position..position + value.len()].copy_from_slice(value);
        put(LOC_STATE, &(NOT_ESTABLISHED | VALID | flag(self.has_locality, ASSIGNED)).to_le_bytes());
        put(LOC_STS, &flag(self.has_locality, GRANTED).to_le_bytes());
        put(INTF_ID, &INTERFACE_ID.to_le_bytes());
        put(CTRL_STS, &flag(self.is_idle, IDLE).to_le_bytes());
        put(CTRL_START, &flag(self.is_running, START).to_le_bytes());
        for (size, address) in [(CTRL_CMD_SIZE, CTRL_CMD_ADDR), (CTRL_RSP_SIZE, CTRL_RSP_ADDR)] {
            put(size, &(BUFFER_BYTES as u32).to_le_bytes());
            put(address, &(BASE + BUFFER_OFFSET as u64).to_le_bytes());
        }
        read_registers(&bytes, offset, data);
    }

    /// Returns a command to execute, if the write started one.
    pub fn write(&mut self, offset: u64, data: &[u8]) -> Option<Vec<u8>> {
        let offset = usize::try_from(offset).ok()?;
        if offset >= BUFFER_OFFSET {
            // The TPM owns the buffer while a command runs.
            if let Some(destination) = self.buffer.get_mut(offset - BUFFER_OFFSET..).filter(|_| !self.is_running) {
                destination.iter_mut().zip(data).for_each(|(byte, new)| *byte = *new);
            }
            return None;
        }
        let mut value = [0; 4];
        value.iter_mut().zip(data).for_each(|(byte, new)| *byte = *new);
        let value = u32::from_le_bytes(value);
        match offset {
            LOC_CTRL if value & REQUEST_ACCESS != 0 => self.has_locality = true,
            LOC_CTRL if value & RELINQUISH != 0 => self.has_locality = false,
            CTRL_REQ if value & COMMAND_READY != 0 => self.is_idle = false,
            CTRL_REQ if value & GO_IDLE != 0 => self.is_idle = true,
            CTRL_START if value & START != 0 && self.has_locality && !self.is_running => {
                self.is_running = true;
                let command = message_length(&self.buffer).map(|length| self.buffer[..length].to_vec());
                if command.is_none() {
                    self.set_response(&TpmErrorCode::CommandSize.to_response());
                }
                return command;
            }
            _ => {}
        }
        None
    }

    /// Completes the command with this response.
    pub fn set_response(&mut self, response: &[u8]) {
        self.buffer.fill(0);
        self.buffer.iter_mut().zip(response).for_each(|(byte, new)| *byte = *new);
        self.is_running = false;
    }

    /// Whether these are valid saved registers.
    pub fn is_valid(&self) -> bool {
        self.buffer.len() == BUFFER_BYTES
    }
}
