//! Test fixture: a version 3 controller with a fake device on its first host port.

use std::sync::Arc;

use super::testing::*;
use super::trb::{Trb, kind};
use crate::devices::usb::host::fake::FakeDevice;
use crate::devices::usb::host::ports::UsbPorts;
use crate::devices::usb::host::session::DeviceSession;
use crate::devices::usb::host::{Speed, Transfer, TransferStatus};
use crate::memory::GuestMemory;

/// Context indexes: the default pipe, and both directions of endpoint 1.
pub(crate) const EP0: u8 = 1;
pub(crate) const OUT: u8 = 2;
pub(crate) const IN: u8 = 3;
pub(crate) const IDT: u32 = 1 << 6;
pub(crate) const PORT_RESET: u32 = 1 << 4;
pub(crate) const PORT_CHANGES: u32 = 0x7f << 17;
const OUT_RING: u64 = 0xa000;

pub(crate) fn normal(address: u64, bytes: u32, flags: u32) -> Trb {
    Trb::new(kind::NORMAL, address, bytes, flags)
}

pub(crate) struct PassthroughFixture {
    pub guest: Guest,
    pub ports: Arc<UsbPorts>,
    pub device: FakeDevice,
    session: DeviceSession<FakeDevice>,
    out: DriverRing,
}

impl PassthroughFixture {
    pub(crate) fn new(memory: GuestMemory, speed: Speed) -> Self {
        let (ports, device) = (Arc::<UsbPorts>::default(), FakeDevice::new(speed));
        let session = ports.attach_without_thread(1, device.clone()).unwrap();
        Self { guest: Self::machine(memory, &ports), ports, device, session, out: DriverRing::new(OUT_RING) }
    }

    pub(crate) fn machine(memory: GuestMemory, ports: &Arc<UsbPorts>) -> Guest {
        let guest = Guest::with_memory(memory);
        guest.xhci.add_passthrough_ports(ports).unwrap();
        guest
    }

    pub(crate) fn replace_device(&mut self, speed: Speed) {
        self.device = FakeDevice::new(speed);
        self.session = self.ports.attach_without_thread(1, self.device.clone()).unwrap();
        self.guest.xhci.run_pass_now();
    }

    pub(crate) fn detach_and_migrate(&mut self) {
        self.ports.detach(1).unwrap();
        self.guest = self.guest.migrated_to(Self::machine(self.guest.memory.clone(), &self.ports));
    }

    fn root_port(&self) -> u32 {
        if self.device.speed == Speed::Super { 7 } else { 2 }
    }

    pub(crate) fn portsc(&self) -> u64 {
        PORTSC + u64::from(self.root_port() - 1) * 16
    }

    /// Runs the device's thread, the controller's, and the device's again.
    pub(crate) fn run(&mut self) {
        while self.session.step().unwrap() {}
        self.guest.xhci.run_pass_now();
        while self.session.step().unwrap() {}
    }

    /// Resets the controller, and sets up the device in slot 1 with two bulk endpoints.
    pub(crate) fn enumerate(&mut self) {
        self.guest.start();
        self.guest.put(OUT_RING, &[0; 0x400]);
        self.out = DriverRing::new(OUT_RING);
        self.guest.write(self.portsc(), PORT_RESET);
        self.guest.write(self.portsc(), PORT_CHANGES);
        assert_eq!(self.guest.command(kind::ENABLE_SLOT, 0, 0), (SUCCESS, 1));
        self.guest.put(DEVICES + 8, &OUTPUT.to_le_bytes());
        self.guest.prepare_input(0, 0xf);
        self.guest.put_words(INPUT + 0x24, &[self.root_port() << 16]);
        self.guest.put_words(INPUT + 0x64, &[2 << 3 | 512 << 16, OUT_RING as u32 | 1]);
        self.guest.put_words(INPUT + 0x84, &[6 << 3 | 512 << 16]);
        for command in [kind::ADDRESS_DEVICE, kind::CONFIGURE_ENDPOINT] {
            assert_eq!(self.guest.command(command, INPUT, 1 << 24), (SUCCESS, 1));
        }
        self.run();
    }

    pub(crate) fn ring(&mut self, pipe: u8) -> &mut DriverRing {
        match pipe {
            EP0 => &mut self.guest.control,
            OUT => &mut self.out,
            _ => &mut self.guest.reports,
        }
    }

    /// Queues TRBs and rings the doorbell. Returns their addresses.
    pub(crate) fn queue(&mut self, pipe: u8, trbs: &[Trb]) -> Vec<u64> {
        let memory = self.guest.memory.clone();
        let addresses = trbs.iter().map(|trb| self.ring(pipe).put(&memory, *trb)).collect();
        self.guest.write(DOORBELLS + 4, pipe.into());
        addresses
    }

    /// Queues a command for slot 1 without waiting for it. Returns its address.
    pub(crate) fn command(&mut self, kind: u32, pipe: u8, parameter: u64) -> u64 {
        let trb = Trb::new(kind, parameter, 0, 1 << 24 | u32::from(pipe) << 16);
        let trb_address = self.guest.commands.put(&self.guest.memory, trb);
        self.guest.write(DOORBELLS, 0);
        trb_address
    }

    /// Ends the pipe's transfer, and returns it as the device received it.
    pub(crate) fn respond(&mut self, pipe: u8, status: TransferStatus, data: &[u8]) -> Option<Transfer> {
        self.run();
        let transfer = self.device.state().respond(pipe, status, data);
        self.run();
        transfer
    }

    /// The code, parameter and length of each new event.
    pub(crate) fn events(&mut self) -> Vec<(u32, u64, u32)> {
        self.guest.events().iter().map(|event| (event.code, event.parameter, event.residual_bytes)).collect()
    }

    pub(crate) fn assert_reads(&mut self) {
        self.guest.put(BUFFER, &[0; 4]);
        let trb_addresses = self.queue(IN, &[normal(BUFFER, 4, IOC)]);
        self.respond(IN, TransferStatus::Completed, b"data");
        assert_eq!(
            (self.events(), self.guest.bytes(BUFFER, 4)),
            (vec![(SUCCESS, trb_addresses[0], 0)], b"data".to_vec())
        );
    }
}
