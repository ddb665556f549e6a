//! Fuzzes the xHCI controller and USB tablet with arbitrary memory and register writes, pointer events and migrations.
#![no_main]

use std::sync::Arc;

use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vm_memory::{Bytes, GuestAddress};
use vmm::cpu::gate::RunGate;
use vmm::devices::xhci::Xhci;
use vmm::interrupt::fake::FakeMsi;
use vmm::machine::layout::Layout;
use vmm::memory::{self, GuestMemory};
use vmm::pci::PciFunction;
use vmm::vnc::input::{Buttons, PointerEvent};

const TRB_TYPE_SHIFT: u32 = 10;
const TRB_TOGGLE_CYCLE: u32 = 2;
const TRB_INTERRUPT_ON_SHORT: u32 = 4;
const TRB_INTERRUPT_ON_COMPLETION: u32 = 0x20;
const TRB_IMMEDIATE_DATA: u32 = 0x40;
const SLOT_1: u32 = 1 << 24;
const USBCMD_RUN: u32 = 1;
const USBCMD_RESET: u32 = 2;
const PORT_POWER_AND_RESET: u32 = 0x210;
const COMMAND_RING: usize = 0;
const CONTROL_RING: usize = 1;
const REPORT_RING: usize = 2;

const CRCR: u64 = 0x58;
const DCBAAP: u64 = 0x70;
const CONFIG_REGISTER: u64 = 0x78;
const ERSTSZ: u64 = 0x1028;
const ERSTBA: u64 = 0x1030;
const TRB_NORMAL: u32 = 1;
const TRB_SETUP: u32 = 2;
const TRB_DATA: u32 = 3;
const TRB_STATUS: u32 = 4;
const TRB_LINK: u32 = 6;
const ENABLE_SLOT: u32 = 9;
const ADDRESS_DEVICE: u32 = 11;
const CONFIGURE_ENDPOINT: u32 = 12;

/// A register of the controller: place, value.
const REGISTER: u8 = 0;
/// Bytes into memory: place, bytes.
const POKE: u8 = 1;
/// A command: type, slot and endpoint, parameter.
const COMMAND: u8 = 2;
/// A control request to the tablet: response buffer size, setup packet.
const REQUEST: u8 = 3;
/// Posts a buffer for a report: length.
const POST_REPORT: u8 = 4;
/// A pointer event: x, y, buttons.
const POINTER_EVENT: u8 = 5;
/// The driver has read events up to here.
const DEQUEUE_EVENTS: u8 = 6;
/// A register of configuration space: place, value.
const CONFIG: u8 = 7;
/// Migrates to a new machine.
const MIGRATE: u8 = 8;
const TAG_COUNT: u8 = 9;

const MEMORY_BYTES: u64 = 16 << 20;
const DEVICE_CONTEXT_ARRAY: u64 = 0x1000;
const TABLE: u64 = 0x1800;
const EVENT_RING: u64 = 0x2000;
const EVENT_ENTRIES: u32 = 256;
const INPUT_CONTEXT: u64 = 0x4000;
const OUTPUT_CONTEXT: u64 = 0x5000;
/// Addresses of the command ring, the default pipe's ring and the report ring.
const RINGS: [u64; 3] = [0x1_0000, 0x2_0000, 0x3_0000];
const BUFFER: u64 = 0x4_0000;

const COMMAND_REGISTER: u64 = 0x40;
const PORT_STATUS_REGISTER: u64 = 0x440;
const EVENT_DEQUEUE_REGISTER: u64 = 0x1038;
const DOORBELLS: u64 = 0x2000;
/// TRBs in a ring before its link TRB.
const TRBS_PER_RING: u64 = 255;

fuzz::mutate_pieces!();

/// A TRB: parameter, status, control.
type Trb = (u64, u32, u32);

struct Guest {
    xhci: Arc<Xhci>,
    memory: GuestMemory,
    /// Number of TRBs enqueued on each ring.
    enqueued: [u64; 3],
}

impl Guest {
    fn new(memory: GuestMemory) -> Self {
        let xhci = Xhci::without_thread(memory.clone(), &*FakeMsi::new(), RunGate::new());
        Self { xhci: xhci.expect("there is room for its registers"), memory, enqueued: [0; 3] }
    }

    fn write(&self, register: u64, value: u64) {
        self.xhci.bar_write(0, register, &value.to_le_bytes());
    }

    fn write_32(&self, register: u64, value: u32) {
        self.xhci.bar_write(0, register, &value.to_le_bytes());
    }

    fn put(&self, address: u64, bytes: &[u8]) {
        // Bytes outside guest memory are ignored.
        let _ = self.memory.write_slice(bytes, GuestAddress(address));
    }

    fn write_dwords(&self, address: u64, words: &[u32]) {
        self.put(address, &words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>());
    }

    /// Where the next block of a ring goes, and the cycle bit that it has.
    fn next(&self, ring: usize) -> (u64, u32) {
        let (lap, index) = (self.enqueued[ring] / TRBS_PER_RING, self.enqueued[ring] % TRBS_PER_RING);
        (RINGS[ring] + index * 16, 1 - (lap & 1) as u32)
    }

    fn enqueue(&mut self, ring: usize, (parameter, status, control): Trb) {
        let (address, cycle) = self.next(ring);
        self.put(address, &parameter.to_le_bytes());
        self.write_dwords(address + 8, &[status, control & !1 | cycle]);
        self.enqueued[ring] += 1;
        if self.enqueued[ring].is_multiple_of(TRBS_PER_RING) {
            self.write_dwords(
                RINGS[ring] + TRBS_PER_RING * 16,
                &[RINGS[ring] as u32, 0, 0, TRB_LINK << TRB_TYPE_SHIFT | TRB_TOGGLE_CYCLE | cycle],
            );
        }
    }

    fn command(&mut self, kind: u32, target: u32, parameter: u64) {
        self.enqueue(COMMAND_RING, (parameter, 0, kind << TRB_TYPE_SHIFT | target));
        self.write_32(DOORBELLS, 0);
    }

    fn request(&mut self, setup: u64, buffer_len: u32) {
        for block in [
            (setup, 8, TRB_SETUP << TRB_TYPE_SHIFT | TRB_IMMEDIATE_DATA),
            (BUFFER, buffer_len, TRB_DATA << TRB_TYPE_SHIFT | TRB_INTERRUPT_ON_SHORT),
            (0, 0, TRB_STATUS << TRB_TYPE_SHIFT | TRB_INTERRUPT_ON_COMPLETION),
        ] {
            self.enqueue(CONTROL_RING, block);
        }
        self.write_32(DOORBELLS + 4, 1);
    }

    fn post_report(&mut self, buffer_len: u32) {
        self.enqueue(
            REPORT_RING,
            (BUFFER + 0x1000, buffer_len, TRB_NORMAL << TRB_TYPE_SHIFT | TRB_INTERRUPT_ON_COMPLETION),
        );
        self.write_32(DOORBELLS + 4, 3);
    }

    fn point(&self, x: u16, y: u16, buttons: u8) -> bool {
        let event = PointerEvent { x, y, width: 1024, height: 1024, buttons: Buttons(buttons) };
        let is_accepted = self.xhci.pointer(event);
        self.xhci.run_pass_now();
        is_accepted
    }

    /// Initializes the controller as a driver does, until it can receive pointer reports.
    fn start(&mut self) {
        self.write_32(COMMAND_REGISTER, USBCMD_RESET);
        self.enqueued = [0; 3];
        for address in [DEVICE_CONTEXT_ARRAY, EVENT_RING, OUTPUT_CONTEXT].into_iter().chain(RINGS) {
            self.put(address, &[0; 0x1000]);
        }
        self.write_32(CONFIG_REGISTER, 8);
        self.write(DCBAAP, DEVICE_CONTEXT_ARRAY);
        self.write(CRCR, RINGS[COMMAND_RING] | 1);
        self.write_dwords(TABLE, &[EVENT_RING as u32, 0, EVENT_ENTRIES, 0]);
        self.write_32(ERSTSZ, 1);
        self.write(EVENT_DEQUEUE_REGISTER, EVENT_RING);
        self.write(ERSTBA, TABLE);
        self.write_32(COMMAND_REGISTER, USBCMD_RUN);
        self.write_32(PORT_STATUS_REGISTER, PORT_POWER_AND_RESET);
        self.command(ENABLE_SLOT, 0, 0);
        self.put(DEVICE_CONTEXT_ARRAY + 8, &OUTPUT_CONTEXT.to_le_bytes());
        self.put(INPUT_CONTEXT, &[0; 0x400]);
        self.write_dwords(INPUT_CONTEXT, &[0, 0xb]);
        self.write_dwords(INPUT_CONTEXT + 0x20, &[3 << 27 | 3 << 20, 1 << 16]);
        self.write_dwords(INPUT_CONTEXT + 0x40, &[0, 64 << 16 | 4 << 3, RINGS[CONTROL_RING] as u32 | 1]);
        self.write_dwords(INPUT_CONTEXT + 0x80, &[0, 8 << 16 | 7 << 3, RINGS[REPORT_RING] as u32 | 1]);
        self.command(ADDRESS_DEVICE, SLOT_1, INPUT_CONTEXT);
        self.command(CONFIGURE_ENDPOINT, SLOT_1, INPUT_CONTEXT);
        self.request(u64::from_le_bytes([0, 9, 1, 0, 0, 0, 0, 0]), 0);
        self.post_report(8);
    }

    /// Checks that a driver can reinitialize the controller from any state.
    fn assert_recovers(&mut self) {
        self.start();
        self.put(BUFFER + 0x1000, &[0; 6]);
        assert!(self.point(32, 64, 4), "the guest listens");
        let mut report = [0; 6];
        self.memory.read_slice(&mut report, GuestAddress(BUFFER + 0x1000)).expect("there is memory");
        assert_eq!(report, [2, 0x10, 0x04, 0x10, 0x08, 0]);
    }

    fn migrated(&self) -> Self {
        let next = Self { enqueued: self.enqueued, ..Self::new(self.memory.clone()) };
        next.xhci.restore(self.xhci.save().expect("it can be written down")).expect("it was saved a moment ago");
        next
    }
}

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let Ok(memory) = memory::allocate(&Layout::new(MEMORY_BYTES, MEMORY_BYTES), None) else { return };
    let mut guest = Guest::new(memory);
    guest.start();
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        match tag % TAG_COUNT {
            REGISTER => guest.write_32((u64::from(fields.u16()) % 0x2100) & !3, fields.u32()),
            POKE => guest.put(u64::from(fields.u32()) % (MEMORY_BYTES + 0x1000), fields.rest()),
            COMMAND => {
                let (kind, target) = (u32::from(fields.u8() & 63), fields.u32());
                guest.command(kind, target & 0xff1f_0200, fields.u64());
            }
            REQUEST => {
                let buffer_len = u32::from(fields.u16());
                guest.request(fields.u64(), buffer_len);
            }
            POST_REPORT => guest.post_report(u32::from(fields.u8())),
            POINTER_EVENT => _ = guest.point(fields.u16(), fields.u16(), fields.u8()),
            DEQUEUE_EVENTS => guest.write(EVENT_DEQUEUE_REGISTER, (EVENT_RING + u64::from(fields.u8()) * 16) | 8),
            CONFIG => guest.xhci.config_write(u16::from(fields.u8()) & !3, &fields.u32().to_le_bytes()),
            _ => {
                // A restore raises the interrupt again, which changes the state once.
                guest = guest.migrated();
                let again = guest.migrated();
                let saved = [&guest, &again].map(|guest| guest.xhci.save().expect("it can be written down"));
                assert_eq!(saved[0], saved[1]);
                guest = again;
            }
        }
    }
    guest.assert_recovers();
});

fn samples() -> Vec<Vec<u8>> {
    let command = |kind: u8, target: u32, parameter: u64| {
        (COMMAND, [&[kind][..], &target.to_le_bytes(), &parameter.to_le_bytes()].concat())
    };
    let request = |buffer_len: u16, setup: [u8; 8]| (REQUEST, [&buffer_len.to_le_bytes()[..], &setup].concat());
    let register = |offset: u16, value: u32| (REGISTER, [&offset.to_le_bytes()[..], &value.to_le_bytes()].concat());
    let point = |x: u8, buttons: u8| (POINTER_EVENT, vec![x, 0, 9, 0, buttons]);
    let (report_endpoint, control_endpoint) = (1 << 24 | 3 << 16, 1 << 24 | 1 << 16);
    let pieces = [
        request(64, [0x80, 6, 0, 1, 0, 0, 64, 0]),
        request(255, [0x80, 6, 2, 3, 9, 4, 255, 0]),
        request(72, [0x81, 6, 0, 0x22, 0, 0, 72, 0]),
        request(6, [0xa1, 1, 0, 1, 0, 0, 6, 0]),
        point(1, 0),
        point(2, 1),
        (POST_REPORT, vec![8]),
        (MIGRATE, Vec::new()),
        (DEQUEUE_EVENTS, vec![12]),
        command(15, report_endpoint, 0),
        command(16, report_endpoint, RINGS[REPORT_RING] | 1),
        command(14, control_endpoint, 0),
        command(13, SLOT_1, INPUT_CONTEXT),
        command(17, SLOT_1, 0),
        command(10, SLOT_1, 0),
        register(PORT_STATUS_REGISTER as u16, PORT_POWER_AND_RESET),
        register(COMMAND_REGISTER as u16, 0),
        register(COMMAND_REGISTER as u16, 5),
    ];
    vec![joined(pieces.iter().map(|(tag, body)| (*tag, &body[..])))]
}
