//! Test fixture: a guest with one drive and a fake driver with registers, a command list and buffers.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use vm_memory::{Bytes, GuestAddress};

use super::{Ahci, Drive, Drives, Medium};
use crate::interrupt::fake::{FakeMsi, FakeVectors};
use crate::lease::quiesce::DiskGate;
use crate::memory::GuestMemory;
use crate::pci::PciFunction;
use crate::virtio::testing::guest_memory;

pub(crate) const SECTOR: usize = 2048;
/// The size of the default medium.
pub(crate) const SECTORS: u32 = 512;

/// Guest addresses of the driver's structures.
pub(crate) const COMMAND_LIST: u64 = 0x1000;
pub(crate) const RECEIVED_FIS: u64 = 0x2000;
pub(crate) const COMMAND_TABLE: u64 = 0x3000;
pub(crate) const BUFFER: u64 = 0x10_0000;

/// Registers of the controller and of port 0.
pub(crate) const GHC: u64 = 0x04;
pub(crate) const IS: u64 = 0x08;
pub(crate) const PX_IS: u64 = 0x110;
pub(crate) const PX_IE: u64 = 0x114;
pub(crate) const PX_CMD: u64 = 0x118;
pub(crate) const PX_TFD: u64 = 0x120;
pub(crate) const PX_SIG: u64 = 0x124;
pub(crate) const PX_SSTS: u64 = 0x128;
pub(crate) const PX_SCTL: u64 = 0x12c;
pub(crate) const PX_SERR: u64 = 0x130;
pub(crate) const PX_CI: u64 = 0x138;

pub(crate) const ST: u32 = 1;
pub(crate) const FRE: u32 = 1 << 4;
pub(crate) const FR: u32 = 1 << 14;
pub(crate) const CR: u32 = 1 << 15;

/// Interrupt status bits.
pub(crate) const DHRS: u32 = 1;
pub(crate) const PSS: u32 = 2;
pub(crate) const HBFS: u32 = 1 << 29;
pub(crate) const TFES: u32 = 1 << 30;

/// The content of a sector of the test medium.
pub(crate) fn sector(number: u32) -> Vec<u8> {
    (0..SECTOR / 4).flat_map(|index| (number.wrapping_mul(0x9e37) ^ index as u32).to_le_bytes()).collect()
}

pub(crate) fn sectors(first: u32, count: u32) -> Vec<u8> {
    (first..first + count).flat_map(sector).collect()
}

/// Creates an image in an anonymous temporary file.
pub(crate) fn image(count: u32) -> File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(&sectors(0, count)).unwrap();
    file
}

pub(crate) fn medium(count: u32) -> Medium {
    Medium::new("install.iso", image(count)).unwrap()
}

pub(crate) fn single_drive(drive: &Arc<Drive>) -> Drives {
    [Some(Arc::clone(drive)), None, None, None, None, None]
}

pub(crate) struct Guest {
    pub ahci: Arc<Ahci>,
    pub drive: Arc<Drive>,
    pub memory: GuestMemory,
    pub gate: Arc<DiskGate>,
    pub vectors: Arc<FakeVectors>,
}

impl Guest {
    /// With a medium in the drive.
    pub(crate) fn new() -> Self {
        let drive = Drive::new("cd0");
        drive.insert(medium(SECTORS)).unwrap();
        Self::with(drive, guest_memory())
    }

    pub(crate) fn with(drive: Arc<Drive>, memory: GuestMemory) -> Self {
        let (gate, msi) = (DiskGate::new(), FakeMsi::new());
        let ahci = Ahci::without_thread(single_drive(&drive), memory.clone(), &*msi, gate.clone(), None).unwrap();
        Self { ahci, drive, memory, gate, vectors: msi.function(0).unwrap() }
    }

    pub(crate) fn read(&self, register: u64) -> u32 {
        let mut data = [0; 4];
        self.ahci.bar_read(5, register, &mut data);
        u32::from_le_bytes(data)
    }

    pub(crate) fn write(&self, register: u64, value: u32) {
        self.ahci.bar_write(5, register, &value.to_le_bytes());
    }

    pub(crate) fn set(&self, register: u64, bits: u32) {
        self.write(register, self.read(register) | bits);
    }

    pub(crate) fn clear(&self, register: u64, bits: u32) {
        self.write(register, self.read(register) & !bits);
    }

    /// Clears a write-1-to-clear register.
    pub(crate) fn acknowledge(&self, register: u64) {
        self.write(register, self.read(register));
    }

    /// Sets the memory addresses of port 0 and starts it.
    pub(crate) fn start_port(&self) {
        self.write(0x100, COMMAND_LIST as u32);
        self.write(0x108, RECEIVED_FIS as u32);
        self.set(PX_CMD, FRE);
        self.set(PX_CMD, ST);
    }

    /// Runs the controller until it is idle.
    pub(crate) fn run(&self) {
        while self.ahci.step_inline() {}
    }

    pub(crate) fn bytes(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    pub(crate) fn put(&self, address: u64, bytes: &[u8]) {
        self.memory.write_slice(bytes, GuestAddress(address)).unwrap();
    }

    /// A command in its slot: a frame to the drive, a packet, buffers as (address, bytes).
    pub(crate) fn prepare(&self, slot: u32, fis: &[u8], packet: &[u8], buffers: &[(u64, u32)]) {
        let table = COMMAND_TABLE + u64::from(slot) * 0x400;
        let flags = 5 | u32::from(!packet.is_empty()) << 5 | (buffers.len() as u32) << 16;
        let header = [flags, 0, table as u32, 0].map(u32::to_le_bytes).concat();
        self.put(COMMAND_LIST + u64::from(slot) * 32, &header);
        self.put(table, &[0; 0x80]);
        self.put(table, fis);
        self.put(table + 0x40, packet);
        for (entry_address, (address, len)) in (table + 0x80..).step_by(16).zip(buffers) {
            let words = [*address as u32, (*address >> 32) as u32, 0, len.wrapping_sub(1) & 0x3f_ffff];
            self.put(entry_address, &words.map(u32::to_le_bytes).concat());
        }
    }

    /// Runs a command in slot 0 to completion. Clears the interrupt status first, and restarts the port after an error.
    pub(crate) fn send(&self, fis: &[u8], packet: &[u8], buffers: &[(u64, u32)]) -> Result<(), u8> {
        self.prepare(0, fis, packet, buffers);
        self.acknowledge(PX_IS);
        self.write(PX_CI, 1);
        self.run();
        let [status, error, ..] = self.read(PX_TFD).to_le_bytes();
        if status & 1 == 0 {
            assert_eq!((status & 0xc8, self.read(PX_CI)), (0x40, 0), "ready, and the command has ended");
            return Ok(());
        }
        self.clear(PX_CMD, ST);
        self.set(PX_CMD, ST);
        Err(error)
    }

    /// Sends a packet whose response has up to `len` bytes. The error is the sense key.
    pub(crate) fn packet(&self, packet: &[u8], len: u32) -> Result<Vec<u8>, u8> {
        self.put(BUFFER, &vec![0xee; len as usize]);
        let buffers = [(BUFFER, len)];
        let buffers = if len == 0 { &buffers[..0] } else { &buffers };
        self.send(&PACKET, packet, buffers).map_err(|error| error >> 4)?;
        Ok(self.bytes(BUFFER, self.transferred(0) as usize))
    }

    /// The transferred byte count in a command header.
    pub(crate) fn transferred(&self, slot: u64) -> u32 {
        u32::from_le_bytes(self.bytes(COMMAND_LIST + slot * 32 + 4, 4).try_into().unwrap())
    }

    pub(crate) fn test_unit_ready(&self) -> Result<(), [u8; 2]> {
        self.packet(&[0; 12], 0).map(|_| ()).map_err(|key| {
            let sense = self.packet(&[3, 0, 0, 0, 18, 0], 18).unwrap();
            assert_eq!(sense[2], key);
            [key, sense[12]]
        })
    }

    pub(crate) fn interrupts(&self) -> u64 {
        self.vectors.vector(0).unwrap().delivered
    }

    /// Enables MSI like an OS driver: one vector, with data 0x41.
    pub(crate) fn enable_msi(&self) {
        let mut capability = [0];
        self.ahci.config_read(0x34, &mut capability);
        let capability = u16::from(capability[0]);
        let mut header = [0; 4];
        self.ahci.config_read(capability, &mut header);
        assert_eq!(header, [5, 0, 0x80, 0], "MSI with addresses of 64 bits, and no other capability");
        self.ahci.config_write(capability + 4, &0xfee0_1000u64.to_le_bytes());
        self.ahci.config_write(capability + 12, &0x41u16.to_le_bytes());
        self.ahci.config_write(capability + 2, &0x81u16.to_le_bytes());
        let vector = self.vectors.vector(0).unwrap();
        assert_eq!((vector.address, vector.data, vector.unmasked), (0xfee0_1000, 0x41, true));
    }
}

/// Command FISes: a DMA packet, and the two commands that firmware sends first.
pub(crate) const PACKET: [u8; 20] = command(0xa0);
pub(crate) const IDENTIFY_PACKET: [u8; 20] = command(0xa1);
pub(crate) const SET_FEATURES: [u8; 20] = command(0xef);

pub(crate) const fn command(code: u8) -> [u8; 20] {
    let mut fis = [0; 20];
    (fis[0], fis[1], fis[2], fis[3]) = (0x27, 0x80, code, 1);
    fis
}

/// READ(10).
pub(crate) fn read_10(first: u32, count: u16) -> [u8; 12] {
    let ([a, b, c, d], [high, low]) = (first.to_be_bytes(), count.to_be_bytes());
    [0x28, 0, a, b, c, d, 0, high, low, 0, 0, 0]
}
