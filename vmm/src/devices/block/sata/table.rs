//! Reads a command header and its command table from guest memory (AHCI 4.2.2 and 4.2.3). Every address, count and
//! length is untrusted. Address arithmetic may wrap; the result is validated like any other address.

use vm_memory::{Bytes, GuestAddress, GuestMemory as _, Permissions};

use super::ata::CommandFis;
use crate::devices::ahci::request::{BusFault, store};
use crate::memory::GuestMemory;
use crate::virtio::Segments;
use crate::virtio::chain::Segment;

const HEADER_BYTES: u64 = 32;
/// The offset of the transferred byte count (PRDBC) in the header.
const TRANSFERRED: u64 = 4;
/// The offset of the buffer list (PRDT) in the table.
const PRDT: u64 = 0x80;
const PRD_BYTES: u64 = 16;

#[derive(Debug, Clone, Copy)]
pub struct CommandTable {
    pub fis: CommandFis,
    header: u64,
    prdt: u64,
    entries: u16,
}

fn load<const N: usize>(memory: &GuestMemory, address: u64) -> Result<[u8; N], BusFault> {
    let mut bytes = [0; N];
    memory.read_slice(&mut bytes, GuestAddress(address)).map_err(|_| BusFault)?;
    Ok(bytes)
}

impl CommandTable {
    pub fn fetch(memory: &GuestMemory, list: u64, slot: u8) -> Result<Self, BusFault> {
        let header = list.wrapping_add(u64::from(slot) * HEADER_BYTES);
        let fields = u128::from_le_bytes(load(memory, header)?);
        let table = (fields >> 64) as u64 & !0x7f;
        let fis = CommandFis(load(memory, table)?);
        Ok(Self { fis, header, prdt: table.wrapping_add(PRDT), entries: (fields >> 16) as u16 })
    }

    /// Returns the buffers for the first `len` bytes, or `None` if the list is too short.
    pub fn buffers(&self, memory: &GuestMemory, len: u64) -> Result<Option<Segments>, BusFault> {
        const LAST_BYTE: u64 = 0x3f_ffff;
        let (mut segments, mut missing) = (Vec::new(), len);
        for index in 0..u64::from(self.entries) {
            if missing == 0 {
                break;
            }
            let entry = u128::from_le_bytes(load(memory, self.prdt.wrapping_add(index * PRD_BYTES))?);
            let address = GuestAddress(entry as u64 & !1);
            let len = missing.min(((entry >> 96) as u64 & LAST_BYTE) + 1);
            if !memory.check_range(address, len as usize, Permissions::ReadWrite) {
                return Err(BusFault);
            }
            segments.push(Segment { address, len: len as u32 });
            missing -= len;
        }
        Ok((missing == 0).then(|| segments.into_iter().collect()))
    }

    /// Writes the transferred byte count. Must precede completion, because firmware reads it immediately.
    pub fn report(&self, memory: &GuestMemory, bytes: u32) {
        // The header was read from this address, so it is guest memory.
        let _ = store(memory, self.header.wrapping_add(TRANSFERRED), &bytes.to_le_bytes());
    }
}
