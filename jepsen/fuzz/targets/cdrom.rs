//! Fuzzes the AHCI controller and CD-ROM drive with arbitrary memory and register writes, media changes and migrations.
#![no_main]

use std::fs::File;
use std::sync::Arc;

use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vm_memory::{Bytes, GuestAddress};
use vmm::devices::ahci::{Ahci, Drive, Medium};
use vmm::interrupt::fake::FakeMsi;
use vmm::lease::quiesce::DiskGate;
use vmm::machine::layout::Layout;
use vmm::memory::{self, GuestMemory};
use vmm::pci::PciFunction;

const PX_CLB: u64 = PORT;
const PX_CLBU: u64 = PORT + 4;
const PX_FB: u64 = PORT + 8;
const PX_FBU: u64 = PORT + 12;
const COMMAND_HEADER_BYTES: u64 = 32;
const COMMAND_TABLE_BYTES: u64 = 0x100;
const ATAPI_COMMAND_OFFSET: u64 = 0x40;
const PRDT_OFFSET: u64 = 0x80;
const HEADER_FIS_DWORDS: u32 = 5;
const HEADER_ATAPI: u32 = 1 << 5;
const HEADER_ONE_PRD: u32 = 1 << 16;
const GHC_HBA_RESET: u32 = 1;
const TFD_ERROR: u32 = 1;

/// A register of the controller: place, value.
const REGISTER: u8 = 0;
/// Bytes into memory: place, bytes.
const POKE: u8 = 1;
/// A command as a driver prepares it: slot, length of its buffer, packet.
const COMMAND: u8 = 2;
/// A media change: insert or eject.
const MEDIUM: u8 = 3;
/// A register of configuration space: place, value.
const CONFIG: u8 = 4;
/// Migrates to a new machine.
const MIGRATE: u8 = 5;
const TAG_COUNT: u8 = 6;

const MEMORY_BYTES: u64 = 16 << 20;
const COMMAND_LIST: u64 = 0x1000;
const RECEIVED_FIS: u64 = 0x2000;
const TABLE: u64 = 0x3000;
const BUFFER: u64 = 0x10_0000;
const REGISTER_BAR: u8 = 5;
const GHC: u64 = 0x04;
const PORT: u64 = 0x100;
const PX_CMD: u64 = PORT + 0x18;
const PX_TFD: u64 = PORT + 0x20;
const PX_CI: u64 = PORT + 0x38;
/// Receive frames, start.
const PX_CMD_RUN: u32 = 0x11;
/// A frame to the drive with a packet for it, moved by DMA.
const PACKET_FIS: [u8; 4] = [0x27, 0x80, 0xa0, 1];
const READ_SECTOR_0: [u8; 12] = [0x28, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0];
const SECTOR_BYTES: usize = 2048;
/// Step limit per action. The longest command has one buffer per chunk of the medium.
const MAX_STEPS: usize = 64;

fuzz::mutate_pieces!();

struct Guest {
    ahci: Arc<Ahci>,
    drive: Arc<Drive>,
    memory: GuestMemory,
}

/// Uses this binary as the medium: it always exists and is larger than most reads.
fn medium() -> Medium {
    let file = File::open("/proc/self/exe").expect("this program is there");
    let bytes = file.metadata().expect("it has a size").len();
    Medium::with_size("install.iso".to_owned(), file, bytes - bytes % SECTOR_BYTES as u64).expect("whole sectors")
}

impl Guest {
    fn new(memory: GuestMemory) -> Self {
        let drive = Drive::new("CD1");
        drive.insert(medium()).expect("it is empty");
        Self::with_drive(drive, memory)
    }

    fn with_drive(drive: Arc<Drive>, memory: GuestMemory) -> Self {
        let drives = [Some(Arc::clone(&drive)), None, None, None, None, None];
        let ahci = Ahci::without_thread(drives, memory.clone(), &*FakeMsi::new(), DiskGate::new(), None);
        Self { ahci: ahci.expect("there is room for its registers"), drive, memory }
    }

    fn write(&self, register: u64, value: u32) {
        self.ahci.bar_write(REGISTER_BAR, register, &value.to_le_bytes());
    }

    fn read(&self, register: u64) -> u32 {
        let mut value = [0; 4];
        self.ahci.bar_read(REGISTER_BAR, register, &mut value);
        u32::from_le_bytes(value)
    }

    fn put(&self, address: u64, bytes: &[u8]) {
        // Bytes outside guest memory are ignored.
        let _ = self.memory.write_slice(bytes, GuestAddress(address));
    }

    fn start(&self) {
        self.write(PX_CMD, 0);
        self.write(PX_CLB, COMMAND_LIST as u32);
        self.write(PX_CLBU, 0);
        self.write(PX_FB, RECEIVED_FIS as u32);
        self.write(PX_FBU, 0);
        self.write(PX_CMD, PX_CMD_RUN);
    }

    fn command(&self, slot: u32, packet: &[u8], len: u32) {
        let table = TABLE + u64::from(slot) * COMMAND_TABLE_BYTES;
        let header =
            [HEADER_FIS_DWORDS | HEADER_ATAPI | HEADER_ONE_PRD, 0, table as u32, 0].map(u32::to_le_bytes).concat();
        let buffer = [BUFFER as u32, 0, 0, len.saturating_sub(1)].map(u32::to_le_bytes).concat();
        self.put(COMMAND_LIST + u64::from(slot) * COMMAND_HEADER_BYTES, &header);
        self.put(table, &[0; 0x80]);
        self.put(table, &PACKET_FIS);
        self.put(table + ATAPI_COMMAND_OFFSET, packet);
        self.put(table + PRDT_OFFSET, &buffer);
        self.write(PX_CI, 1 << slot);
    }

    /// Checks that a driver can reinitialize the drive from any state and read the medium.
    fn assert_recovers(&self) {
        while self.ahci.step_inline() {}
        // Fails harmlessly if the medium was not ejected.
        let _ = self.drive.insert(medium());
        self.write(GHC, GHC_HBA_RESET);
        let mut expected = [0; SECTOR_BYTES];
        medium().read(0, &mut expected).expect("this program is longer");
        // The first commands report the media change.
        for _ in 0..4 {
            self.start();
            self.command(0, &READ_SECTOR_0, SECTOR_BYTES as u32);
            while self.ahci.step_inline() {}
            if self.read(PX_TFD) & TFD_ERROR == 0 {
                let mut actual = [0; SECTOR_BYTES];
                self.memory.read_slice(&mut actual, GuestAddress(BUFFER)).expect("there is memory");
                return assert_eq!(actual, expected);
            }
        }
        panic!("the drive never reads again");
    }
}

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let Ok(memory) = memory::allocate(&Layout::new(MEMORY_BYTES, MEMORY_BYTES), None) else { return };
    let mut guest = Guest::new(memory);
    guest.start();
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        match tag % TAG_COUNT {
            REGISTER => guest.write(u64::from(fields.u16()) % 0x440, fields.u32()),
            POKE => guest.put(u64::from(fields.u32()) % (MEMORY_BYTES + 0x1000), fields.rest()),
            COMMAND => {
                let (slot, len) = (u32::from(fields.u8()) % 32, u32::from(fields.u16()));
                guest.command(slot, fields.bytes(16), len);
            }
            MEDIUM => match fields.u8() % 2 {
                0 => _ = guest.drive.insert(medium()),
                _ => _ = guest.drive.eject(),
            },
            CONFIG => guest.ahci.config_write(u16::from(fields.u8()) & !3, &fields.u32().to_le_bytes()),
            _ => {
                let saved = guest.ahci.save().expect("it can be written down");
                let next = Guest::with_drive(Arc::clone(&guest.drive), guest.memory.clone());
                next.ahci.restore(saved.clone()).expect("it was saved a moment ago");
                assert_eq!(next.ahci.save().expect("as before"), saved);
                guest = next;
            }
        }
        for _ in 0..MAX_STEPS {
            if !guest.ahci.step_inline() {
                break;
            }
        }
    }
    guest.assert_recovers();
});

fn samples() -> Vec<Vec<u8>> {
    let command = |slot: u8, len: u16, packet: &[u8]| (COMMAND, [&[slot][..], &len.to_le_bytes(), packet].concat());
    let register = |offset: u16, value: u32| (REGISTER, [&offset.to_le_bytes()[..], &value.to_le_bytes()].concat());
    let pieces = [
        command(0, 0, &[0; 12]),
        command(0, 18, &[3, 0, 0, 0, 18, 0]),
        command(1, 36, &[0x12, 0, 0, 0, 36, 0]),
        command(2, 8, &[0x25, 0]),
        command(3, 4096, &[0x28, 0, 0, 0, 0, 16, 0, 0, 2, 0]),
        command(4, 20, &[0x43, 0, 0, 0, 0, 0, 0, 0, 20, 0]),
        command(5, 8, &[0x4a, 1, 0, 0, 0x10, 0, 0, 0, 8, 0]),
        command(6, 0, &[0x1e, 0, 0, 0, 1, 0]),
        (MEDIUM, vec![1]),
        (MIGRATE, Vec::new()),
        command(7, 0, &[0x1b, 0, 0, 0, 2, 0]),
        register(PX_CMD as u16, 0),
        register(GHC as u16, 1),
    ];
    vec![joined(pieces.iter().map(|(tag, body)| (*tag, &body[..])))]
}
