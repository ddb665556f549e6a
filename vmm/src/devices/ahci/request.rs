//! Parses a command from guest memory (AHCI 4.2.2 and 4.2.3). Every address, count and length is untrusted.

use vm_memory::{Bytes, GuestAddress, GuestMemory as _, Permissions};

use super::fis::{FIS_BYTES, HOST_TO_DEVICE};
use crate::memory::GuestMemory;
use crate::virtio::Segments;
use crate::virtio::chain::Segment;

const TABLE_ADDRESS_RESERVED_BITS: u64 = 0x7f;
const PRDT_LENGTH_SHIFT: u32 = 16;
const TABLE_ADDRESS_SHIFT: u32 = 64;
const BYTE_COUNT_SHIFT: u32 = 96;
const FIS_TYPE: usize = 0;
const FIS_FLAGS: usize = 1;
const FIS_COMMAND: usize = 2;
const FIS_CONTROL: usize = 15;

const HEADER_BYTES: u64 = 32;
/// Header offset of the transferred byte count.
const TRANSFERRED_OFFSET: u64 = 4;
/// Command table offsets of the ATAPI packet and the buffer list (PRDT).
const PACKET_OFFSET: u64 = 0x40;
const PRDT_OFFSET: u64 = 0x80;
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

/// The type of a command FIS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FisKind {
    /// An ATA command.
    Command(u8),
    /// Asserts or releases a software reset.
    Reset { is_held: bool },
    /// Not a host-to-device FIS.
    Unknown,
}

/// A host-to-device register FIS (SATA 3.2, 10.5.5).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommandFis(pub [u8; FIS_BYTES]);

impl CommandFis {
    pub(crate) fn kind(&self) -> FisKind {
        const IS_COMMAND: u8 = 1 << 7;
        const SOFTWARE_RESET: u8 = 1 << 2;
        match (self.0[FIS_TYPE], self.0[FIS_FLAGS] & IS_COMMAND) {
            (HOST_TO_DEVICE, 0) => FisKind::Reset { is_held: self.0[FIS_CONTROL] & SOFTWARE_RESET != 0 },
            (HOST_TO_DEVICE, _) => FisKind::Command(self.0[FIS_COMMAND]),
            _ => FisKind::Unknown,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct CommandTable {
    pub fis: CommandFis,
    header_address: u64,
    address: u64,
    prdt_length: u16,
}

impl CommandTable {
    pub(crate) fn fetch(memory: &GuestMemory, list: u64, slot: u8) -> Result<Self, BusFault> {
        let header_address = list.wrapping_add(u64::from(slot) * HEADER_BYTES);
        let fields = u128::from_le_bytes(load(memory, header_address)?);
        let address = (fields >> TABLE_ADDRESS_SHIFT) as u64 & !TABLE_ADDRESS_RESERVED_BITS;
        Ok(Self {
            fis: CommandFis(load(memory, address)?),
            header_address,
            address,
            prdt_length: (fields >> PRDT_LENGTH_SHIFT) as u16,
        })
    }

    /// Returns the address and the length of a buffer in the list.
    fn prdt_entry(&self, memory: &GuestMemory, index: u16) -> Result<(u64, u64), BusFault> {
        const BYTE_COUNT_MASK: u64 = 0x3f_ffff;
        let entry_address = self.address.wrapping_add(PRDT_OFFSET + u64::from(index) * ENTRY_BYTES);
        let entry = u128::from_le_bytes(load(memory, entry_address)?);
        Ok((entry as u64 & !1, ((entry >> BYTE_COUNT_SHIFT) as u64 & BYTE_COUNT_MASK) + 1))
    }

    /// Returns the buffers for the first `len` bytes, or `None` if the list is too short.
    pub(crate) fn buffers(&self, memory: &GuestMemory, len: u64) -> Result<Option<Segments>, BusFault> {
        let (mut segments, mut remaining_bytes) = (Vec::new(), len);
        for index in 0..self.prdt_length {
            if remaining_bytes == 0 {
                break;
            }
            let (address, len) = self.prdt_entry(memory, index)?;
            let (address, len) = (GuestAddress(address), remaining_bytes.min(len));
            if !memory.check_range(address, len as usize, Permissions::ReadWrite) {
                return Err(BusFault);
            }
            segments.push(Segment { address, len: len as u32 });
            remaining_bytes -= len;
        }
        Ok((remaining_bytes == 0).then(|| segments.into_iter().collect()))
    }

    /// Writes the transferred byte count. Must precede completion, because firmware reads it immediately.
    pub(crate) fn write_transfer_count(&self, memory: &GuestMemory, bytes: u32) -> Result<(), BusFault> {
        store(memory, self.header_address.wrapping_add(TRANSFERRED_OFFSET), &bytes.to_le_bytes())
    }
}

/// A command for an ATAPI drive.
pub struct Request {
    fis: CommandFis,
    pub packet: [u8; PACKET_BYTES],
    pub buffers: Buffers,
}

impl Request {
    pub fn fetch(memory: &GuestMemory, list: u64, slot: u8) -> Result<Self, BusFault> {
        let table = CommandTable::fetch(memory, list, slot)?;
        let packet = load(memory, table.address.wrapping_add(PACKET_OFFSET))?;
        Ok(Self {
            fis: table.fis,
            packet,
            buffers: Buffers { table, next_entry: 0, address: 0, len: 0, transferred: 0 },
        })
    }

    pub fn kind(&self) -> FisKind {
        self.fis.kind()
    }
}

/// A cursor over a command's data buffers. The list is read one entry at a time, because it can have 65,535.
pub struct Buffers {
    table: CommandTable,
    next_entry: u16,
    /// The remainder of the current buffer.
    address: u64,
    len: u64,
    transferred: u32,
}

impl Buffers {
    /// Writes data and returns how many bytes fit.
    pub fn write(&mut self, memory: &GuestMemory, bytes: &[u8]) -> Result<usize, BusFault> {
        let mut rest = bytes;
        // The loop terminates: each iteration writes at least one byte or exhausts the finite list.
        while !rest.is_empty() {
            if self.len == 0 {
                if self.next_entry == self.table.prdt_length {
                    break;
                }
                (self.address, self.len) = self.table.prdt_entry(memory, self.next_entry)?;
                self.next_entry += 1;
            }
            let (chunk, remainder) = rest.split_at(rest.len().min(self.len as usize));
            store(memory, self.address, chunk)?;
            self.address = self.address.wrapping_add(chunk.len() as u64);
            self.len -= chunk.len() as u64;
            rest = remainder;
        }
        let written = bytes.len() - rest.len();
        self.transferred = self.transferred.wrapping_add(written as u32);
        Ok(written)
    }

    /// Writes the transferred byte count to the command header.
    pub fn write_transfer_count(&self, memory: &GuestMemory) -> Result<(), BusFault> {
        self.table.write_transfer_count(memory, self.transferred)
    }
}
