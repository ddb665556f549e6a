//! Parses a command from guest memory (AHCI 4.2.2 and 4.2.3). Every address, count and length is untrusted.

use vm_memory::{Bytes, GuestAddress};

use super::fis::{FIS_BYTES, HOST_TO_DEVICE};
use crate::memory::GuestMemory;

const HEADER_BYTES: u64 = 32;
/// Header offset of the transferred byte count.
const TRANSFERRED: u64 = 4;
/// Command table offsets of the ATAPI packet and the buffer list (PRDT).
const PACKET: u64 = 0x40;
const BUFFERS: u64 = 0x80;
const ENTRY_BYTES: u64 = 16;
pub const PACKET_BYTES: usize = 16;

/// The driver passed an address outside guest memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BusFault;

/// Address arithmetic may wrap; the result is validated like any other address.
fn load<const N: usize>(memory: &GuestMemory, address: u64) -> Result<[u8; N], BusFault> {
    let mut bytes = [0; N];
    memory.read_slice(&mut bytes, GuestAddress(address)).map_err(|_| BusFault)?;
    Ok(bytes)
}

pub fn store(memory: &GuestMemory, address: u64, bytes: &[u8]) -> Result<(), BusFault> {
    memory.write_slice(bytes, GuestAddress(address)).map_err(|_| BusFault)
}

fn u32_at<const AT: usize, const N: usize>(bytes: &[u8; N]) -> u32 {
    u32::from_le_bytes([bytes[AT], bytes[AT + 1], bytes[AT + 2], bytes[AT + 3]])
}

pub struct Request {
    fis: [u8; FIS_BYTES],
    pub packet: [u8; PACKET_BYTES],
    pub buffers: Buffers,
}

/// The type of a command FIS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// An ATA command.
    Command(u8),
    /// Asserts or releases a software reset.
    Reset { is_held: bool },
    /// Not a host-to-device FIS.
    Unknown,
}

impl Request {
    pub fn fetch(memory: &GuestMemory, list: u64, slot: u8) -> Result<Self, BusFault> {
        let at = list.wrapping_add(u64::from(slot) * HEADER_BYTES);
        let header: [u8; 16] = load(memory, at)?;
        let table = u64::from(u32_at::<8, 16>(&header) & !0x7f) | u64::from(u32_at::<12, 16>(&header)) << 32;
        Ok(Self {
            fis: load(memory, table)?,
            packet: load(memory, table.wrapping_add(PACKET))?,
            buffers: Buffers {
                header: at,
                next_entry: table.wrapping_add(BUFFERS),
                entries_left: u16::from_le_bytes([header[2], header[3]]),
                address: 0,
                len: 0,
                transferred: 0,
            },
        })
    }

    pub fn wish(&self) -> Wish {
        const IS_COMMAND: u8 = 1 << 7;
        const SOFTWARE_RESET: u8 = 1 << 2;
        match (self.fis[0], self.fis[1] & IS_COMMAND) {
            (HOST_TO_DEVICE, 0) => Wish::Reset { is_held: self.fis[15] & SOFTWARE_RESET != 0 },
            (HOST_TO_DEVICE, _) => Wish::Command(self.fis[2]),
            _ => Wish::Unknown,
        }
    }
}

/// A cursor over a command's data buffers. The list is read one entry at a time, because it can have 65,535.
pub struct Buffers {
    header: u64,
    next_entry: u64,
    entries_left: u16,
    /// The remainder of the current buffer.
    address: u64,
    len: u64,
    transferred: u32,
}

impl Buffers {
    /// Writes data and returns how many bytes fit.
    pub fn put(&mut self, memory: &GuestMemory, bytes: &[u8]) -> Result<usize, BusFault> {
        let mut rest = bytes;
        // The loop terminates: each iteration writes at least one byte or exhausts the finite list.
        while !rest.is_empty() {
            if self.len == 0 && !self.next_buffer(memory)? {
                break;
            }
            let (now, later) = rest.split_at(rest.len().min(self.len as usize));
            store(memory, self.address, now)?;
            self.address = self.address.wrapping_add(now.len() as u64);
            self.len -= now.len() as u64;
            rest = later;
        }
        let put = bytes.len() - rest.len();
        self.transferred = self.transferred.wrapping_add(put as u32);
        Ok(put)
    }

    fn next_buffer(&mut self, memory: &GuestMemory) -> Result<bool, BusFault> {
        const LAST_BYTE: u32 = 0x3f_ffff;
        let Some(left) = self.entries_left.checked_sub(1) else {
            return Ok(false);
        };
        let entry: [u8; ENTRY_BYTES as usize] = load(memory, self.next_entry)?;
        self.address = u64::from(u32_at::<0, 16>(&entry) & !1) | u64::from(u32_at::<4, 16>(&entry)) << 32;
        self.len = u64::from(u32_at::<12, 16>(&entry) & LAST_BYTE) + 1;
        self.next_entry = self.next_entry.wrapping_add(ENTRY_BYTES);
        self.entries_left = left;
        Ok(true)
    }

    /// Writes the transferred byte count. Must precede completion, because firmware reads it immediately.
    pub fn report(&self, memory: &GuestMemory) -> Result<(), BusFault> {
        store(memory, self.header.wrapping_add(TRANSFERRED), &self.transferred.to_le_bytes())
    }
}
