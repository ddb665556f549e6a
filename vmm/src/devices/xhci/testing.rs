//! Test fixture: a guest with a tablet and a fake driver with rings, contexts and buffers.

use std::sync::Arc;

use vm_memory::{Bytes, GuestAddress};

use super::Xhci;
use super::trb::{Trb, flag, kind};
use crate::cpu::gate::RunGate;
use crate::interrupt::fake::{FakeMsi, FakeVectors};
use crate::memory::GuestMemory;
use crate::pci::PciFunction;
#[cfg(test)]
use crate::virtio::testing::guest_memory;
use crate::vnc::input::{Buttons, PointerEvent};

pub(crate) const USBCMD: u64 = 0x40;
pub(crate) const USBSTS: u64 = 0x44;
pub(crate) const CRCR: u64 = 0x58;
pub(crate) const DCBAAP: u64 = 0x70;
pub(crate) const CONFIG: u64 = 0x78;
pub(crate) const PORTSC: u64 = 0x440;
pub(crate) const IMAN: u64 = 0x1020;
pub(crate) const ERSTSZ: u64 = 0x1028;
pub(crate) const ERSTBA: u64 = 0x1030;
pub(crate) const ERDP: u64 = 0x1038;
pub(crate) const DOORBELLS: u64 = 0x2000;

pub(crate) const RUN: u32 = 1;
pub(crate) const RESET: u32 = 2;
pub(crate) const INTE: u32 = 4;
pub(crate) const HALTED: u32 = 1;
pub(crate) const EINT: u32 = 8;
pub(crate) const HCE: u32 = 1 << 12;

/// Guest addresses of the driver's structures.
pub(crate) const DEVICES: u64 = 0x1000;
pub(crate) const COMMANDS: u64 = 0x2000;
pub(crate) const TABLE: u64 = 0x3000;
pub(crate) const EVENTS: u64 = 0x4000;
pub(crate) const EVENT_ENTRIES: u32 = 16;
pub(crate) const INPUT: u64 = 0x5000;
pub(crate) const OUTPUT: u64 = 0x6000;
pub(crate) const CONTROL_RING: u64 = 0x8000;
pub(crate) const REPORT_RING: u64 = 0x9000;
pub(crate) const BUFFER: u64 = 0x1_0000;
/// The size of every ring that the driver fills, including the link TRB.
pub(crate) const ENTRIES: u64 = 16;

pub(crate) const SUCCESS: u32 = 1;
pub(crate) const TRB_ERROR: u32 = 5;
pub(crate) const STALL: u32 = 6;
pub(crate) const SHORT_PACKET: u32 = 13;
pub(crate) const CONTEXT_STATE: u32 = 19;
pub(crate) const COMMANDS_STOPPED: u32 = 24;
pub(crate) const STOPPED: u32 = 26;

pub(crate) const IOC: u32 = flag::INTERRUPT;
pub(crate) const ISP: u32 = flag::SHORT;
pub(crate) const CHAIN: u32 = flag::CHAIN;

/// A ring as its driver sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DriverRing {
    pub base: u64,
    next: u64,
    cycle: bool,
}

impl DriverRing {
    pub(crate) fn new(base: u64) -> Self {
        Self { base, next: 0, cycle: true }
    }

    /// The address of the next TRB, with the cycle bit.
    pub(crate) fn pointer(&self) -> u64 {
        (self.base + self.next * 16) | u64::from(self.cycle)
    }

    pub(crate) fn put(&mut self, memory: &GuestMemory, trb: Trb) -> u64 {
        let address = self.base + self.next * 16;
        trb.store(memory, address, self.cycle).unwrap();
        self.next += 1;
        if self.next == ENTRIES - 1 {
            let link = Trb::new(kind::LINK, self.base, 0, flag::TOGGLE);
            link.store(memory, self.base + self.next * 16, self.cycle).unwrap();
            (self.next, self.cycle) = (0, !self.cycle);
        }
        address
    }
}

/// An event as the driver decodes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Event {
    pub kind: u32,
    pub code: u32,
    pub slot: u8,
    pub endpoint: u8,
    pub parameter: u64,
    /// Bytes that were not transferred.
    pub residual_bytes: u32,
}

pub(crate) struct Guest {
    pub xhci: Arc<Xhci>,
    pub memory: GuestMemory,
    pub gate: Arc<RunGate>,
    pub vectors: Arc<FakeVectors>,
    pub commands: DriverRing,
    pub control: DriverRing,
    pub reports: DriverRing,
    event: (u32, bool),
}

impl Guest {
    #[cfg(test)]
    pub(crate) fn new() -> Self {
        Self::with_memory(guest_memory())
    }

    pub(crate) fn with_memory(memory: GuestMemory) -> Self {
        let (gate, msi) = (RunGate::new(), FakeMsi::new());
        let xhci = Xhci::without_thread(memory.clone(), &*msi, gate.clone()).unwrap();
        let vectors = msi.function(0).unwrap();
        let [commands, control, reports] = [COMMANDS, CONTROL_RING, REPORT_RING].map(DriverRing::new);
        Self { xhci, memory, gate, vectors, commands, control, reports, event: (0, true) }
    }

    /// Migrates the guest, with its memory and driver, to a new controller.
    pub(crate) fn migrated(self) -> Self {
        self.migrated_to(Self::with_memory(self.memory.clone()))
    }

    pub(crate) fn migrated_to(&self, target: Self) -> Self {
        let saved = self.xhci.save().unwrap().to_string();
        let Self { commands, control, reports, event, .. } = *self;
        let destination = Self { commands, control, reports, event, ..target };
        destination.xhci.restore(serde_json::from_str(&saved).unwrap()).unwrap();
        destination
    }

    pub(crate) fn read(&self, register: u64) -> u32 {
        let mut data = [0; 4];
        self.xhci.bar_read(0, register, &mut data);
        u32::from_le_bytes(data)
    }

    pub(crate) fn write(&self, register: u64, value: u32) {
        self.xhci.bar_write(0, register, &value.to_le_bytes());
    }

    pub(crate) fn write_64(&self, register: u64, value: u64) {
        self.xhci.bar_write(0, register, &value.to_le_bytes());
    }

    pub(crate) fn bytes(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    pub(crate) fn put(&self, address: u64, bytes: &[u8]) {
        self.memory.write_slice(bytes, GuestAddress(address)).unwrap();
    }

    pub(crate) fn put_words(&self, address: u64, words: &[u32]) {
        self.put(address, &words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>());
    }

    pub(crate) fn word(&self, address: u64) -> u32 {
        self.memory.read_obj(GuestAddress(address)).unwrap()
    }

    pub(crate) fn interrupts(&self) -> u64 {
        self.vectors.vector(0).unwrap().delivered
    }

    pub(crate) fn enable_msi(&self) {
        let mut msi_offset = [0];
        self.xhci.config_read(0x34, &mut msi_offset);
        let msi_offset = u16::from(msi_offset[0]);
        self.xhci.config_write(msi_offset + 4, &0xfee0_1000u64.to_le_bytes());
        self.xhci.config_write(msi_offset + 12, &0x41u16.to_le_bytes());
        self.xhci.config_write(msi_offset + 2, &0x81u16.to_le_bytes());
        assert!(self.vectors.vector(0).unwrap().unmasked);
    }

    /// Resets the controller, sets up its memory, and starts it with interrupts enabled.
    pub(crate) fn start(&mut self) {
        self.write(USBCMD, 0);
        self.write(USBCMD, RESET);
        assert_eq!((self.read(USBCMD), self.read(USBSTS)), (0, HALTED), "the reset has ended");
        for address in [DEVICES, COMMANDS, EVENTS, OUTPUT, CONTROL_RING, REPORT_RING] {
            self.put(address, &[0; 0x400]);
        }
        [self.commands, self.control, self.reports] = [COMMANDS, CONTROL_RING, REPORT_RING].map(DriverRing::new);
        self.event = (0, true);
        self.write(CONFIG, self.read(0x04) & 0xff);
        self.write_64(DCBAAP, DEVICES);
        self.write_64(CRCR, COMMANDS | 1);
        self.put_words(TABLE, &[EVENTS as u32, 0, EVENT_ENTRIES, 0]);
        self.write(ERSTSZ, 1);
        self.write_64(ERDP, EVENTS);
        self.write_64(ERSTBA, TABLE);
        self.enable_msi();
        self.write(IMAN, 2);
        self.write(USBCMD, RUN | INTE);
    }

    /// Returns the unread events without updating the dequeue pointer.
    pub(crate) fn peek(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        loop {
            let (next, cycle) = self.event;
            let Some(trb) = Trb::load(&self.memory, EVENTS + u64::from(next) * 16, cycle).unwrap() else {
                return events;
            };
            let (slot, endpoint) = (trb.slot(), trb.endpoint());
            let (code, residual_bytes) = (trb.status >> 24, trb.status & 0xff_ffff);
            events.push(Event { kind: trb.kind(), code, slot, endpoint, parameter: trb.parameter, residual_bytes });
            self.event = if next + 1 == EVENT_ENTRIES { (0, !cycle) } else { (next + 1, cycle) };
        }
    }

    pub(crate) fn acknowledge_events(&self) {
        self.write_64(ERDP, (EVENTS + u64::from(self.event.0) * 16) | 8);
    }

    /// Reads and acknowledges the events, like an interrupt handler.
    pub(crate) fn events(&mut self) -> Vec<Event> {
        self.write(USBSTS, EINT);
        let events = self.peek();
        self.acknowledge_events();
        events
    }

    /// Sends a command. Returns its completion code and slot.
    pub(crate) fn command(&mut self, kind: u32, parameter: u64, control: u32) -> (u32, u8) {
        let trb_address = self.commands.put(&self.memory, Trb::new(kind, parameter, 0, control));
        self.write(DOORBELLS, 0);
        let completion = self.events().into_iter().find(|event| event.kind == kind::COMMAND_COMPLETION).unwrap();
        assert_eq!(completion.parameter, trb_address);
        (completion.code, completion.slot)
    }

    /// Writes an input context with these flags and the current ring positions of both endpoints.
    pub(crate) fn prepare_input(&self, drop: u32, add: u32) {
        self.put(INPUT, &[0; 0x400]);
        self.put_words(INPUT, &[drop, add]);
        self.put_words(INPUT + 0x20, &[3 << 27 | 3 << 20, 1 << 16]);
        for (number, kind, packet, ring) in [(1, 4, 64, self.control), (3, 7, 8, self.reports)] {
            let pointer = ring.pointer();
            let words = [0, 3 << 1 | kind << 3 | packet << 16, pointer as u32, (pointer >> 32) as u32, packet];
            self.put_words(INPUT + 0x20 * (number + 1), &words);
        }
    }

    /// Resets the port and gives the tablet an address. Returns its slot.
    pub(crate) fn address_device(&mut self) -> u8 {
        self.write(PORTSC, 0x200 | 1 << 4);
        self.write(PORTSC, 0x200 | 0x7f << 17);
        let (code, slot) = self.command(kind::ENABLE_SLOT, 0, 0);
        assert_eq!(code, SUCCESS);
        self.put(DEVICES + u64::from(slot) * 8, &OUTPUT.to_le_bytes());
        self.prepare_input(0, 3);
        assert_eq!(self.command(kind::ADDRESS_DEVICE, INPUT, u32::from(slot) << 24), (SUCCESS, slot));
        slot
    }

    /// Performs all setup that a driver needs to receive reports. Returns the slot.
    pub(crate) fn configure_tablet(&mut self) -> u8 {
        let slot = self.address_device();
        self.prepare_input(0, 1 | 1 << 3);
        assert_eq!(self.command(kind::CONFIGURE_ENDPOINT, INPUT, u32::from(slot) << 24), (SUCCESS, slot));
        self.request(slot, [0, 9, 1, 0, 0, 0, 0, 0]).unwrap();
        self.request(slot, [0x21, 10, 0, 0, 0, 0, 0, 0]).unwrap();
        self.queue_report(slot);
        slot
    }

    /// Sends a control request as Linux does. The error is the completion code.
    pub(crate) fn request(&mut self, slot: u8, setup: [u8; 8]) -> Result<Vec<u8>, u32> {
        const IMMEDIATE: u32 = 1 << 6;
        let len = u32::from(u16::from_le_bytes([setup[6], setup[7]]));
        let (is_in, memory) = (u32::from(setup[0] >> 7), &self.memory);
        self.control.put(memory, Trb::new(kind::SETUP_STAGE, u64::from_le_bytes(setup), 8, IMMEDIATE | 3 << 16));
        if len > 0 {
            self.control.put(memory, Trb::new(kind::DATA_STAGE, BUFFER, len, ISP | is_in << 16));
        }
        let status_trb = self.control.put(memory, Trb::new(kind::STATUS_STAGE, 0, 0, IOC | (1 - is_in) << 16));
        self.write(DOORBELLS + u64::from(slot) * 4, 1);
        let mut residual_bytes = 0;
        for event in self.events() {
            assert_eq!((event.kind, event.slot, event.endpoint), (kind::TRANSFER_EVENT, slot, 1));
            match event.code {
                SUCCESS if event.parameter == status_trb => {
                    return Ok(self.bytes(BUFFER, (len - residual_bytes) as usize));
                }
                SHORT_PACKET => residual_bytes = event.residual_bytes,
                code => return Err(code),
            }
        }
        panic!("the request did not complete");
    }

    /// Queues a report transfer and rings the doorbell.
    pub(crate) fn queue_report(&mut self, slot: u8) -> u64 {
        let trb_address = self.reports.put(&self.memory, Trb::new(kind::NORMAL, BUFFER + 0x1000, 8, IOC | ISP));
        self.write(DOORBELLS + u64::from(slot) * 4, 3);
        trb_address
    }

    /// Decodes the report of an event: buttons, x, y and wheel.
    pub(crate) fn report(&self, event: &Event) -> (u8, u16, u16, i8) {
        assert_eq!(
            (event.kind, event.code, event.endpoint, event.residual_bytes),
            (kind::TRANSFER_EVENT, SHORT_PACKET, 3, 2)
        );
        let bytes = self.bytes(BUFFER + 0x1000, 6);
        let pixel = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]) / 32;
        (bytes[0], pixel(1), pixel(3), bytes[5] as i8)
    }

    /// Sends a pointer event and runs one pass. Returns false if the tablet does not accept it.
    pub(crate) fn point(&self, x: u16, y: u16, buttons: u8) -> bool {
        let is_taken = self.xhci.pointer(pointer_event(x, y, buttons));
        self.xhci.run_pass_now();
        is_taken
    }
}

/// A pointer event on a 1024x1024 display.
pub(crate) fn pointer_event(x: u16, y: u16, buttons: u8) -> PointerEvent {
    PointerEvent { x, y, width: 1024, height: 1024, buttons: Buttons(buttons) }
}
